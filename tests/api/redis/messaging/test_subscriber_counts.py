"""The copy of a peer's subscriber counts is bounded, and is repaired after lost frames."""

import asyncio
import tracemalloc
from types import SimpleNamespace

import pytest

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import FrameReader
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN, SHARD_CHANNEL, PubSubRegistry
from fastkv.api.redis.messaging.subscriber_counts import PeerCounts, SubscriberCounts
from fastkv.api.redis.replies import CommandError
from fastkv.model.capabilities import Capabilities, capabilities_of
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.cluster import peer_requests
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.requests.slices import SMALL_STEPS
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.peer_requests import SubscriptionKind


@pytest.mark.parametrize("kind", [CHANNEL, PATTERN, SHARD_CHANNEL])
def test_names_beyond_the_limit_are_not_stored(kind: SubscriptionKind, caplog: pytest.LogCaptureFixture) -> None:
    counts = PeerCounts("node-2", 45_000)
    stored = counts.by_kind[kind]
    names = [bytes([number]) * 10_000 for number in range(6)]
    for name in names:
        counts.update(name, 1, kind)
    assert [name[0] for name in stored] == [0, 1, 2, 3]
    assert caplog.text.count("not counting all subscribers of node-2") == 1
    for name, subscribers in (names[0], 0), (names[1], 7), (names[5], 2):
        counts.update(name, subscribers, kind)
    assert {name[0]: subscribers for name, subscribers in stored.items()} == {1: 7, 2: 1, 3: 1, 5: 2}


@pytest.mark.parametrize("kind", [CHANNEL, PATTERN])
def test_the_limit_is_close_to_the_memory_of_the_counts(kind: SubscriptionKind) -> None:
    counts = PeerCounts("node-2", 1 << 20)
    tracemalloc.start()
    try:
        for number in range(10_000):
            counts.update(b"room:%d:*" % number, 1, kind)
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 1 << 19 < used_bytes < 1 << 20


class Side:
    """One of two nodes, with a link that loses frames while `loses` is set. It is also its own only subscriber."""

    connection = SimpleNamespace(caller=UNRESTRICTED)
    other: Side

    def __init__(self) -> None:
        self.loses = False
        self.requests = PeerRequests(self, lambda: None)
        self.local = PubSubRegistry(1 << 20, lambda name, kind: self.counts.note_change(name, kind))
        self.counts = SubscriberCounts(self.requests, self.local, 1 << 20, lambda peers: None)

    def send(self, node_id: str, frame: bytes) -> bool:
        for opcode, _, code, request_id, body in () if self.loses else FrameReader(1 << 20).feed(frame):
            peer = self.other.requests
            receive = peer.receive_request if opcode == Opcode.PEER_REQUEST else peer.receive_reply
            asyncio.get_running_loop().call_soon(receive, "other", code, request_id, body)
        return True

    def link_capabilities(self) -> dict[str, Capabilities]:
        return {"other": capabilities_of(PROTOCOL_VERSION)}

    def is_responsive(self, node_id: str) -> bool:
        return True


@pytest.mark.parametrize("fault", ["lost update", "lost reply", "new link"])
def test_the_copy_is_repaired(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer_requests, "WAIT_STEP_S", 0.001)

    async def run() -> None:
        here, there = Side(), Side()
        here.other, there.other = there, here
        for side in here, there:
            side.requests.on_link_changed("other")
        for name in b"kept", b"left":
            here.local.subscribe(here, name, CHANNEL)
        await here.counts.share()

        here.loses, there.loses = fault == "lost update", fault != "lost update"
        if fault == "new link":
            there.requests.on_link_changed("other")
        here.local.unsubscribe(here, b"left", CHANNEL)
        here.local.subscribe(here, b"n*", PATTERN)
        await here.counts.share()       # gives up

        here.loses = there.loses = False
        while [there.counts.receiver_count(name) for name in (b"kept", b"left", b"new")] != [1, 0, 1]:  # noqa: ASYNC110
            await asyncio.sleep(0.001)

    asyncio.run(asyncio.wait_for(run(), 60))


@pytest.mark.parametrize(("count", "name_bytes"), [(2 * SMALL_STEPS, 4), (2 * SMALL_STEPS + 1, 4), (6, 40_000)])
def test_counts_are_not_used_until_all_have_arrived(count: int, name_bytes: int) -> None:
    names = [b"%0*d" % (name_bytes, number) for number in range(count)]

    async def run() -> None:
        here, there = Side(), Side()
        here.other, there.other = there, here
        for name in names:
            here.local.subscribe(here, name, CHANNEL)
        here.requests.on_link_changed("other")
        while not there.counts.reachable_counts():  # noqa: ASYNC110
            await asyncio.sleep(0)
        with pytest.raises(CommandError, match="until they have arrived"):
            there.counts.reachable_counts()[0].count(names[-1], CHANNEL)
        (counts,) = await there.counts.fetch()
        assert (counts.count(names[-1], CHANNEL), counts.count(b"none", CHANNEL)) == (1, 0)

    asyncio.run(asyncio.wait_for(run(), 60))
