"""The table of the keys that this node's clients may have cached (docs/adr/0085).

`node/redis/change_feed.py` reports reads and changes in the order of their execution. So only a change after a read
ends the tracking of a key. Some clients ignore the message that invalidates their whole cache. Therefore no key leaves
the table unless its readers get its name.

Other shards report only their changes, in no order with the reads. A forwarded read is tracked before it is sent, so
no later change is missed, but an earlier one may invalidate the key too.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Collection, Iterable, Sequence
from itertools import chain

from fastkv._core.redis.encoding.requests import ClientFlag, count_requests, tracked_commands
from fastkv._core.redis.footprint import DbKey, Footprint
from fastkv.api.redis.messaging.tracker import Client, Tracker, TrackingMode
from fastkv.config.memory_budget import MemoryBudget
from fastkv.node.redis.change_feed import declared_keys
from fastkv.service.diagnostics.live_settings import TRACKED_KEYS
from fastkv.service.node_service import NodeService
from fastkv.wire.shards import KeyChange

CHECK_INTERVAL_S = 0.1
RECENT_CHECKS = 3
"""For this many intervals, a change on another shard may be older than a forwarded read, and leaves its key tracked.
Lettuce can miss an invalidation that closely follows the reply, and would then get no other.
"""
MEMORY_SHARE = 32
KEY_BYTES, READER_BYTES = 384, 64
"""The memory of the table for each key, besides its length, and for each of its readers."""
SLICE_BYTES = 256 << 10
"""How much of the table is evicted in the background in one iteration."""

Table = OrderedDict[bytes, dict[int, int]]
"""For each key, the IDs of its readers' trackers, with the database of the read. The least recently read is first."""


