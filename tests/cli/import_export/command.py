"""Runs `fastkv` for imports and exports."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.framework.cluster import Node


def fastkv(node: Node, *arguments: str | Path, stdin: bytes = b"") -> tuple[int, bytes, str]:
    """Exit status, output and errors."""
    command = [sys.executable, "-m", "fastkv", *map(str, arguments), "--endpoints", node.endpoint]
    done = subprocess.run(command, input=stdin, capture_output=True, timeout=60, check=False)
    return done.returncode, done.stdout, done.stderr.decode()
