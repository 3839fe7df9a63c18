"""Tells clients which of their cached keys have changed (docs/adr/0085).

A key is tracked from the moment that its read is dispatched, so no later change can be missed. But a client may ignore
an invalidation that precedes the reply. So it waits for the replies in flight, or is repeated after them.

Changes come from a watch on this node. While that may be missing some, each client must drop its whole cache.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Protocol

from fastkv._core.codes import MAX_KEY_BYTES, PRIVATE_DB, Status
from fastkv._core.internal_key import internal_key
from fastkv._core.operations import KeyAccess
from fastkv._core.state.changes.key_events import EVENT_NAMES
from fastkv.api.memory_costs import strings_bytes
from fastkv.api.redis.replies import Push, encode
from fastkv.config.memory_budget import MemoryBudget
from fastkv.node.requests.watches import Watch, WatchFilter
from fastkv.service.interface import Service
from fastkv.service.principal import Caller
from fastkv.service.results import Events

CHANNEL = b"__redis__:invalidate"
CHECK_INTERVAL_S = 0.1
MEMORY_SHARE = 32
KEY_BYTES, READER_BYTES = 384, 64
"""The memory of the table for each key, besides its length, and for each of its readers."""
MAX_PENDING_KEYS = 1000
MAX_COMMAND_KEYS = 10_000
MAX_EVENTS_BYTES = 1 << 20
"""Beyond any of these, it is cheaper to drop the whole cache."""
ALL_CHANGES = WatchFilter(b"", internal_key(PRIVATE_DB, b""), notifications=sum(1 << event for event in EVENT_NAMES))


class TrackingMode(Enum):
    """Which keys are tracked."""

    READS = b""
    OPT_IN = b"optin"
    OPT_OUT = b"optout"
    BROADCAST = b"bcast"


class Client(Protocol):
    """A session."""

    id: int
    protocol: int
    caller: Caller

    @property
    def connection(self) -> Any: ...
    @property
    def is_open(self) -> bool: ...
    @property
    def is_queueing(self) -> bool: ...
    @property
    def subscriber_mode(self) -> bool: ...
    def push_message(self, message: bytes) -> None: ...


@dataclass(eq=False, slots=True)
class Tracker:
    """The tracking of one session."""

    client: Client
    mode: TrackingMode
    redirect: Client | None = None
    prefixes: tuple[bytes, ...] = ()
    no_loop: bool = False
    makes_exception: bool = False
    """Whether CLIENT CACHING applies to the next command or transaction."""
    pending: dict[bytes | None, bool] = field(default_factory=dict)
    """The keys to invalidate after the replies in flight, or None for all; and whether that was also done early."""

    @property
    def memory_bytes(self) -> int:
        """The memory of its prefixes and pending keys. The table of tracked keys has a share of its own."""
        return strings_bytes(self.prefixes) + strings_bytes([key for key in self.pending if key])

    def may_read(self, db: int, key: bytes) -> bool:
        """Return whether the client may learn of a key's changes."""
        grants = self.client.caller.grants
        return grants is None or grants.covers(KeyAccess.READS, key, key + b"\0", db)

    def invalidate(self, key: bytes | None) -> None:
        """Queue an invalidation."""
        if key is None or None in self.pending or len(self.pending) >= MAX_PENDING_KEYS:
            self.pending = {None: False}
        else:
            self.pending[key] = False
        self.client.connection.on_idle = self.send

    def send(self, *, early: bool = False) -> None:
        """Send the pending invalidations if all reads have their replies. With `early`, send new ones regardless."""
        if not self.client.connection.is_busy and not self.client.is_queueing:
            keys, self.pending, self.client.connection.on_idle = list(self.pending), {}, None
        elif early:
            keys = [key for key, is_sent in self.pending.items() if not is_sent]
            self.pending = dict.fromkeys(self.pending, True)
        else:
            return
        if keys:
            self._push(None if keys == [None] else keys)

    def _push(self, keys: list[bytes | None] | None) -> None:
        receiver = self.redirect or self.client
        if not receiver.is_open and self.client.protocol == 3:
            self.client.push_message(encode(Push((b"tracking-redir-broken", receiver.id)), 3))
        elif receiver.protocol == 3:
            receiver.push_message(encode(Push((b"invalidate", keys)), 3))
        elif receiver.subscriber_mode and self.redirect is not None:
            receiver.push_message(encode(Push((b"message", CHANNEL, keys)), 2))


