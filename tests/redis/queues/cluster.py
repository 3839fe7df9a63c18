"""A cluster for the tests of queue libraries."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from fastkv.version import PROTOCOL_VERSION
from tests.framework.cluster import FAST_ELECTIONS, START_TIMEOUT_S, Cluster, eventually, running_cluster


@contextmanager
def queue_cluster(directory: Path, **server_settings: object) -> Iterator[Cluster]:
    """Start three nodes, and wait until they serve collections."""
    sections = {"limits": {"request_timeout_ms": 30_000}, "server": server_settings}        # for a busy machine
    with running_cluster(directory, extra=FAST_ELECTIONS + yaml.safe_dump(sections)) as cluster:
        eventually(
            lambda: all(node.status().get("protocol_version") == PROTOCOL_VERSION for node in cluster),
            within_s=START_TIMEOUT_S, what="the newest protocol version",
        )  # fmt: skip
        yield cluster
