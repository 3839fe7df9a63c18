"""Transactions as bytes, for those who ask for them: comparisons, the steps for either outcome, and what came of them.

`_core/log/txn_codec.pyx` has the layout. A step is a request: an opcode and the body that its frame would have.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import NamedTuple

from fastkv.codec import OPERATIONS, RESULT_BYTES, CompareTarget, Opcode, Relation, Status, encode_command
from fastkv.codec.record import TTL_FLAG as TTL_FLAG
from fastkv.wire.client import ScanRequest, encode_get, encode_scan_request

ABSOLUTE_FLAG = 1 << 62
"""Beside TTL_FLAG in a request: the rest is the deadline itself, in milliseconds since 1970 by the cluster's time."""
LAST_DEADLINE_MS = 253_402_300_799_999
"""The end of the year 9999."""
LONGEST_TTL_MS = 3_162_240_000_000
"""A hundred years: no request may ask for more from now on."""

_OUTLINE = struct.Struct("<HHHH")
_COMPARE = struct.Struct("<BBHHHII")
_STEP = struct.Struct("<IBBH")
_READ = struct.Struct("<IBBHBBH")
"""A step and the beginning of its GET."""
_GET_BYTES = _READ.size - _STEP.size
_RESULT = struct.Struct("<HBBIQ")
_KINDS: dict[int, int] = {operation.opcode: operation.kind for operation in OPERATIONS}


class Compare(NamedTuple):
    """What has to be true of a key; with an `end`, of every key from there up to it (empty: no bound)."""

    key: bytes
    what: CompareTarget
    relation: Relation
    operand: bytes | int
    end: bytes | None = None

    def encode(self) -> bytes:
        operand = self.operand if isinstance(self.operand, bytes) else self.operand.to_bytes(8, "little")
        end = self.end or b""
        lengths = len(self.key), len(end), self.end is not None, len(operand), 0
        return _COMPARE.pack(self.what, self.relation, *lengths) + self.key + end + operand


class Step(NamedTuple):
    """A request within a transaction."""

    opcode: int
    body: bytes

    def encode(self) -> bytes:
        return _STEP.pack(len(self.body), self.opcode, 0, 0) + self.body


def get_step(key: bytes) -> Step:
    """Read a key."""
    return Step(Opcode.GET, encode_get(key))


def scan_step(request: ScanRequest) -> Step:
    """Read the beginning of a range. There is no cursor to go on with."""
    return Step(Opcode.SCAN, encode_scan_request(request))


def write_step(opcode: int, key: bytes, argument: bytes = b"", lease: int | None = None) -> Step:
    """Do an operation to a key."""
    return Step(opcode, encode_command(_KINDS[opcode], key, argument, lease=lease))


def transaction_step(compares: Sequence[Compare], then: Sequence[Step], otherwise: Sequence[Step] = ()) -> Step:
    """Do a transaction within the transaction."""
    return write_step(Opcode.TXN, b"", encode_transaction(compares, then, otherwise))


def encode_transaction(compares: Sequence[Compare], then: Sequence[Step], otherwise: Sequence[Step] = ()) -> bytes:
    """The argument of TXN: `then` is done if all comparisons hold, and `otherwise` if not."""
    outline = _OUTLINE.pack(len(compares), len(then), len(otherwise), 0)
    steps = [step.encode() for step in (*then, *otherwise)]
    return b"".join([outline, *(compare.encode() for compare in compares), *steps])


def encode_reads(keys: Sequence[bytes]) -> bytes:
    """The argument of a TXN that reads these keys, and does nothing else."""
    steps = [_READ.pack(_GET_BYTES + len(key), Opcode.GET, 0, 0, 0, 0, len(key)) + key for key in keys]
    return _OUTLINE.pack(0, len(keys), 0, 0) + b"".join(steps)


class StepResult(NamedTuple):
    """What came of a step: `answer` is what the request alone would be answered behind the revision."""

    status: Status
    created: bool
    answer: bytes


class Outcome(NamedTuple):
    """What came of a transaction: whether all comparisons held, and the results of the steps that were done."""

    succeeded: bool
    results: list[StepResult]


def decode_outcome(answer: bytes) -> Outcome:
    """Read what a TXN is answered behind its revision, or a step that is one. ValueError if it is none."""
    results = []
    at = 8
    while at < len(answer):
        if at + RESULT_BYTES > len(answer):
            raise ValueError(f"truncated step result in {len(answer)} bytes of results")
        status, flags, _, nbytes, _ = _RESULT.unpack_from(answer, at)
        at += RESULT_BYTES
        if at + nbytes > len(answer):
            raise ValueError(f"truncated step result in {len(answer)} bytes of results")
        results.append(StepResult(Status(status), bool(flags & 1), answer[at : at + nbytes]))
        at += nbytes
    return Outcome(answer[:1] == b"\1", results)


def encode_lease_argument(op: int, lease_id: int = 0, ttl_ms: int = 0) -> bytes:
    """The argument of LEASE."""
    return struct.pack("<QQQ", op, lease_id, ttl_ms)


def kind_of(opcode: int) -> int:
    """The kind of the log entry that an operation becomes."""
    return _KINDS[opcode]
