"""Keeps the target a copy of Redis: loads a snapshot if it must, and then applies the stream in batches."""

import time
from collections.abc import Callable
from contextlib import closing
from typing import NoReturn

from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow.deadlines import hold_again
from fastkv.import_export.follow.documents import Documents
from fastkv.import_export.follow.errors import (
    LOAD_AGAIN,
    Disconnected,
    FollowError,
    KeysLost,
    NeedsSnapshot,
    Rejected,
    Unsupported,
)
from fastkv.import_export.follow.functions import apply_function, delete_libraries
from fastkv.import_export.follow.link import Link
from fastkv.import_export.follow.primary import Position, Primary
from fastkv.import_export.follow.progress import Progress
from fastkv.import_export.follow.snapshot import load_snapshot
from fastkv.import_export.follow.target import State, Target, Write, describe
from fastkv.import_export.follow.translator import Change, Translator
from fastkv.wire.resp import InvalidResp, RespReader

BATCH_BYTES = 128 << 10
MAX_TRANSACTION_BYTES = 4 << 20
"""A longer transaction of Redis is applied in parts."""
WAIT_S = 0.1


class Importer:
    """Follows one Redis. Methods raise FollowError if it must stop."""

    def __init__(self, primary: Primary, target: Target, choice: DatabaseChoice, progress: Progress) -> None:
        self._primary = primary
        self._target = target
        self._choice = choice
        self._progress = progress
        self._stream: _Stream | None = None
        self._snapshot_run_id = ""
        self.on_applied: Callable[[list[Write]], None] | None = None

    def close(self) -> None:
        """Disconnect from Redis."""
        if self._stream is not None:
            self._stream.link.close()
            self._stream = None

    def run_until(self, is_done: Callable[[], bool]) -> None:
        """Follow until `is_done`, which is called between batches. Load a snapshot whenever one is needed."""
        connect = self._resume if self._target.state.phase == "following" else self._load
        while True:
            try:
                connect()
                while not is_done():
                    self.apply_next()
                return
            except NeedsSnapshot as cause:
                self._progress.warn(f"{cause}; loading a new snapshot")
                self.close()
                connect = self._load

    @property
    def replication_id(self) -> str:
        """The ID of the stream that is being applied."""
        assert self._stream is not None
        return self._stream.link.replication_id

    def has_applied(self, position: Position) -> bool:
        """Return whether the target has all changes up to a position of Redis."""
        return self.replication_id == position.replication_id and self._target.state.offset >= position.offset

    def has_copied_documents(self) -> Callable[[], bool]:
        """Return a test of whether the documents that are stale now have been copied. Others may be stale by then."""
        assert self._stream is not None
        documents, passes = self._stream.documents, self._stream.documents.passes
        return lambda: not documents.has_stale or documents.passes > passes + 1

    def has_missed_changes(self, timeout_s: float) -> bool:
        """Return whether Redis has changed a followed key after the target's position. Apply nothing."""
        state, end, deadline_s = self._target.state, self._primary.position(), time.monotonic() + timeout_s
        with closing(Link(self._primary, Position(state.replication_id, state.offset), self._progress)) as link:
            stream, offset = self._open_stream(link, state), state.offset
            try:
                while offset < end.offset or link.replication_id != end.replication_id:
                    if time.monotonic() > deadline_s:
                        raise NeedsSnapshot("timed out")
                    for command, offset in stream.read(WAIT_S):
                        change = stream.translator.translate(command, offset)
                        if change.has_effect:
                            return True
            except Unsupported:
                return True
            except NeedsSnapshot as cause:
                raise FollowError(f"following has ended, and Redis may have changed since: {cause}") from None
        return False

    def apply_next(self, wait_s: float = WAIT_S) -> None:
        """Apply the next batch, if one arrives in time. Raises NeedsSnapshot."""
        stream = self._stream
        assert stream is not None
        pending = stream.pending
        try:
            stream.documents.read_page(stream.link.replication_id)
        except Disconnected as error:       # the marks stay
            self._progress.warn(f"{error}; reconnecting")
        self._progress.has_stale_documents = stream.documents.has_stale
        if stream.add_documents():
            wait_s = 0
        for command, offset in stream.read(wait_s):
            try:
                change = stream.translator.translate(command, offset)
            except Unsupported as cause:
                self._stop_at((stream.translator.selected_db, command), cause)
            if change.warning:
                self._progress.warn(change.warning)
            if change.flushes:
                # The position moves only after the last deletion, so a restart repeats nothing but the flush.
                self._commit(stream, len(pending))
                self._target.clear(change.flushed_db)
            elif change.function:
                self._commit(stream, len(pending))
                apply_function(self._target, change.function)
            pending.append(change)
            stream.last = change
            stream.add_documents()
        count = len(pending)
        if pending and pending[-1].offset - self._target.state.offset <= MAX_TRANSACTION_BYTES:
            while count and pending[count - 1].in_transaction:
                count -= 1
        self._commit(stream, count)

    def _stop_at(self, write: Write, cause: Unsupported) -> NoReturn:
        self._target.apply([], self._target.state.invalidated())
        raise FollowError(f"cannot apply {describe(write)}: {cause}. {LOAD_AGAIN}") from None

    def _commit(self, stream: _Stream, count: int) -> None:
        """Apply the first pending changes. Split them, between transactions if possible, if they exceed a limit."""
        if not count:
            return
        changes = stream.pending[:count]
        writes, last = [write for change in changes for write in change.writes], changes[-1]
        state = self._target.state._replace(
            replication_id=stream.link.replication_id, offset=last.offset, selected_db=last.selected_db
        )
        if changed := [change.offset for change in changes if change.has_effect]:
            state = state._replace(changed_offset=changed[-1])
        try:
            self._target.apply(writes, state, needs_all_keys=bool(writes))
        except Rejected:
            if count == 1:
                raise
            ends = [end for end, change in enumerate(changes[:-1], 1) if not change.in_transaction]
            first = ends[len(ends) // 2] if ends else count // 2
            self._commit(stream, first)
            self._commit(stream, count - first)
            return
        del stream.pending[:count]
        stream.documents.notice(writes)
        self._progress.has_stale_documents = stream.documents.has_stale
        stream.link.applied_offset = self._progress.offset = last.offset
        self._progress.commands += sum(change.has_effect for change in changes)
        if self.on_applied is not None:
            self.on_applied(writes)

    def _open_stream(self, link: Link, state: State) -> _Stream:
        documents = Documents(self._primary, self._target, self._choice)
        return _Stream(link, state, Translator(self._choice, state.selected_db), documents)

    def _check_history(self, snapshot: Position) -> None:
        """Raise FollowError unless the snapshot that Redis has announced continues the copy."""
        history = self._primary.history()
        if history.end.replication_id != snapshot.replication_id:
            raise Disconnected(f"{self._primary.name} has restarted or failed over")
        self._target.require_contained_in(self._primary.name, history)
        self._snapshot_run_id = history.run_id

    def _resume(self) -> None:
        try:
            self._target.apply([])
        except KeysLost as error:
            raise NeedsSnapshot(error.cause) from None
        state = self._target.state
        link = Link(self._primary, Position(state.replication_id, state.offset), self._progress, self._check_history)
        self._stream = self._open_stream(link, state)
        self._progress.phase, self._progress.offset = "following", state.offset
        hold_again(self._target)

    def _load(self) -> None:
        target, progress = self._target, self._progress
        progress.phase, progress.offset, progress.snapshot_bytes, progress.loaded_bytes = "receiving", None, 0, 0
        self._primary.require_only_shard()
        link = Link(self._primary, None, progress, self._check_history)
        try:
            with link.snapshot() as (file, position):       # the previous copy stays until the new one has arrived
                progress.phase, progress.offset, began_s = "loading", position.offset, time.monotonic()
                with target.ignoring_lost_keys():
                    state = target.state.invalidated()._replace(**position._asdict())
                    target.apply([], state._replace(run_id=self._snapshot_run_id, changed_offset=position.offset))
                    target.clear()
                    delete_libraries(target, target.state.libraries)
                load_snapshot(file, self._choice, target, progress, link.check)
            target.apply([], target.state._replace(phase="following"))
        except BaseException:
            link.close()
            raise
        self._stream = self._open_stream(link, target.state)
        link.applied_offset, progress.phase = position.offset, "following"
        progress.note(f"loaded {progress.keys:,} keys in {time.monotonic() - began_s:.1f} s")


class _Stream:
    """A link, and what has been read from it but not applied."""

    def __init__(self, link: Link, state: State, translator: Translator, documents: Documents) -> None:
        self.link = link
        self._reader = RespReader(state.offset, only_commands=True)
        self.translator = translator
        self.documents = documents
        self.pending: list[Change] = []
        self.last = Change([], state.offset, state.selected_db, in_transaction=False)
        """The change that was read last."""

    def add_documents(self) -> bool:
        """Add the documents that were read at the end of the last change, and return whether there are any."""
        last = self.last
        ready = self.documents.take_ready(self.link.replication_id, last.offset)
        self.pending += (Change(writes, last.offset, last.selected_db, last.in_transaction) for writes in ready)
        return bool(ready)

    def read(self, wait_s: float) -> list[tuple[list[bytes], int]]:
        """Return the next commands, each with the offset of its end."""
        try:
            return self._reader.feed(self.link.read(BATCH_BYTES, wait_s))
        except InvalidResp as error:
            raise FollowError(f"invalid replication stream: {error}") from None
