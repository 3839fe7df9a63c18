"""Names with several addresses, some silent or somebody else's, and name servers that do not answer."""

import asyncio
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.cli.node_status import connect_all
from fastkv.client import AsyncClient
from fastkv.client.addresses import Address
from fastkv.client.backup import Download
from fastkv.client.connection import Connection
from fastkv.client.settings import Settings
from fastkv.net.resolver import Resolver
from tests.client.clock import Clock, fast_forwarding_loop, until
from tests.client.relay import (
    Relay,
    Request,
    refuse,
)
from tests.net.blackhole import silent

NAME = "kv.test"
MUTE = "no DNS response for kv\\.test"
Lookup = Callable[..., list[tuple[Any, ...]]]


@pytest.fixture
def leads_to(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Says where `NAME` leads, whatever a name server would say."""
    def set_addresses(*addresses: str) -> None:
        answer = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, 0)) for address in addresses]
        monkeypatch.setattr(socket, "getaddrinfo", lambda host, *_, **__: answer)

    return set_addresses


@pytest.fixture
def mute_name_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Nobody gets an answer before the test is over."""
    over = threading.Event()

    def getaddrinfo(*_: object, **__: object) -> list[object]:
        assert over.wait(60)
        raise OSError("no answer")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield
    over.set()


async def connect(endpoint: str, **options: Any) -> None:
    async with AsyncClient(endpoint, **options):
        pass


async def test_a_silent_address_does_not_hide_the_next_one(node: Relay, leads_to: Callable[..., None]) -> None:
    with silent("127.0.0.2", node.port), silent("127.0.0.3", node.port):
        leads_to("127.0.0.2", "127.0.0.3", "127.0.0.1")
        async with AsyncClient(f"{NAME}:{node.port}") as kv:
            assert await kv.put("k", "v") == node.base + 1


async def test_an_http_port_is_recognised() -> None:
    class HttpServer(asyncio.Protocol):
        def connection_made(self, transport: Any) -> None:
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            self.transport.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            self.transport.close()

    async with await asyncio.get_running_loop().create_server(HttpServer, "127.0.0.1", 0) as server:
        address = Address.parse(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        with pytest.raises(fastkv.FastKVError, match="speaks HTTP: use the node's binary protocol port"):
            await Connection.open(address, Settings(connect_timeout_s=60), lambda _: None)


async def test_each_silent_address_is_named(clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    async def addresses(*_: object) -> list[str]:
        return ["127.0.0.2", "127.0.0.3"]

    monkeypatch.setattr(Resolver, "addresses", addresses)
    both = r"127.0.0.2: timed out after 0.3 s; 127.0.0.3: timed out"
    with silent("127.0.0.2") as port, silent("127.0.0.3", port), pytest.raises(fastkv.Unavailable, match=both):
        await clock.run_out(connect(f"{NAME}:{port}", connect_timeout=0.3, timeout=2.0))


async def test_a_node_has_time_to_check_a_password(node: Relay, clock: Clock) -> None:
    """It answers once the time for connecting is over. Everybody else has given it up by then."""
    hellos: list[Request] = []
    node.on[Opcode.HELLO] = hellos.append
    kv = AsyncClient(node.address, connect_timeout=0.2, user="alice", password="secret")
    put = asyncio.ensure_future(kv.put("k", "v"))
    await until(lambda: hellos)
    await clock.advance(0.4)
    hellos.pop().serve()
    assert await put == node.base + 1
    await kv.close()
    with pytest.raises(fastkv.Unavailable, match=r"timed out after 0\.2 s"):
        await clock.run_out(connect(node.address, connect_timeout=0.2), after=until(lambda: hellos))


async def test_a_command_spends_its_whole_time_for_connecting_on_a_slow_handshake(node: Relay, clock: Clock) -> None:
    async def connect_to_node() -> object:
        async with connect_all([Address.parse(node.address)], timeout_s=60) as clients:
            return clients[node.address]

    hellos: list[Request] = []
    node.on[Opcode.HELLO] = hellos.append
    connecting = asyncio.ensure_future(connect_to_node())
    await until(lambda: hellos)
    await clock.advance(2)
    hellos[0].serve()
    assert isinstance(await connecting, AsyncClient)


async def test_a_foreign_address_does_not_hide_the_next_one(
    first: Relay, second: Relay, leads_to: Callable[..., None]
) -> None:
    second.on[Opcode.HELLO] = refuse(Status.WRONG_CLUSTER, b"this is another cluster")
    leads_to("127.0.0.2", "127.0.0.1")
    with socket.create_server(("127.0.0.2", first.port)) as listener:
        def hang_up() -> None:
            listener.accept()[0].close()

        other = threading.Thread(target=hang_up)
        other.start()
        async with AsyncClient(f"{NAME}:{first.port}") as kv:
            assert await kv.put("k", "v") == first.base + 1
        other.join()
    leads_to("127.0.0.4", "127.0.0.1")
    with pytest.raises(fastkv.WrongCluster, match="this is another cluster"):
        async with AsyncClient(f"{NAME}:{second.port}"):
            pass


async def test_silent_nodes_cost_no_more_than_a_moment_each(node: Relay) -> None:
    with silent("127.0.0.2") as first, silent("127.0.0.2") as second:
        client = AsyncClient([f"127.0.0.2:{first}", f"127.0.0.2:{second}", node.address], connect_timeout=3600.0)
        async with client as kv:
            assert await kv.put("k", "v") == node.base + 1


async def test_a_backup_finds_the_address_that_answers(node: Relay, leads_to: Callable[..., None]) -> None:
    node.on[Opcode.BACKUP] = refuse(Status.NO_SPACE, b"found, and full")
    with silent("127.0.0.2", node.port):
        leads_to("127.0.0.2", "127.0.0.1")
        with pytest.raises(fastkv.FastKVError, match="found, and full"):
            await Download.open(Address(NAME, node.port), Settings(), stale=False, timeout_s=60)


@pytest.mark.usefixtures("mute_name_server")
async def test_a_name_server_that_does_not_answer_costs_the_caller_s_timeout(clock: Clock) -> None:
    with pytest.raises(fastkv.Unavailable, match=MUTE):
        await clock.run_out(connect(NAME, timeout=0.05))
    with pytest.raises(fastkv.Unavailable, match=r"kv.test:9001: kv.test cannot be resolved: timed out after 0.05 s"):
        await clock.run_out(connect(NAME, timeout=1.0, connect_timeout=0.05))


@pytest.mark.usefixtures("mute_name_server")
def test_an_unresponsive_name_server_with_the_synchronous_client(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fastkv.client.loop_thread.new_event_loop", fast_forwarding_loop)
    with pytest.raises(fastkv.Unavailable, match=MUTE):
        fastkv.connect(NAME, timeout=0.05)


PROGRAM = """
import socket, sys, threading
socket.getaddrinfo = lambda *_, **__: threading.Event().wait()
from fastkv.cli import cli
from fastkv.client import loop_thread
from tests.client.clock import fast_forwarding_loop
loop_thread.new_event_loop = fast_forwarding_loop
cli(["get", "key", "--endpoints", "kv.test:9001", "--timeout", "0.2"])
"""


def test_a_process_ends_while_the_name_server_is_silent() -> None:
    command, root = [sys.executable, "-c", PROGRAM], Path(__file__).parents[2]
    ended = subprocess.run(command, cwd=root, capture_output=True, text=True, timeout=60, check=False)
    assert "no DNS response for kv.test" in ended.stderr
    assert ended.returncode == 4
