"""Finds the programs that scripts/provide.sh installs, and says how to get a missing one."""

import os
import shutil
from pathlib import Path

import pytest

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "fastkv")
SEARCH_PATH = os.pathsep.join([os.environ.get("PATH", os.defpath), str(CACHE / "bin")])


def describe_missing(program: str) -> str:
    """Return the message for a program that is not installed."""
    name = Path(program).name
    return f"{name} is not installed: run `scripts/provide.sh {name}`, or test with `scripts/test.sh PATH`"


def find_program(program: str) -> str:
    """Return a program's path."""
    path = shutil.which(program, path=SEARCH_PATH)
    if path is None:
        raise FileNotFoundError(describe_missing(program))
    return path


def find_missing(item: pytest.Item) -> list[str]:
    """Return the programs in a test's `needs` markers that are not installed."""
    needed = [program for marker in item.iter_markers("needs") for program in marker.args]
    return [program for program in needed if shutil.which(program) is None]
