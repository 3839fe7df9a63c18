"""Three nodes of fastkv or of etcd, as an etcd client sees them."""

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.cluster.nodes import CHECKOUT, running
from bench.compare.etcd import Etcd, flush_write_buffer, post
from bench.compare.system import BenchmarkError
from bench.processes import Servers, temporary_servers
from tests.api.etcd.client import EtcdClient

VALUE = b"v" * 128
FILL_BATCH = 128
"""The most operations that a Txn may have by default."""


@dataclass(frozen=True)
class Store:
    """A running cluster. `directory` is for temporary files."""

    name: str
    urls: Sequence[str]
    servers: Servers
    directory: Path

    def leader_url(self) -> str:
        """Wait for a leader, and return its URL."""
        return self.servers.until(lambda: next(filter(_is_leader, self.urls), ""))

    def cpu_seconds(self) -> float:
        """Return the CPU time of all nodes so far."""
        return sum(self.servers.cpu_seconds().values())

    def resident_mib(self) -> float:
        """Return the resident memory of an average node."""
        return sum(self.servers.resident_bytes().values()) / len(self.urls) / 2**20

    def connect(self) -> Any:
        """Return a gRPC client of the leader, as a context manager."""
        return EtcdClient(self.leader_url())

    def fill(self, keys: Sequence[bytes]) -> None:
        """Write every key once. Raises BenchmarkError if a write fails."""
        with self.connect() as client:
            for start in range(0, len(keys), FILL_BATCH):
                puts = [{"request_put": {"key": key, "value": VALUE}} for key in keys[start : start + FILL_BATCH]]
                if not client.call("KV/Txn", success=puts).succeeded:
                    raise BenchmarkError(f"{self.name} failed to store the initial keys")
        flush_write_buffer(self.leader_url())


def _is_leader(url: str) -> bool:
    status = post(url, "/v3/maintenance/status", {})
    return bool(status.get("leader") == status["header"]["member_id"])


@contextmanager
def fastkv_store(parent: Path, checkout: Path = CHECKOUT, name: str = "fastkv") -> Iterator[Store]:
    """Run fastkv in a temporary directory under `parent`."""
    with (
        running(name, parent, etcd=True, checkout=checkout.resolve()) as nodes,
        tempfile.TemporaryDirectory(dir=parent.resolve()) as directory,
    ):
        yield Store(name, [node.etcd_url for node in nodes], nodes.servers, Path(directory))


@contextmanager
def etcd_store(parent: Path) -> Iterator[Store]:
    """Run etcd in a temporary directory under `parent`."""
    with temporary_servers("etcd", parent) as servers:
        etcd = Etcd()
        etcd.start(servers.directory, servers)
        try:
            yield Store("etcd", etcd.client_urls, servers, servers.directory)
        finally:
            for name in servers.pids:       # after SIGTERM, the leader would spend seconds on a leadership transfer
                servers.kill(name)
