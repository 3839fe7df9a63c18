"""Encodes transactions and decodes their results.

`_core/log/txn_codec.pyx` defines the layout. A step is a request: an opcode and the body that its frame would have.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from fastkv.codec import OPERATIONS, RESULT_BYTES, TXN_WIDE, CompareTarget, Opcode, Relation, Status, encode_command
from fastkv.codec.record import TTL_FLAG as TTL_FLAG
from fastkv.wire.client import ScanRequest, encode_get, encode_scan_request

ABSOLUTE_FLAG = 1 << 62
"""Set with TTL_FLAG in a request: the remaining bits are an absolute deadline, in Unix milliseconds."""
LAST_DEADLINE_MS = 253_402_300_799_999
"""The end of the year 9999."""
LONGEST_TTL_MS = 3_162_240_000_000
"""The maximum relative TTL: 100 years."""

_OUTLINE = struct.Struct("<HHHH")
_COMPARE = struct.Struct("<BBHHHIHH")
_STEP = struct.Struct("<IBBH")
_READ = struct.Struct("<IBBHBBH")
"""A step header followed by a GET header."""
_GET_BYTES = _READ.size - _STEP.size
_RESULT = struct.Struct("<HBBIQ")
_KINDS: dict[int, int] = {operation.opcode: operation.kind for operation in OPERATIONS}


class Compare(NamedTuple):
    """A condition on a key or, with `end`, on every key in [key, end). An empty `end` means no upper bound."""

    key: bytes
    what: CompareTarget
    relation: Relation
    operand: bytes | int
    end: bytes | None = None
    db: int | None = None
    """The database, or None for that of the transaction."""

    def encode(self) -> bytes:
        operand = self.operand if isinstance(self.operand, bytes) else self.operand.to_bytes(8, "little")
        end = self.end or b""
        lengths = len(self.key), len(end), self.end is not None, len(operand), 0, _db_field(self.db)
        return _COMPARE.pack(self.what, self.relation, *lengths) + self.key + end + operand


class Step(NamedTuple):
    """A request within a transaction."""

    opcode: int
    body: bytes
    db: int | None = None
    """The database, or None for that of the transaction."""

    def encode(self) -> bytes:
        return _STEP.pack(len(self.body), self.opcode, 0, _db_field(self.db)) + self.body


def _db_field(db: int | None) -> int:
    return 0 if db is None else db + 1


def get_step(key: bytes) -> Step:
    """Return a step that reads a key."""
    return Step(Opcode.GET, encode_get(key))


def scan_step(request: ScanRequest) -> Step:
    """Return a step that reads the start of a range. Its result has no cursor."""
    return Step(Opcode.SCAN, encode_scan_request(request))


def write_step(opcode: int, key: bytes, argument: bytes = b"", lease: int | None = None, flags: int = 0) -> Step:
    """Return a step that applies a write operation to a key."""
    return Step(opcode, encode_command(_KINDS[opcode], key, argument, lease=lease, flags=flags))


def transaction_step(compares: Sequence[Compare], then: Sequence[Step], otherwise: Sequence[Step] = ()) -> Step:
    """Return a step that executes a nested transaction."""
    return write_step(Opcode.TXN, b"", encode_transaction(compares, then, otherwise))


def encode_transaction(compares: Sequence[Compare], then: Sequence[Step], otherwise: Sequence[Step] = ()) -> bytes:
    """Encode the argument of TXN: `then` executes if all comparisons hold, and `otherwise` if not."""
    parts = [*map(Compare.encode, compares), *map(Step.encode, (*then, *otherwise))]
    return encode_outline(len(compares), len(then), len(otherwise)) + b"".join(parts)


def encode_outline(*counts: int, flags: int = 0) -> bytes:
    """Encode the start of the argument of TXN: the numbers of comparisons, and of steps in each branch."""
    if max(counts) <= 0xFFFF:
        return _OUTLINE.pack(*counts, flags)
    low, high = [count & 0xFFFF for count in counts], [count >> 16 for count in counts]
    return _OUTLINE.pack(*low, flags | TXN_WIDE) + _OUTLINE.pack(*high, 0)


def encode_reads(keys: Sequence[bytes]) -> bytes:
    """Encode the argument of a TXN that only reads these keys."""
    steps = [_READ.pack(_GET_BYTES + len(key), Opcode.GET, 0, 0, 0, 0, len(key)) + key for key in keys]
    return encode_outline(0, len(keys), 0) + b"".join(steps)


class StepResult(NamedTuple):
    """The result of a step. `answer` is what follows the revision in the response to the same request on its own."""

    status: Status
    created: bool
    answer: bytes
    revision: int = 0
    """With TXN_ETCD_RULES, the revision of the state after the step."""


class Outcome(NamedTuple):
    """The result of a transaction: whether all comparisons held, and the results of the executed steps."""

    succeeded: bool
    results: list[StepResult]


def decode_outcome(answer: bytes) -> Outcome:
    """Decode a TXN response after its revision, or a nested transaction's result. Raises ValueError if invalid."""
    return Outcome(has_succeeded(answer), list(decode_results(answer)))


def has_succeeded(answer: bytes) -> bool:
    """Return whether all comparisons of an encoded outcome held."""
    return answer[:1] == b"\1"


def decode_results(answer: bytes) -> Iterator[StepResult]:
    """Yield the step results of an encoded outcome. Raises ValueError if it is invalid."""
    for status, flags, revision, start, end in locate_results(answer, 0, len(answer)):
        yield StepResult(Status(status), bool(flags & 1), answer[start:end], revision)


def locate_results(data: bytes, start: int, end: int) -> Iterator[tuple[int, int, int, int, int]]:
    """Yield the status, flags, revision, start and end of each answer in the outcome `data[start:end]`."""
    at = start + 8
    while at < end:
        if at + RESULT_BYTES > end:
            raise ValueError(f"truncated step result in {end - start} bytes of results")
        status, flags, _, nbytes, revision = _RESULT.unpack_from(data, at)
        at += RESULT_BYTES
        if at + nbytes > end:
            raise ValueError(f"truncated step result in {end - start} bytes of results")
        yield status, flags, revision, at, at + nbytes
        at += nbytes


def encode_lease_argument(op: int, lease_id: int = 0, ttl_ms: int = 0, *, is_pausable: bool = False) -> bytes:
    """Encode the argument of LEASE."""
    return struct.pack("<B?6xQQ", op, is_pausable, lease_id, ttl_ms)


def kind_of(opcode: int) -> int:
    """Return the log entry kind of an operation."""
    return _KINDS[opcode]
