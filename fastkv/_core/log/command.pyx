"""The encoding of write commands, shared by the binary protocol and the log.

A command is the body of the client's frame: it is validated and copied once on arrival, and never re-encoded. The
layout is little-endian, and the flags specify which bracketed fields are present:

    u16 key length | u8 flags | u8 db | [u64 compare] | [u64 lease] | [u64 client id, u64 sequence] | key |
    [u8 type] | argument

A client sends 0 as `db`. The node fills in the database of the request's frame.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.codes cimport (
    COMMAND_HEADER_BYTES, CommandFlag, Kind, LEASE_REQUEST_BYTES, MAX_KEY_BYTES, MAX_SESSIONS, SESSION_WITH_ID_BYTES,
    OPEN_SESSION, SESSION_ENTRY_BYTES, Status,
)
from fastkv._core.cursor cimport (
    Cursor, cursor_init, cursor_left, load_u16, load_u32, load_u64, read_span, read_u8, read_u16, read_u64,
    store_u16, store_u32, store_u64,
)
from fastkv._core.operations cimport Argument, Command, Operation, has_key, operation_by_kind, max_argument_bytes

from typing import NamedTuple

from fastkv._core import codes

cdef enum:
    COMMON_FLAGS = 0x07                 # COMPARE, WITH_LEASE, WITH_SESSION

# The highest sequence number of a session. Low enough that adding the window size cannot overflow.
cdef uint64_t LAST_SEQUENCE = (<uint64_t>1 << 63) - 1


class DecodedCommand(NamedTuple):
    """A decoded command, for inspection and tests. Not for the hot path."""

    kind: int
    key: bytes
    value: bytes
    compare: int | None
    lease: int | None
    session: tuple[int, int] | None
    db: int = 0
    key_type: int = 0
    keeps: int = 0          # CommandFlag.KEEP_VALUE and KEEP_LEASE
    replaces_type: bool = False


class InvalidCommand(ValueError):
    """The bytes are not a valid command; `status` gives the reason."""

    def __init__(self, status):
        super().__init__(f"invalid command: {codes.Status(status).name}")
        self.status = status


cdef inline bint is_valid_argument_length(const Operation* operation, size_t nbytes) noexcept nogil:
    """Return whether the operation accepts an argument of `nbytes` bytes."""
    if operation.argument == Argument.NOTHING:
        return nbytes == 0
    if operation.argument == Argument.NUMBER or operation.argument == Argument.REVISION:
        return nbytes == 8
    if operation.argument == Argument.SUFFIX:
        return nbytes >= 4
    if operation.argument == Argument.RANGE_END:
        return nbytes <= MAX_KEY_BYTES
    return operation.argument != Argument.LEASE_REQUEST or nbytes == LEASE_REQUEST_BYTES


cdef inline uint8_t allowed_flags(const Operation* operation) noexcept nogil:
    if operation.kind == Kind.ENTRY_PUT:
        return COMMON_FLAGS | <int>CommandFlag.TYPED | <int>CommandFlag.REPLACE_TYPE | <int>KEEP_FLAGS
    if operation.kind == Kind.ENTRY_GET_AND_SET:
        return COMMON_FLAGS | <int>KEEP_FLAGS
    if operation.argument == Argument.NUMBER:
        return COMMON_FLAGS | <int>CommandFlag.STRICT
    return COMMON_FLAGS | node_flags(operation.kind)


cdef int parse_command(
        const Operation* operation, const uint8_t* body, size_t nbytes, size_t value_limit, Command* out,
) noexcept nogil:
    cdef Cursor cursor
    cursor_init(&cursor, body, nbytes)
    out.kind = operation.kind
    out.key_type = 0
    out.compare = out.lease = out.client_id = out.sequence = 0
    if read_u16(&cursor, &out.key_len) < 0 or read_u8(&cursor, &out.flags) < 0 or read_u8(&cursor, &out.db) < 0:
        return Status.INVALID_REQUEST
    if out.flags & ~COMMON_FLAGS and out.flags & ~allowed_flags(operation):
        return Status.INVALID_REQUEST
    if out.flags & CommandFlag.COMPARE and read_u64(&cursor, &out.compare) < 0:
        return Status.INVALID_REQUEST
    if out.flags & CommandFlag.WITH_LEASE and read_u64(&cursor, &out.lease) < 0:
        return Status.INVALID_REQUEST
    if out.flags & CommandFlag.WITH_SESSION and (
            read_u64(&cursor, &out.client_id) < 0 or read_u64(&cursor, &out.sequence) < 0
            or not is_idempotency_key(out.client_id) and not 0 < out.sequence <= LAST_SEQUENCE):
        return Status.INVALID_REQUEST
    if has_key(operation) != (out.key_len != 0):
        return Status.INVALID_KEY
    if out.key_len > MAX_KEY_BYTES:
        return Status.KEY_TOO_LARGE
    if read_span(&cursor, out.key_len, &out.key) < 0:
        return Status.INVALID_REQUEST
    if out.flags & CommandFlag.TYPED and (read_u8(&cursor, &out.key_type) < 0 or not out.key_type):
        return Status.INVALID_REQUEST
    if cursor_left(&cursor) > max_argument_bytes(operation, value_limit):
        return Status.VALUE_TOO_LARGE
    if not is_valid_argument_length(operation, cursor_left(&cursor)):
        return Status.INVALID_REQUEST
    if out.flags & KEEP_FLAGS and (
            out.flags & CommandFlag.TYPED or out.flags & CommandFlag.KEEP_VALUE and cursor_left(&cursor)
            or out.flags & CommandFlag.KEEP_LEASE and out.flags & CommandFlag.WITH_LEASE):
        return Status.INVALID_REQUEST
    out.value = cursor.at
    out.value_len = <uint32_t>cursor_left(&cursor)
    return Status.OK


cdef const uint8_t* peek_key(const uint8_t* body, size_t nbytes, Py_ssize_t* key_len) noexcept nogil:
    cdef size_t at = COMMAND_HEADER_BYTES
    if nbytes < at:
        return NULL
    key_len[0] = load_u16(body)
    at += 8 if body[2] & CommandFlag.COMPARE else 0
    at += 8 if body[2] & CommandFlag.WITH_LEASE else 0
    at += 16 if body[2] & CommandFlag.WITH_SESSION else 0
    return body + at if at + key_len[0] <= nbytes else NULL


cdef int parse_session(const uint8_t* body, size_t nbytes, uint32_t* limit, uint64_t* number) noexcept nogil:
    if nbytes != SESSION_ENTRY_BYTES and nbytes != SESSION_WITH_ID_BYTES:
        return Status.INVALID_REQUEST
    if body[0] != OPEN_SESSION or body[1] or body[2] or body[3]:
        return Status.INVALID_REQUEST
    limit[0] = load_u32(body + 4)
    number[0] = 0
    if nbytes == SESSION_WITH_ID_BYTES:
        number[0] = load_u64(body + SESSION_ENTRY_BYTES)
        if not number[0] or is_idempotency_key(number[0]):
            return Status.INVALID_REQUEST
    return Status.OK if 0 < limit[0] <= MAX_SESSIONS else Status.INVALID_REQUEST


def encode_session(uint32_t limit, uint64_t number=0):
    """Encode the body of an entry that opens a session: `u8 1 | u8 0 | u16 0 | u32 session limit | [u64 number]`."""
    cdef uint8_t[SESSION_WITH_ID_BYTES] body
    if not 0 < limit <= MAX_SESSIONS:
        raise ValueError(f"session limit must be 1 to {MAX_SESSIONS} sessions, got {limit}")
    if is_idempotency_key(number):
        raise ValueError(f"session number {number} does not fit in 63 bits")
    store_u32(body, OPEN_SESSION)
    store_u32(body + 4, limit)
    store_u64(body + SESSION_ENTRY_BYTES, number)
    return PyBytes_FromStringAndSize(<char*>body, SESSION_WITH_ID_BYTES if number else SESSION_ENTRY_BYTES)


cdef int init_command(
        Command* out, const Operation* operation, bytes key, bytes value, compare, lease, session) except -1:
    cdef Py_ssize_t key_len = PyBytes_GET_SIZE(key), value_len = PyBytes_GET_SIZE(value)
    if operation == NULL or not is_valid_argument_length(operation, value_len):
        raise ValueError(f"unknown operation, or invalid argument length for it: {value_len} bytes")
    if has_key(operation) != bool(key_len) or key_len > MAX_KEY_BYTES:
        raise ValueError(f"key length must be 1 to {MAX_KEY_BYTES} bytes, got {key_len}")
    out.kind = operation.kind
    out.flags = out.db = out.key_type = 0
    out.compare = out.lease = out.client_id = out.sequence = 0
    out.key = <const uint8_t*>PyBytes_AS_STRING(key)
    out.key_len = <uint16_t>key_len
    out.value = <const uint8_t*>PyBytes_AS_STRING(value)
    out.value_len = <uint32_t>value_len
    if compare is not None:
        out.flags |= <uint8_t>CommandFlag.COMPARE
        out.compare = compare
    if lease is not None:
        out.flags |= <uint8_t>CommandFlag.WITH_LEASE
        out.lease = lease
    if session is not None:
        out.flags |= <uint8_t>CommandFlag.WITH_SESSION
        out.client_id, out.sequence = session
        if not is_idempotency_key(out.client_id) and not 0 < out.sequence <= LAST_SEQUENCE:
            raise ValueError(f"session sequence number must be 1 to {LAST_SEQUENCE}")
    return 0


cdef Py_ssize_t command_bytes(const Command* command) noexcept nogil:
    cdef Py_ssize_t nbytes = COMMAND_HEADER_BYTES + <Py_ssize_t>command.key_len + <Py_ssize_t>command.value_len
    nbytes += 8 if command.flags & CommandFlag.COMPARE else 0
    nbytes += 8 if command.flags & CommandFlag.WITH_LEASE else 0
    nbytes += 16 if command.flags & CommandFlag.WITH_SESSION else 0
    nbytes += 1 if command.flags & CommandFlag.TYPED else 0
    return nbytes


cdef void write_command(const Command* command, uint8_t* at) noexcept nogil:
    store_u16(at, command.key_len)
    at[2] = command.flags
    at[3] = command.db
    at += COMMAND_HEADER_BYTES
    if command.flags & CommandFlag.COMPARE:
        store_u64(at, command.compare)
        at += 8
    if command.flags & CommandFlag.WITH_LEASE:
        store_u64(at, command.lease)
        at += 8
    if command.flags & CommandFlag.WITH_SESSION:
        store_u64(at, command.client_id)
        store_u64(at + 8, command.sequence)
        at += 16
    memcpy(at, command.key, command.key_len)
    at += command.key_len
    if command.flags & CommandFlag.TYPED:
        at[0] = command.key_type
        at += 1
    memcpy(at, command.value, command.value_len)


def encode_command(
    int kind, bytes key not None, bytes value not None=b"", *, compare=None, lease=None, session=None, uint8_t db=0,
    uint8_t key_type=0, uint8_t flags=0,
):
    """Encode a command body, as a client sends it and the log stores it.

    `kind` is the entry kind, such as `Kind.ENTRY_PUT`. `value` is the operation's argument. `compare` is the revision
    that the key must have (0: it must not exist). `session` is a pair (client id, sequence). `db` and
    `key_type` are valid only in the log. `flags` has the `CommandFlag` bits that add no field.

    Raises ValueError for an empty or oversized key, an argument that the operation does not accept, a kind that is not
    a command, or an invalid sequence number. Raises OverflowError for a number outside 64 bits.
    """
    cdef Command command
    cdef bytes body
    cdef const Operation* operation = operation_by_kind(<uint8_t>kind) if 0 <= kind < 256 else NULL
    init_command(&command, operation, key, value, compare, lease, session)
    command.db, command.key_type = db, key_type
    command.flags |= flags
    if key_type:
        command.flags |= <uint8_t>CommandFlag.TYPED
    body = PyBytes_FromStringAndSize(NULL, command_bytes(&command))
    write_command(&command, <uint8_t*>PyBytes_AS_STRING(body))
    return body


def decode_command(uint8_t kind, bytes body not None, *, size_t value_limit_bytes=0xFFFF_FFFF):
    """Decode a command body. Raises InvalidCommand, which carries the `Status`, if it is invalid."""
    cdef Command command
    cdef const Operation* operation = operation_by_kind(kind)
    cdef int status = Status.INVALID_REQUEST
    if operation != NULL:
        status = parse_command(
            operation, <const uint8_t*>PyBytes_AS_STRING(body), PyBytes_GET_SIZE(body), value_limit_bytes, &command)
    if status != Status.OK:
        raise InvalidCommand(status)
    return DecodedCommand(
        kind,
        PyBytes_FromStringAndSize(<const char*>command.key, command.key_len),
        PyBytes_FromStringAndSize(<const char*>command.value, command.value_len),
        command.compare if command.flags & CommandFlag.COMPARE else None,
        command.lease if command.flags & CommandFlag.WITH_LEASE else None,
        (command.client_id, command.sequence) if command.flags & CommandFlag.WITH_SESSION else None,
        command.db, command.key_type, command.flags & KEEP_FLAGS, replaces_type(&command))


def prefix_end(bytes prefix not None):
    """Return the first key after all keys that start with `prefix`; empty if there is none."""
    kept = prefix.rstrip(b"\xff")
    return kept[:len(kept) - 1] + bytes((kept[len(kept) - 1] + 1,)) if kept else b""
