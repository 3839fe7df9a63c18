"""Links between nodes: they come up, come back, and let go at once whatever is under way."""

import asyncio
import select
import socket
import struct
from collections.abc import Callable

import pytest
import uvloop

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.chaos.local.polling import until
from fastkv.raft.messages import TIMEOUT_NOW, Message
from fastkv.server.links import dialer, peer_link
from fastkv.server.links.peer_link import OFFERED_BYTES, PeerLink
from fastkv.wire.client import HelloReply, encode_hello_reply
from fastkv.wire.peer import decode_publish, encode_message, encode_publish
from tests.server.peers import DISK, HEARTBEAT_FRAME, REPLY, Events, Peer, run


def test_frames_arrive_in_order_and_a_lost_link_comes_back() -> None:
    async def scenario() -> None:
        peer, events = Peer(), Events()
        links = events.links(await peer.start())
        assert not links.send("b", b"before there is a link")
        links.start()
        assert await events.next() == "b linked"
        for number in range(3):
            assert links.send("b", encode_frame(Opcode.RAFT, 0, 0, 0, b"%d" % number))
        links.flush()
        assert [(await peer.heard.get())[1] for _ in range(3)] == [b"0", b"1", b"2"]
        peer.hang_up()
        assert await events.next() == "b lost"
        assert await events.next() == "b linked"
        await links.close()
        assert not links.linked("b")
        peer.server.close()

    run(scenario)


def test_a_peer_is_down_if_it_closes_or_refuses_connections_but_not_if_it_is_silent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario() -> None:
        events, writers = Events(), []
        server = await asyncio.start_server(lambda _, writer: writers.append(writer), "127.0.0.1", 0)
        links = events.links(server.sockets[0].getsockname()[1])
        with monkeypatch.context() as patched:
            patched.setattr(dialer, "TIMEOUT_S", 0.05)
            links.start()
            assert (await events.next(), events.down) == ("b lost", [])
        server.close()
        await until(lambda: events.down)
        await links.close()
        for writer in writers:
            writer.close()

        events = Events()
        proxy = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
        links = events.links(proxy.sockets[0].getsockname()[1])
        links.start()
        await until(lambda: events.down)
        await links.close()
        proxy.close()

    run(scenario)


def test_a_heartbeat_is_not_blocked_by_unread_entries() -> None:
    async def scenario() -> None:
        peer, events = Peer(), Events()
        links = events.links(await peer.start())
        links.start()
        assert await events.next() == "b linked"
        await peer.hear_on_second(links)
        peer.reads.clear()
        entries = encode_frame(Opcode.APPEND, 0, 0, 0, bytes(1 << 20))
        hand_over = encode_message(Message(TIMEOUT_NOW, "a", "b", 1))
        for frame in (*[entries] * 32, hand_over, HEARTBEAT_FRAME):        # more than the kernel takes
            links.send("b", frame)
        links.flush()
        assert (await peer.heard.get())[1] == HEARTBEAT_FRAME[-72:]
        peer.reads.set()
        assert [(await peer.heard.get())[0] for _ in range(33)] == [Opcode.APPEND] * 32 + [Opcode.RAFT]
        await links.close()
        peer.server.close()

    run(scenario)


def test_droppable_frames_do_not_pile_up_for_a_peer_that_does_not_read() -> None:
    async def scenario() -> None:
        peer, events = Peer(), Events()
        links = events.links(await peer.start())
        links.offer(encode_publish(b"news", b"nobody is there"))
        links.start()
        assert await events.next() == "b linked"
        for number in range(200):       # more than the kernel takes and what may wait, and a link that does not break
            links.offer(encode_publish(b"%d" % number, bytes(1_000_000)))
        links.flush()
        links.send("b", encode_frame(Opcode.APPEND, 0, 0, 0, b"last"))
        links.flush()
        told = []
        while (heard := await peer.heard.get())[0] == Opcode.PUBLISH:
            told.append(int(decode_publish(heard[1])[0]))
        assert told == list(range(len(told)))
        assert 1 <= len(told) <= OFFERED_BYTES // 1_000_000
        await links.close()
        peer.server.close()

    run(scenario)


def test_a_link_whose_second_connection_is_refused_is_dialled_again() -> None:
    async def scenario() -> None:
        peer, events = Peer(), Events()
        peer.accepts_second = False
        links = events.links(await peer.start())
        links.start()
        assert [await events.next() for _ in range(3)] == ["b linked", "b lost", "b linked"]
        await links.close()
        peer.server.close()

    run(scenario)


