"""Names are asked for anew, one that is not answered holds up nobody, and the last answer is better than none."""

import asyncio
import threading
from collections.abc import Callable

import pytest
import uvloop

from fastkv.chaos.local.polling import eventually
from fastkv.net.resolver import Resolver, system_lookup
from tests.net.name_server import PATIENT_S, Server
from tests.server.peers import Events, Peer

AT_ONCE_S = 0.001


def ran(body: Callable[[Server, Resolver], asyncio.Future[None] | object]) -> Server:
    server = Server()

    async def main() -> None:
        await body(server, Resolver(server.lookup))  # type: ignore[misc]

    uvloop.run(main())
    return server


def test_a_numeric_address_needs_no_lookup() -> None:
    async def body(_: Server, names: Resolver) -> None:
        assert await names.addresses("127.0.0.1", AT_ONCE_S) == ["127.0.0.1"]
        assert await names.addresses("::1", AT_ONCE_S) == ["::1"]

    assert ran(body).asked == []


def test_every_attempt_resolves_again() -> None:
    async def body(server: Server, names: Resolver) -> None:
        with pytest.raises(OSError, match=r"b cannot be resolved: no such name: b"):
            await names.addresses("b", PATIENT_S)
        server.table["b"] = ["10.0.0.1"]
        assert await names.addresses("b", PATIENT_S) == ["10.0.0.1"]
        server.table["b"] = ["10.0.0.2", "10.0.0.3"]
        assert await names.addresses("b", PATIENT_S) == ["10.0.0.2", "10.0.0.3"]

    assert ran(body).asked == ["b"] * 3


def test_a_failed_lookup_falls_back_to_the_last_result() -> None:
    async def body(server: Server, names: Resolver) -> None:
        server.table["b"] = ["10.0.0.1"]
        await names.addresses("b", PATIENT_S)
        del server.table["b"]
        assert await names.addresses("b", PATIENT_S) == ["10.0.0.1"]
        with server.silent():
            assert await names.addresses("b", AT_ONCE_S) == ["10.0.0.1"]

    ran(body)


def test_a_silent_name_server_is_queried_once_and_blocks_nothing() -> None:
    async def body(server: Server, names: Resolver) -> None:
        server.table = {"b": ["10.0.0.1"], "c": ["10.0.0.2"]}
        with server.silent():
            for _ in range(5):
                with pytest.raises(OSError, match="b cannot be resolved: timed out after"):
                    await names.addresses("b", AT_ONCE_S)
            attempts = [asyncio.create_task(names.addresses(name, PATIENT_S)) for name in ("b", "b", "c")]
            await asyncio.sleep(0)
            attempts[1].cancel()
        assert await attempts[0] == ["10.0.0.1"], "an attempt that is given up takes nothing from another"
        assert await attempts[2] == ["10.0.0.2"]

    assert sorted(ran(body).asked) == ["b", "c"]


def test_the_loop_may_end_during_a_lookup() -> None:
    server = Server()

    async def main() -> None:
        with pytest.raises(OSError, match="timed out"):
            await Resolver(server.lookup).addresses("b", AT_ONCE_S)

    with server.silent():
        uvloop.run(main())
        (lookup,) = [thread for thread in threading.enumerate() if thread.name == "lookup of b"]
        assert lookup.daemon, "the process does not wait for it"
    lookup.join(PATIENT_S)
    assert not lookup.is_alive()


def test_the_system_s_answers() -> None:
    assert "127.0.0.1" in system_lookup("localhost")
    for name in ("a..b", "x" * 64 + ".test"):
        with pytest.raises(OSError, match="is not a valid host name"):
            system_lookup(name)


def test_a_link_follows_a_name_to_another_address() -> None:
    async def main() -> None:
        server, events = Server(), Events()
        first, second = Peer(), Peer()
        port = await first.start()
        second.server = await asyncio.start_server(second.serve, "127.0.0.2", port)
        links = events.links(port, host="kvstore-node-2", names=Resolver(server.lookup))
        links.start()
        try:
            await asyncio.to_thread(eventually, lambda: len(server.asked) >= 2)     # not there yet, and asked again
            server.table["kvstore-node-2"] = ["127.0.0.1"]
            assert await events.next() == "b linked"
            server.table["kvstore-node-2"] = ["127.0.0.2"]
            first.server.close()
            first.hang_up()
            assert await events.next() == "b lost"
            assert await events.next() == "b linked"
            assert second.writers
        finally:
            await links.close()
            second.server.close()

    uvloop.run(main())


def test_a_link_tries_each_address_of_a_name() -> None:
    async def main() -> None:
        server, events, peer = Server(), Events(), Peer()
        port = await peer.start()
        server.table["kvstore-node-2"] = ["127.0.0.3", "127.0.0.1"]
        links = events.links(port, host="kvstore-node-2", names=Resolver(server.lookup))
        links.start()
        try:
            assert await events.next() == "b linked"
        finally:
            await links.close()
            peer.server.close()

    uvloop.run(main())
