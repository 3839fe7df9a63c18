"""Simulated watchers. Each watches some keys, and resumes at another node if it loses its node.

The received changes are stored in spans, within which every change must appear once and in order. A span ends only if a
node reports that the changes after a revision are compacted. `replay_checks` compares the spans with the log.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from fastkv._core.codes import Status
from fastkv.node.requests.watches import WatchFilter
from fastkv.wire.watches import decode_events
from tests.sim.clients import DATABASES, SHARED
from tests.sim.oracle import Violation

if TYPE_CHECKING:
    from tests.sim.machine import Machine
    from tests.sim.process import Process
    from tests.sim.world import World

Change = tuple[int, int, bytes, bytes]
"""Cause, revision, key, and the value after the change."""
FILTERS = (
    WatchFilter(b"", b""),
    WatchFilter(b"w", b"x", True),
    WatchFilter(b"w2"),
    WatchFilter(b"k", b"l"),
    WatchFilter(b"w1", b"w6", causes=1 << 2 | 1 << 3),
)
EXTENDED_FILTERS = (
    *FILTERS,
    WatchFilter(b"w3" + SHARED + b"a"),
    WatchFilter(b"w3" + SHARED, b"w3" + SHARED + b"b"),
    WatchFilter(b"w3" + SHARED + b"b", b""),
)


@dataclass(slots=True)
class Span:
    """The changes after revision `begin`, up to and including `end`."""

    begin: int
    end: int
    changes: list[Change] = field(default_factory=list)


class Watcher:
    """A watcher that periodically checks whether its node is alive, as a client notices a broken connection."""

    def __init__(self, world: World, endpoints: Sequence[Machine]) -> None:
        self._world = world
        self._endpoints = endpoints
        self._rng = random.Random(f"watcher {world.events.rng.random()}")
        self.watch_filter = self._rng.choice(EXTENDED_FILTERS if world.plan.extended_keys else FILTERS)
        self.db = self._rng.choice(DATABASES) if world.plan.extended_keys else 0
        self.spans: list[Span] = []
        self._process: Process | None = None
        self._end: Callable[[], None] = lambda: None
        self._incarnation = 0
        """Counts the watches, so that events for an earlier one are detected."""
        self._unread = 0
        self.resumed = self.compacted = 0

    def start(self) -> None:
        """Schedule the first watch."""
        self._later()

    def _later(self) -> None:
        self._world.events.after(self._world.events.between(1, self._world.plan.election_us), self._poll)

    def _poll(self) -> None:
        self._unread = 0 if self._rng.random() < 0.7 else self._unread      # it reads, or is too busy
        process = self._process
        if process is not None and process.alive and self._rng.random() < 0.03 and not self._world.faults.stopped:
            self._end()
            self._lose()
        if self._process is None or not self._process.alive:
            self._begin()
        self._later()

    def _lose(self) -> None:
        self._process = None
        self._incarnation += 1

    def _begin(self) -> None:
        self._lose()
        process = self._rng.choice(self._endpoints).process
        if process is None:
            return
        self._process = process
        self.resumed += bool(self.spans)
        after = self.spans[-1].end if self.spans else None
        incarnation = self._incarnation
        self._end = process.watch(
            self.watch_filter.in_db(self.db), after, lambda *reply: self._on_events(incarnation, *reply),
            lambda: self._unread if incarnation == self._incarnation else 0,
        )

    def _on_events(self, incarnation: int, status: int, revision: int, events: bytes) -> None:
        if incarnation != self._incarnation:
            raise Violation(f"a watch of {self.watch_filter} was told something behind its end")
        if status == Status.COMPACTED:
            self.compacted += 1
            self.spans.append(Span(revision, revision))
        if status != Status.OK:
            self._lose()
            return
        if not self.spans:
            self.spans.append(Span(revision, revision))
        span = self.spans[-1]
        if revision < span.end:
            raise Violation(f"a watch of {self.watch_filter} was told of revision {revision} behind {span.end}")
        for event in decode_events(events):
            if not span.end < event.revision <= revision:
                raise Violation(f"{event} came between revisions {span.end} and {revision}")
            value = b"" if event.record is None else event.record.value
            span.changes.append((event.cause, event.revision, event.key, value))
        span.end = revision
        self._unread += len(events)

    def knows(self, revision: int) -> bool:
        """Return whether the watcher has received everything up to `revision`."""
        return bool(self.spans) and self.spans[-1].end >= revision
