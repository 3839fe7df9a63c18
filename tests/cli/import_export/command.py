"""Runs `fastkv` for imports and exports."""

from pathlib import Path

from click.testing import CliRunner, Result

from fastkv.cli import cli
from tests.cli import processes
from tests.framework.cluster import Node


def fastkv(node: Node, *arguments: str | Path, stdin: bytes = b"") -> tuple[int, bytes, str]:
    """Exit status, output and errors."""
    return processes.fastkv(node.endpoint, *map(str, arguments), stdin=stdin)


def run(node: Node, *arguments: str | Path, stdin: str = "", **env: str) -> Result:
    environ = {"FASTKV_ENDPOINTS": node.endpoint, **env}
    words = [*map(str, arguments), "--timeout", "60"]
    return CliRunner().invoke(cli, words, input=stdin, env=environ, catch_exceptions=False)
