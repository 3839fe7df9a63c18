"""Generates the tables of docs/configuration.md from the settings, and preserves the text between them."""

import re

from fastkv.config import NodeConfig
from fastkv.config.fields import rules
from fastkv.config.parsers import Rule
from fastkv.config.settings import GIB, KIB, MIB, SECTIONS

ROW = re.compile(r"\| `([a-z_.]+)\.([a-z_]+)` \|(?:[^|]*\|){3}")
"""A row of a generated table, which has four columns. Other tables may name settings too."""
TYPES = {"a non-empty string": "string", "true or false": "boolean", "a path, or off": "path"}
"""The names under which the page describes the syntax of values."""
MANUAL_ROWS = {"cluster.data_dir", "cluster.nodes"}
"""Settings that are not simple values. Their rows are not generated."""


def regenerate_tables(page: str) -> str:
    """Return the page with every section's table regenerated. Raises ValueError if a section has no table yet."""
    missing = SECTIONS.keys() - {match[1] for match in map(ROW.match, page.splitlines()) if match}
    if missing:
        raise ValueError(f"docs/configuration.md has no table for {', '.join(sorted(missing))}")
    lines: list[str] = []
    section = ""
    for line in page.splitlines():
        match = ROW.match(line)
        if match is None:
            section = ""
            lines.append(line)
        elif f"{match[1]}.{match[2]}" in MANUAL_ROWS:
            lines.append(line)
        elif match[1] != section:
            section = match[1]
            lines += [_row(section, key, rule) for key, rule in rules(SECTIONS[section]).items()]
    return "\n".join(lines) + "\n"


def _row(section: str, key: str, rule: Rule) -> str:
    default = _format(getattr(NodeConfig().section(section), key), rule.unit)
    allowed = rule.allowed.removeprefix("one of ")
    if rule.kind is int:
        allowed = f"{_format(rule.minimum, rule.unit)}–{_format(rule.maximum, rule.unit)}"
    return f"| `{section}.{key}` | {default} | {TYPES.get(allowed, allowed)} | {rule.description} |"


def _format(value: object, unit: str) -> str:
    """Return a value as one would write it in the file."""
    if unit == "bytes" and isinstance(value, int):
        for size, name in ((1024 * GIB, "TiB"), (GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB")):
            if value >= size and value % size == 0:
                return f"{value // size}{name}"
    if value is None:
        return "unset"
    return str(value).lower() if isinstance(value, bool) else str(value)
