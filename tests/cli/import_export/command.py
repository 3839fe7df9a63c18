"""Runs `fastkv` for imports and exports."""

from __future__ import annotations

from pathlib import Path

from tests.cli import processes
from tests.framework.cluster import Node


def fastkv(node: Node, *arguments: str | Path, stdin: bytes = b"") -> tuple[int, bytes, str]:
    """Exit status, output and errors."""
    return processes.fastkv(node.endpoint, *map(str, arguments), stdin=stdin)