class Invalidations:
    """The tracked keys of one node. As in Redis, a key's name stands for it in all databases."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self.trackers: dict[int, Tracker] = {}
        """By client ID."""
        self.readers: OrderedDict[bytes, set[int]] = OrderedDict()
        """The IDs of the clients that may have cached each key, the oldest key first."""
        self._broadcasts: dict[int, Tracker] = {}
        self._notified: set[Tracker] = set()
        self._nbytes, self.limit_bytes = 0, MemoryBudget.of(service.config.limits.memory_bytes).share(MEMORY_SHARE)
        self._watch: Watch | None = None
        self._timer: asyncio.TimerHandle | None = None

    def add(self, tracker: Tracker) -> bool:
        """Start tracking for a client. Return False if the node has too many watches."""
        if not self.trackers:
            self._open_watch()
            if self._watch is None:
                return False
            self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._check)
        self.trackers[tracker.client.id] = tracker
        if tracker.mode is TrackingMode.BROADCAST:
            self._broadcasts[tracker.client.id] = tracker
        return True

    def remove(self, client: Client) -> None:
        """Stop tracking for a client, if it is on."""
        if (tracker := self.trackers.pop(client.id, None)) is None:
            return
        self._broadcasts.pop(client.id, None)
        self._notified.discard(tracker)
        client.connection.on_idle = None
        if not self.trackers and self._timer is not None:
            self._timer.cancel()
            if self._watch is not None:
                self._service.watches.cancel(self._watch)
            self._timer, self._watch, self.readers, self._nbytes = None, None, OrderedDict(), 0

    # -- the table ---------------------------------------------------------------------------------------------------

    def track(self, tracker: Tracker, db: int, keys: Sequence[bytes]) -> None:
        """Remember that a client reads keys. If the table is full, invalidate its oldest keys."""
        if len(keys) > MAX_COMMAND_KEYS:
            self._notify(tracker, None)
            return
        for key in keys:
            if len(key) <= MAX_KEY_BYTES and tracker.may_read(db, key):
                readers = self.readers.setdefault(key, set())
                if tracker.client.id not in readers:
                    self._nbytes += READER_BYTES + (0 if readers else KEY_BYTES + len(key))
                    readers.add(tracker.client.id)
            while self._nbytes > self.limit_bytes:
                self._invalidate(next(iter(self.readers)))

    def anticipate(self, tracker: Tracker, keys: Sequence[bytes]) -> None:
        """Invalidate what a client is about to write, with the reply. A follower may reply before it applies that."""
        if len(keys) > MAX_COMMAND_KEYS:
            self._notify(tracker, None)
            return
        for key in keys:
            if tracker.client.id in self.readers.get(key, ()) or key.startswith(tracker.prefixes):
                self._notify(tracker, key)

    def _invalidate(self, key: bytes) -> None:
        readers = self.readers.pop(key)
        self._nbytes -= KEY_BYTES + len(key) + READER_BYTES * len(readers)
        for client_id in readers & self.trackers.keys():
            self._notify(self.trackers[client_id], key)

    def _invalidate_all(self) -> None:
        for tracker in self.trackers.values():
            self._notify(tracker, None)

    def _notify(self, tracker: Tracker, key: bytes | None) -> None:
        tracker.invalidate(key)
        self._notified.add(tracker)

    def _send(self, *, early: bool) -> None:
        for tracker in list(self._notified):
            tracker.send(early=early)
            if not tracker.pending:
                self._notified.discard(tracker)

    # -- changes -----------------------------------------------------------------------------------------------------

    def _open_watch(self) -> None:
        self._watch = self._service.watches.open(ALL_CHANGES, None, self._on_events, lambda: 0)

    def _on_events(self, status: int, revision: int, events: bytes) -> None:
        if status != Status.OK:
            self._watch = None
        if status != Status.OK or len(events) > MAX_EVENTS_BYTES:
            self._invalidate_all()
        elif self.readers or self._broadcasts:
            for _, db, key in Events(revision, events).notifications():
                if key in self.readers:
                    self._invalidate(key)
                for tracker in self._broadcasts.values():
                    if key.startswith(tracker.prefixes) and tracker.may_read(db, key):
                        self._notify(tracker, key)
        self._send(early=False)

    def _check(self) -> None:
        """Empty the caches if changes may have been missed, and do not let a slow command delay invalidations."""
        self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._check)
        status = self._service.status()
        if self._watch is None or not status.leader or status.alarm or status.fetch_progress:
            self._invalidate_all()
        if self._watch is None:
            self._open_watch()
        self._send(early=True)
