"""A cluster for the tests of queue libraries."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from fastkv.version import PROTOCOL_VERSION
from tests.e2e.cluster import FAST_ELECTIONS, START_TIMEOUT_S, Cluster, eventually, running_cluster


@pytest.fixture
def server_settings() -> dict[str, object]:
    """Return the nodes' `server` section. A test overrides this with a parameter of the same name."""
    return {}


@pytest.fixture
def cluster(tmp_path: Path, server_settings: dict[str, object]) -> Iterator[Cluster]:
    """Start three nodes, and wait until they serve collections."""
    sections = {"limits": {"request_timeout_ms": 30_000}, "server": server_settings}        # for a busy machine
    with running_cluster(tmp_path, extra=FAST_ELECTIONS + yaml.safe_dump(sections)) as started:
        eventually(
            lambda: all(node.status().get("protocol_version") == PROTOCOL_VERSION for node in started),
            within_s=START_TIMEOUT_S, what="the newest protocol version",
        )  # fmt: skip
        yield started
