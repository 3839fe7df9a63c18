"""The pub/sub subscriptions of this node.

A message goes to local subscribers and, over the peer links, to those on all other nodes. As in Redis, messages are not
stored: a client that is not subscribed at the time, or whose node is unreachable, never receives them.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Protocol

from fastkv._core.operations import KeyAccess
from fastkv.api.redis.globs import glob
from fastkv.api.redis.replies import Push, encode
from fastkv.service.principal import Caller


class Subscriber(Protocol):
    """A connection with subscriptions."""

    protocol: int
    caller: Caller

    def push_message(self, message: bytes) -> None:
        """Send a message that is already encoded in the subscriber's protocol."""


Subscribers = dict[Subscriber, None]


class PubSubRegistry:
    """The channels and patterns that have subscribers on this node."""

    def __init__(self, broadcast: Callable[[bytes, bytes], object]) -> None:
        self._broadcast = broadcast
        self._by_channel: dict[bytes, Subscribers] = {}
        self._by_pattern: dict[bytes, tuple[re.Pattern[bytes], Subscribers]] = {}

    def subscribe(self, subscriber: Subscriber, name: bytes, *, by_pattern: bool) -> None:
        """Add a subscription to a channel or a pattern."""
        if by_pattern:
            self._by_pattern.setdefault(name, (glob(name), {}))[1][subscriber] = None
        else:
            self._by_channel.setdefault(name, {})[subscriber] = None

    def unsubscribe(self, subscriber: Subscriber, name: bytes, *, by_pattern: bool) -> None:
        """Remove a subscription."""
        subscribers = self._by_pattern[name][1] if by_pattern else self._by_channel[name]
        del subscribers[subscriber]
        if not subscribers:
            del (self._by_pattern if by_pattern else self._by_channel)[name]

    def publish(self, channel: bytes, message: bytes) -> int:
        """Send a message to all nodes. Return the number of local receivers, as Redis Cluster does."""
        self._broadcast(channel, message)
        return self.deliver_local(channel, message)

    def deliver_local(self, channel: bytes, message: bytes) -> int:
        """Send a message to the subscribers on this node, and return their number."""
        count = _deliver(self._by_channel.get(channel, {}), channel, Push((b"message", channel, message)))
        for pattern, (expression, subscribers) in list(self._by_pattern.items()):
            if expression.fullmatch(channel):
                count += _deliver(subscribers, channel, Push((b"pmessage", pattern, channel, message)))
        return count

    def subscriber_count(self, channel: bytes) -> int:
        """Return the number of subscribers of a channel, excluding pattern subscriptions."""
        return len(self._by_channel.get(channel, {}))

    @property
    def names(self) -> list[bytes]:
        """The channels that have a subscriber, excluding pattern subscriptions."""
        return list(self._by_channel)

    @property
    def patterns(self) -> list[bytes]:
        """The patterns that have a subscriber."""
        return list(self._by_pattern)


def _may_receive(subscriber: Subscriber, channel: bytes) -> bool:
    """Return whether the subscriber may read the channel. Permissions may have changed since it subscribed."""
    grants = subscriber.caller.grants
    return grants is None or grants.covers(KeyAccess.READS, channel, channel + b"\0")


def _deliver(subscribers: Subscribers, channel: bytes, message: Push) -> int:
    encoded: dict[int, bytes] = {}
    allowed = [subscriber for subscriber in subscribers if _may_receive(subscriber, channel)]
    for subscriber in allowed:
        protocol = subscriber.protocol
        if protocol not in encoded:
            encoded[protocol] = encode(message, protocol)
        subscriber.push_message(encoded[protocol])
    return len(allowed)
