"""What the watchers of a run were told, and whether that agrees with what its clients wrote.

A watch that no node can go on with any more begins anew. So a watcher hears *stretches* of revisions, and in each of
them it has to hear of every change, once and in order.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice

from fastkv.chaos.operations import WRITES, Operation

MAX_REPORTED = 5


@dataclass
class RevisionRange:
    """The revisions behind `after`, up to `last`, that one watcher has heard of without a break."""

    watcher: str
    after: int
    last: int
    count: int = 0
    keys: set[str] = field(default_factory=set)
    """Those that it has heard of at the last revision."""


class WatchLog:
    """All changes of the keys that begin with `prefix`, as far as any watcher was told of them."""

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        self.changes: dict[tuple[int, str], str | None] = {}
        """The value behind each change, by revision and key; None if the key is gone."""
        self.past_reads = 0
        self.errors: list[str] = []
        """What was seen to be wrong at once."""
        self._spans: list[RevisionRange] = []

    def begin(self, watcher: str, after: int) -> RevisionRange:
        """Note that a watch has begun behind a revision."""
        self._spans.append(RevisionRange(watcher, after, after))
        return self._spans[-1]

    def record_event(self, span: RevisionRange, revision: int, key: str, value: str | None) -> None:
        """Note a change that a watcher was told of."""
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
        """Note what a read as of the revision of a change has found."""
        self.past_reads += 1
        if (delivered := self.changes[revision, key]) != value:
            self.errors.append(f"{key!r} at revision {revision} was read as {value!r} but watched as {delivered!r}")

    def violations(self, history: Sequence[Operation]) -> list[str]:
        """The first few of each kind."""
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
        """A value is written once, so it has one revision, also if its writer has not heard which."""
        revisions = {(op.key, op.argument): op.revision for op in writes}
        for (revision, key), value in self.changes.items():
            if value is None:
                continue
            if (key, value) in revisions and revisions[key, value] < 0:
                revisions[key, value] = revision
            if revisions.get((key, value)) != revision:
                yield f"watchers received {value!r} for {key!r} at revision {revision}, but no write matches"
