"""Derives the lists of operations and error codes in the alert rules and the dashboard from the server's own.

    python -m tests.deploy.label_lists        # rewrites both files
"""

from __future__ import annotations

import re

from fastkv.server.overview import FAULTS, READ_OPS, WRITE_OPS
from tests.deploy.promtool import ALERTS, DEPLOY

FILES = (ALERTS, DEPLOY / "grafana" / "fastkv.json")
SELECTOR = re.compile(r'\b(op|code)(=~\\?")([^"\\]*)')


def derive(text: str) -> str:
    """Return a file with complete lists. A list of operations that has `get` stands for reads and writes."""

    def complete(selector: re.Match[str]) -> str:
        label, operator, listed = selector.groups()
        names = FAULTS if label == "code" else WRITE_OPS | READ_OPS if "get" in listed.split("|") else WRITE_OPS
        return label + operator + "|".join(sorted(names))

    return SELECTOR.sub(complete, text)


if __name__ == "__main__":
    for file in FILES:
        file.write_text(derive(file.read_text()))
