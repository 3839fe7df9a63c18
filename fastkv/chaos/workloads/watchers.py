"""The watchers of a run, which watch the hot keys and read them at past revisions. See `watch_checker`."""

import asyncio
import random
from collections import deque
from collections.abc import AsyncIterator

from fastkv.chaos.checks.watch_checker import RevisionRange, WatchLog
from fastkv.chaos.workloads.client_adapters import TIMEOUT_S
from fastkv.chaos.workloads.compactor import Compactor
from fastkv.chaos.workloads.keys import locate, name_of
from fastkv.chaos.workloads.workload import HOT_PREFIX, token_of
from fastkv.client import AsyncClient, Change
from fastkv.errors import Compacted, FastKVError, FutureRevision, NotDone

LAST_KEY = f"{HOT_PREFIX}last"
"""Written at the end of the run. A watcher that receives it has received all earlier events."""
CATCH_UP_S = 60.0
PAUSE_S = 0.05
"""The pause between historical reads, and before retrying a watch."""
OLD_WATCH_PAUSE_S = 1.0
RECENT = 500
"""Historical reads choose among this many of the latest changes."""


class Watchers:
    """Two watchers: one follows the leader, and the other stays on any node for as long as that node serves it.

    They watch the database of `watch_log.prefix`. With a `compactor`, the nodes keep their history on disk: further
    watches then start at old revisions, and only a compacted revision may be refused.
    """

    def __init__(self, endpoints: str, watch_log: WatchLog, seed: int, compactor: Compactor | None = None) -> None:
        self._compactor = compactor
        self._endpoints = endpoints
        self._watch_log = watch_log
        self._db, _ = locate(watch_log.prefix)
        self._rng = random.Random(f"watchers {seed}")
        self._clients = {
            "the watcher at the leader": AsyncClient(endpoints, db=self._db, timeout=TIMEOUT_S),
            "the watcher at any node": AsyncClient(endpoints, db=self._db, timeout=TIMEOUT_S, follow_leader=False),
        }
        self._recent: deque[tuple[int, str]] = deque(maxlen=RECENT)
        self._following: dict[asyncio.Task[None], str] = {}
        self._reading: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the watches and the historical reads."""
        for name, kv in self._clients.items():
            self._following[asyncio.create_task(self._follow(name, kv))] = name
            self._reading.append(asyncio.create_task(self._read_past_revisions(kv)))
        if self._compactor is not None:
            self._reading.append(asyncio.create_task(self._watch_from_old_revisions(self._compactor)))

    async def catch_up(self) -> None:
        """Wait until the watchers have received all events. The cluster must be healthy."""
        async with AsyncClient(self._endpoints, db=self._db, timeout=CATCH_UP_S) as kv:
            await kv.put(LAST_KEY, "")
        _, lagging = await asyncio.wait(self._following, timeout=CATCH_UP_S)
        self._watch_log.errors += [f"{self._following[task]} never received the last write" for task in lagging]

    async def stop(self) -> None:
        """Stop all tasks. An unexpected client error in a watch or read counts as a violation."""
        tasks = [*self._following, *self._reading]
        for task in tasks:
            task.cancel()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        for kv in self._clients.values():
            await kv.close()
        for outcome in outcomes:
            if isinstance(outcome, FastKVError):
                self._watch_log.errors.append(f"a watch or historical read failed with {outcome.code}: {outcome}")
            elif isinstance(outcome, Exception):
                raise outcome

    async def _follow(self, name: str, kv: AsyncClient) -> None:
        """Watch until `LAST_KEY` is written, restarting the watch if its revision has been compacted."""
        while True:
            try:
                async with kv.watch(prefix=HOT_PREFIX) as watch:
                    assert watch.revision is not None, "the watch has started"
                    span = self._watch_log.begin(name, watch.revision)
                    if not await kv.get(LAST_KEY):
                        async for change in watch:
                            if change.key.decode() == LAST_KEY:
                                break
                            key = name_of(self._db, change.key.decode())
                            self._record_event(span, change.revision, key, change.text)
                return
            except (Compacted, NotDone) as error:
                self._check_refusal(error)
                await asyncio.sleep(PAUSE_S)

    def _check_refusal(self, error: FastKVError) -> None:
        if isinstance(error, Compacted) and self._compactor is not None and error.revision > self._compactor.revision:
            compacted = self._compactor.revision
            self._watch_log.errors.append(f"the history up to revision {error.revision} is gone, beyond {compacted}")

    async def _watch_from_old_revisions(self, compactor: Compactor) -> None:
        """Repeatedly watch, on any node, from a revision that is not compacted up to the last known change."""
        while True:
            await asyncio.sleep(OLD_WATCH_PAUSE_S)
            if not self._recent or (last := self._recent[-1][0]) <= compactor.revision:
                continue
            after = self._rng.randrange(compactor.revision, last)
            endpoint = self._rng.choice(self._endpoints.split(","))
            try:
                async with (
                    AsyncClient(endpoint, db=self._db, timeout=TIMEOUT_S, follow_leader=False) as kv,
                    kv.watch(prefix=HOT_PREFIX, after=after) as watch,
                ):
                    span = self._watch_log.begin("an old watch", after)
                    await self._record_until(watch, span, last)
            except (Compacted, FutureRevision, NotDone) as error:
                self._check_refusal(error)

    async def _record_until(self, watch: AsyncIterator[Change], span: RevisionRange, last: int) -> None:
        """Record whole revisions before `last`."""
        async for change in watch:
            if change.revision >= last:
                return
            key = name_of(self._db, change.key.decode())
            self._watch_log.record_event(span, change.revision, key, token_of(change.text))

    def _record_event(self, span: RevisionRange, revision: int, key: str, value: str | None) -> None:
        self._watch_log.record_event(span, revision, key, token_of(value))
        if (revision, key) in self._watch_log.changes:
            self._recent.append((revision, key))

    async def _read_past_revisions(self, kv: AsyncClient) -> None:
        while True:
            await asyncio.sleep(PAUSE_S)
            if self._recent:
                revision, key = self._rng.choice(self._recent)
                try:
                    item = await kv.get(locate(key)[1], revision=revision)
                except (Compacted, NotDone) as error:
                    self._check_refusal(error)
                    continue
                self._watch_log.record_read(revision, key, token_of(item.text))
