"""The compiled form of a node's turn runs, unless its sources are asked for or have changed."""

import ast
import os
import runpy
import shutil
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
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


@pytest.mark.long
def test_the_inputs_of_mypyc_include_all_that_they_import():
    inputs = {PACKAGE / source for source in compiled.find_inputs()}
    imported = set()
    for node in (node for path in inputs for node in ast.walk(ast.parse(path.read_text()))):
        if isinstance(node, ast.Import):
            imported.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, "`find_inputs` does not follow relative imports"
            imported.update([node.module, *(f"{node.module}.{alias.name}" for alias in node.names)])
    stems = [PACKAGE.parent / name.replace(".", "/") for name in imported if name.startswith("fastkv.")]
    files = {stem.with_suffix(suffix) for stem in stems for suffix in (".py", ".pyi")}
    assert {path for path in files if path.exists()} <= inputs


@pytest.mark.long
@pytest.mark.parametrize(
    ("edited", "needs_build"),
    [("raft/quorum.py", True), ("errors.py", True), ("_core/codes.pyi", True), ("cli/hints.py", False)],
)
def test_mypyc_runs_again_only_if_an_input_has_changed(tmp_path, edited, needs_build):
    copy = shutil.copytree(PACKAGE, tmp_path / "fastkv", ignore=shutil.ignore_patterns("__pycache__", "*.so"))
    (tmp_path / "setup.py").touch()
    library = copy / (compiled.LIBRARY + EXTENSION_SUFFIXES[0])
    library.touch()
    later = library.stat().st_mtime + 1
    os.utime(copy / edited, (later, later))
    assert runpy.run_path(str(copy / "compiled.py"))["needs_build"]() == needs_build
