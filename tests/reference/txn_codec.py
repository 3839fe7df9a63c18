"""Reference implementation of `fastkv._core.log.txn_codec`, and of the comparisons in `state.transaction`."""

import operator
import struct
from collections.abc import Callable, Sequence
from typing import NamedTuple

from fastkv._core.codes import CompareTarget, Opcode, Relation, ScanFlag

OUTLINE = struct.Struct("<HHHH")
WIDE = 2
COMPARE = struct.Struct("<BBHHHIHH")
STEP = struct.Struct("<IBBH")
SCAN = struct.Struct("<BBHHHII")

RELATIONS: dict[int, Callable[[object, object], bool]] = {
    Relation.EQUAL: operator.eq,
    Relation.NOT_EQUAL: operator.ne,
    Relation.LESS: operator.lt,
    Relation.GREATER: operator.gt,
}


def encode_db(db: int | None) -> int:
    """Encode the database of a comparison or a step. None is that of the enclosing transaction."""
    return 0 if db is None else db + 1


def decode_db(field: int) -> int | None:
    return field - 1 if field else None


class Compare(NamedTuple):
    """A condition on one key or, with `end`, on every key up to `end` (empty: unbounded)."""

    what: int
    relation: int
    key: bytes
    operand: bytes | int
    end: bytes | None = None
    db: int | None = None

    def encode(self) -> bytes:
        operand = self.operand if isinstance(self.operand, bytes) else self.operand.to_bytes(8, "little")
        end = self.end or b""
        header = COMPARE.pack(
            self.what, self.relation, len(self.key), len(end), self.end is not None, len(operand), 0, encode_db(self.db)
        )
        return header + self.key + end + operand

    def holds(self, record: tuple[int, int, int, int, bytes, int] | None, etcd_rules: bool = False) -> bool:
        if self.what == CompareTarget.VALUE_OF:
            return record is not None and RELATIONS[self.relation](record[4], self.operand)
        number = record[self.what - CompareTarget.MOD_REVISION_OF] if record else 0
        if etcd_rules:
            assert isinstance(self.operand, int)
            signed = self.operand - 2**64 if self.operand >= 2**63 else self.operand
            return RELATIONS[self.relation](number if number < 2**63 else 0, signed)
        return RELATIONS[self.relation](number, self.operand)


class Step(NamedTuple):
    """A request within a transaction. `body` is the same as in the request's frame."""

    opcode: int
    body: bytes
    db: int | None = None

    def encode(self) -> bytes:
        return STEP.pack(len(self.body), self.opcode, 0, encode_db(self.db)) + self.body


class Transaction(NamedTuple):
    """Comparisons, the steps to run if they all hold, and the steps to run otherwise."""

    compares: Sequence[Compare]
    then: Sequence[Step]
    otherwise: Sequence[Step] = ()
    etcd_rules: bool = False

    def encode(self) -> bytes:
        high, low = zip(*(divmod(len(each), 1 << 16) for each in self[:3]), strict=True)
        parts = [OUTLINE.pack(*low, self.etcd_rules | WIDE * any(high)), OUTLINE.pack(*high, 0) * any(high)]
        return b"".join([*parts, *(part.encode() for part in (*self.compares, *self.then, *self.otherwise))])


def get(key: bytes) -> Step:
    return Step(Opcode.GET, struct.pack("<BBH", 0, 0, len(key)) + key)


def scan(start: bytes, end: bytes = b"", limit: int = 0, limit_bytes: int = 0, flags: int = 0) -> Step:
    assert not flags & ~(ScanFlag.REVERSE | ScanFlag.KEYS_ONLY)
    return Step(Opcode.SCAN, SCAN.pack(0, flags, len(start), len(end), 0, limit, limit_bytes) + start + end)


def decode(data: bytes) -> Transaction:
    """Decode a transaction that has already been validated."""
    counts, at = OUTLINE.unpack_from(data), OUTLINE.size
    if counts[3] & WIDE:
        high, at = OUTLINE.unpack_from(data, at), 2 * at
        counts = (*(counts[i] + (high[i] << 16) for i in range(3)), counts[3] - WIDE)
    compares, steps = [], []
    for _ in range(counts[0]):
        what, relation, key_len, end_len, is_range, operand_len, _, db = COMPARE.unpack_from(data, at)
        at += COMPARE.size
        key, end = data[at : at + key_len], data[at + key_len : at + key_len + end_len]
        at += key_len + end_len
        operand: bytes | int = data[at : at + operand_len]
        if what != CompareTarget.VALUE_OF:
            operand = int.from_bytes(data[at : at + 8], "little")
        at += operand_len
        compares.append(Compare(what, relation, key, operand, end if is_range else None, decode_db(db)))
    for _ in range(counts[1] + counts[2]):
        nbytes, opcode, _, db = STEP.unpack_from(data, at)
        at += STEP.size
        steps.append(Step(opcode, data[at : at + nbytes], decode_db(db)))
        at += nbytes
    assert at == len(data)
    return Transaction(compares, steps[: counts[1]], steps[counts[1] :], bool(counts[3]))
