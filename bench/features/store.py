"""What a store can be kept busy with while it is written to."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from bench.compare.loads import Data, Load
from bench.compare.system import Measurement
from bench.processes import Servers


class Store(Protocol):
    """A rival with features. One that a store does not have is not in `features`, and its methods are not called."""

    name: str
    features: frozenset[str]

    def missing(self) -> str | None: ...
    def start(self, directory: Path, servers: Servers) -> None: ...
    def fill(self, data: Data) -> None: ...
    def run(self, load: Load, data: Data, seconds: float) -> Measurement: ...

    def watch(self, prefix: str, number: int) -> socket.socket:
        """The `number`th watcher: a connection that hears of every key with the prefix that changes from now on."""

    def change(self, prefix: str, number: int) -> None:
        """Write one of the keys that are watched."""

    def store(self, numbers: range, value: str, ttl_s: int | None) -> None:
        """Write these keys, which nobody else writes; they end by themselves after so long, or stay."""

    def grant(self, count: int, ttl_s: int) -> Sequence[int]:
        """New leases."""

    def keep_alive(self, leases: Sequence[int]) -> None:
        """Let each of them begin anew. BenchmarkError where one has ended."""

    def close(self) -> None:
        """Close the connections of its own; the watchers' are their user's."""
