"""A node's history of changes: the newest in memory, and optionally all of them in files (docs/adr/0075).

Changes are passed to the files before memory discards them, and are durable before the checkpoint that covers them. A
restart replays the log after that checkpoint, so the two parts always join.

Readers of old changes share one loaded segment. In each iteration they ask for their next changes, and segments are
loaded in ascending order, so any number of readers costs about one pass over the files.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv._core.state.apply import Table
from fastkv._core.state.changes.history import History, visible_part
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv._core.state.views.range_view import RangeView
from fastkv.errors import Compacted
from fastkv.kv.store import HistoryStore

RUN_BYTES = 1 << 20
"""Changes go to the files in runs of this size, and before each checkpoint."""
MIN_PENDING_BYTES = 8 * RUN_BYTES
"""This much may always wait for the disk before writes do."""
MIN_VIEW_BYTES = 1 << 20
MAX_READS = 1 << 14
STEPS_PER_ITERATION = 8
"""Each takes up to a millisecond."""


class ChangeRun(NamedTuple):
    """All changes after revision `history.compacted`, up to revision `last`."""

    history: History
    last: int


class _Read(NamedTuple):
    view: RangeView
    resume: Callable[[], object]
    fail: Callable[[int], object]


@dataclass(frozen=True, slots=True)
class _Search:
    """The state of `find`. Compiled closures would form a cycle, which keeps a long value until garbage collection."""

    view: RangeView
    revision: int
    resume_at: Callable[[int], object]
    reply: Callable[[tuple[int, int, bytes]], object]

    def fail(self, status: int) -> None:
        self.reply((status, 0, b""))


class ChangeHistory:
    """Keeps `limit_bytes` in memory for `age_ticks`. The views that read the files share `buffer_bytes`."""

    def __init__(
        self, table: Table, files: HistoryStore | None, *, limit_bytes: int, age_ticks: int, buffer_bytes: int,
        wake: Callable[[], object],
    ) -> None:  # fmt: skip
        self._table, self.files = table, files
        self._limit_bytes, self._age_ticks, self._buffer_bytes = limit_bytes, age_ticks, buffer_bytes
        self._segment: ChangeRun | None = None
        self._wanted: list[int] = []
        """The revisions after which readers have found nothing loaded, in this iteration."""
        self._is_segment_used = self._is_loading = False
        self._reads: deque[_Read] = deque()
        self.is_behind = False
        """Whether so much waits for the disk that writes should wait too."""
        self.is_filling = False
        """Whether older changes may still arrive from other nodes. Their readers then wait instead of failing."""
        self.wake = wake
        table.find_stored = self.find

    @property
    def oldest(self) -> int:
        """The revision after which this node has all changes."""
        in_memory = self._table.history.compacted
        return in_memory if self.files is None else min(in_memory, self.files.oldest)

    def lacks(self, revision: int) -> bool:
        """Return whether changes after `revision` are gone for good."""
        return revision < self.oldest and not self.is_filling

    # -- writing -------------------------------------------------------------------------------------------------------

    def trim(self, margin_bytes: int) -> None:
        """Pass new changes to the files, and apply the limits. No entry may be partly applied."""
        memory, files = self._table.history, self.files
        limit_bytes, before = self._limit_bytes + margin_bytes, max(0, memory.now - self._age_ticks)
        if files is None:
            memory.trim(limit_bytes, before)
            return
        self.flush(RUN_BYTES)
        memory.trim(limit_bytes, before, files.last)
        files.trim(self._table.compact_revision)
        self.is_behind = files.pending_bytes > max(self._limit_bytes, MIN_PENDING_BYTES)

    def flush(self, min_bytes: int = 0) -> None:
        """Pass the new changes to the files, except a rest below `min_bytes`. No entry may be partly applied."""
        files, table = self.files, self._table
        while files is not None and files.last < table.revision:
            last, parts = table.history.take(files.last, RUN_BYTES)
            nbytes = sum(map(len, parts))
            if nbytes < min_bytes:
                return
            files.append(last if nbytes >= RUN_BYTES else table.revision, parts)

    def sync(self, done: Callable[[], object]) -> None:
        """Call `done` once all changes so far are durable."""
        if self.files is None:
            done()
        else:
            self.flush()
            self.files.sync(done)

    def restart(self, *, is_gap: bool = True) -> None:
        """Begin again after a snapshot has replaced the state, or a promotion has skipped revisions.

        Skipped revisions are not a gap: no peer has them, so readers must not wait for a copy.
        """
        self._segment = None
        if self.files is not None:
            self.files.restart(self._table.revision, is_gap=is_gap)

    # -- reading -------------------------------------------------------------------------------------------------------

    def changes_after(self, revision: int) -> ChangeRun | None:
        """Return changes that follow `revision`, or None if the caller must ask again in a later iteration."""
        memory, segment = self._table.history, self._segment
        if revision >= memory.compacted:
            return ChangeRun(memory, self._table.revision)
        if segment is not None and segment.history.compacted <= revision < segment.last:
            self._is_segment_used = True
            return segment
        if revision >= self.oldest:
            self._wanted.append(revision)
        return None

    def is_unchanged(self, key: bytes, revision: int) -> bool:
        """Return whether a key's record shows that it has not changed after `revision`, which saves a search."""
        return 0 < self._table.peek_mod_revision(key) <= revision

    def _skip_if_unchanged(self, view: RangeView) -> None:
        """Let a view of one key skip the later changes, if none is of its key."""
        is_behind = self.oldest <= view.caught_up < self._table.revision
        if is_behind and _is_one_key(view) and self.is_unchanged(view.start, view.caught_up):
            view.caught_up = self._table.revision

    def catch_up(self, view: RangeView) -> bool:
        """Let a view process some changes in memory, and return whether it is complete.

        Raises Compacted, or WouldBlock with the view if it must be passed to `collect` first.
        """
        memory = self._table.history
        if self.lacks(view.caught_up):
            raise Compacted(revision=self.oldest)
        self._skip_if_unchanged(view)
        if view.caught_up < memory.compacted:
            raise WouldBlock(view)
        is_complete = view.catch_up(memory, self._table.revision)
        if view.omitted_at:
            raise Compacted(revision=view.omitted_at)
        return is_complete

    def collect(self, view: RangeView, resume: Callable[[], object], fail: Callable[[int], object]) -> None:
        """Let a view process the changes that are only in files, or find them gone. Then call `resume` or `fail`."""
        if len(self._reads) >= MAX_READS:
            fail(Status.OVERLOADED)
            return
        self._skip_if_unchanged(view)
        self._reads.append(_Read(view, resume, fail))
        self.wake()

    def find(
        self, key: bytes, revision: int, resume_at: Callable[[int], object],
        reply: Callable[[tuple[int, int, bytes]], object],
    ) -> None:  # fmt: skip
        """Read a key at a revision that is older than the changes in memory.

        `reply` receives a result like that of `Table.get_as_of`. If the files have no change of the key, `resume_at`
        receives a later revision at which to read it instead.
        """
        search = _Search(RangeView(self._table, key, key + b"\0", revision), revision, resume_at, reply)
        if self.lacks(revision):
            self._continue_search(search)
        else:
            self.collect(search.view, partial(self._continue_search, search), search.fail)

    def _continue_search(self, search: _Search) -> None:
        view = search.view
        if view.omitted_at or (not _has_record(view) and self.lacks(view.caught_up)):
            search.reply((Status.COMPACTED, view.omitted_at or self.oldest, b""))
        elif view.previous is None:
            search.resume_at(view.caught_up)
        elif view.rewinding:        # it needs the later changes too
            view.catch_up(self._table.history, self._table.revision)
            self.collect(view, partial(self._continue_search, search), search.fail)
        elif record := view.previous.read(view.start)[1]:
            search.reply((Status.OK, search.revision, visible_part(record)))
        else:
            search.reply((Status.KEY_NOT_FOUND, search.revision, b""))

    def find_in_memory(self, key: bytes, revision: int) -> bytes | None:
        """Return a key's record at a revision, or None unless the changes in memory lead to one."""
        return self._table.get_as_of(key, revision)[2] or None

    @property
    def is_busy(self) -> bool:
        """Whether `advance` has anything to do."""
        return bool(self._reads or self._wanted or self._segment)

    def advance(self) -> None:
        """Continue the reads, and load the next segment. `wake` is called if more can be done without waiting.

        Call this after the watches have asked for their changes, while no entry is partly applied.
        """
        if not self.is_busy:
            return
        steps = STEPS_PER_ITERATION
        for _ in range(len(self._reads)):
            if not steps or not self._reads:
                break
            steps -= self._step(self._reads.popleft())
        was_used, wanted = self._is_segment_used, self._wanted
        self._is_segment_used, self._wanted = False, []
        if was_used or not steps:
            self.wake()
        elif wanted and not self._is_loading and self.files is not None:
            position = self._segment.last if self._segment else 0
            self._is_loading = True
            self.files.load(min(wanted, key=lambda revision: (revision < position, revision)), self._loaded)
        elif not self._is_loading:
            self._segment = None

    def _step(self, read: _Read) -> bool:
        """Continue or finish a read. Return whether it could."""
        view = read.view
        if _is_one_key(view) and _has_record(view):      # only a key's first change matters
            view.caught_up = self._table.revision
        if view.caught_up >= self._table.history.compacted or self.lacks(view.caught_up):
            read.resume()
            return True
        self._reads.append(read)
        if (changes := self.changes_after(view.caught_up)) is not None:
            view.limit_bytes = max(self._buffer_bytes // len(self._reads), MIN_VIEW_BYTES)
            view.catch_up(*changes)
        return changes is not None

    def _loaded(self, history: History | None, last: int) -> None:
        self._is_loading = False
        self._segment = None if history is None else ChangeRun(history, last)
        self.wake()

    def fail_reads(self, status: int) -> None:
        """Fail the reads that wait for files."""
        reads, self._reads = self._reads, deque()
        for read in reads:
            read.fail(status)


def _has_record(view: RangeView) -> bool:
    return view.previous is not None and not view.rewinding


def _is_one_key(view: RangeView) -> bool:
    return view.end == view.start + b"\0"
