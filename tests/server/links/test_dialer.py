"""A node finds a peer behind addresses that are silent, hang, or belong to somebody else."""

import socket

import pytest

from fastkv.net.happy_eyeballs import race
from fastkv.net.resolver import Resolver
from fastkv.server.links import dialer
from fastkv.wire.client import HelloReply, encode_hello_reply
from tests.net.blackhole import silent
from tests.net.name_server import Server
from tests.server.peers import DISK, Events, Peer, run


@pytest.mark.integration
def test_silent_hanging_and_foreign_addresses_hide_no_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dialer, "TIMEOUT_S", 2.0)

    async def scenario() -> None:
        peer, stranger, events = Peer(), Peer(), Events()
        stranger.reply = encode_hello_reply(HelloReply(1, 1 << 20, 1 << 20, "c", "test", "", "", DISK + 1))
        good, foreign = await peer.start(), await stranger.start()
        with silent("127.0.0.2") as mute, socket.create_server(("127.0.0.1", 0)) as hung:
            links = events.links(good)
            ports = [foreign, hung.getsockname()[1], good]
            links.set_peers({"b": (f"127.0.0.2:{mute}", *(f"127.0.0.1:{port}" for port in ports))})
            links.start()
            assert await events.next() == "b linked"
            assert links.linked("b")
            assert len(stranger.writers) == len(peer.writers) == 1, "each was asked once"
            await links.close()
        peer.server.close()
        stranger.server.close()

    run(scenario)


def test_a_name_whose_first_address_is_silent_leads_to_the_second() -> None:
    async def scenario() -> None:
        server, events, peer = Server(), Events(), Peer()
        port = await peer.start()
        server.table["b.test"] = ["127.0.0.2", "127.0.0.1"]
        with silent("127.0.0.2", port):
            links = events.links(port, host="b.test", names=Resolver(server.lookup))
            links.start()
            assert await events.next() == "b linked"
            await links.close()
        peer.server.close()

    run(scenario)


def test_one_peer_behind_two_addresses_is_greeted_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A second HELLO would end the link that the first one has made."""
    monkeypatch.setattr(race, "__kwdefaults__", {"stagger_s": 0.0})

    async def scenario() -> None:
        events, peer = Events(), Peer()
        port = await peer.start()
        links = events.links(port)
        links.set_peers({"b": (f"127.0.0.1:{port}", f"localhost:{port}", f"127.0.0.1:{port}")})
        links.start()
        assert await events.next() == "b linked"
        await links.close()
        assert len(peer.dialled) == 1
        peer.server.close()

    run(scenario)
