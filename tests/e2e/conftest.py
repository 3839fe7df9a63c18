"""Fixtures of the end-to-end tests."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from fastkv.version import PROTOCOL_VERSION
from tests.e2e.users import started
from tests.framework.cluster import Cluster, running_cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Start three new nodes and wait for a leader."""
    with running_cluster(tmp_path) as started:
        yield started


@pytest.fixture
def disposable(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    yield from started(tmp_path_factory, PROTOCOL_VERSION, users="")