class Invalidations:
    """The tracked keys of one node. As in Redis, a key's name stands for it in all databases."""

    def __init__(self, service: NodeService) -> None:
        self._service = service
        self.trackers: dict[int, Tracker] = {}
        """By the ID of the session."""
        self._by_id: dict[int, Tracker] = {}
        self._broadcasts: set[Tracker] = set()
        self._notified: set[Tracker] = set()
        self._spanning: set[Tracker] = set()
        """The trackers that need the changes of other shards."""
        self._has_forwarded = False
        """Whether the table may have keys of other shards."""
        self._recent: deque[set[int]] = deque([set()], RECENT_CHECKS)
        """The hashes of the keys of the latest forwarded reads, by the interval between two checks."""
        self._prefixes: tuple[bytes, ...] | None = ()
        self._prefix_count = 0
        self.readers: Table = OrderedDict()
        self._outdated: deque[Table] = deque()
        """The tables from before a reset, until their keys are evicted."""
        self.reader_count = self._nbytes = 0
        self.limit_bytes = MemoryBudget.of(service.config.limits.memory_bytes).share(MEMORY_SHARE)
        self._timer: asyncio.TimerHandle | None = None
        self._eviction: asyncio.TimerHandle | None = None

    # -- clients -----------------------------------------------------------------------------------------------------

    def tracker_of(self, client: Client) -> Tracker:
        """Return a client's tracker, or a new one that is off. Call `update` after changing it."""
        return self.trackers.get(client.id) or Tracker(client)

    def update(self, tracker: Tracker) -> None:
        """Put a tracker's options into effect."""
        client = tracker.client
        if not client.is_open or (tracker.mode is TrackingMode.OFF and not tracker.is_changing):
            self.remove(client)
            return
        if not self.trackers:
            self._service.follow_changes(self)
            self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._check)
        self.trackers[client.id] = self._by_id[tracker.id] = tracker
        tracker.permissions = tracker.permissions or tracker.current_permissions()
        client.connection.on_idle = tracker.send
        self._update_prefixes(tracker)
        if not client.info.is_for_one_shard:        # a cluster may become a shard later
            self._spanning.add(tracker)
            self._service.change_streams.add(self)

    def remove(self, client: Client) -> None:
        """Stop tracking for a client, if it is on."""
        if (tracker := self.trackers.pop(client.id, None)) is None:
            return
        del self._by_id[tracker.id]
        tracker.mode, tracker.prefixes, client.connection.on_idle = TrackingMode.OFF, (), None
        self._update_prefixes(tracker)
        self._spanning.discard(tracker)
        if not self._spanning:
            self._service.change_streams.remove(self)
        if not self.trackers and self._timer is not None:
            self._timer.cancel()
            self._service.follow_changes(None)
            self.readers, self._outdated, self.reader_count, self._nbytes = OrderedDict(), deque(), 0, 0

    def _update_prefixes(self, tracker: Tracker) -> None:
        if tracker.prefixes or tracker in self._broadcasts:
            self._prefixes = None
            self._broadcasts.discard(tracker)
        if tracker.prefixes:
            self._broadcasts.add(tracker)

    @property
    def prefixes(self) -> tuple[bytes, ...]:
        """The sorted prefixes that cover those of all clients, thousands of which may disconnect between two calls."""
        if self._prefixes is None:
            distinct = dict.fromkeys(chain.from_iterable(each.prefixes for each in self._broadcasts))
            outermost: list[bytes] = []
            for prefix in sorted(distinct):
                if not outermost or not prefix.startswith(outermost[-1]):
                    outermost.append(prefix)
            self._prefixes = tuple(outermost)
            self._prefix_count = len(distinct)
        return self._prefixes

    @property
    def prefix_count(self) -> int:
        """The number of distinct prefixes of all clients."""
        return self._prefix_count if self.prefixes else 0

    # -- the feed ----------------------------------------------------------------------------------------------------

    def begin_request(self, footprint: Footprint) -> None:
        """Hold a client's further invalidations until it has the reply to a request."""
        if (tracker := self._by_id.get(footprint.client_id)) is not None:
            tracker.hold()
            if footprint.is_incomplete:
                tracker.invalidate_all()

    def track(self, client_id: int, keys: Collection[DbKey], outdated: Iterable[DbKey] = ()) -> None:
        """Record that a client has read keys. If the table is full, invalidate the least recently read ones."""
        if (tracker := self._by_id.get(client_id)) is None:
            return
        if tracker.prefixes and not tracker.is_changing:
            keys, outdated = (), [(db, key) for db, key in outdated if tracker.prefix_of(key) is not None]
        max_keys = self._max_keys
        for db, key in keys:
            readers = self.readers.setdefault(key, {})
            self.readers.move_to_end(key)
            if client_id not in readers:
                self._nbytes += READER_BYTES + (0 if readers else KEY_BYTES + len(key))
                self.reader_count += 1
            readers[client_id] = db
            if 0 < max_keys < len(self.readers):
                self._evict()
            while self._nbytes > self.limit_bytes:
                self._evict()
        for db, key in outdated:
            self._notify(tracker, db, key)

    def invalidate(self, keys: Iterable[DbKey], writer_id: int) -> None:
        """Notify the readers of changed keys. One that gets no message, as with NOLOOP, remains a reader."""
        writer = self._by_id.get(writer_id)
        skipped = writer if writer is not None and writer.no_loop else None
        self._invalidate(keys, self._broadcasts, skipped)

    def _invalidate(self, keys: Iterable[DbKey], broadcasts: set[Tracker], skipped: Tracker | None) -> None:
        for db, key in keys:
            if (readers := self.readers.get(key)) is not None:
                stays = self._has_forwarded and any(hash(key) in each for each in self._recent)
                for reader_id in list(readers):
                    tracker = self._by_id.get(reader_id)
                    if tracker is None or (tracker is not skipped and self._notify(tracker, db, key) and not stays):
                        del readers[reader_id]
                        self._nbytes -= READER_BYTES
                        self.reader_count -= 1
                if not readers:
                    del self.readers[key]
                    self._nbytes -= KEY_BYTES + len(key)
            for tracker in broadcasts:
                if tracker is not skipped and tracker.prefix_of(key) is not None:
                    self._notify(tracker, db, key)

    def reset(self) -> None:
        """Invalidate all caches now, and each tracked key by its name in the background."""
        self._reset(self.trackers.values(), by_name=True)

    def _reset(self, trackers: Iterable[Tracker], *, by_name: bool) -> None:
        for tracker in trackers:
            tracker.invalidate_all()
            self._notified.add(tracker)
        if self.readers and by_name:
            self._outdated.append(self.readers)
            self.readers, self.reader_count = OrderedDict(), 0
            self._evict_later(CHECK_INTERVAL_S)

    def send(self) -> None:
        """Send the invalidations that are not held."""
        while self._notified:
            self._notified.pop().send()

    def _notify(self, tracker: Tracker, db: int, key: bytes) -> bool:
        self._notified.add(tracker)
        return tracker.invalidate(db, key)

    # -- other shards ------------------------------------------------------------------------------------------------

    async def follow_shards(self, tracker: Tracker) -> None:
        """Wait for the other shards' streams before a tracker is turned on, because their start empties the caches."""
        tracker.is_changing = True
        self.update(tracker)
        await self._service.change_streams.wait_until_started()
        tracker.is_changing, tracker.pending = False, {}

    def track_forwarded(self, requests: bytes) -> None:
        """Track the declared keys of a batch that is about to be sent to another shard. Its clients must be busy."""
        for client_id, flags, db, commands in tracked_commands(requests, 0, count_requests(requests)):
            if (tracker := self._by_id.get(client_id)) is None:
                continue
            tracker.hold()
            for arguments in commands:
                reads, writes = declared_keys(arguments)
                reads = reads if flags & ClientFlag.TRACKS_READS else []
                self._recent[-1].update(map(hash, reads))
                cached = [key for key in writes if tracker.prefixes or client_id in self.readers.get(key, ())]
                outdated = [] if tracker.no_loop else [(db, key) for key in cached]
                self.track(client_id, [(db, key) for key in reads], outdated)
            self._has_forwarded = True
        self.send()

    def on_changes(self, shard: str, changes: Sequence[KeyChange]) -> None:
        """Notify the readers of another shard's keys. It does not report the writer, so NOLOOP has no effect."""
        self._invalidate(dict.fromkeys(change[2:] for change in changes), self._broadcasts & self._spanning, None)
        self.send()

    def on_gap(self, reason: str) -> None:
        """Invalidate the caches that may have keys of other shards."""
        self._reset(self._spanning, by_name=self._has_forwarded)
        self._has_forwarded = False
        self.send()

    def on_slots_changed(self) -> None:
        """Do the same, because no shard reports a key that expires between a release and its cancellation."""
        self.on_gap("")

    # -- eviction and checks -----------------------------------------------------------------------------------------

    @property
    def _max_keys(self) -> int:
        return int(self._service.settings.values[TRACKED_KEYS])

    @property
    def _has_excess(self) -> bool:
        return bool(self._outdated) or 0 < self._max_keys < len(self.readers)

    def _evict(self) -> None:
        table = self._outdated[0] if self._outdated else self.readers
        key, readers = table.popitem(last=False)
        self._nbytes -= KEY_BYTES + len(key) + READER_BYTES * len(readers)
        if table is self.readers:
            self.reader_count -= len(readers)
        elif not table:
            self._outdated.popleft()
        for reader_id in readers.keys() & self._by_id.keys():
            self._notify(self._by_id[reader_id], readers[reader_id], key)

    def _evict_later(self, delay_s: float) -> None:
        if self._eviction is None and self._has_excess:
            self._eviction = asyncio.get_running_loop().call_later(delay_s, self._evict_slice)

    def _evict_slice(self) -> None:
        self._eviction, target_bytes = None, self._nbytes - SLICE_BYTES
        while self._nbytes > target_bytes and self._has_excess:
            self._evict()
        self.send()
        self._evict_later(0)

    def _check(self) -> None:
        """Empty the caches while changes may be missing, and do not let a slow command delay invalidations."""
        self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._check)
        self._recent.append(set())
        status = self._service.status()
        for tracker in self._spanning if self._service.change_streams.is_stale else ():
            tracker.invalidate_all()
        for tracker in list(self.trackers.values()):
            if not (status.leader and status.readiness.has_leader) or status.alarm or status.fetch_progress:
                tracker.invalidate_all()
            tracker.check_permissions()
            tracker.send(early=tracker.is_overdue)
            tracker.is_overdue = tracker.is_held
        self._evict_later(0)
