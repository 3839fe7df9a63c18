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
    """The loop of production, and the one of the standard library: the face must not lean on either's habits."""
    return uvloop.new_event_loop() if request.param == "uvloop" else asyncio.new_event_loop()


@pytest.fixture
def api() -> Iterator[HttpApi]:
    """A server over an empty service."""
    running = HttpApi(uvloop.new_event_loop())
    yield running
    running.close()


@pytest.fixture(scope="module")
def node() -> Iterator[NodeApi]:
    """A server over a real node, which all tests of a module share: each has keys of its own."""
    running = NodeApi()
    yield running
    running.close()


@pytest.fixture
def make_api(loop: asyncio.AbstractEventLoop) -> Iterator[Callable[..., HttpApi]]:
    """Makes one server with options of its own, on either loop."""
    made: list[HttpApi] = []

    def make(**options: Any) -> HttpApi:
        made.append(HttpApi(loop, **options))
        return made[0]

    yield make
    for running in made:
        running.close()
    if not made:
        loop.close()
