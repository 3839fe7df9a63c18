"""Client test fixtures. Each coroutine test runs on asyncio and on uvloop, and fails if it leaks a task or logs an
unhandled error.
"""

import asyncio
import inspect
import threading
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager, nullcontext
from functools import cache
from itertools import product
from typing import Any, cast

import pytest
import uvloop

from fastkv.client import AsyncClient, connect
from fastkv.client.backoff import Backoff
from tests.client.clock import Clock
from tests.client.relay import LIMITS, Relay, threaded
from tests.framework.cluster import Cluster, running_cluster

TEST_TIMEOUT_S = 60.0


@pytest.fixture(scope="session")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Start a node's process, and yield its address. Each test must use its own keys."""
    with running_cluster(tmp_path_factory.mktemp("node"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture(scope="package")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Cluster]]:
    """Provide a function that returns the shared in-process cluster of a size, emptied."""

    @cache
    def start(nodes: int) -> Cluster:
        settings = {"limits": LIMITS}
        directory = tmp_path_factory.mktemp("cluster")
        return stack.enter_context(running_cluster(directory, nodes, settings=settings, in_process=True))

    def emptied(nodes: int = 1) -> Cluster:
        cluster = start(nodes)
        if any(node.runtime.machine.key_count for node in cluster):
            with connect(cluster.endpoints, timeout=60, exactly_once=False) as kv:
                kv.delete_all()
        return cluster

    with ExitStack() as stack:
        yield emptied


@pytest.fixture
def node(request: pytest.FixtureRequest, clusters: Callable[..., Cluster]) -> Iterator[Relay]:
    """Provide a relay to a single node."""
    cluster = clusters()
    relay = Relay(cluster, *cluster, {})
    with nullcontext() if inspect.iscoroutinefunction(request.function) else threaded(relay):
        yield relay


@pytest.fixture
def kv(node: Relay) -> AsyncClient:
    """Provide a coroutine test with a connected client of `node`."""
    return AsyncClient(node.address)


@pytest.fixture
def request_watchdog(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep clients with a slow node. A busy machine would otherwise make them resend the requests that tests count."""
    monkeypatch.setattr("fastkv.client.cluster.Cluster._silent", lambda self, connection: False)


@pytest.fixture
def first(clusters: Callable[..., Cluster], request_watchdog: None) -> Relay:
    """Provide a coroutine test with a relay to the leader of two nodes."""
    cluster = clusters(2)
    return Relay(cluster, cluster.leader(), {})


@pytest.fixture
def second(first: Relay) -> Relay:
    """Provide a relay to the follower of `first`."""
    return Relay(first.cluster, *first.cluster.followers(), first._addresses)


@pytest.fixture
def clock() -> None:
    """Stop the clock of a coroutine test's loop. The test receives the `Clock` that controls it."""


@pytest.fixture
def backed_off(monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Return an event that is set when a client backs off after a failed attempt. Each backoff lasts an hour."""
    event = asyncio.Event()

    def next_s(backoff: Backoff) -> float:
        event.set()
        return 3600.0

    monkeypatch.setattr(Backoff, "next_s", next_s)
    return event


LoopFactory = Callable[[], asyncio.AbstractEventLoop]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if inspect.iscoroutinefunction(metafunc.function):
        metafunc.fixturenames.append("loop_factory")
        metafunc.parametrize("loop_factory", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])


@contextmanager
def cancelled_after(seconds: float) -> Iterator[None]:
    """Cancel the current task if the block hangs. Uses a thread, because the loop's clock may be stopped."""
    task = asyncio.current_task()
    assert task is not None
    timer = threading.Timer(seconds, task.get_loop().call_soon_threadsafe, (task.cancel,))
    timer.start()
    try:
        yield
    except asyncio.CancelledError as error:
        raise AssertionError(f"the test was cancelled; its limit is {seconds:g} s") from error
    finally:
        timer.cancel()
        timer.join()


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in pyfuncitem._fixtureinfo.argnames}
    complaints: list[str] = []

    async def run() -> None:
        def complain(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
            complaints.append(f"{context['message']}: {context.get('exception')!r}")

        asyncio.get_running_loop().set_exception_handler(complain)
        if "clock" in arguments:
            arguments["clock"] = Clock(asyncio.get_running_loop())
        with cancelled_after(TEST_TIMEOUT_S):
            async with AsyncExitStack() as stack:
                for kind, fixture in product((Relay, AsyncClient), pyfuncitem.funcargs.values()):
                    if isinstance(fixture, kind):
                        await stack.enter_async_context(fixture)
                await pyfuncitem.obj(**arguments)
        await asyncio.sleep(0)
        left = asyncio.all_tasks() - {asyncio.current_task()}
        assert not left, f"tasks left behind: {left}"

    factory = cast(LoopFactory, pyfuncitem.callspec.params["loop_factory"])
    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(run())
    assert not complaints, complaints
    return True
