"""Validates etcd's Range, Put, DeleteRange and Txn requests, and translates them into commands.

An operation becomes one step, preceded by a read if it asks for `prev_kv`. Results have neither keys nor options, so
the translation also yields a *plan*, which `kv_responses.pyx` follows. It has one entry per operation:

    u8 Method | u8 options | u32 length | u32 length of the first branch | a key, or the entries of both branches
"""

from libc.stdint cimport UINT16_MAX, UINT64_MAX, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport (
    COMMAND_HEADER_BYTES, CommandFlag, CompareTarget, MAX_KEY_BYTES, MAX_KEYS_PER_ENTRY, Opcode, Relation, ScanFlag,
    TXN_ETCD_RULES, TXN_WIDE,
)
from fastkv._core.cursor cimport Cursor, cursor_init, store_u16, store_u32
from fastkv._core.grpc.protobuf cimport Field, WIRE_BYTES, WIRE_VARINT, is_bytes, is_varint, read_field
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport KEY_MEMORY, Limit, refusal
from fastkv._core.log.txn_codec cimport MAX_LEVELS

cdef enum:
    MAX_COUNT = 0xFF_FFFF           # of a wide header
    # The parts of a transaction: the field numbers of TxnRequest, minus 1.
    COMPARISONS = 0
    SUCCESS = 1
    PARTS = 3
    # etcd's enums.
    SORT_ASCEND = 1
    TARGET_VALUE = 3
    TARGET_LEASE = 4

cdef Key NOTHING = Key(NULL, 0)
cdef uint8_t[5] TARGETS = [
    CompareTarget.VERSION_OF, CompareTarget.CREATE_REVISION_OF, CompareTarget.MOD_REVISION_OF, CompareTarget.VALUE_OF,
    CompareTarget.LEASE_OF,
]
cdef uint8_t[4] RELATIONS = [Relation.EQUAL, Relation.GREATER, Relation.LESS, Relation.NOT_EQUAL]


class InvalidRequest(ValueError):
    """The request is invalid. The argument is a `Problem`."""


cdef int refuse(Problem problem) except -1:
    raise InvalidRequest(problem)


cdef inline int next_field(Cursor* cursor, Field* field) except -1:
    cdef int found = read_field(cursor, field)
    return found if found >= 0 else refuse(MALFORMED)


cdef inline Key contents(const Field* field) noexcept:
    return Key(field.at, field.nbytes)


cdef inline int check_keys(Key key, Key end) except -1:
    if not key.nbytes:
        refuse(EMPTY_KEY)
    return refuse(LONG_KEY) if max(key.nbytes, end.nbytes) > MAX_KEY_BYTES else 0


cdef inline Key bound_of(Key end) noexcept:
    """Convert a `range_end`, in which a single zero byte means unbounded."""
    return NOTHING if end.nbytes == 1 and not end.at[0] else end


cdef int read_range(Key message, RangeRequest* out) except -1:
    cdef Cursor cursor
    cdef Field field
    cdef uint64_t[14] numbers       # by field number
    memset(numbers, 0, sizeof(numbers))
    out.key = out.end = NOTHING
    cursor_init(&cursor, message.at, message.nbytes)
    while next_field(&cursor, &field):
        if is_bytes(&field, 1):
            out.key = contents(&field)
        elif is_bytes(&field, 2):
            out.end = contents(&field)
        elif field.tag & 7 == WIRE_VARINT and field.tag >> 3 < 14:
            numbers[field.tag >> 3] = field.value
    out.limit, out.is_serializable = <int64_t>numbers[3], numbers[7] != 0
    out.options = (
        (IS_RANGE if out.end.nbytes else 0) | (WANTS_KEYS_ONLY if numbers[8] else 0)
        | (WANTS_COUNT_ONLY if numbers[9] else 0))
    out.is_plain = not (
        <int64_t>numbers[4] > 0 or <uint32_t>numbers[5] > SORT_ASCEND or <uint32_t>numbers[6]
        or numbers[10] or numbers[11] or numbers[12] or numbers[13])
    return 0 if out.key.nbytes else refuse(EMPTY_KEY)


