"""PING, and the Redis writes that map to one ordinary log entry. A cluster below EFFECTS_MIN_VERSION executes these so.

    SET key value [EX seconds | PX milliseconds] · SETEX key seconds value · PSETEX key milliseconds value ·
    DEL key · INCR DECR key · INCRBY DECRBY key number · MSET key value …

A command with any other option, or with an error, is left to the engine. All but PING can be deleted once no supported
cluster version is that old.
"""

from libc.stdint cimport INT64_MIN, int16_t, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport (
    COMMAND_HEADER_BYTES, CommandFlag, LEASE_MIN_VERSION, LONG_KEY_MIN_VERSION, MAX_KEY_BYTES, MAX_SHORT_KEY_BYTES,
    Opcode, STRICT_INCR_MIN_VERSION, Status, TXN_MIN_VERSION,
)
from fastkv._core.cursor cimport load_u64, store_u64
from fastkv._core.decimal cimport read_strict_decimal, write_decimal
from fastkv._core.frontend.resp cimport Argument
from fastkv._core.operations cimport Command
from fastkv._core.state.leases cimport TTL_FLAG, is_valid_ttl

cdef enum:
    MAX_NAME_BYTES = 8
    MAX_MSET_PAIRS = 100            # the duplicate check is quadratic

cdef int64_t MAX_TTL_ARGUMENT = <int64_t>1 << 40        # far above any valid TTL; cannot overflow in milliseconds


cdef struct Row:
    uint64_t name
    uint8_t opcode
    uint8_t arguments   # including the command name
    int16_t factor      # the sign of an increment, or milliseconds per TTL unit


cdef inline uint64_t pack_name(const uint8_t* text, Py_ssize_t nbytes) noexcept nogil:
    """Pack a lowercased name into an integer. Returns 0 if the name is too long."""
    cdef uint64_t name = 0
    cdef Py_ssize_t i
    if nbytes > MAX_NAME_BYTES:
        return 0
    for i in range(nbytes):
        name = name << 8 | text[i] | 0x20
    return name


cdef enum:
    ROWS = 10
    SET = 1                         # row indexes
    MSET = 9

cdef Row[ROWS] TABLE
TABLE[0] = Row(pack_name(b"ping", 4), Opcode.PING, 1, 0)
TABLE[SET] = Row(pack_name(b"set", 3), Opcode.PUT, 3, 0)            # or 5, with a TTL
TABLE[2] = Row(pack_name(b"incr", 4), Opcode.INCR, 2, 1)
TABLE[3] = Row(pack_name(b"decr", 4), Opcode.INCR, 2, -1)
TABLE[4] = Row(pack_name(b"incrby", 6), Opcode.INCR, 3, 1)
TABLE[5] = Row(pack_name(b"decrby", 6), Opcode.INCR, 3, -1)
TABLE[6] = Row(pack_name(b"del", 3), Opcode.DELETE, 2, 0)
TABLE[7] = Row(pack_name(b"setex", 5), Opcode.PUT, 4, 1000)
TABLE[8] = Row(pack_name(b"psetex", 6), Opcode.PUT, 4, 1)
TABLE[MSET] = Row(pack_name(b"mset", 4), Opcode.TXN, 3, 0)          # or more pairs

cdef uint64_t EX = pack_name(b"ex", 2)
cdef uint64_t PX = pack_name(b"px", 2)


cdef const Row* find_row(uint64_t name, Py_ssize_t count) noexcept nogil:
    cdef int i
    for i in range(ROWS):
        if TABLE[i].name == name:
            if i == MSET:
                return &TABLE[i] if count % 2 and 0 < count // 2 <= MAX_MSET_PAIRS else NULL
            return &TABLE[i] if count == TABLE[i].arguments or i == SET and count == 5 else NULL
    return NULL


cdef bint is_valid_mset(
    const uint8_t* request, const Argument* arguments, Py_ssize_t count, Py_ssize_t value_limit,
) noexcept nogil:
    """Return whether the keys and values of an MSET are valid and the keys are distinct."""
    cdef Py_ssize_t i, other
    for i in range(1, count, 2):
        if not 0 < arguments[i].nbytes <= MAX_KEY_BYTES or arguments[i + 1].nbytes > value_limit:
            return False
        for other in range(1, i, 2):
            if arguments[i].nbytes == arguments[other].nbytes and not memcmp(
                    request + arguments[i].at, request + arguments[other].at, arguments[i].nbytes):
                return False
    return True


cdef uint8_t mset_version(const Argument* arguments, Py_ssize_t count) noexcept nogil:
    """Return the protocol version that an MSET needs."""
    cdef Py_ssize_t i
    for i in range(1, count, 2):
        if arguments[i].nbytes > MAX_SHORT_KEY_BYTES:
            return LONG_KEY_MIN_VERSION
    return TXN_MIN_VERSION


