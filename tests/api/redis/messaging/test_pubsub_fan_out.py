"""Many channels or many subscribers are handled over several event-loop iterations."""

from __future__ import annotations

import pytest

from fastkv.api.redis.messaging.pubsub_registry import CHANNEL
from fastkv.api.redis.replies import Push, encode
from tests.api.redis.conftest import Client

pytestmark = pytest.mark.usefixtures("slice_clock")


def test_many_channels_are_confirmed_in_chunks_and_in_order(conn: Client) -> None:
    names, writes = [b"%d" % number for number in range(100_000)], list[bytes]()
    conn.connection.push = writes.append  # type: ignore[assignment]
    assert not conn("SUBSCRIBE", *names)
    assert max(write.count(b"subscribe") for write in writes) <= 1000
    assert b"".join(writes) == b"".join(encode(Push((b"subscribe", name, int(name) + 1)), 2) for name in names)
    clients = conn.session.clients

    async def disconnect() -> int:
        clients.remove_session(conn.session)
        return len(clients.channels.names(CHANNEL))

    assert conn._loop.run_until_complete(disconnect()) >= len(names) - 1000
    for _ in range(30):
        conn.settle()
    assert not clients.channels.names(CHANNEL)


def test_messages_to_many_subscribers_are_sent_in_chunks_and_in_order(conn: Client) -> None:
    subscribers = [conn.another() for _ in range(1500)]
    channels = conn.session.clients.channels
    for subscriber in subscribers:
        subscriber.session.subscribe(b"all", CHANNEL)
    last = subscribers[-1]
    last.session.subscribe(b"one", CHANNEL)
    first, second = (encode(Push((b"message", channel, b"text")), 2) for channel in (b"all", b"one"))

    async def publish() -> None:
        assert (channels.deliver_local(b"all", b"text"), channels.deliver_local(b"one", b"text")) == (1500, 1)
        assert sum(bool(subscriber.connection.pushed) for subscriber in subscribers) <= 500
        last.session.unsubscribe(b"all", CHANNEL)
        assert last.connection.pushed == first + second, "messages precede the confirmation of UNSUBSCRIBE"

    conn._loop.run_until_complete(publish())
    conn.settle()
    assert {subscriber.connection.pushed for subscriber in subscribers[:-1]} == {first}


def test_a_transaction_confirms_many_subscriptions_in_order(conn) -> None:
    names = [b"%d" % number for number in range(1200)]
    conn("MULTI")
    conn("SUBSCRIBE", *names)
    confirmations = [encode([b"subscribe", name, count], 2) for count, name in enumerate(names, 1)]
    assert encode(conn("EXEC"), 2) == b"*1\r\n" + b"".join(confirmations)
