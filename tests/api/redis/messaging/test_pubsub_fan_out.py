"""Many channels or many subscribers are handled over several event-loop iterations."""

import asyncio
from itertools import pairwise

import pytest

from fastkv.api.redis.messaging import pubsub_registry
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL
from fastkv.api.redis.replies import encode
from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.service.requests import slices
from tests.api.redis.client import parse
from tests.marks import expect_mark

NAMES = [b"%d" % number for number in range(5000)]
CONFIRMATIONS = [[b"subscribe", name, count] for count, name in enumerate(NAMES, 1)]


@pytest.fixture(autouse=True)
def shortest_slices(monkeypatch):
    monkeypatch.setattr(slices, "is_over", lambda: True)


def test_many_channels_are_added_and_removed_in_chunks_and_confirmed_in_order(served, conn) -> None:
    channels, counts = served.server.clients.channels, [0]

    async def count_in_each_iteration() -> None:
        while counts[-1] or len(counts) == 1:
            await asyncio.sleep(0)
            if (count := len(channels.names(CHANNEL))) != counts[-1]:
                counts.append(count)

    counting = asyncio.run_coroutine_threadsafe(count_in_each_iteration(), served.node.loop)
    assert parse(conn.output(("SUBSCRIBE", *NAMES))) == CONFIRMATIONS
    conn.close()
    counting.result(PATIENCE_S)
    assert max(abs(after - before) for before, after in pairwise(counts)) <= 2 * slices.SMALL_STEPS


def test_messages_to_many_subscribers_are_sent_in_chunks_and_in_order(served, monkeypatch) -> None:
    monkeypatch.setattr(pubsub_registry, "SMALL_STEPS", 5)
    others, last = [served.connect("SUBSCRIBE all") for _ in range(9)], served.connect("HELLO 3", "SUBSCRIBE all one")
    long = bytes(pubsub_registry.MAX_DIRECT_BYTES // 10)
    commands = "MULTI", ("PUBLISH", "all", long), "PUBLISH one short", "UNSUBSCRIBE all", "EXEC"
    monkeypatch.setattr(slices, "is_over", lambda: False)       # UNSUBSCRIBE then finds both messages waiting
    with expect_mark("unsubscribed with waiting messages"):
        first, second, replies = parse(last.output(*commands))[4:]
    assert (first[2], second[2], replies) == (long, b"short", [10, 1, [b"unsubscribe", b"all", 1]])
    assert [each.answer()[2] for each in others] == [long] * 9


def test_a_transaction_confirms_many_subscriptions_in_order(conn) -> None:
    conn.replies("MULTI", ("SUBSCRIBE", *NAMES))
    assert conn.output("EXEC") == b"*1\r\n" + b"".join(encode(each, 2) for each in CONFIRMATIONS)
