"""Reads the tables of client settings in docs/redis-failover.md."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

PAGE = Path(__file__).parents[3] / "docs" / "redis-failover.md"
SENTINEL, CLUSTER = "Sentinel", "the cluster port"
RUNS_CLIENT, RUNS_COMMANDS = "Client", "Commands"
"""The values of the column "Test"."""
ADDRESS_LIST = re.compile(r"(?<=[\[{])([\[{]?[^\[{]*node-1[^…]*), …")
"""Matches the contents of a list, and captures its first element, which may have brackets of its own."""


class Row(NamedTuple):
    method: str
    client: str
    code: str
    recreate: bool
    test: str

    def __str__(self) -> str:
        return f"{self.client} through {self.method}"

    def code_for(self, name: str, ports: Sequence[int]) -> str:
        """Return the code with a local cluster's name, and with each `[ADDRESS, …]` listing all of `ports`."""

        def list_nodes(match: re.Match[str]) -> str:
            address = match[1].replace("node-1", "127.0.0.1")
            return ", ".join(re.sub("26379|7000", str(port), address) for port in ports)

        return ADDRESS_LIST.sub(list_nodes, self.code).replace('"fastkv"', f'"{name}"')


def _read_rows() -> Iterator[Row]:
    parts = re.split(r"(?m)^#+ (.*)\n", PAGE.read_text())
    sections = dict(zip(parts[1::2], parts[2::2], strict=True))
    for method in SENTINEL, CLUSTER:
        for line in re.findall(r"(?m)^\| (.*) \|$", sections[f"Through {method}"])[1:]:
            _language, release, settings, test = line.split(" | ")
            client = re.sub(r" [\d.]+$", "", release)
            if settings.startswith("[Below]"):
                code = re.search(r"(?s)```\w+\n(.*?)\n```", sections[f"{client} through {method}"])[1]
            else:
                code = settings.split("`")[1]
            yield Row(method, client, code, "again after an exception" in settings, test)


ROWS = list(_read_rows())
