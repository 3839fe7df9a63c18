"""Who listens to which channels on this node.

A message goes to the listeners here and, through the links between nodes, to those on all others. Nobody keeps it: who
does not listen just then, or whose node cannot be reached, never gets it. So it is with Redis.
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
    """A connection that listens."""

    protocol: int
    caller: Caller

    def push_message(self, message: bytes) -> None:
        """Get a message in the bytes of its protocol."""


Subscribers = dict[Subscriber, None]


class PubSubRegistry:
    """The channels and patterns that somebody on this node listens to."""

    def __init__(self, broadcast: Callable[[bytes, bytes], object]) -> None:
        self._broadcast = broadcast
        self._by_channel: dict[bytes, Subscribers] = {}
        self._by_pattern: dict[bytes, tuple[re.Pattern[bytes], Subscribers]] = {}

    def subscribe(self, subscriber: Subscriber, name: bytes, *, by_pattern: bool) -> None:
        """Tell this one what is said on a channel, or on all channels that are like a pattern."""
        if by_pattern:
            self._by_pattern.setdefault(name, (glob(name), {}))[1][subscriber] = None
        else:
            self._by_channel.setdefault(name, {})[subscriber] = None

    def unsubscribe(self, subscriber: Subscriber, name: bytes, *, by_pattern: bool) -> None:
        """Tell it no more of that."""
        subscribers = self._by_pattern[name][1] if by_pattern else self._by_channel[name]
        del subscribers[subscriber]
        if not subscribers:
            del (self._by_pattern if by_pattern else self._by_channel)[name]

    def publish(self, channel: bytes, message: bytes) -> int:
        """Tell everybody on all nodes. How many listeners there were on this one, as Redis answers it in a cluster."""
        self._broadcast(channel, message)
        return self.deliver_local(channel, message)

    def deliver_local(self, channel: bytes, message: bytes) -> int:
        """Tell those on this node, and count them."""
        count = _deliver(self._by_channel.get(channel, {}), channel, Push((b"message", channel, message)))
        for pattern, (expression, subscribers) in list(self._by_pattern.items()):
            if expression.fullmatch(channel):
                count += _deliver(subscribers, channel, Push((b"pmessage", pattern, channel, message)))
        return count

    def subscriber_count(self, channel: bytes) -> int:
        """How many listen to a channel by its name."""
        return len(self._by_channel.get(channel, {}))

    @property
    def names(self) -> list[bytes]:
        """The channels that somebody listens to by their names."""
        return list(self._by_channel)

    @property
    def patterns(self) -> list[bytes]:
        """The patterns that have a subscriber."""
        return list(self._by_pattern)


def _may_receive(subscriber: Subscriber, channel: bytes) -> bool:
    """Whether it still may: the rules can have changed since it began to listen."""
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
