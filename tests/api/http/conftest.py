"""Fixtures of the HTTP tests."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import uvloop

from tests.api.http.harness import HttpApi
from tests.api.http.node_harness import NodeApi


@pytest.fixture(params=["uvloop", "asyncio"])
def loop(request: pytest.FixtureRequest) -> asyncio.AbstractEventLoop:
    """Create a uvloop loop, as in production, or an asyncio loop. The server must work on both."""
    return uvloop.new_event_loop() if request.param == "uvloop" else asyncio.new_event_loop()


@pytest.fixture
def api() -> Iterator[HttpApi]:
    """Start a server backed by an empty fake service."""
    running = HttpApi(uvloop.new_event_loop())
    yield running
    running.close()


@pytest.fixture(scope="module")
def node() -> Iterator[NodeApi]:
    """Start a server backed by a real node. The tests of a module share it, so each must use its own keys."""
    running = NodeApi()
    yield running
    running.close()


@pytest.fixture
def make_api(loop: asyncio.AbstractEventLoop) -> Iterator[Callable[..., HttpApi]]:
    """Provide a factory for one server with custom options, on each kind of loop."""
    made: list[HttpApi] = []

    def make(**options: Any) -> HttpApi:
        made.append(HttpApi(loop, **options))
        return made[0]

    yield make
    for running in made:
        running.close()
    if not made:
        loop.close()
