"""Builds transactions and random entries, and compares a table with the reference."""

import random
import struct
from typing import Any

from fastkv._core.codes import CompareTarget, Kind, LeaseOp, Opcode, Relation, ScanFlag
from fastkv._core.log.command import encode_command
from fastkv._core.operations import OPERATIONS
from fastkv._core.state.apply import Table
from fastkv._core.state.changes.watch_index import WatchGroup
from tests.core.tables import Stored
from tests.reference.state_machine import ABSOLUTE_FLAG, TTL_FLAG, Event, State
from tests.reference.txn_codec import Compare, Step, Transaction, get, scan
from tests.sim.memory_store import MemoryView

KINDS = {operation.opcode: operation.kind for operation in OPERATIONS}
KEYS = [b"a", b"ab", b"b", b"c", b"ca", b"d"]
EVENT = struct.Struct("<BBHIIIQ")


def do(opcode: int, key: bytes, argument: bytes = b"", lease: int | None = None) -> Step:
    return Step(opcode, encode_command(KINDS[opcode], key, argument, lease=lease))


def within(*transaction: list[Compare] | list[Step]) -> Step:
    return Step(Opcode.TXN, encode_command(Kind.ENTRY_TXN, b"", Transaction(*transaction).encode()))


def transaction(*parts: list[Compare] | list[Step]) -> tuple[int, bytes]:
    return Kind.ENTRY_TXN, within(*parts).body


def delete_range(start: bytes, end: bytes = b"") -> tuple[int, bytes]:
    return Kind.ENTRY_DELETE_RANGE, encode_command(Kind.ENTRY_DELETE_RANGE, start, end)


def lease(op: int, lease_id: int = 0, ttl_ms: int = 0) -> tuple[int, bytes]:
    return Kind.ENTRY_LEASE, encode_command(Kind.ENTRY_LEASE, b"", struct.pack("<QQQ", op, lease_id, ttl_ms))


def time(now_ms: int, most: int | None = None, grace_ms: int = 0) -> tuple[int, bytes]:
    body = struct.pack("<QII", now_ms, most or 0, grace_ms)
    return Kind.ENTRY_TIME, body[: 16 if grace_ms else 8 if most is None else 12]


class Harness(Stored):
    """A table over a store with ranges, beside its twin."""

    def __init__(self) -> None:
        super().__init__()
        self.table = self.begin()

    def begin(self, *meta: Any) -> Table:
        return Table(self.store.get, *meta, store_view=self.store_view, store_leased=self.leased)

    def store_view(self) -> MemoryView:
        return MemoryView(self.store)

    def leased(self) -> list[tuple[bytes, int]]:
        found = [(key, int.from_bytes(record[24:32], "little")) for key, record in self.store.items()]
        return [(key, lease) for key, lease in found if lease]

    def restart(self) -> None:
        """From a checkpoint of everything."""
        self.flush()
        sessions = tuple(self.reference.stored_system_records().items())
        assert dict(self.table.system_records()) == dict(sessions)
        self.table = self.begin(self.reference.revision, len(self.store), self.reference.state_hash, sessions)
        self.check()


def changes(
    stored: Harness, after: int, start: bytes = b"", end: bytes = b"", *, limit_bytes: int = 1 << 20, **options: bool
) -> tuple[bytes, int]:
    """What watchers of a range hear, and up to which revision that is all."""
    interest = WatchGroup(start, end, **options)
    revision = interest.catch_up(stored.table.history, after, limit_bytes)
    return interest.take(), revision


def random_write(rng: random.Random, key: bytes) -> Step:
    opcode = rng.choice([Opcode.PUT, Opcode.PUT, Opcode.DELETE, Opcode.INCR, Opcode.APPEND_VALUE, Opcode.GET_AND_SET])
    argument = {
        Opcode.DELETE: b"",
        Opcode.INCR: rng.randint(0, 5).to_bytes(8, "little"),
        Opcode.APPEND_VALUE: (6).to_bytes(4, "little") + b"1",
    }.get(opcode, rng.choice([b"1", b"2", b"x"]))
    return do(opcode, key, argument, random_lease(rng) if opcode != Opcode.DELETE else None)


def random_lease(rng: random.Random) -> int | None:
    ends = [rng.randint(1, 60), TTL_FLAG + rng.randint(1, 60), TTL_FLAG + ABSOLUTE_FLAG + rng.randint(1, 99)]
    return rng.choice([None, None, None, *ends])


def random_compare(rng: random.Random) -> Compare:
    what = rng.choice(list(CompareTarget))
    operand: bytes | int = rng.choice([b"1", b"2", b""]) if what == CompareTarget.VALUE_OF else rng.randint(0, 4)
    if what == CompareTarget.DELETION_OF:
        return Compare(what, rng.choice(list(Relation)), rng.choice(KEYS), rng.randint(0, 60))
    end = rng.choice([None, None, None, b"", rng.choice(KEYS)])
    return Compare(what, rng.choice([*Relation, Relation.EQUAL, Relation.GREATER]), rng.choice(KEYS), operand, end)


def random_steps(rng: random.Random, keys: list[bytes], depth: int) -> list[Step]:
    """Steps that write none but these keys, each once."""
    steps = [random_write(rng, key) for key in keys if rng.random() < 0.5]
    rest = [key for key in keys if not any(key in step.body for step in steps)]
    steps += [rng.choice([get(rng.choice(KEYS)), random_scan(rng)]) for _ in range(rng.randint(0, 2))]
    if depth < 3 and rng.random() < 0.4:
        compares = [random_compare(rng) for _ in range(rng.randint(0, 2))]
        steps.append(within(compares, random_steps(rng, rest, depth + 1), random_steps(rng, rest, depth + 1)))
    rng.shuffle(steps)
    return steps


def random_scan(rng: random.Random) -> Step:
    flags = rng.choice([0, ScanFlag.REVERSE, ScanFlag.KEYS_ONLY])
    return scan(rng.choice([b"", b"ab"]), rng.choice([b"", b"c"]), rng.randint(0, 3), rng.choice([0, 60]), flags)


def random_entry(rng: random.Random, reference: State) -> tuple[int, bytes]:
    dice = rng.random()
    if dice < 0.5:
        compares = [random_compare(rng) for _ in range(rng.randint(0, 2))]
        return transaction(compares, random_steps(rng, KEYS, 1), random_steps(rng, KEYS, 1))
    if dice < 0.7:
        step = random_write(rng, rng.choice(KEYS))
        return KINDS[step.opcode], step.body
    if dice < 0.75:
        return delete_range(rng.choice(KEYS), rng.choice([b"", *KEYS]))
    if dice < 0.9:
        return lease(rng.choice(list(LeaseOp)), rng.choice([1, *reference.leases]), rng.randint(1, 40))
    return time(reference.time_ms + rng.randint(0, 25), reference.revision % 3 or None)


def encoded(event: Event, with_prev: bool) -> bytes:
    former = event.prev.visible().encode() if event.prev and with_prev else b""
    record = event.record.visible().encode() if event.record else b""
    head = EVENT.pack(event.cause, event.db, len(event.key), len(record), len(former), 0, event.revision)
    return head + event.key + former + record


def status_of(result: bytes) -> int:
    return int.from_bytes(result[:2], "little")
