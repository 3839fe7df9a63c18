"""Redis keyspace notifications.

`__keyspace@DB__:KEY` carries the event, and `__keyevent@DB__:EVENT` carries the key. The log has the events of Redis
commands. Any other change is reported as `set`, `del` or `expired`.

Notifications are always on, because they cost nothing without subscribers. A subscription is a watch on this node for
each database that its name covers, limited to the keys and events that it covers. If a watch ends, the connection is
closed, so that the client reconnects and subscribes again. The watches also check the permissions for the notifications
of other shards, which `remote_notifications` passes on.
"""

import asyncio
from collections.abc import Callable, Iterator
from functools import partial

from fastkv._core.codes import Status
from fastkv._core.log.command import prefix_end
from fastkv._core.redis.helpers.glob import literal_prefix
from fastkv._core.state.changes.key_events import EVENT_NAMES
from fastkv.api.memory_costs import watch_bytes
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.globs import matches
from fastkv.api.redis.messaging.remote_notifications import KEYEVENT_PREFIX, KEYSPACE_PREFIX, messages_of
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.session import Session
from fastkv.service.requests.results import Events, Failure
from fastkv.service.shards.change_log import own_changes
from fastkv.wire.requests import Watch

NOTIFICATION_PREFIX = b"__key"
"""The prefix that a channel or pattern needs to receive notifications. `PSUBSCRIBE *` does not receive them."""
EVENT_BITS = {word: 1 << event if event < 64 else 1 for event, word in EVENT_NAMES.items()}
ALL_EVENTS = sum(set(EVENT_BITS.values()))


def _matcher(name: bytes, *, by_pattern: bool) -> Callable[[bytes], object]:
    return partial(matches, name) if by_pattern else name.__eq__


def watches_for(name: bytes, databases: int, *, by_pattern: bool) -> Iterator[Watch]:
    """Yield a watch for each database from which a channel or pattern can receive notifications."""
    prefix = literal_prefix(name) if by_pattern else name
    covers = _matcher(name, by_pattern=by_pattern)
    for db in range(databases):
        keyspace, keyevent = KEYSPACE_PREFIX % db, KEYEVENT_PREFIX % db
        if by_pattern and keyspace.startswith(prefix):
            yield Watch(b"", b"", db=db, notifications=ALL_EVENTS)
        elif prefix.startswith(keyspace):
            if key := prefix.removeprefix(keyspace):
                yield Watch(key, prefix_end(key) if by_pattern else None, db=db, notifications=ALL_EVENTS)
        elif keyevent.startswith(prefix[: len(keyevent)]) and (
            events := sum({bit for word, bit in EVENT_BITS.items() if covers(keyevent + word)})
        ):
            yield Watch(b"", b"", db=db, notifications=events)


class KeyspaceSubscription:
    """One connection's subscription to a notification channel or pattern."""

    def __init__(self, session: Session, name: bytes, *, by_pattern: bool) -> None:
        self._session = session
        self._name = name
        self._matches = _matcher(name, by_pattern=by_pattern)
        self._by_pattern = by_pattern
        self._active = False
        self._cancels: list[Callable[[], None]] = []
        self._memory_bytes = 0
        self.remote_starts: dict[str, int] | None = None
        """The revision of each other shard at which it has started, once that is known."""

    async def watch(self) -> None:
        """Start the watches. Raise CommandError if the user may not read the keys or there are too many watches.

        The caller must call `end` in either case.
        """
        requests = watches_for(self._name, self._session.service.config.limits.databases, by_pattern=self._by_pattern)
        for started in [self._start(request) for request in requests]:      # all share one read round
            if isinstance(result := await started, Failure):
                raise error_for_status(result.status, result.message)
        session = self._session
        if self._cancels and not session.info.is_for_one_shard:     # a cluster may become a shard later
            remote = session.clients.remote_notifications
            self._cancels.append(remote.add(self, self._name, by_pattern=self._by_pattern))
            self.remote_starts = await remote.current_revisions()

    def _start(self, request: Watch) -> asyncio.Future[Events | Failure]:
        session = self._session
        started: asyncio.Future[Events | Failure] = asyncio.get_running_loop().create_future()

        def notify(result: Events | Failure) -> None:
            if not started.done():
                started.set_result(result)
            elif isinstance(result, Failure):
                self.drop(f"its keyspace notifications ended with {Status(result.status).name}")
            else:
                for change in own_changes(result, session.service.local_shard.slots):
                    for channel, message in messages_of(change):
                        self.send(channel, message)

        # Report nothing as unread: `Subscriber.push` applies the limit for subscribers, which is higher than a watch's.
        self._cancels.append(session.service.kv.watch(session.caller, request, notify, lambda: 0))
        nbytes = watch_bytes(request.start, request.end)
        self._memory_bytes += nbytes
        session.subscriber.notification_bytes += nbytes
        return started

    def activate(self) -> Callable[[], None]:
        """Start sending notifications. Return a function that cancels the watches."""
        self._active = True
        return self.end

    def end(self) -> None:
        """Cancel the watches."""
        for cancel in self._cancels:
            cancel()
        self._session.subscriber.notification_bytes -= self._memory_bytes
        self._cancels, self._memory_bytes = [], 0

    def send(self, channel: bytes, message: bytes) -> None:
        """Send a notification, if the subscription is active and covers its channel."""
        try:
            if self._active and self._matches(channel):
                head = (b"pmessage", self._name) if self._by_pattern else (b"message",)
                self._session.subscriber.send(*head, channel, message)
        except CommandError as error:
            self._active = False
            self.drop(str(error))

    def drop(self, reason: str) -> None:
        """Close the connection, because it misses notifications."""
        self._session.subscriber.drop(reason)
