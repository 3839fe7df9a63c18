"""The interface that the feature benchmarks need from a system."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from bench.compare.loads import Data, Load
from bench.compare.system import Measurement
from bench.processes import Servers


class Store(Protocol):
    """A compared system with the given `features`. Methods for other features are never called."""

    name: str
    features: frozenset[str]

    def missing(self) -> str | None: ...
    def start(self, directory: Path, servers: Servers) -> None: ...
    def fill(self, data: Data) -> None: ...
    def run(self, load: Load, data: Data, seconds: float) -> Measurement: ...

    def watch(self, prefix: str, number: int) -> socket.socket:
        """Open watcher `number`: a connection that receives all future changes under the prefix."""

    def change(self, prefix: str, number: int) -> None:
        """Write one of the watched keys."""

    def store(self, numbers: range, value: str, ttl_s: int | None) -> None:
        """Write keys that no other load uses, with an optional TTL."""

    def grant(self, count: int, ttl_s: int) -> Sequence[int]:
        """Grant `count` leases and return their IDs."""

    def keep_alive(self, leases: Sequence[int]) -> None:
        """Renew the leases. Raises BenchmarkError if one has expired."""

    def close(self) -> None:
        """Close the store's own connections. The caller closes the watchers."""
