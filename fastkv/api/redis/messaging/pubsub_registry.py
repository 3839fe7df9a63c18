"""The pub/sub subscriptions of this node.

A message goes to local subscribers and, over the peer links, to those on all other nodes. As in Redis, messages are not
stored: a client that is not subscribed at the time, or whose node is unreachable, never receives them. The latter
learns of the gap as it would from Redis: its connection is closed.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import Protocol

from fastkv._core.clock import boot_time_ns
from fastkv._core.marks import mark
from fastkv._core.operations import KeyAccess
from fastkv._core.redis.connection.redis_connection import RedisConnection, fan_out
from fastkv._core.redis.helpers.glob import match_within
from fastkv.api.redis.globs import steps_for_each
from fastkv.api.redis.messaging.pattern_index import PatternIndex
from fastkv.api.redis.replies import Push, encode
from fastkv.service.requests.slices import SMALL_STEPS, run_in_slices
from fastkv.wire.peer_requests import SubscriptionKind

log = logging.getLogger(__name__)

CHANNEL, PATTERN, SHARD_CHANNEL = SubscriptionKind.CHANNEL, SubscriptionKind.PATTERN, SubscriptionKind.SHARD_CHANNEL

JOINED_BYTES = 64 << 10
"""A subscriber's waiting messages are sent in one write if they are no larger than this."""
MAX_DIRECT_BYTES = 256 << 10
"""A message whose copies are larger together is sent in slices."""
FRAMING_BYTES = 128


class Subscriber(Protocol):
    """A connection with subscriptions."""

    connection: RedisConnection

    def push(self, message: bytes) -> None:
        """Send a message that is already encoded in the subscriber's protocol."""

    def drop(self, reason: str) -> None:
        """Close the connection, because it will miss messages."""


Subscribers = dict[Subscriber, RedisConnection]


class Start:
    """Where the subscriptions of one command begin; see `subscription_starts`."""

    def __init__(self, index: int) -> None:
        self.index = index
        """The scripts' messages up to this log entry are earlier."""
        self.follows_held = True
        """Whether this node still holds earlier messages from its peers."""
        self.subscriptions: list[tuple[bytes, SubscriptionKind, Subscriber]] | None = []
        """None once no earlier message is left."""


Precedes = Callable[[Start], bool] | None