def test_a_link_goes_down_with_either_of_its_connections() -> None:
    async def scenario() -> None:
        peer, events = Peer(), Events()
        links = events.links(await peer.start())
        links.start()
        assert await events.next() == "b linked"
        await peer.hear_on_second(links)
        peer.second.pop().transport.abort()
        assert await events.next() == "b lost"
        assert await events.next() == "b linked"
        peer.heard_on_second.clear()
        await peer.hear_on_second(links)
        first, second = peer.writers[-2:]
        first.transport.abort()
        await second.wait_closed()
        assert await events.next() == "b lost"
        await links.close()
        peer.server.close()

    run(scenario)


def test_a_refused_link_is_logged_once_and_retried(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        peer, events = Peer(Status.WRONG_CLUSTER), Events()
        links = events.links(await peer.start())
        links.start()
        for _ in range(2):
            assert await events.next() == f"b refuses: {int(Status.WRONG_CLUSTER)} go away"
            assert await events.next() == "b lost"
        peer.status = Status.OK
        links.nudge("b")
        while await events.next() != "b linked":
            pass
        await links.close()
        peer.server.close()

    run(scenario)
    assert caplog.text.count("go away") == 1


@pytest.mark.parametrize(("cluster", "version"), [(12, 11), (10, 10), (0, 10)])
def test_a_peer_below_the_cluster_s_or_the_oldest_version_is_not_linked(cluster: int, version: int) -> None:
    async def scenario() -> None:
        reply = encode_hello_reply(HelloReply(version, 1 << 20, 1 << 20, "b", "test", "", "", DISK))
        peer, events = Peer(reply=reply), Events()
        links = events.links(await peer.start())
        events.cluster_version = cluster
        links.start()
        assert await events.next() == f"b has only {version}"
        assert not links.linked("b")
        peer.reply = REPLY
        while not links.linked("b"):
            await events.next()
        await links.close()
        peer.server.close()

    run(scenario)


def test_closing_never_waits_for_a_link_that_is_just_coming_up() -> None:
    """A cancellation that met the connection's arrival used to be lost, and a stopping node hung."""

    async def scenario() -> None:
        peer, events = Peer(), Events()
        port = await peer.start()
        for turns in range(60):
            links = events.links(port)
            links.start()
            for _ in range(turns % 30):
                await asyncio.sleep(0)
            links.nudge("b")
            async with asyncio.timeout(20):
                await links.close()
        peer.server.close()

    run(scenario)


def test_links_follow_the_members() -> None:
    async def scenario() -> None:
        first, second, events = Peer(), Peer(), Events()
        ports = await first.start(), await second.start()
        links = events.links(ports[0])
        links.start()
        assert await events.next() == "b linked"
        links.set_peers({"b": (f"127.0.0.1:{ports[1]}", f"127.0.0.1:{ports[0]}")})
        assert links.linked("b")                        # where it is linked it may stay
        links.set_peers({"b": (f"127.0.0.1:{ports[1]}",)})
        assert await events.next() == "b lost"
        assert await events.next() == "b linked"
        assert len(second.dialled) == 1
        links.set_peers({})
        assert not links.send("b", b"")
        links.set_peers({"b": ("127.0.0.1:1", f"127.0.0.1:{ports[0]}")})       # nobody is at the first
        assert await events.next() == "b linked"
        await links.close()
        first.server.close()
        second.server.close()

    run(scenario)


def test_a_peer_must_be_the_node_that_was_dialled() -> None:
    async def scenario() -> None:
        peer, events = Peer(), Events()
        peer.reply = encode_hello_reply(HelloReply(11, 1 << 20, 1 << 20, "b", "test", "", "", DISK + 1))
        links = events.links(await peer.start())
        links.start()
        assert await events.next() == "b is another"
        assert not links.linked("b")
        assert await events.next() == "b lost"
        peer.reply = REPLY
        while await events.next() != "b linked":
            pass
        await links.close()
        peer.server.close()

    run(scenario)


class Pinged(Peer):
    """A peer that answers pings while it is `awake`."""

    def __init__(self) -> None:
        super().__init__()
        self.awake = True
        self.asked: asyncio.StreamWriter | None = None

    def take(self, writer: asyncio.StreamWriter, opcode: int, body: bytes) -> None:
        super().take(writer, opcode, body)
        self.asked = writer
        if self.awake:
            self.answer()

    def answer(self) -> None:
        assert self.asked is not None
        self.asked.write(encode_frame(Opcode.PING, FrameFlag.RESPONSE, Status.OK, 0, b""))


def test_round_trips_are_measured_and_an_outstanding_reply_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer_link, "PING_INTERVAL_S", 0.01)

    async def scenario() -> None:
        peer, events = Pinged(), Events()
        links = events.links(await peer.start())
        assert links.round_trips_s == {}
        links.start()
        try:
            assert await events.next() == "b linked"
            await until(lambda: len(peer.heard_on_second) >= 2)     # a ping leaves once the last has been answered
            assert links.round_trips_s["b"] > 0
            peer.awake = False
            while not peer.heard.empty():
                peer.heard.get_nowait()
            await asyncio.wait_for(peer.heard.get(), 30)
            overdue_s = links.round_trips_s["b"] + 10 * peer_link.PING_INTERVAL_S
            await until(lambda: links.round_trips_s["b"] >= overdue_s)
            assert peer.heard.empty(), "nobody is asked again before the answer"
            peer.awake = True
            peer.answer()
            await asyncio.wait_for(peer.heard.get(), 30)
            peer.hang_up()
            assert await events.next() == "b lost"
            assert links.round_trips_s == {}, "no link, no figure"
        finally:
            await links.close()
            peer.server.close()

    uvloop.run(scenario())


