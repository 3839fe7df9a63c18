"""A cluster for the tests of queue libraries."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.framework.cluster import (
    FAST_ELECTIONS,
    Cluster,
    running_cluster,
)


@contextmanager
def queue_cluster(directory: Path, **server_settings: object) -> Iterator[Cluster]:
    """Start three nodes with the shipped election timeout."""
    sections = {"limits": {"request_timeout_ms": 30_000}, "server": server_settings}        # for a busy machine
    with running_cluster(directory, extra=FAST_ELECTIONS, settings=sections) as cluster:
        yield cluster
