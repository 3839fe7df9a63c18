"""Helpers that declare a setting: a field of a frozen dataclass, with a default and a `Rule`."""

import dataclasses
from dataclasses import field

from fastkv.config.parsers import Rule, read_path

OFF = "off"
"""The value of a path setting that is disabled."""


def setting[T](default: T, rule: Rule) -> T:
    """Declare a setting that can appear in the configuration file."""
    return field(default=default, metadata={"rule": rule})


def integer(default: int, unit: str, minimum: int, maximum: int, description: str, *, multiple: int = 1) -> int:
    """Declare an integer setting with a unit and bounds."""
    return setting(default, Rule(int, description, unit, minimum, maximum, multiple))


def optional_path(description: str, *, secret: bool = False) -> str:
    """Declare an optional path setting, which defaults to `OFF`."""
    off = dict.fromkeys(("off", "no", "false", "none"), OFF)
    return setting(OFF, Rule(str, description, read=read_path, aliases=off, secret=secret))


def rules(section: type) -> dict[str, Rule]:
    """Return the rules of a section's settings, by key."""
    return {f.name: f.metadata["rule"] for f in dataclasses.fields(section) if "rule" in f.metadata}
