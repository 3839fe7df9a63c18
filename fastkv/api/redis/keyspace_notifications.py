"""Redis keyspace notifications.

`__keyspace@0__:KEY` carries the event (`set`, `del` or `expired`), and `__keyevent@0__:EVENT` carries the key.

Notifications are always on, because they cost nothing without subscribers. Each subscription is a watch on this node,
limited to the keys and events that its name covers. If the watch ends, the connection is closed, so that the client
reconnects and subscribes again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator

from fastkv._core.codes import Status
from fastkv._core.log.command import prefix_end
from fastkv._core.state.history import Cause
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.globs import glob, literal_prefix
from fastkv.api.redis.replies import Push, encode
from fastkv.api.redis.session import Session
from fastkv.node.watches import WatchFilter
from fastkv.wire.watches import decode_events

NOTIFICATION_PREFIX = b"__key"
"""The prefix that a channel or pattern needs to receive notifications. `PSUBSCRIBE *` does not receive them."""
KEYSPACE_PREFIX = b"__keyspace@0__:"
KEYEVENT_PREFIX = b"__keyevent@0__:"
EVENTS = {Cause.CHANGED: b"set", Cause.DELETED: b"del", Cause.EXPIRED: b"expired"}


def watch_filter_for(name: bytes, *, by_pattern: bool) -> WatchFilter | None:
    """Return the watch filter for a channel or pattern, or None if it can never receive a notification."""
    prefix = literal_prefix(name) if by_pattern else name
    if prefix.startswith(KEYSPACE_PREFIX):
        key = prefix.removeprefix(KEYSPACE_PREFIX)
        return WatchFilter(key, prefix_end(key) if key else b"") if by_pattern else WatchFilter(key) if key else None
    causes = 0
    for cause, word in EVENTS.items():
        channel = KEYEVENT_PREFIX + word
        causes |= (channel.startswith(prefix) if by_pattern else channel == prefix) << cause
    return WatchFilter(b"", b"", causes=causes) if causes else None


class KeyspaceSubscription:
    """One connection's subscription to a notification channel or pattern."""

    def __init__(self, session: Session, name: bytes, *, by_pattern: bool) -> None:
        self._session = session
        self._name = name
        self._matches: Callable[[bytes], object] = glob(name).fullmatch if by_pattern else name.__eq__
        self._by_pattern = by_pattern
        self._active = False
        self.end: Callable[[], None] = lambda: None

    async def watch(self) -> None:
        """Start the watch. Raise CommandError if the user may not read the keys or there are too many watches."""
        wanted = watch_filter_for(self._name, by_pattern=self._by_pattern)
        if wanted is None:
            return
        started: asyncio.Future[tuple[int, bytes]] = asyncio.get_running_loop().create_future()

        def on_events(status: int, revision: int, events: bytes) -> None:
            if not started.done():
                started.set_result((status, events))
            elif status != Status.OK:
                self._session.drop_subscriber(f"its keyspace notifications ended with {Status(status).name}")
            elif self._active:
                self._notify(events)

        session = self._session
        # Report nothing as unread: `push_message` applies the limit for subscribers, which is higher than a watch's.
        self.end = session.service.watch(session.caller, wanted, None, on_events, lambda: 0)
        status, message = await started
        if status != Status.OK:
            raise error_for_status(status, message)

    def activate(self) -> Callable[[], None]:
        """Start sending notifications. Return a function that cancels the watch."""
        self._active = True
        return self.end

    def _notify(self, events: bytes) -> None:
        for channel, message in _messages(events):
            if self._matches(channel):
                fields = (channel, message)
                push = Push((b"pmessage", self._name, *fields) if self._by_pattern else (b"message", *fields))
                self._session.push_message(encode(push, self._session.protocol))


def _messages(events: bytes) -> Iterator[tuple[bytes, bytes]]:
    for event in decode_events(events):
        word = EVENTS[event.cause]
        yield KEYSPACE_PREFIX + event.key, word
        yield KEYEVENT_PREFIX + word, event.key
