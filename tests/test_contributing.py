"""CONTRIBUTING's recipe for a Redis command works, on a copy of the project that lacks the recipe's example."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.api.redis.real_redis import installed

ROOT = Path(__file__).parent.parent
PAGE = (ROOT / "CONTRIBUTING.md").read_text()
RECIPE = PAGE.partition("## How to add a Redis command\n")[2].partition("\n## ")[0]
MODULE = "fastkv/_core/redis/commands/hashes.pyx"
TESTS = "tests/core/redis/commands/test_hashes_and_sets.py"


def find_commands(text: str) -> list[str]:
    return re.findall(r"`(python [^`]+)`", text.replace("\n", " "))


def run(command: str, copy: Path) -> str:
    """Run one of the page's commands. A build compiles only the edited module, and quickly."""
    environ = {**os.environ, "PYTHONPATH": str(copy), "FASTKV_ONLY": Path(MODULE).stem, "CFLAGS": "-O0"}
    words = [sys.executable, *shlex.split(command)[1:]]
    done = subprocess.run(words, cwd=copy, env=environ, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


def edit(path: Path, pattern: str, replacement: str) -> None:
    edited, count = re.subn(pattern, replacement, path.read_text())
    assert count == 1, f"{path} has {count} matches of {pattern}"
    path.write_text(edited)


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """The built project without HLEN, which its manual lists as unsupported."""
    for name in ("deploy", "docs", "fastkv", "tests"):
        shutil.copytree(ROOT / name, tmp_path / name)
    for name in ("LICENSE", "README.md", "pyproject.toml", "setup.py"):
        shutil.copy2(ROOT / name, tmp_path / name)
    edit(tmp_path / MODULE, r"cdef int hlen\(.*\n(    .*\n)+", "")
    edit(tmp_path / MODULE, r"commands\.add\(hlen,.*\n", "")
    for built in (tmp_path / MODULE).parent.glob(f"{Path(MODULE).stem}.*.so"):
        built.unlink()
    edit(tmp_path / "docs/redis.md", r"(<!-- generated: unsupported -->\n.*\n.*\n)", r"\1| hash | HLEN |\n")
    return tmp_path


def test_the_recipe_names_modules_that_exist():
    modules = [command.split()[2] for command in find_commands(RECIPE)]
    assert modules
    assert [name for name in modules if not (ROOT / f"{name.replace('.', '/')}.py").exists()] == []


@installed
@pytest.mark.long
def test_the_recipe_adds_a_command(copy):
    [code] = re.findall(r"```cython\n(.*?)```", RECIPE, re.DOTALL)
    with (copy / MODULE).open("a") as module:
        module.write(f"\n\n{code}")
    build, test = find_commands(PAGE)[:2]
    run(build, copy)

    # The random commands of this test already include HLEN.
    summary = run(test.replace("PATH", f"{TESTS} --tier=integration -k test_hashes_behave_as_in_redis"), copy)
    assert " passed" in summary

    for command in find_commands(RECIPE):
        run(command, copy)
    assert (copy / "docs/redis.md").read_text() == (ROOT / "docs/redis.md").read_text()
