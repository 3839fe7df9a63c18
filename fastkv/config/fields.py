"""How a setting is declared: a field of a frozen dataclass, with its default and its `Rule`."""

from __future__ import annotations

import dataclasses
from dataclasses import field
from typing import TypeVar

from fastkv.config.parsers import Rule, read_path

OFF = "off"
"""Of a setting that is a path: there is none."""

_T = TypeVar("_T")


def setting(default: _T, rule: Rule) -> _T:
    """A setting that a file may state."""
    return field(default=default, metadata={"rule": rule})


def whole(default: int, unit: str, minimum: int, maximum: int, meaning: str, *, multiple: int = 1) -> int:
    """A whole number in a unit."""
    return setting(default, Rule(int, meaning, unit, minimum, maximum, multiple))


def file(meaning: str, *, secret: bool = False) -> str:
    """A path that may be left out: then the setting is OFF."""
    off = dict.fromkeys(("off", "no", "false", "none"), OFF)
    return setting(OFF, Rule(str, meaning, read=read_path, words=off, secret=secret))


def rules(section: type) -> dict[str, Rule]:
    """The settings of a section that a file may state, by their keys."""
    return {f.name: f.metadata["rule"] for f in dataclasses.fields(section) if "rule" in f.metadata}
