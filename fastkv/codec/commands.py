"""Bodies of write requests: the pure-Python version of `_core/log/command.pyx`, which describes the layout."""

import operator
import struct
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from fastkv.codec.codes import LEASE_REQUEST_BYTES, MAX_KEY_BYTES, CommandFlag, Kind, Opcode

LAST_SEQUENCE = (1 << 63) - 1
_IDEMPOTENCY_KEY = 1 << 63
"""Set in a client id that is an idempotency key, whose sequence can be any number."""
_HEADER = struct.Struct("<HBx")
_UNLIMITED = 1 << 32


class Operation(NamedTuple):
    """The fields that the client needs from a row of the table in `_core/operations.pyx`."""

    opcode: int
    kind: int
    has_key: bool
    min_argument_bytes: int
    max_argument_bytes: int


OPERATIONS = (
    Operation(Opcode.PUT, Kind.ENTRY_PUT, True, 0, _UNLIMITED),
    Operation(Opcode.DELETE, Kind.ENTRY_DELETE, True, 0, 0),
    Operation(Opcode.INCR, Kind.ENTRY_INCR, True, 8, 8),
    Operation(Opcode.APPEND_VALUE, Kind.ENTRY_APPEND, True, 4, _UNLIMITED),
    Operation(Opcode.GET_AND_SET, Kind.ENTRY_GET_AND_SET, True, 0, _UNLIMITED),
    Operation(Opcode.GET_AND_DELETE, Kind.ENTRY_GET_AND_DELETE, True, 0, 0),
    Operation(Opcode.DELETE_RANGE, Kind.ENTRY_DELETE_RANGE, True, 0, MAX_KEY_BYTES),
    Operation(Opcode.TXN, Kind.ENTRY_TXN, False, 0, _UNLIMITED),
    Operation(Opcode.LEASE, Kind.ENTRY_LEASE, False, LEASE_REQUEST_BYTES, LEASE_REQUEST_BYTES),
    Operation(Opcode.COMPACT, Kind.ENTRY_COMPACT, False, 8, 8),
    Operation(Opcode.ADVANCE_REVISION, Kind.ENTRY_ADVANCE_REVISION, False, 8, 8),
)
_BY_KIND = {operation.kind: operation for operation in OPERATIONS}


def encode_command(
    kind: int,
    key: bytes,
    value: bytes = b"",
    *,
    compare: int | None = None,
    lease: int | None = None,
    session: tuple[int, int] | None = None,
    flags: int = 0,
) -> bytes:
    """Encode the body of a write. `flags` has the `CommandFlag` bits that add no field.

    Raises ValueError for an invalid kind, key, value or sequence, and OverflowError for a number outside 64 bits.
    """
    operation = _BY_KIND.get(kind)
    if operation is None or not operation.min_argument_bytes <= len(value) <= operation.max_argument_bytes:
        raise ValueError(f"unknown operation, or invalid argument length for it: {len(value)} bytes")
    if operation.has_key != bool(key) or len(key) > MAX_KEY_BYTES:
        raise ValueError(f"key length must be 1 to {MAX_KEY_BYTES} bytes, got {len(key)}")
    numbers = b""
    if compare is not None:
        flags |= CommandFlag.COMPARE
        numbers += _u64(compare)
    if lease is not None:
        flags |= CommandFlag.WITH_LEASE
        numbers += _u64(lease)
    if session is not None:
        client_id, sequence = session
        flags |= CommandFlag.WITH_SESSION
        numbers += _u64(client_id) + _u64(sequence)
        if not client_id & _IDEMPOTENCY_KEY and not 0 < sequence <= LAST_SEQUENCE:
            raise ValueError(f"session sequence number must be 1 to {LAST_SEQUENCE}")
    return b"".join((_HEADER.pack(len(key), flags), numbers, key, value))


def _u64(number: int) -> bytes:
    # Unlike struct, this raises the same errors as the compiled codec: TypeError or OverflowError.
    return operator.index(number).to_bytes(8, "little")


def prefix_end(prefix: bytes) -> bytes:
    """Return the first key after all keys that start with `prefix`; empty if there is none."""
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes((kept[-1] + 1,)) if kept else b""


def encode_pairs(
    pairs: Iterable[tuple[Any, Any]], encode_key: Callable[[Any], bytes], encode_value: Callable[[Any], bytes]
) -> dict[bytes, bytes]:
    """Convert keys and values to bytes with the given functions. The last value of a repeated key wins."""
    return {encode_key(key): encode_value(value) for key, value in pairs}
