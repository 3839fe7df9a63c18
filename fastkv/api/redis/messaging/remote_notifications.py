"""Passes the changes of other shards to the subscriptions in `keyspace_notifications`."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Protocol

from fastkv._core.codes import Status
from fastkv._core.state.changes.key_events import EVENT_NAMES
from fastkv.api.redis.errors import COMMAND_TIMEOUT_TICKS, TIMEOUT_TICKS, error_for_status
from fastkv.api.redis.messaging.pattern_index import PatternIndex
from fastkv.config import NodeConfig
from fastkv.errors import FastKVError
from fastkv.service.shards.change_streams import ChangeStreams
from fastkv.wire.shards import KeyChange

KEYSPACE_PREFIX = b"__keyspace@%d__:"
KEYEVENT_PREFIX = b"__keyevent@%d__:"


def messages_of(change: KeyChange) -> Iterator[tuple[bytes, bytes]]:
    """Yield the channel and the message of each notification of a change."""
    _, event, db, key = change
    if (word := EVENT_NAMES.get(event)) is not None:
        yield KEYSPACE_PREFIX % db + key, word
        yield KEYEVENT_PREFIX % db + word, key


class Subscription(Protocol):
    """A `KeyspaceSubscription`."""

    remote_starts: dict[str, int] | None

    def send(self, channel: bytes, message: bytes) -> None: ...
    def drop(self, reason: str) -> None: ...


class RemoteNotifications:
    """The subscriptions on this node that cover all shards."""

    def __init__(self, streams: ChangeStreams, config: NodeConfig) -> None:
        self._streams = streams
        self._timeout_s = config.limits.request_timeout_ms / 1000 * (COMMAND_TIMEOUT_TICKS - 1) / TIMEOUT_TICKS
        self._by_name: dict[tuple[bytes, bool], dict[Subscription, None]] = {}
        """By the name, and whether that is a pattern."""
        self._patterns = PatternIndex()

    def add(self, subscription: Subscription, name: bytes, *, by_pattern: bool) -> Callable[[], None]:
        """Add a subscription, and return a function that removes it."""
        self._by_name.setdefault((name, by_pattern), {})[subscription] = None
        if by_pattern:
            self._patterns.add(name)
        self._streams.add(self)
        return partial(self._remove, subscription, name, by_pattern)

    def _remove(self, subscription: Subscription, name: bytes, by_pattern: bool) -> None:
        del self._by_name[name, by_pattern][subscription]
        if not self._by_name[name, by_pattern]:
            del self._by_name[name, by_pattern]
            if by_pattern:
                self._patterns.remove(name)
        if not self._by_name:
            self._streams.remove(self)

    async def current_revisions(self) -> dict[str, int]:
        """Return the revisions at which a subscription starts. Raise CommandError if a shard does not respond."""
        try:
            return await self._streams.current_revisions(self._timeout_s)
        except FastKVError as error:
            raise error_for_status(Status[error.code], f"cannot subscribe: {error}".encode()) from None

    def on_changes(self, shard: str, changes: Sequence[KeyChange]) -> None:
        """Send the notifications. A shard that is newer than a subscription has no start."""
        for change in changes:
            for channel, message in messages_of(change):
                for name in (channel, False), *((each, True) for each in self._patterns.candidates(channel)):
                    for subscription in list(self._by_name.get(name, ())):
                        starts = subscription.remote_starts
                        if starts is not None and change[0] > starts.get(shard, 0):
                            subscription.send(channel, message)

    def on_gap(self, reason: str) -> None:
        """Disconnect the subscribers that have started."""
        for subscription in [each for named in self._by_name.values() for each in named]:
            if subscription.remote_starts is not None:
                subscription.drop(reason)

    def on_slots_changed(self) -> None:
        """Do nothing, because the new shard's stream continues where its source's has ended."""
