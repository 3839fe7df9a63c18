"""A check of the events that watchers received against the writes of the clients.

A watch restarts if no node has the history to resume it. So a watcher covers several ranges of revisions, and within
each range it must receive every change exactly once and in order.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice

from fastkv.chaos.operations import WRITES, Operation

MAX_REPORTED = 5


@dataclass
class RevisionRange:
    """The revisions after `after`, up to and including `last`, that one watcher covered without interruption."""

    watcher: str
    after: int
    last: int
    count: int = 0
    keys: set[str] = field(default_factory=set)
    """The keys received so far at revision `last`."""


class WatchLog:
    """All changes to keys with `prefix` that any watcher received."""

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        self.changes: dict[tuple[int, str], str | None] = {}
        """The value after each change, by revision and key. None for a deletion."""
        self.past_reads = 0
        self.errors: list[str] = []
        """Violations detected while recording."""
        self._spans: list[RevisionRange] = []

    def begin(self, watcher: str, after: int) -> RevisionRange:
        """Record that a watch has started after revision `after`."""
        self._spans.append(RevisionRange(watcher, after, after))
        return self._spans[-1]

    def record_event(self, span: RevisionRange, revision: int, key: str, value: str | None) -> None:
        """Record an event that a watcher received."""
        if revision > span.last:
            span.last, span.keys = revision, set()
        if revision < span.last or revision == span.after or key in span.keys:
            self.errors.append(f"{span.watcher} received {key!r} at revision {revision} twice or out of order")
            return
        span.keys.add(key)
        span.count += 1
        if (first := self.changes.setdefault((revision, key), value)) != value:
            self.errors.append(f"watchers received both {first!r} and {value!r} for {key!r} at revision {revision}")

    def record_read(self, revision: int, key: str, value: str | None) -> None:
        """Record the result of a historical read at the revision of a change."""
        self.past_reads += 1
        if (delivered := self.changes[revision, key]) != value:
            self.errors.append(f"{key!r} at revision {revision} was read as {value!r} but watched as {delivered!r}")

    def violations(self, history: Sequence[Operation]) -> list[str]:
        """Return the first few violations of each kind."""
        writes = [op for op in history if op.f in WRITES and op.key.startswith(self.prefix) and not op.failed]
        writes = [op for op in writes if op.outcome is not False]
        kinds = (self.errors, self._missed(), self._not_delivered(writes), self._not_written(writes))
        return [text for kind in kinds for text in islice(kind, MAX_REPORTED)]

    def _missed(self) -> Iterator[str]:
        revisions = sorted(revision for revision, _ in self.changes)
        for one in self._spans:
            missed = bisect_right(revisions, one.last) - bisect_right(revisions, one.after) - one.count
            if missed:
                yield f"{one.watcher} missed {missed} of the changes from revision {one.after + 1} to {one.last}"

    def _not_delivered(self, writes: list[Operation]) -> Iterator[str]:
        for op in writes:
            watched = any(one.after < op.revision <= one.last for one in self._spans)
            if watched and self.changes.get((op.revision, op.key), False) != op.argument:
                yield f"no watcher received the {op.f} of {op.key!r} at revision {op.revision}"

    def _not_written(self, writes: list[Operation]) -> Iterator[str]:
        """Find events that match no write. Values are unique, so even an open write has only one revision."""
        revisions = {(op.key, op.argument): op.revision for op in writes}
        for (revision, key), value in self.changes.items():
            if value is None:
                continue
            if (key, value) in revisions and revisions[key, value] < 0:
                revisions[key, value] = revision
            if revisions.get((key, value)) != revision:
                yield f"watchers received {value!r} for {key!r} at revision {revision}, but no write matches"
