"""Real nodes and their Redis clients. The tests of a module share a node, unless they change its settings."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from fastkv.service.access import authentication
from tests.api.redis.client import Client
from tests.api.redis.served import Served, serving
from tests.framework import in_process

LIMITS = {
    "request_memory_bytes": 256 << 20,
    "value_bytes": 4 << 20,
    "client_frame_bytes": 16 << 20,
    "request_timeout_ms": 60_000,
}
"""Sizes that tests reach quickly, and a timeout that a busy machine does not reach."""


@pytest.fixture
def serve(tmp_path_factory) -> Iterator[Callable[..., Served]]:
    """Provide a function that starts a node for this test alone; see `serving`."""
    with ExitStack() as stack:
        yield lambda **settings: stack.enter_context(serving(tmp_path_factory.mktemp("node"), **settings))


@pytest.fixture(scope="module")
def share(tmp_path_factory) -> Iterator[Callable[..., Served]]:
    """Provide a function that empties and returns the module's node with some settings."""
    nodes: dict[str, Served] = {}

    def node_with(**settings) -> Served:
        if repr(settings) not in nodes:
            nodes[repr(settings)] = stack.enter_context(serving(tmp_path_factory.mktemp("node"), **settings))
        return nodes[repr(settings)].reset()

    with ExitStack() as stack:
        yield node_with


@pytest.fixture
def served(share) -> Served:
    return share(limits=LIMITS)


@pytest.fixture
def conn(served) -> Client:
    return served.connect()


@pytest.fixture
def secured(share, monkeypatch) -> Served:
    """Provide a node that requires authentication."""
    monkeypatch.setattr(authentication, "FAILURE_DELAY_S", 0)
    return share(auth={"enabled": True})


@pytest.fixture
def frozen_clock(served, monkeypatch) -> None:
    """Let the cluster time advance only by `pass_time`."""
    now_ns = in_process.boot_time_ns()
    monkeypatch.setattr(in_process, "boot_time_ns", lambda: now_ns)