cdef WriteBuffer encode_mset(const uint8_t* request, const Argument* arguments, Py_ssize_t count):
    cdef WriteBuffer out = WriteBuffer()
    cdef Py_ssize_t i
    out.put_u32(0)                  # a command without key and flags
    out.put_u16(0)                  # see `txn_codec.pyx`: no comparisons, the steps, no else branch
    out.put_u16(<uint16_t>(count // 2))
    out.put_u32(0)
    for i in range(1, count, 2):
        out.put_u32(<uint32_t>(COMMAND_HEADER_BYTES + arguments[i].nbytes + arguments[i + 1].nbytes))
        out.put_u32(Opcode.PUT)
        out.put_u32(<uint32_t>arguments[i].nbytes)
        out.put(request + arguments[i].at, arguments[i].nbytes)
        out.put(request + arguments[i + 1].at, arguments[i + 1].nbytes)
    return out


cdef bint parse_ttl(const uint8_t* text, Py_ssize_t nbytes, int64_t unit_ms, Command* command) noexcept nogil:
    cdef int64_t number = 0
    if not unit_ms or not read_strict_decimal(text, nbytes, &number) or not 0 < number < MAX_TTL_ARGUMENT:
        return False
    command.flags = CommandFlag.WITH_LEASE
    command.lease = TTL_FLAG | <uint64_t>(number * unit_ms)
    return is_valid_ttl(<uint64_t>(number * unit_ms))


cdef inline int64_t ttl_unit_ms(const uint8_t* text, Py_ssize_t nbytes) noexcept nogil:
    """Return the unit of a SET option in milliseconds, or 0 if it is not EX or PX."""
    cdef uint64_t name = pack_name(text, nbytes)
    return 1000 if name == EX else 1 if name == PX else 0


cdef bint parse_fast_command(
    const uint8_t* request, const Argument* arguments, Py_ssize_t count, Py_ssize_t value_limit, FastCommand* out,
) noexcept nogil:
    cdef const Row* row = find_row(pack_name(request + arguments[0].at, arguments[0].nbytes), count)
    cdef Command* command = &out.command
    cdef const Argument* value
    cdef const Argument* time
    cdef int64_t number = 1
    if row == NULL:
        return False
    out.opcode = row.opcode
    out.since = 1
    if row.opcode == Opcode.PING:
        return True
    if row.opcode == Opcode.TXN:
        out.since = mset_version(arguments, count)
        return is_valid_mset(request, arguments, count, value_limit)
    if not 0 < arguments[1].nbytes <= MAX_KEY_BYTES:
        return False
    if arguments[1].nbytes > MAX_SHORT_KEY_BYTES:
        out.since = LONG_KEY_MIN_VERSION
    command.compare = command.lease = command.client_id = command.sequence = 0
    command.kind = command.flags = command.db = command.key_type = 0
    command.key = request + arguments[1].at
    command.key_len = <uint16_t>arguments[1].nbytes
    command.value = command.key     # never read: the length is 0
    command.value_len = 0
    if row.opcode == Opcode.PUT:
        value = &arguments[3 if count == 4 else 2]
        command.value = request + value.at
        command.value_len = <uint32_t>value.nbytes
        if value.nbytes > value_limit or count == 3:
            return value.nbytes <= value_limit
        out.since = max(out.since, <uint8_t>LEASE_MIN_VERSION)
        number = row.factor if count == 4 else ttl_unit_ms(request + arguments[3].at, arguments[3].nbytes)
        time = &arguments[2 if count == 4 else 4]
        return parse_ttl(request + time.at, time.nbytes, number, command)
    if row.opcode == Opcode.INCR:
        if count == 3 and not read_strict_decimal(request + arguments[2].at, arguments[2].nbytes, &number):
            return False
        if number == INT64_MIN:         # cannot be negated
            return False
        out.since = max(out.since, <uint8_t>STRICT_INCR_MIN_VERSION)
        store_u64(out.number, <uint64_t>(number * row.factor))
        command.flags = CommandFlag.STRICT
        command.value = out.number
        command.value_len = 8
        return True
    return True


cdef int write_fast_reply(WriteBuffer out, uint8_t opcode, uint16_t status, const uint8_t* body) except -1:
    cdef uint8_t[24] line
    cdef size_t nbytes
    if opcode == Opcode.PUT or opcode == Opcode.TXN:
        return out.put(<const uint8_t*>b"+OK\r\n", 5)
    nbytes = 1 + write_decimal(<int64_t>load_u64(body) if opcode == Opcode.INCR else status == Status.OK, line + 1)
    line[0], line[nbytes], line[nbytes + 1] = b":", b"\r", b"\n"
    return out.put(line, nbytes + 2)