@pytest.mark.parametrize("new_loop", [uvloop.new_event_loop, asyncio.new_event_loop])
def test_a_peer_may_disconnect_before_the_link_is_set_up(new_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        errors: list[object] = []
        loop.set_exception_handler(lambda _, context: errors.append(context))
        with socket.create_server(("127.0.0.1", 0)) as listener:
            connected = socket.create_connection(listener.getsockname())
            with listener.accept()[0] as accepted:      # closed with a reset
                accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        assert select.select([connected], [], [], 60)[0]
        _, link = await loop.create_connection(lambda: PeerLink(b"hello", lambda *_: True), sock=connected)
        assert errors == []
        assert not await link.answered
        await link.closed

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(scenario())


def test_the_frames_of_one_flush_are_bounded() -> None:
    async def scenario() -> None:
        peer, events = Peer(), Events()
        links = events.links(await peer.start())
        links.start()
        assert await events.next() == "b linked"
        frame = encode_frame(Opcode.APPEND, 0, 0, 0, bytes(1 << 20))
        assert not all(links.send("b", frame) for _ in range(200))
        assert await events.next() == "b lost"
        await links.close()
        peer.server.close()

    run(scenario)


def test_a_burst_that_cannot_wait_is_not_dropped_at_once(monkeypatch) -> None:
    monkeypatch.setattr("fastkv.server.links.peer_link.BACKPRESSURE_S", 3600)

    async def scenario() -> None:
        peer, events = Peer(), Events()
        links = events.links(await peer.start())
        links._output_limit_bytes = 64 * OFFERED_BYTES
        links.start()
        assert await events.next() == "b linked"
        skipped = [links.offer(encode_publish(b"news", bytes(OFFERED_BYTES // 2 - 100))) for _ in range(10)]
        assert skipped == [[]] * 8 + [["b"]] * 2
        await links.close()
        peer.server.close()

    run(scenario)


def test_publishers_wait_for_a_backlog_but_not_for_a_stuck_peer(monkeypatch, caplog) -> None:
    async def scenario() -> None:
        peer, events = Peer(), Events()
        links = events.links(await peer.start())
        assert links.is_draining(), "a node accepts clients before it dials"
        links.start()
        monkeypatch.setattr("fastkv.server.links.peer_link.BACKPRESSURE_S", 3600)
        assert links.is_draining(), "the first attempt to link is in progress"
        assert await events.next() == "b linked"
        while links.is_draining():  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        links.offer(encode_publish(b"news", bytes(OFFERED_BYTES // 2)))
        assert links.is_draining()
        monkeypatch.setattr("fastkv.server.links.peer_link.BACKPRESSURE_S", 0)
        assert not links.is_draining()
        for _ in range(3):
            links.offer(encode_publish(b"news", bytes(OFFERED_BYTES // 2)))
        assert caplog.text.count("dropping pub/sub messages") == 1
        await links.close()
        peer.server.close()

    run(scenario)
