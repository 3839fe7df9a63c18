"""Loads Redis' snapshot into empty databases."""

from collections.abc import Callable, Iterator, Sequence
from typing import BinaryIO

from fastkv.import_export.collections.collection_commands import add_commands, stream_commands
from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow.deadlines import FIELD_HOLD_MS, held
from fastkv.import_export.follow.errors import LOAD_AGAIN, FollowError
from fastkv.import_export.follow.functions import load_library
from fastkv.import_export.follow.progress import Progress
from fastkv.import_export.follow.target import MAX_WORDS, Target, Write, describe
from fastkv.import_export.formats.rdb import read_rdb
from fastkv.import_export.records import BadImportError, Entry, Refused, name_key

BATCH_WRITES = 1000
BATCH_BYTES = 1 << 20


def load_snapshot(
    file: BinaryIO, choice: DatabaseChoice, target: Target, progress: Progress, check: Callable[[], None]
) -> None:
    """Create the selected keys and the libraries. `check` is called between batches."""
    libraries: list[bytes] = []

    def between_batches() -> None:
        check()
        while libraries:
            load_library(target, libraries.pop())

    target.apply_all(_batches(file, _entries(file, choice, libraries, progress), target, progress), between_batches)


def _batches(file: BinaryIO, entries: Iterator[Entry], target: Target, progress: Progress) -> Iterator[list[Write]]:
    """Yield the writes that create the selected keys. Raises FollowError if fastkv cannot store one."""
    batch: list[Write] = []
    nbytes = progress.keys = 0
    for entry in entries:
        if target.is_state_key(entry.db, entry.key):
            raise FollowError(f"Redis has the key {target.state_key_name}, which following needs: delete it there")
        for command in _commands(entry):
            if len(command) > MAX_WORDS:
                raise FollowError(f"cannot apply {describe((entry.db, command))}: it has over {MAX_WORDS:,} arguments")
            batch.append((entry.db, command))
            nbytes += sum(map(len, command))
            if len(batch) == BATCH_WRITES or nbytes > BATCH_BYTES:
                yield batch
                batch, nbytes, progress.loaded_bytes = [], 0, file.tell()
        progress.keys += 1
    yield batch


def _entries(file: BinaryIO, choice: DatabaseChoice, libraries: list[bytes], progress: Progress) -> Iterator[Entry]:
    notes: list[str] = []
    warned: set[str] = set()
    # The caller has ruled out other shards. An expired key may be renewed later in the stream.
    entries = read_rdb(file, verify=True, partial=True, notes=notes, expired=True, on_library=libraries.append)
    try:
        for entry in choice.apply(entries):
            if isinstance(entry, Refused):
                raise FollowError(f"cannot import {entry.cause}. {LOAD_AGAIN}")
            for warning in entry.warnings:
                if warning not in warned:
                    warned.add(warning)
                    progress.warn(f"{name_key(entry.key, entry.db)}, and possibly other keys: {warning}")
            yield entry
    except BadImportError as error:
        raise FollowError(f"cannot read Redis' snapshot: {error}") from None
    for note in notes:      # some modules save data even if they are unused
        progress.warn(note)


def _commands(entry: Entry) -> Iterator[Sequence[bytes]]:
    deadline = None if entry.expires_at is None else held(round(entry.expires_at * 1000))
    if entry.elements is None:
        yield (b"SET", entry.key, entry.value, *((b"PXAT", deadline) if deadline else ()))
        return
    if entry.type == "stream":
        yield from stream_commands(entry.key, entry.elements)
    else:
        for rows in entry.elements.chunks():
            yield from add_commands(entry.type, entry.key, rows, FIELD_HOLD_MS)
    if deadline:
        yield b"PEXPIREAT", entry.key, deadline
