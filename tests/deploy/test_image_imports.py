"""The Dockerfile removes nothing that fastkv imports. This needs no engine: the removed modules are hidden instead."""

import re
import subprocess
import sys
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[2]
DOCKER = ROOT / "deploy" / "docker"
PROGRAM = """
import fnmatch, re, runpy, sys

script, *patterns = sys.argv[1:]
is_hidden = re.compile("|".join(map(fnmatch.translate, patterns))).match

class Hide:
    def find_spec(self, name, path, target=None):
        if is_hidden(name):
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

sys.meta_path.insert(0, Hide())
runpy.run_path(script, run_name="__main__")
"""


def missing_from_image(dockerfile: str) -> list[str]:
    """Return patterns for the parts of the standard library that are removed, and the packages that are not pinned."""
    removal = re.search(r"cd /delivered/\S+ \\\n +&& rm -rf (.*) \\\n +&& rm -f (.*) \\\n", dockerfile)
    assert removal is not None
    extensions = [Path(path).name.partition(".")[0] for path in removal[2].split()]
    pinned = {"fastkv-raft", *re.findall(r"(?m)^(\S+)==", (DOCKER / "requirements.txt").read_text())}
    others = [
        module
        for module, distributions in packages_distributions().items()
        if module not in sys.stdlib_module_names and pinned.isdisjoint(map(canonicalize_name, distributions))
    ]
    return [*removal[1].split(), *extensions, *others]


def check_imports(dockerfile: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", PROGRAM, str(DOCKER / "check_imports.py"), *missing_from_image(dockerfile)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_every_module_can_be_imported() -> None:
    done = check_imports((ROOT / "Dockerfile").read_text())
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.long
def test_the_removal_of_a_needed_module_is_detected() -> None:
    done = check_imports((ROOT / "Dockerfile").read_text().replace(" ensurepip ", " sqlite3 "))
    assert done.returncode == 1
    assert "cannot import fastkv.offline.restore: No module named 'sqlite3'" in done.stderr
