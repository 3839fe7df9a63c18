"""The proxies between nodes: each direction of each link by its own rule, and nothing lost or reordered."""

import asyncio
from contextlib import suppress

from fastkv.chaos.injection.proxy import BLOCKED, CLIENT, PASS, Links, Rule
from fastkv.chaos.local.ports import free_ports
from fastkv.wire.client import CLIENT_ROLE, PEER_ROLE
from tests.chaos.proxied import LIMIT_S, echoed, hello, running


async def test_without_a_rule_everything_passes() -> None:
    async with running() as network:
        streams = await network.dial_as("a")
        text = bytes(range(256)) * 4000
        await echoed(streams, text)
        assert network.node.received == hello(PEER_ROLE, "a") + text


async def test_a_delay_is_for_one_direction_of_one_link() -> None:
    async with running() as network:
        slow, fast = await network.dial_as("a"), await network.dial_as("b")
        for pair in (("a", "target"), ("target", "a")):
            network.links.set(*pair, Rule(delay_s=3600))
            slow[1].write(b"on its way")
            await network.until_held(*pair, 10)
            await echoed(fast, b"there and back")
            assert network.held(*pair) == 10
            network.links.set(*pair, PASS)
            assert await asyncio.wait_for(slow[0].readexactly(10), LIMIT_S) == b"on its way"


async def test_delayed_bytes_keep_their_order_and_do_not_wait_for_each_other() -> None:
    async with running() as network:
        reader, writer = await network.dial_as("a")
        network.links.set("a", "target", Rule(delay_s=3600))
        whole = b""
        for number in range(100):
            text = f"{number:04};".encode()
            writer.write(text)
            whole += text
            await network.until_held("a", "target", len(whole))
        network.advance(3000)
        assert network.held("a", "target") == len(whole), "the delay has not passed"
        network.advance(600)
        assert network.held("a", "target") == 0
        assert await asyncio.wait_for(reader.readexactly(len(whole)), LIMIT_S) == whole


async def test_the_way_back_can_be_blocked_alone() -> None:
    async with running() as network:
        streams = await network.dial_as("a")
        network.links.set("target", "a", BLOCKED)
        streams[1].write(b"asked")
        await network.until_held("target", "a", 5)
        assert network.node.received.endswith(b"asked")
        network.links.set("target", "a", PASS)
        assert await asyncio.wait_for(streams[0].readexactly(5), LIMIT_S) == b"asked"


async def test_rules_for_all_nodes_leave_clients_alone() -> None:
    async with running() as network:
        node, client = await network.dial_as("a"), await network.dial(hello(CLIENT_ROLE, "somebody"))
        other = await network.dial(b"GET / HTTP/1.1\r\nHost: nobody\r\n\r\n")
        await network.dial(b"PING\r\n")     # shorter than a frame's header
        network.links.set("a", "target", BLOCKED)
        await echoed(client, b"ping")
        await echoed(other, b"ping")
        network.links.set(CLIENT, "target", BLOCKED)
        client[1].write(b"ping")
        node[1].write(b"ping")
        await network.until_held(CLIENT, "target", 4)
        await network.until_held("a", "target", 4)


async def test_a_hello_in_pieces_is_a_hello() -> None:
    async with running() as network:
        network.links.set("a", "target", BLOCKED)
        reader, writer = await asyncio.open_connection("127.0.0.1", network._port)
        network._writers.append(writer)
        for byte in hello(PEER_ROLE, "a"):
            writer.write(bytes((byte,)))
            await asyncio.sleep(0)
        await network.until_held("a", "target", len(hello(PEER_ROLE, "a")))
        network.links.set("a", "target", PASS)
        assert await asyncio.wait_for(reader.readexactly(len(hello(PEER_ROLE, "a"))), LIMIT_S) == hello(PEER_ROLE, "a")


async def test_hanging_up_is_passed_on_behind_what_was_sent() -> None:
    async with running() as network:
        _, writer = await network.dial_as("a")
        network.links.set("a", "target", Rule(delay_s=0.1))
        writer.write(b"last words")
        writer.close()
        await asyncio.wait_for(network.node.ended.wait(), LIMIT_S)
        assert network.node.received.endswith(b"last words")


async def test_a_node_that_does_not_listen_cannot_be_dialled() -> None:
    listening, own = free_ports(2)
    links = Links({"gone": (listening, own)})
    await links.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", listening)
    writer.write(hello(PEER_ROLE, "a"))
    received = b"nothing yet"
    with suppress(ConnectionError):
        received = await asyncio.wait_for(reader.read(1), LIMIT_S)
    assert received in (b"", b"nothing yet")
    writer.close()
    await links.close()
