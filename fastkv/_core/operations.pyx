"""The table of write operations, one row each.

A row gives the request opcode, the log entry kind, the key access, and the function that decides the mutation. The
front end, the log, sessions, metrics and log inspection are all driven by this table, so a new operation needs only a
row, a function and a test.

A decide function depends only on the command and the key's current record, so all nodes reach the same result. It is
called only if the command's precondition holds. It has no side effects: `Keyspace.apply_command` applies the change.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint8_t, uint64_t
from libc.string cimport memset

from fastkv._core.codes cimport CommandFlag, Kind, Opcode, RECORD_HEADER_BYTES, Status
from fastkv._core.cursor cimport load_u32, load_u64, store_u64
from fastkv._core.decimal cimport read_decimal, read_strict_decimal, write_decimal
from fastkv._core.record cimport record_type

from typing import NamedTuple


class NamedOperation(NamedTuple):
    """A row of the table as a Python value."""

    name: str
    opcode: int
    kind: int
    argument: int
    access: int


cdef void put(const Command* command, const Found* found, Change* change) noexcept nogil:
    if command.flags & (CommandFlag.KEEP_VALUE | CommandFlag.KEEP_LEASE) and found.record == NULL:
        change.status = Status.KEY_REQUIRED
    elif not command.flags & CommandFlag.KEEP_VALUE:
        change.mutation = STORE
        change.value = command.value
        change.value_len = command.value_len
    elif record_type(found.record):
        change.status = Status.WRONG_TYPE
    else:
        change.mutation = STORE
        change.value = found.record + RECORD_HEADER_BYTES
        change.value_len = found.nbytes - RECORD_HEADER_BYTES


cdef void delete(const Command* command, const Found* found, Change* change) noexcept nogil:
    if found.record == NULL:
        change.status = Status.KEY_NOT_FOUND
    else:
        change.mutation = REMOVE


cdef bint read_stored(const Found* found, bint strict, int64_t* number) noexcept nogil:
    cdef const uint8_t* text = found.record + RECORD_HEADER_BYTES
    cdef size_t nbytes = found.nbytes - RECORD_HEADER_BYTES
    return read_strict_decimal(text, nbytes, number) if strict else read_decimal(text, nbytes, number)


cdef void incr(const Command* command, const Found* found, Change* change) noexcept nogil:
    """Add to an integer stored as decimal text. A missing key counts as 0."""
    cdef int64_t by = <int64_t>load_u64(command.value), stored = 0
    cdef bint strict = command.flags & CommandFlag.STRICT
    if found.record != NULL and not read_stored(found, strict, &stored):
        change.status = Status.NOT_A_NUMBER
    elif by > 0 and stored > INT64_MAX - by or by < 0 and stored < INT64_MIN - by:
        change.status = Status.VALUE_TOO_LARGE if strict else Status.NOT_A_NUMBER
    else:
        change.mutation = STORE
        store_u64(change.scratch, <uint64_t>(stored + by))
        change.payload = change.scratch
        change.payload_len = 8
        change.value = change.scratch + 8
        change.value_len = write_decimal(stored + by, change.scratch + 8)


cdef void append(const Command* command, const Found* found, Change* change) noexcept nogil:
    """Append to the value. A missing key counts as empty. The payload is the new length."""
    cdef size_t before = found.nbytes - RECORD_HEADER_BYTES if found.record != NULL else 0
    cdef size_t more = command.value_len - 4
    if before + more > load_u32(command.value):
        change.status = Status.VALUE_TOO_LARGE
        return
    change.mutation = STORE
    if before:
        change.value = found.record + RECORD_HEADER_BYTES
        change.value_len = before
    change.more = command.value + 4
    change.more_len = more
    store_u64(change.scratch, before + more)
    change.payload = change.scratch
    change.payload_len = 8


cdef void get_and_set(const Command* command, const Found* found, Change* change) noexcept nogil:
    """Set the value. The payload is the previous record, or empty for a new key."""
    put(command, found, change)
    change.payload = found.record
    change.payload_len = found.nbytes


cdef void get_and_delete(const Command* command, const Found* found, Change* change) noexcept nogil:
    delete(command, found, change)
    change.payload = found.record
    change.payload_len = found.nbytes


cdef enum:
    ROWS = 11

cdef Operation[ROWS] TABLE
TABLE[0] = Operation(b"put", Opcode.PUT, Kind.ENTRY_PUT, VALUE, WRITES, AS_SET, put)
TABLE[1] = Operation(b"delete", Opcode.DELETE, Kind.ENTRY_DELETE, NOTHING, WRITES, AS_DEL, delete)
TABLE[2] = Operation(b"incr", Opcode.INCR, Kind.ENTRY_INCR, NUMBER, READS | WRITES | KEEPS_LEASE, AS_INCRBY, incr)
TABLE[3] = Operation(
    b"append", Opcode.APPEND_VALUE, Kind.ENTRY_APPEND, SUFFIX, READS | WRITES | KEEPS_LEASE, AS_APPEND, append)
TABLE[4] = Operation(
    b"get_and_set", Opcode.GET_AND_SET, Kind.ENTRY_GET_AND_SET, VALUE, READS | WRITES, AS_GET | AS_SET, get_and_set)
TABLE[5] = Operation(
    b"get_and_delete", Opcode.GET_AND_DELETE, Kind.ENTRY_GET_AND_DELETE, NOTHING, READS | WRITES, AS_GET | AS_DEL,
    get_and_delete)
# The equivalents of these two depend on the range, and on the steps.
TABLE[6] = Operation(b"delete_range", Opcode.DELETE_RANGE, Kind.ENTRY_DELETE_RANGE, RANGE_END, WRITES, 0, NULL)
TABLE[7] = Operation(b"txn", Opcode.TXN, Kind.ENTRY_TXN, STEPS, READS | WRITES, 0, NULL)
TABLE[8] = Operation(b"lease", Opcode.LEASE, Kind.ENTRY_LEASE, LEASE_REQUEST, WRITES, AS_EXPIRE, NULL)
TABLE[9] = Operation(b"compact", Opcode.COMPACT, Kind.ENTRY_COMPACT, REVISION, WRITES, AS_FLUSHDB, NULL)
TABLE[10] = Operation(
    b"advance_revision", Opcode.ADVANCE_REVISION, Kind.ENTRY_ADVANCE_REVISION, REVISION, WRITES, AS_FLUSHDB, NULL)

# Rows indexed by opcode and by entry kind; NULL for unused numbers.
cdef Operation* BY_OPCODE[256]
cdef Operation* BY_KIND[256]


cdef tuple index_table():
    """Fill BY_OPCODE and BY_KIND, and return the rows as Python values."""
    cdef Operation* row
    cdef int i
    cdef list named = []
    memset(BY_OPCODE, 0, sizeof(BY_OPCODE))
    memset(BY_KIND, 0, sizeof(BY_KIND))
    for i in range(ROWS):
        row = &TABLE[i]
        BY_OPCODE[row.opcode] = BY_KIND[row.kind] = row
        named.append(NamedOperation(row.name.decode(), row.opcode, row.kind, row.argument, row.access))
    return tuple(named)


OPERATIONS = index_table()


cdef const Operation* operation_by_opcode(uint8_t opcode) noexcept nogil:
    return BY_OPCODE[opcode]


cdef const Operation* operation_by_kind(uint8_t kind) noexcept nogil:
    return BY_KIND[kind]