class PubSubRegistry:
    """The channels and patterns that have subscribers on this node."""

    def __init__(self, unread_limit_bytes: int, on_change: Callable[[bytes, SubscriptionKind], None]) -> None:
        self.unread_limit_bytes, self.slow_subscribers = unread_limit_bytes, 0
        self._on_change = on_change
        """Called when the number of subscribers of a channel or a pattern has changed."""
        self._by_kind: dict[SubscriptionKind, dict[bytes, Subscribers]] = {kind: {} for kind in SubscriptionKind}
        self._by_channel, self._by_pattern = self._by_kind[CHANNEL], self._by_kind[PATTERN]
        self._index = PatternIndex()
        self._waiting: OrderedDict[Subscriber, list[bytes]] = OrderedDict()
        """Messages to channels with so many subscribers that sending takes several event-loop iterations."""
        self._scheduled = False
        self._listeners: OrderedDict[Subscriber, int] = OrderedDict()
        """The subscribers that depend on other nodes' messages, each with the time since which. Oldest first."""
        self._starts: dict[tuple[bytes, SubscriptionKind], dict[Subscriber, Start]] = {}
        """The subscriptions that an earlier message may still reach."""
        self.starts_known: asyncio.Future[None] | None = None
        """Done once the index of every start so far is final."""

    def add_listener(self, subscriber: Subscriber) -> None:
        """Close a subscriber's connection after any gap from now on."""
        self._listeners.setdefault(subscriber, boot_time_ns())

    def remove_listener(self, subscriber: Subscriber) -> None:
        """Undo `add_listener`, if it was called."""
        self._listeners.pop(subscriber, None)

    def close_listeners(self, reason: str, age_ns: int) -> None:
        """Disconnect the listeners that had subscribed before a gap, which ended `age_ns` ago."""
        ended_ns = boot_time_ns() - age_ns * 9 // 10        # another clock has measured it, and may run faster
        count = 0
        while self._listeners and next(iter(self._listeners.values())) <= ended_ns:
            subscriber, _ = self._listeners.popitem(last=False)
            subscriber.connection.abort()
            count += 1
        if count:
            log.warning("disconnecting %d Redis subscribers: %s", count, reason)

    def set_start(self, subscriber: Subscriber, name: bytes, kind: SubscriptionKind, start: Start) -> None:
        """Keep the messages from before `start` away from a subscription, until `forget`."""
        if start.subscriptions is not None:
            start.subscriptions.append((name, kind, subscriber))
            self._starts.setdefault((name, kind), {})[subscriber] = start

    def forget(self, start: Start) -> None:
        """Undo `set_start`, once no earlier message is left."""
        subscriptions, start.subscriptions = start.subscriptions or [], None
        run_in_slices(self._forget(start, subscriptions))

    def _forget(self, start: Start, subscriptions: list[tuple[bytes, SubscriptionKind, Subscriber]]) -> Iterator[None]:
        for name, kind, subscriber in subscriptions:
            starts = self._starts.get((name, kind), {})
            if starts.get(subscriber) is start:     # it may have subscribed again
                del starts[subscriber]
                if not starts:
                    del self._starts[name, kind]
            yield
        if not self._starts:
            self._starts.clear()        # frees the table

    def subscribe(self, subscriber: Subscriber, name: bytes, kind: SubscriptionKind) -> None:
        """Add a subscription to a channel or a pattern."""
        self._by_kind[kind].setdefault(name, {})[subscriber] = subscriber.connection
        if kind == PATTERN:
            self._index.add(name)
        self._on_change(name, kind)

    def unsubscribe(self, subscriber: Subscriber, name: bytes, kind: SubscriptionKind) -> None:
        """Remove a subscription, after sending the messages that were published before."""
        if subscriber in self._waiting:
            mark("unsubscribed with waiting messages")
            self._send_waiting(subscriber)
        by_name = self._by_kind[kind]
        del by_name[name][subscriber]
        if not by_name[name]:
            del by_name[name]
            if kind == PATTERN:
                self._index.remove(name)
        self._on_change(name, kind)

    def deliver_received(self, channel: bytes, message: bytes, sharded: bool) -> None:
        """Deliver a peer's message."""
        self.deliver_local(channel, message, sharded, _precedes_held)

    def deliver_logged(self, channel: bytes, message: bytes, sharded: bool, index: int) -> None:
        """Deliver a script's message, from the log entry at `index`."""
        self.deliver_local(channel, message, sharded, lambda start: index <= start.index)

    def _subscribers(self, name: bytes, kind: SubscriptionKind, precedes: Precedes) -> Subscribers:
        subscribers = self._by_kind[kind].get(name, {})
        if precedes is not None and (starts := self._starts.get((name, kind))):
            late = {subscriber for subscriber, start in starts.items() if precedes(start)}
            if late:
                return {each: connection for each, connection in subscribers.items() if each not in late}
        return subscribers

    def deliver_local(self, channel: bytes, message: bytes, sharded: bool = False, precedes: Precedes = None) -> int:
        """Send a message to this node's subscribers, except those whose start it `precedes`. Return their number."""
        precedes = precedes if self._starts else None
        if sharded:
            subscribers = self._subscribers(channel, SHARD_CHANNEL, precedes)
            return self._deliver(subscribers, channel, (b"smessage", channel, message))
        subscribers = self._subscribers(channel, CHANNEL, precedes) if precedes else self._by_channel.get(channel, {})
        count = self._deliver(subscribers, channel, (b"message", channel, message))
        if not self._by_pattern:
            return count
        patterns = self._index.candidates(channel)
        steps = steps_for_each(len(patterns))
        for pattern in patterns:
            subscribers = self._subscribers(pattern, PATTERN, precedes)
            if is_match := match_within(pattern, channel, steps):
                count += self._deliver(subscribers, channel, (b"pmessage", pattern, channel, message))
            elif is_match is None:
                reason = f"its pattern needs more than {steps:,} steps for a channel name of {len(channel):,} bytes"
                for subscriber in list(subscribers):
                    subscriber.drop(reason)
        return count

    def _deliver(self, subscribers: Subscribers, channel: bytes, fields: tuple[bytes, ...]) -> int:
        if not subscribers:
            return 0
        if self._waiting or len(subscribers) * (sum(map(len, fields)) + FRAMING_BYTES) > MAX_DIRECT_BYTES:
            return self._deliver_slowly(list(subscribers), channel, Push(fields))
        rest = fan_out(subscribers, fields, self.unread_limit_bytes)
        return len(subscribers) - len(rest) + (self._deliver_slowly(rest, channel, Push(fields)) if rest else 0)

    def _deliver_slowly(self, subscribers: list[Subscriber], channel: bytes, message: Push) -> int:
        encoded: dict[int, bytes] = {}
        allowed = [subscriber for subscriber in subscribers if _may_receive(subscriber, channel)]
        for subscriber in allowed:
            protocol = subscriber.connection.state.protocol
            if protocol not in encoded:
                encoded[protocol] = encode(message, protocol)
            if len(allowed) > SMALL_STEPS or subscriber in self._waiting:
                self._waiting.setdefault(subscriber, []).append(encoded[protocol])
            else:
                subscriber.push(encoded[protocol])
        self._schedule()
        return len(allowed)

    def _schedule(self) -> None:
        if self._waiting and not self._scheduled:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(run_in_slices, self._send_all_waiting())

    def _send_all_waiting(self) -> Iterator[None]:
        try:
            while self._waiting:
                self._send_waiting(next(iter(self._waiting)))
                yield
        finally:
            self._scheduled = False

    def _send_waiting(self, subscriber: Subscriber) -> None:
        messages = self._waiting.pop(subscriber)
        for message in messages if sum(map(len, messages)) > JOINED_BYTES else [b"".join(messages)]:
            subscriber.push(message)

    def receiver_count(self, channel: bytes, sharded: bool = False) -> int:
        """Return the number of subscriptions on this node that would receive a message."""
        if sharded:
            return sum(_may_receive(each, channel) for each in self._by_kind[SHARD_CHANNEL].get(channel, {}))
        patterns = self._index.candidates(channel)
        steps = steps_for_each(len(patterns))
        matching = (self._by_pattern[pattern] for pattern in patterns if match_within(pattern, channel, steps))
        groups = (self._by_channel.get(channel, {}), *matching)
        return sum(_may_receive(subscriber, channel) for group in groups for subscriber in group)

    def has_subscribers(self) -> bool:
        """Return whether this node has any subscription."""
        return any(self._by_kind.values())

    def count(self, name: bytes, kind: SubscriptionKind) -> int:
        """Return the number of subscribers of exactly this channel or pattern."""
        return len(self._by_kind[kind].get(name, {}))

    def name_count(self, kind: SubscriptionKind) -> int:
        """Return the number of channels or patterns of one kind that have a subscriber."""
        return len(self._by_kind[kind])

    def names(self, kind: SubscriptionKind) -> list[bytes]:
        """Return the channels or patterns of one kind that have a subscriber."""
        return list(self._by_kind[kind])


def _precedes_held(start: Start) -> bool:
    return start.follows_held


def _may_receive(subscriber: Subscriber, channel: bytes) -> bool:
    """Return whether the subscriber may read the channel. Permissions may have changed since it subscribed."""
    grants = subscriber.connection.caller.grants
    return grants is None or grants.covers_channels(KeyAccess.READS, channel, channel + b"\0")
