"""Executes the commands of the README."""

import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

from tests.framework.cluster import Node

README = (Path(__file__).parents[2] / "README.md").read_text()


def blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", README, flags=re.DOTALL)


def commands(block: str) -> list[str]:
    """The commands of a console block: continued lines joined, comments left out."""
    joined = block.replace("\\\n", " ")
    return [line[2:].split("  #")[0].strip() for line in joined.splitlines() if line.startswith("$ ")]


def elsewhere(text: str, nodes: Iterable[Node]) -> str:
    """The text with these nodes' ports in place of the default ones."""
    for number, node in enumerate(nodes, 1):
        text = text.replace(f"localhost:{8080 + number}", f"127.0.0.1:{node.http_port}")
        text = text.replace(f"localhost:{9000 + number}", node.endpoint)
    return text


def walk_through(nodes: Iterable[Node], options: str = "") -> None:
    """Every command of the walk, against these three nodes; with options for curl that sign in, they are encrypted."""
    nodes = list(nodes)
    curl = f"curl -sS --fail-with-body {options} "
    (walk,) = [block for block in blocks("console") if block.startswith("$ curl")]
    answers = []
    for command in commands(walk):
        asked = command.replace("http://", "https://") if options else command
        done = subprocess.run(
            ["bash", "-c", elsewhere(asked.replace("curl ", curl), nodes)],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        answers.append(done.stdout)
    assert len(answers) == 9
    assert answers[2] == answers[3] == answers[4]
    assert "John Doe, Software Engineer" in answers[2]
    assert answers[0].count('"Follower"') == 2
