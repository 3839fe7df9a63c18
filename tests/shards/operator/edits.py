"""A copy of the product in which a fix is reverted."""

import os
import shutil
from pathlib import Path
from typing import NamedTuple

import fastkv
from tests.shards.operator.faults import Fault

PACKAGE = Path(fastkv.__file__).parent


class Edit(NamedTuple):
    """Replaces each occurrence of a text in a Python module."""

    file: str
    old: str
    new: str

    @property
    def applies(self) -> bool:
        return self.old in (PACKAGE / self.file).read_text()


class Revert[Plan](NamedTuple):
    edits: tuple[Edit, ...]
    plan: Plan
    faults: tuple[Fault, ...]
    """The run must end with one of these."""

    def apply(self, directory: Path) -> Path:
        """Create a copy of the package with the edits in a new directory, and return that directory."""
        copy = directory / "fastkv"
        shutil.copytree(PACKAGE, copy, copy_function=os.symlink, ignore=shutil.ignore_patterns("*.c", "__pycache__"))
        (directory / "setup.py").touch()        # in a checkout, outdated compiled modules are not used
        for file, old, new in self.edits:
            source = (copy / file).read_text()
            assert old in source, f"{file} no longer contains {old!r}"
            (copy / file).unlink()
            (copy / file).write_text(source.replace(old, new))
        return directory


def skip(file: str, statement: str) -> Edit:
    return Edit(file, statement, "pass")


def never(file: str, condition: str) -> Edit:
    return Edit(file, f"if {condition}:", "if False:")
