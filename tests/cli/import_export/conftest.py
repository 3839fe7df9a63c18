"""An empty node, which only this directory uses, and a Redis for each test."""

from collections.abc import Iterator
from typing import Any

import pytest

from tests.cli.import_export.following import Source, running_redis
from tests.e2e.redis_collections import raw_redis
from tests.framework.cluster import Node, running_cluster


@pytest.fixture(scope="package")
def own_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running_cluster(tmp_path_factory.mktemp("imports"), 1) as cluster:
        yield cluster.leader()


@pytest.fixture
def node(own_node: Node) -> Node:
    with raw_redis(own_node) as execute:
        execute("FLUSHALL")
        execute("FUNCTION", "FLUSH")
    return own_node


@pytest.fixture
def call(node: Node) -> Iterator[Any]:
    with raw_redis(node) as execute:
        yield execute


@pytest.fixture
def source() -> Iterator[Source]:
    with running_redis() as started:
        yield started
