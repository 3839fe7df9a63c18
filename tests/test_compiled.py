"""The compiled form of a node's turn runs, unless its sources are asked for or have changed."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from fastkv import compiled

PACKAGE = Path(compiled.__file__).parent
MODULES = [f"fastkv.{source.removesuffix('.py').replace('/', '.')}" for source in compiled.SOURCES]


def endings(root, **environ):
    """Of the files that the listed modules come from, in a process that finds fastkv in `root`."""
    script = f"import importlib; print(*(importlib.import_module(name).__file__ for name in {MODULES}), sep='\\n')"
    files = subprocess.check_output([sys.executable, "-c", script], cwd=root, env=environ, text=True).splitlines()
    assert all(Path(file).is_relative_to(root) for file in files)
    return {Path(file).suffix for file in files}


@pytest.mark.integration
def test_what_the_tests_run_is_compiled():
    assert endings(PACKAGE.parent) == {".so"}, "python setup.py build_ext --inplace"


@pytest.mark.integration
def test_the_sources_can_be_asked_for():
    assert endings(PACKAGE.parent, FASTKV_INTERPRETED="1") == {".py"}


@pytest.mark.parametrize(("beside", "ending"), [("setup.py", ".py"), ("another_package.py", ".so")])
@pytest.mark.integration
def test_a_newer_source_counts_in_a_checkout_and_not_in_an_installation(tmp_path, beside, ending):
    shutil.copytree(PACKAGE, tmp_path / "fastkv")
    (tmp_path / beside).touch()
    os.utime(tmp_path / "fastkv" / "raft" / "quorum.py")
    assert endings(tmp_path) == {ending}
