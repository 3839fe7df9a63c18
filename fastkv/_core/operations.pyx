"""The table of operations: everything that a client may have done to a key, each in one row.

A row says how an operation is asked for, how it stands in the log, what it reads and writes, and which function decides
what becomes of the key. All else follows from the row: the door takes it, the log stores it, sessions repeat its
answer, metrics and the inspected log have its name. A new operation is a row, a function, and its test.

A function decides from the command and the key as it is, and from nothing else, so that all nodes decide alike. It is
asked only if the command's own condition holds. It changes nothing: `apply` carries out what it says.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint8_t, uint64_t
from libc.string cimport memset

from fastkv._core.codes cimport (
    CommandFlag, DELETE_RANGE_MIN_VERSION, Kind, LEASE_MIN_VERSION, Opcode, RECORD_HEADER_BYTES,
    RESULT_VALUE_MIN_VERSION, Status, TXN_MIN_VERSION,
)
from fastkv._core.cursor cimport load_u32, load_u64, store_u64
from fastkv._core.decimal cimport read_decimal, read_strict_decimal, write_decimal

from typing import NamedTuple


class NamedOperation(NamedTuple):
    """A row, for whoever names or lists operations."""

    name: str
    opcode: int
    kind: int
    argument: int
    access: int
    since: int


cdef void put(const Command* command, const Found* found, Change* change) noexcept nogil:
    change.mutation = STORE
    change.value = command.value
    change.value_len = command.value_len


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
    """Numbers are stored as decimal text; a key that is not there counts as 0."""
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
    """A key that is not there counts as empty. The answer is how long the value is."""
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
    """The answer is the record that there was; nothing for a new key."""
    put(command, found, change)
    change.payload = found.record
    change.payload_len = found.nbytes


cdef void get_and_delete(const Command* command, const Found* found, Change* change) noexcept nogil:
    delete(command, found, change)
    change.payload = found.record
    change.payload_len = found.nbytes


cdef enum:
    ROWS = 9

cdef Operation[ROWS] TABLE
TABLE[0] = Operation(b"put", Opcode.PUT, Kind.ENTRY_PUT, VALUE, WRITES, 1, put)
TABLE[1] = Operation(b"delete", Opcode.DELETE, Kind.ENTRY_DELETE, NOTHING, WRITES, 1, delete)
TABLE[2] = Operation(
    b"incr", Opcode.INCR, Kind.ENTRY_INCR, NUMBER, READS | WRITES | KEEPS_LEASE, RESULT_VALUE_MIN_VERSION, incr)
TABLE[3] = Operation(
    b"append", Opcode.APPEND_VALUE, Kind.ENTRY_APPEND, SUFFIX, READS | WRITES | KEEPS_LEASE, RESULT_VALUE_MIN_VERSION,
    append)
TABLE[4] = Operation(
    b"get_and_set", Opcode.GET_AND_SET, Kind.ENTRY_GET_AND_SET, VALUE, READS | WRITES, RESULT_VALUE_MIN_VERSION,
    get_and_set)
TABLE[5] = Operation(
    b"get_and_delete", Opcode.GET_AND_DELETE, Kind.ENTRY_GET_AND_DELETE, NOTHING, READS | WRITES,
    RESULT_VALUE_MIN_VERSION, get_and_delete)
TABLE[6] = Operation(
    b"delete_range", Opcode.DELETE_RANGE, Kind.ENTRY_DELETE_RANGE, RANGE_END, WRITES, DELETE_RANGE_MIN_VERSION, NULL)
TABLE[7] = Operation(b"txn", Opcode.TXN, Kind.ENTRY_TXN, STEPS, READS | WRITES, TXN_MIN_VERSION, NULL)
TABLE[8] = Operation(b"lease", Opcode.LEASE, Kind.ENTRY_LEASE, LEASE_REQUEST, WRITES, LEASE_MIN_VERSION, NULL)

# The row of each opcode and kind; NULL where there is none.
cdef Operation* BY_OPCODE[256]
cdef Operation* BY_KIND[256]


cdef tuple index_table():
    """Fill the two arrays; the rows as Python values."""
    cdef Operation* row
    cdef int i
    cdef list named = []
    memset(BY_OPCODE, 0, sizeof(BY_OPCODE))
    memset(BY_KIND, 0, sizeof(BY_KIND))
    for i in range(ROWS):
        row = &TABLE[i]
        BY_OPCODE[row.opcode] = BY_KIND[row.kind] = row
        named.append(
            NamedOperation(row.name.decode(), row.opcode, row.kind, row.argument, row.access, row.since))
    return tuple(named)


OPERATIONS = index_table()


cdef const Operation* operation_by_opcode(uint8_t opcode) noexcept nogil:
    return BY_OPCODE[opcode]


cdef const Operation* operation_by_kind(uint8_t kind) noexcept nogil:
    return BY_KIND[kind]
