"""Fixtures of the HTTP tests."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

import fastkv
from tests.api.http.harness import LIMITS, HttpApi, MakeApi
from tests.framework.cluster import Cluster
from tests.framework.in_process import InProcessNode, running_node


@pytest.fixture(scope="package")
def shared_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessNode]:
    with running_node(tmp_path_factory.mktemp("http"), limits=LIMITS) as node:
        node.stop_clock()
        yield node


@pytest.fixture
def api(shared_node: InProcessNode) -> Iterator[HttpApi]:
    """Provide the shared node, without HTTP connections and with an empty database 0."""
    api = HttpApi(shared_node)
    yield api
    api.until(lambda: not api.server.connections and not shared_node.runtime.node.idle.busy)
    if not api.is_unchanged:
        with fastkv.connect(shared_node.endpoint, timeout=60, exactly_once=False) as kv:
            kv.delete_all()


@pytest.fixture
def make_api(tmp_path: Path) -> Iterator[MakeApi]:
    """Provide a function that starts a node of the test's own, with the given sections of the configuration."""
    with ExitStack() as stack:
        yield lambda **sections: HttpApi(stack.enter_context(running_node(tmp_path, **{"limits": LIMITS, **sections})))


@pytest.fixture(scope="package")
def leaderless(tmp_path_factory: pytest.TempPathFactory) -> Iterator[HttpApi]:
    """Start only one node of three."""
    node, *_ = Cluster(tmp_path_factory.mktemp("leaderless"), extra="limits: {leader_wait_ms: 0}", in_process=True)
    node.start()
    yield HttpApi(node)
    node.kill()
