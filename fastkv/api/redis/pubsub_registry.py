"""Who listens to which channels on this node.

A message goes to the listeners here and, through the links between nodes, to those on all others. Nobody keeps it: who
does not listen just then, or whose node cannot be reached, never gets it. So it is with Redis.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Protocol

from fastkv._core.operations import Touch
from fastkv.api.redis.globs import glob
from fastkv.api.redis.replies import Push, encode
from fastkv.service.principal import Caller


class Listener(Protocol):
    """A connection that listens."""

    protocol: int
    caller: Caller

    def hear(self, message: bytes) -> None:
        """Get a message in the bytes of its protocol."""


Listeners = dict[Listener, None]


class Channels:
    """The channels and patterns that somebody on this node listens to."""

    def __init__(self, tell_others: Callable[[bytes, bytes], object]) -> None:
        self._tell_others = tell_others
        self._named: dict[bytes, Listeners] = {}
        self._alike: dict[bytes, tuple[re.Pattern[bytes], Listeners]] = {}

    def listen(self, listener: Listener, name: bytes, *, by_pattern: bool) -> None:
        """Tell this one what is said on a channel, or on all channels that are like a pattern."""
        if by_pattern:
            self._alike.setdefault(name, (glob(name), {}))[1][listener] = None
        else:
            self._named.setdefault(name, {})[listener] = None

    def forget(self, listener: Listener, name: bytes, *, by_pattern: bool) -> None:
        """Tell it no more of that."""
        listeners = self._alike[name][1] if by_pattern else self._named[name]
        del listeners[listener]
        if not listeners:
            del (self._alike if by_pattern else self._named)[name]

    def publish(self, channel: bytes, message: bytes) -> int:
        """Tell everybody on all nodes. How many listeners there were on this one, as Redis answers it in a cluster."""
        self._tell_others(channel, message)
        return self.hear(channel, message)

    def hear(self, channel: bytes, message: bytes) -> int:
        """Tell those on this node, and count them."""
        told = _tell(self._named.get(channel, {}), channel, Push((b"message", channel, message)))
        for pattern, (expression, listeners) in list(self._alike.items()):
            if expression.fullmatch(channel):
                told += _tell(listeners, channel, Push((b"pmessage", pattern, channel, message)))
        return told

    def counted(self, channel: bytes) -> int:
        """How many listen to a channel by its name."""
        return len(self._named.get(channel, {}))

    @property
    def names(self) -> list[bytes]:
        """The channels that somebody listens to by their names."""
        return list(self._named)

    @property
    def patterns(self) -> list[bytes]:
        """The patterns that have a subscriber."""
        return list(self._alike)


def _may_hear(listener: Listener, channel: bytes) -> bool:
    """Whether it still may: the rules can have changed since it began to listen."""
    grants = listener.caller.grants
    return grants is None or grants.covers(Touch.READS, channel, channel + b"\0")


def _tell(listeners: Listeners, channel: bytes, message: Push) -> int:
    encoded: dict[int, bytes] = {}
    allowed = [listener for listener in listeners if _may_hear(listener, channel)]
    for listener in allowed:
        protocol = listener.protocol
        if protocol not in encoded:
            encoded[protocol] = encode(message, protocol)
        listener.hear(encoded[protocol])
    return len(allowed)