cdef int put_command(WriteBuffer out, uint8_t flags, uint64_t lease, Key key, Key argument) except -1:
    cdef uint8_t* at = out.extend(COMMAND_HEADER_BYTES)
    store_u16(at, <uint16_t>key.nbytes)
    at[2], at[3] = flags | (<uint8_t>CommandFlag.WITH_LEASE if lease else 0), 0
    if lease:
        out.put_u64(lease)
    out.put(key.at, key.nbytes)
    return out.put(argument.at, argument.nbytes)


cdef class Translator:
    """Translates one request at a time, into buffers that it reuses. The `add_*` methods return a number of steps."""

    def __cinit__(self):
        self.body, self.plan = WriteBuffer(), WriteBuffer()

    cdef int translate(self, Method method, Key message, int64_t memory_bytes) except -1:
        """Set `body` and `plan`. A Put or a DeleteRange becomes a transaction with that one operation."""
        cdef Py_ssize_t header
        cdef int steps
        self.body.length = self.plan.length = self.step_count = 0
        self.is_plain = True
        self.memory_bytes = min(memory_bytes, <int64_t>KEY_MEMORY * MAX_COUNT)
        if method == TXN_OP:
            return self.add_txn(message, 1)
        header = self.begin_txn(False)
        steps = self.add_put(message) if method == PUT_OP else self.add_delete(message)
        self.set_count(header, SUCCESS, steps)
        return 0

    def translated(self, Method method, bytes message not None, int64_t memory_bytes=1 << 30):
        """Return the command's body and the plan, for tests. Raises InvalidRequest."""
        self.translate(method, Key(<const uint8_t*><char*>message, len(message)), memory_bytes)
        return self.body.take(), self.plan.take()

    cdef int count_step(self) except -1:
        """Count a comparison or a step like a changed key, because it takes memory even if it is not executed."""
        self.step_count += 1
        if KEY_MEMORY * self.step_count > self.memory_bytes:
            refusal(Limit.REQUEST_MEMORY, KEY_MEMORY * self.step_count, self.memory_bytes)      # logs the figures
            refuse(TOO_MANY_OPERATIONS)
        return 0

    cdef Py_ssize_t begin_step(self, uint8_t opcode) except -1:
        """Write a step's header, and return the position of its body."""
        self.count_step()
        self.body.put_u32(0)
        self.body.put_u32(opcode)
        return self.body.length

    cdef void end_step(self, Py_ssize_t begin) noexcept:
        store_u32(self.body.data + begin - STEP_HEADER_BYTES, <uint32_t>(self.body.length - begin))

    cdef int add_plan(self, Method method, uint8_t options, Key key) except -1:
        cdef uint8_t* at = self.plan.extend(PLAN_HEADER_BYTES)
        at[0], at[1] = method, options
        store_u32(at + 2, <uint32_t>key.nbytes)
        store_u32(at + 6, 0)
        return self.plan.put(key.at, key.nbytes)

    cdef int add_read(self, Key key, Key end, int64_t limit, bint keys_only) except -1:
        cdef Py_ssize_t begin = self.begin_step(Opcode.SCAN if end.nbytes else Opcode.GET)
        cdef Key bound = bound_of(end)
        self.body.put_u8(0)
        self.body.put_u8(<uint8_t>ScanFlag.KEYS_ONLY if keys_only and end.nbytes else 0)
        self.body.put_u16(<uint16_t>key.nbytes)
        if end.nbytes:
            self.body.put_u32(<uint32_t>bound.nbytes)
            self.body.put_u64(limit if 0 < limit <= MAX_KEYS_PER_ENTRY else 0)
        self.body.put(key.at, key.nbytes)
        self.body.put(bound.at, bound.nbytes)
        self.end_step(begin)
        return 1

    cdef int add_range(self, Key message) except -1:
        cdef RangeRequest request
        read_range(message, &request)
        check_keys(request.key, request.end)
        self.is_plain = self.is_plain and request.is_plain
        self.add_plan(RANGE_OP, request.options, request.key)
        return self.add_read(
            request.key, request.end, 1 if request.options & WANTS_COUNT_ONLY else request.limit,
            request.options & (WANTS_COUNT_ONLY | WANTS_KEYS_ONLY))

    cdef int add_put(self, Key message) except -1:
        cdef Cursor cursor
        cdef Field field
        cdef Key key = NOTHING, value = NOTHING
        cdef uint64_t lease = 0
        cdef bint wants_previous = False, keeps_value = False, keeps_lease = False
        cdef uint8_t flags
        cdef Py_ssize_t begin
        cursor_init(&cursor, message.at, message.nbytes)
        while next_field(&cursor, &field):
            if is_bytes(&field, 1):
                key = contents(&field)
            elif is_bytes(&field, 2):
                value = contents(&field)
            elif is_varint(&field, 3):
                lease = field.value
            elif is_varint(&field, 4):
                wants_previous = field.value != 0
            elif is_varint(&field, 5):
                keeps_value = field.value != 0
            elif is_varint(&field, 6):
                keeps_lease = field.value != 0
        check_keys(key, NOTHING)
        if keeps_value and value.nbytes:
            refuse(VALUE_PROVIDED)
        if keeps_lease and lease:
            refuse(LEASE_PROVIDED)
        if <int64_t>lease < 0:      # in a command, this would be a TTL
            refuse(NEGATIVE_LEASE)
        self.add_plan(PUT_OP, WANTS_PREVIOUS if wants_previous else 0, key if wants_previous else NOTHING)
        if wants_previous:          # GET_AND_SET would fail on a key that does not hold a string
            self.add_read(key, NOTHING, 0, False)
        flags = (<uint8_t>CommandFlag.KEEP_VALUE if keeps_value else 0) | (
            <uint8_t>CommandFlag.KEEP_LEASE if keeps_lease else 0)
        begin = self.begin_step(Opcode.PUT)
        put_command(self.body, flags, lease, key, value)
        self.end_step(begin)
        return 1 + wants_previous

    cdef int add_delete(self, Key message) except -1:
        cdef Cursor cursor
        cdef Field field
        cdef Key key = NOTHING, end = NOTHING
        cdef bint wants_previous = False
        cdef Py_ssize_t begin
        cursor_init(&cursor, message.at, message.nbytes)
        while next_field(&cursor, &field):
            if is_bytes(&field, 1):
                key = contents(&field)
            elif is_bytes(&field, 2):
                end = contents(&field)
            elif is_varint(&field, 3):
                wants_previous = field.value != 0
        check_keys(key, end)
        self.add_plan(
            DELETE_OP, (WANTS_PREVIOUS if wants_previous else 0) | (IS_RANGE if end.nbytes else 0),
            key if wants_previous else NOTHING)
        if wants_previous:
            self.add_read(key, end, 0, False)
        begin = self.begin_step(Opcode.DELETE_RANGE if end.nbytes else Opcode.DELETE)
        put_command(self.body, 0, 0, key, bound_of(end))
        self.end_step(begin)
        return 1 + wants_previous

    cdef int add_compare(self, Key message) except -1:
        cdef Cursor cursor
        cdef Field field
        cdef Field operand = Field(0, 0, NULL, 0)
        cdef Key key = NOTHING, end = NOTHING, bound, value = NOTHING
        cdef uint32_t result = 0, target = 0
        cdef uint64_t number = 0
        cdef uint8_t what = CompareTarget.VERSION_OF, relation
        cursor_init(&cursor, message.at, message.nbytes)
        while next_field(&cursor, &field):
            if is_varint(&field, 1):
                result = <uint32_t>field.value
            elif is_varint(&field, 2):
                target = <uint32_t>field.value
            elif is_bytes(&field, 3):
                key = contents(&field)
            elif is_bytes(&field, 64):
                end = contents(&field)
            elif 4 <= field.tag >> 3 <= 8 and field.tag & 7 == (WIRE_BYTES if field.tag >> 3 == 7 else WIRE_VARINT):
                operand = field
        check_keys(key, end)
        if operand.tag >> 3 == 4 + <uint64_t>target:       # an operand for another target counts as 0
            number, value = operand.value, contents(&operand)
        # etcd accepts unknown enum values. They become a comparison of the version with the same outcome.
        if result >= 4:
            relation = Relation.NOT_EQUAL
            number = 0 if target == TARGET_VALUE else UINT64_MAX
        elif target > TARGET_LEASE:
            relation = Relation.NOT_EQUAL if RELATIONS[result] == Relation.EQUAL else Relation.EQUAL
            number = UINT64_MAX
        else:
            what, relation = TARGETS[target], RELATIONS[result]
        if what != CompareTarget.VALUE_OF:
            value = Key(<const uint8_t*>&number, 8)
        bound = bound_of(end)
        self.body.put_u8(what)
        self.body.put_u8(relation)
        self.body.put_u16(<uint16_t>key.nbytes)
        self.body.put_u16(<uint16_t>bound.nbytes)
        self.body.put_u16(end.nbytes != 0)
        self.body.put_u64(value.nbytes)
        self.body.put(key.at, key.nbytes)
        self.body.put(bound.at, bound.nbytes)
        self.body.put(value.at, value.nbytes)
        self.count_step()
        return 1

    cdef int add_operation(self, Key message, int depth) except -1:
        cdef Cursor cursor
        cdef Field field
        cdef Field chosen = Field(0, 0, NULL, 0)
        cdef Py_ssize_t begin
        cursor_init(&cursor, message.at, message.nbytes)
        while next_field(&cursor, &field):
            if field.tag & 7 == WIRE_BYTES and field.tag >> 3 <= <uint32_t>TXN_OP:
                if chosen.tag:      # the fallback's decoder would merge the two, and execute what is not checked here
                    refuse(MALFORMED)
                chosen = field
        if is_bytes(&chosen, RANGE_OP):
            return self.add_range(contents(&chosen))
        if is_bytes(&chosen, PUT_OP):
            return self.add_put(contents(&chosen))
        if is_bytes(&chosen, DELETE_OP):
            return self.add_delete(contents(&chosen))
        if not is_bytes(&chosen, TXN_OP):
            refuse(EMPTY_OPERATION)
        begin = self.begin_step(Opcode.TXN)
        self.add_txn(contents(&chosen), depth + 1)
        self.end_step(begin)
        return 1

    cdef Py_ssize_t begin_txn(self, bint is_wide) except -1:
        """Start an empty transaction, and return the position of its header."""
        cdef Py_ssize_t header = self.body.length + COMMAND_HEADER_BYTES
        cdef uint64_t flags = TXN_WIDE if is_wide else 0
        if not self.body.length:
            flags |= TXN_ETCD_RULES
        self.body.put_u32(0)
        self.body.put_u64(flags << 48)
        if is_wide:
            self.body.put_u64(0)
        return header

    cdef void set_count(self, Py_ssize_t header, int part, Py_ssize_t count) noexcept:
        store_u16(self.body.data + header + 2 * part, <uint16_t>count)
        if count > UINT16_MAX:
            store_u16(self.body.data + header + TXN_HEADER_BYTES + 2 * part, <uint16_t>(count >> 16))

    cdef Py_ssize_t add_part(self, Key message, int part, int depth) except -1:
        """Add the comparisons or one branch of a transaction."""
        cdef Cursor cursor
        cdef Field field
        cdef Py_ssize_t count = 0
        cursor_init(&cursor, message.at, message.nbytes)
        while next_field(&cursor, &field):
            if not is_bytes(&field, part + 1):
                continue
            if part == COMPARISONS:
                count += self.add_compare(contents(&field))
            else:
                count += self.add_operation(contents(&field), depth)
        return count

    cdef int add_txn(self, Key message, int depth) except -1:
        cdef Cursor cursor
        cdef Field field
        cdef Py_ssize_t[PARTS] counts = [0, 0, 0]
        cdef int part
        cdef Py_ssize_t header
        cdef Py_ssize_t entry = self.plan.length
        if depth > MAX_LEVELS:
            refuse(TOO_COMPLEX)
        cursor_init(&cursor, message.at, message.nbytes)
        while next_field(&cursor, &field):
            if field.tag & 7 == WIRE_BYTES and field.tag >> 3 <= PARTS:
                counts[(field.tag >> 3) - 1] += 1
        header = self.begin_txn(2 * max(counts[0], counts[1], counts[2]) > UINT16_MAX)     # up to two steps for each
        self.add_plan(TXN_OP, 0, NOTHING)
        for part in range(PARTS):
            if counts[part]:
                self.set_count(header, part, self.add_part(message, part, depth))
            if part != COMPARISONS:
                store_u32(
                    self.plan.data + entry + (6 if part == SUCCESS else 2),
                    <uint32_t>(self.plan.length - entry - PLAN_HEADER_BYTES))
        return 0
