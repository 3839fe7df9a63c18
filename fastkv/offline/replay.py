"""Applies log entries to the store that a restore builds, with the regular state machine and in bounded memory."""

import queue
from collections.abc import Callable, Iterable
from pathlib import Path

from fastkv._core.codes import Kind
from fastkv.config import NodeConfig
from fastkv.errors import RestoreRefused
from fastkv.kv.checkpointer import CheckpointPolicy
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import StoreMeta
from fastkv.model.raft_log_types import Segment
from fastkv.offline.new_store import open_store
from fastkv.storage.backup.backup_format import Progress

HISTORY_BYTES = 1 << 20
"""The history is not restored, so it only needs to be large enough that its blocks are reused."""


class Replay:
    """Does a node's work without an event loop: callbacks from the store's threads wait in a queue. Call `close`."""

    def __init__(self, path: Path, config: NodeConfig) -> None:
        self._posted: queue.SimpleQueue[tuple[Callable[..., object], tuple[object, ...]]] = queue.SimpleQueue()
        self._store = open_store(path, config, lambda callback, *arguments: self._posted.put((callback, arguments)))
        self._machine = StateMachine(
            self._store,
            CheckpointPolicy(
                memtable_bytes=config.storage.memtable_bytes, log_bytes=config.storage.checkpoint_wal_bytes
            ),
            history_bytes=HISTORY_BYTES,
        )
        self._checkpointer = self._machine.checkpointer

    def run(self, segments: Iterable[Segment], last: int, revision: int | None, progress: Progress) -> StoreMeta:
        """Apply the entries up to index `last`, or until `revision` is reached, and return the stored meta record."""
        machine = self._machine
        start = machine.applied_index
        for segment in segments:
            if revision is None:
                while machine.applied_index < segment.last_index:
                    self._apply_some(segment, segment.last_index)
            else:
                self._apply_until(segment, revision)
            progress(machine.applied_index - start, last - start)
            if machine.revision == revision:
                break
        self._checkpointer.flush(lambda error: None)     # `_run_next_callback` raises the error
        self._run_while(lambda: self._checkpointer.stored_index < machine.applied_index)
        return self._store.meta

    def close(self) -> None:
        """Close the store."""
        self._machine.close()
        self._store.close()

    def _apply_until(self, segment: Segment, revision: int) -> None:
        """Apply entries up to a revision. Raises RestoreRefused if it is in the middle of an entry."""
        machine = self._machine
        # Only an entry of Redis commands can add more than one to the revision.
        has_effects = any(entry.kind in (Kind.ENTRY_EFFECTS, Kind.ENTRY_COPY) for entry in segment.batch.entries())
        while machine.applied_index < segment.last_index and (before := machine.revision) != revision:
            count = 1 if has_effects else revision - before
            self._apply_some(segment, min(segment.last_index, machine.applied_index + count))
            if machine.revision > revision:
                raise RestoreRefused(
                    f"revision {revision} is one of several that Redis commands committed together in entry "
                    f"{machine.applied_index}: pass --to-revision {before} or {machine.revision}"
                )

    def _apply_some(self, segment: Segment, last: int) -> None:
        """Apply entries up to `last` at most, then wait until the state machine can take more."""
        machine = self._machine
        machine.apply(segment, machine.applied_index + 1, last, None)
        while machine.is_applying:
            self._run_while(lambda: machine.waiting_for_fetch)
            machine.apply(segment, machine.applied_index + 1, last, None)
        self._run_while(lambda: machine.waiting_for_fetch or self._checkpointer.over_limit or not self._posted.empty())

    def _run_while(self, is_waiting: Callable[[], bool]) -> None:
        """Trim the history, start each checkpoint that falls due, and run callbacks while `is_waiting()`."""
        machine = self._machine
        while True:
            machine.tick()
            if self._checkpointer.is_due:      # the end of one checkpoint can make the next one due
                self._checkpointer.start()
            if not is_waiting():
                return
            self._run_next_callback()

    def _run_next_callback(self) -> None:
        machine = self._machine
        if self._posted.empty() and not (self._checkpointer.is_writing or machine.waiting_for_fetch):
            raise AssertionError(f"the replay waits after entry {machine.applied_index}, but no work is in progress")
        callback, arguments = self._posted.get()
        callback(*arguments)
        if self._checkpointer.error is not None:
            raise self._checkpointer.error
