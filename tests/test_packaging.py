"""What packages are called, and what they need; tests/e2e/test_packages.py builds, installs and runs them."""

from __future__ import annotations

import os
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from setuptools import Distribution

from tests.test_tidy import FILES, short

ROOT = Path(__file__).parent.parent
SOMEBODY_ELSE_S = re.compile(r"pip3? (install|download)[^`\n]*[ '\"]fastkv(?![\w./-])|(?<![\w./-])fastkv\[[a-z]+[,\]]")
"""Who types this gets another project's package, or one that lacks what is meant."""


@pytest.mark.parametrize("line", ["pip install fastkv", "pip install -U 'fastkv[otel]'", "needs fastkv[chaos]"])
def test_the_search_for_the_wrong_name_finds_it(line: str) -> None:
    assert SOMEBODY_ELSE_S.search(line)
    assert not SOMEBODY_ELSE_S.search(line.replace("fastkv", "fastkv-raft"))


def test_nobody_is_sent_to_the_index_for_another_project_s_package() -> None:
    searched = [path for path in FILES if path != Path(__file__) and path.name != "CHANGELOG.md"]
    assert [short(path) for path in searched if SOMEBODY_ELSE_S.search(path.read_text())] == []


@pytest.mark.parametrize(
    ("lost", "named"), [("entry.pyx", "lacks sources of the compiled core: log/entry.pyx"), ("*", "all of them")]
)
def test_a_build_without_all_sources_fails(tmp_path: Path, lost: str, named: str) -> None:
    core = tmp_path / "fastkv" / "_core"
    shutil.copytree(ROOT / "fastkv" / "_core", core, ignore=shutil.ignore_patterns("*.so", "__pycache__", lost))
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE", "fastkv/version.py"):
        shutil.copy(ROOT / name, tmp_path / name)
    done = subprocess.run(
        [sys.executable, "setup.py", "bdist_wheel"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode != 0
    assert named in done.stderr


def test_a_build_that_is_given_no_options_uses_all_processors(monkeypatch: pytest.MonkeyPatch) -> None:
    """That of an editable installation is given none."""
    monkeypatch.chdir(ROOT)
    build = runpy.run_path("setup.py")["BuildCore"](Distribution())
    build.ensure_finalized()
    assert build.parallel == os.cpu_count()
