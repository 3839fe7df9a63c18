"""Validates Prometheus files and expressions with promtool."""

import subprocess
from pathlib import Path

import pytest

DEPLOY = Path(__file__).parents[2] / "deploy"
ALERTS = DEPLOY / "prometheus" / "alerts.yml"


def promtool(*arguments: str | Path, stdin: bytes | None = None) -> str:
    """Run promtool and return its output. Fails the test if promtool fails."""
    done = subprocess.run(["promtool", *map(str, arguments)], input=stdin, capture_output=True, timeout=110)
    output = (done.stdout + done.stderr).decode()
    if done.returncode:
        pytest.fail(f"promtool {' '.join(map(str, arguments))}:\n{output}")
    return output


def parses(directory: Path, expressions: list[str]) -> None:
    """Assert that every expression is valid PromQL, by checking it as a recording rule."""
    rules = "".join(
        f"      - record: expression:{number}\n        expr: {expression!r}\n"
        for number, expression in enumerate(expressions)
    )
    path = directory / "rules.yml"
    path.write_text(f"groups:\n  - name: expressions\n    rules:\n{rules}")
    assert f"SUCCESS: {len(expressions)} rules found" in promtool("check", "rules", path)
