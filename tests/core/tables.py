"""Builds entries, and applies them to a table."""

from collections.abc import Iterator

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import PRIVATE_DB, Kind, Status
from fastkv._core.log.command import InvalidCommand, encode_command
from fastkv._core.log.entry import BatchBuilder, EntryBatch
from fastkv._core.state.apply import Table
from fastkv._core.state.views.read_view import TableView
from tests.reference.state_machine import State, StateCopy
from tests.sim.memory_store import MemoryView

Entries = list[tuple[int, bytes]]


def batch_of(entries: Entries) -> EntryBatch:
    builder = BatchBuilder()
    for kind, body in entries:
        builder.append(kind, body)
    return builder.take()


def put(key: bytes, value: bytes = b"", compare: int | None = None) -> tuple[int, bytes]:
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, value, compare=compare)


def delete(key: bytes, compare: int | None = None) -> tuple[int, bytes]:
    return Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, key, compare=compare)


def apply(table: Table, entries: Entries, first_index: int = 1) -> bytes:
    results = WriteBuffer()
    table.apply(batch_of(entries), 0, len(entries), first_index, results)
    return results.take()


class Stored:
    """A table over a store that is a dictionary, beside its twin."""

    def __init__(self, cache_bytes: int = 0) -> None:
        self.store: dict[bytes, bytes] = {}
        self.table = Table(self.store.get, cache_bytes=cache_bytes)
        self.reference = State()

    def apply(self, entries: Entries) -> None:
        first_index = self.reference.applied_index + 1
        assert apply(self.table, entries, first_index) == self.reference.apply(entries)
        self.check()

    def check(self) -> None:
        counts = self.reference.key_counts()
        assert (self.table.revision, self.table.key_count) == (self.reference.revision, sum(counts.values()))
        counts.pop(PRIVATE_DB, None)
        assert (self.table.keys_by_db, self.table.user_key_count) == (counts, sum(counts.values()))
        assert self.table.state_hash == self.reference.state_hash

    def flush(self) -> None:
        frozen = self.table.rotate()
        self.write(frozen.items())
        self.table.flushed()

    def write(self, items: Iterator[tuple[bytes, bytes | None]]) -> None:
        for key, record in items:
            if record is None:
                self.store.pop(key, None)
            else:
                self.store[key] = record

    def view(self) -> tuple[TableView, StateCopy]:
        return self.table.view(MemoryView(self.store)), self.reference.view()


def checked(entry: tuple[int, bytes], value_limit: int = 100) -> int:
    """The status with which a command is refused before the log, or OK."""
    try:
        batch_of([entry]).check_commands(value_limit)
    except InvalidCommand as refused:
        return int(refused.status)
    return int(Status.OK)
