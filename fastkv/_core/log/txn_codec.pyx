"""Parsing and validation of an encoded transaction: its comparisons, and the steps of its two branches.

    u16 comparisons | u16 steps if all hold | u16 steps otherwise | u16 flags | comparisons | steps | steps

A comparison is `u8 CompareTarget | u8 Relation | u16 key length | u16 end length | u16 range | u32 operand length | u16
0 | u16 database | key | end | operand`. It applies to one key or, if `range` is 1, to all keys from `key` to the
optional `end`. A step is a request frame without an id, `u32 length | u8 opcode | u8 0 | u16 database | body`, for GET,
SCAN, TXN or an operation on keys. `database` is 0 for that of the enclosing transaction, or else a number plus 1.

A transaction that can never succeed is rejected here, before it reaches the log: one with too many steps, an invalid
step, or two writes to one key that could both execute. Writes in opposite branches are mutually exclusive.

With TXN_WIDE, the flags are followed by the high halves of the three counts, and a u16 0. Only the outermost
transaction may have TXN_ETCD_RULES, with which deletes may overlap each other.
"""

from libc.stdint cimport INT64_MAX, UINT32_MAX, int64_t, uint8_t, uint16_t, uint32_t

from fastkv._core.codes cimport (
    CommandFlag, CompareTarget, ENTRY_HEADER_BYTES, Kind, LeaseOp, MAX_KEY_BYTES, MAX_WIDE_STEPS, Opcode, PRIVATE_DB,
    Relation, ScanFlag, Status, TXN_ETCD_RULES, TXN_WIDE,
)
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u16, load_u32, load_u64, read_span, store_u32
from fastkv._core.lease_field cimport TTL_FLAG, is_valid_expiry, is_valid_ttl
from fastkv._core.limits cimport KEY_MEMORY
from fastkv._core.log.as_user cimport User, unwrap
from fastkv._core.log.command cimport KEEP_FLAGS, has_client_key, node_flags, parse_command, replaces_type
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.log.write_conflicts cimport (
    Write, WriteList, append_write, clear_writes, find_conflict, separate_branches,
)
from fastkv._core.operations cimport Argument, Command, Operation, operation_by_kind, operation_by_opcode


cdef struct CheckState:
    WriteList writes
    int64_t steps
    int64_t max_steps
    bint etcd_rules
    bint writes_any
    bint adds_data
    bint needs_time
    bint compares_deletions
    bint names_lease
    bint replaces_type
    uint8_t last_db
    size_t value_limit


cdef CheckState STATE


cdef int read_txn_header(Cursor* cursor, TxnHeader* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, 8, &at) < 0:
        return -1
    out.compares, out.then, out.otherwise = load_u16(at), load_u16(at + 2), load_u16(at + 4)
    out.flags = load_u16(at + 6)
    if out.flags & TXN_WIDE:
        if read_span(cursor, 8, &at) < 0 or load_u64(at) & 0xFFFF_FF00_FF00_FF00ULL:      # no sum may overflow
            return -1
        out.compares += at[0] << 16
        out.then += at[2] << 16
        out.otherwise += at[4] << 16
    return -1 if out.flags & ~(TXN_ETCD_RULES | TXN_WIDE) else 0


cdef inline int read_db(const uint8_t* at, uint8_t inherited, uint8_t* db) noexcept nogil:
    cdef uint16_t field = load_u16(at)
    db[0] = <uint8_t>(field - 1) if field else inherited
    return 0 if field <= 256 else -1


cdef int read_compare(Cursor* cursor, uint8_t db, Compare* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, 16, &at) < 0 or load_u16(at + 6) > 1 or load_u16(at + 12) or read_db(at + 14, db, &out.db):
        return -1
    out.is_range = load_u16(at + 6)
    out.what, out.relation = at[0], at[1]
    out.key_len, out.end_len, out.operand_len = load_u16(at + 2), load_u16(at + 4), load_u32(at + 8)
    if read_span(cursor, out.key_len, &out.key) < 0 or read_span(cursor, out.end_len, &out.end) < 0:
        return -1
    return read_span(cursor, out.operand_len, &out.operand)


cdef int read_step(Cursor* cursor, uint8_t db, Step* out) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(cursor, 8, &at) < 0 or at[5] or read_db(at + 6, db, &out.db):
        return -1
    out.nbytes, out.opcode = load_u32(at), at[4]
    return read_span(cursor, out.nbytes, &out.body)


cdef int read_get_step(const Step* step, const uint8_t** key, uint16_t* key_len) noexcept nogil:
    if step.nbytes < 4 or step.body[0] or step.body[1]:
        return -1
    key_len[0] = load_u16(step.body + 2)
    key[0] = step.body + 4
    return 0 if step.nbytes == 4 + <uint32_t>key_len[0] and 1 <= key_len[0] <= MAX_KEY_BYTES else -1


cdef int read_scan_step(const Step* step, ScanStep* out) noexcept nogil:
    if step.nbytes < 16 or step.body[0] or load_u16(step.body + 6):     # no consistency level, no cursor
        return -1
    out.flags = step.body[1]
    out.start_len, out.end_len = load_u16(step.body + 2), load_u16(step.body + 4)
    out.limit, out.limit_bytes = load_u32(step.body + 8), load_u32(step.body + 12)
    out.start = step.body + 16
    out.end = out.start + out.start_len
    if out.flags & ~(ScanFlag.REVERSE | ScanFlag.KEYS_ONLY):
        return -1
    return 0 if step.nbytes == 16 + <uint32_t>out.start_len + out.end_len else -1


cdef const Operation* read_command_step(const Step* step, Command* out) noexcept nogil:
    cdef const Operation* operation = operation_by_opcode(step.opcode)
    if operation != NULL:
        parse_command(operation, step.body, step.nbytes, UINT32_MAX, out)
        out.db = step.db
    return operation


# -- validation --------------------------------------------------------------------------------------------------------


cpdef int64_t step_limit(int64_t memory_bytes) noexcept:
    return max(memory_bytes // <int64_t>KEY_MEMORY, <int64_t>MAX_WIDE_STEPS)


cdef int add_write(const Operation* operation, const Command* command, uint8_t db) noexcept:
    """Record the keys that a step writes. Returns a Status."""
    cdef Write* write = append_write(&STATE.writes, operation.argument == Argument.RANGE_END)
    if write == NULL:
        return Status.OVERLOADED
    write.db = db
    write.key = command.key
    write.key_len = command.key_len
    write.end = command.value
    write.end_len = <uint16_t>command.value_len if write.is_range else 0
    write.may_repeat = STATE.etcd_rules and (write.is_range or operation.argument == Argument.NOTHING)
    return Status.OK


cdef int check_writes() noexcept:
    """Check the writes of a whole transaction against each other. Returns a Status."""
    if STEPS_PER_RANGE * <int64_t>STATE.writes.ranges > STATE.max_steps:
        return Status.TRANSACTION_TOO_LARGE
    return find_conflict(&STATE.writes)


cdef inline bint names_lease(const Command* command) noexcept nogil:
    return command.lease != 0 and not command.lease & TTL_FLAG


cdef int check_compare(const Compare* compare) noexcept nogil:
    if not CompareTarget.VALUE_OF <= compare.what <= CompareTarget.DELETION_OF or compare.relation > Relation.GREATER:
        return Status.INVALID_REQUEST
    if compare.what == CompareTarget.DELETION_OF and compare.is_range:
        return Status.INVALID_REQUEST
    if not compare.key_len:
        return Status.INVALID_KEY
    if compare.key_len > MAX_KEY_BYTES or compare.end_len > MAX_KEY_BYTES:
        return Status.KEY_TOO_LARGE
    if compare.what != CompareTarget.VALUE_OF and compare.operand_len != 8 or compare.end_len and not compare.is_range:
        return Status.INVALID_REQUEST
    return Status.OK


cdef int check_step(const Step* step, int depth) noexcept:
    """Validate a step of a transaction that is nested in `depth` others."""
    cdef const Operation* operation = operation_by_opcode(step.opcode)
    cdef const uint8_t* key
    cdef uint16_t key_len = 0
    cdef ScanStep scan
    cdef Command command
    cdef int status, step_flags = <int>CommandFlag.WITH_LEASE | <int>KEEP_FLAGS
    if step.opcode == Opcode.GET:
        return Status.OK if read_get_step(step, &key, &key_len) == 0 else Status.INVALID_REQUEST
    if step.opcode == Opcode.SCAN:
        return Status.OK if read_scan_step(step, &scan) == 0 else Status.INVALID_REQUEST
    if operation == NULL or operation.argument > Argument.STEPS:
        return Status.INVALID_REQUEST
    if operation.argument == Argument.STEPS:
        status = parse_command(operation, step.body, step.nbytes, STATE.value_limit, &command)
        if status == Status.OK and (command.flags or command.db):
            status = Status.INVALID_REQUEST
        return check_steps(command.value, command.value_len, step.db, depth + 1) if status == Status.OK else status
    status = parse_command(operation, step.body, step.nbytes, STATE.value_limit, &command)
    if step.opcode == Opcode.PUT:
        step_flags |= <int>CommandFlag.REPLACE_TYPE
    if status == Status.OK and (command.flags & ~step_flags or command.db):
        status = Status.INVALID_REQUEST     # conditions and sessions belong to the transaction, not to a step
    if status == Status.OK:
        status = check_lease(operation, &command)
    if status != Status.OK:
        return status
    STATE.replaces_type = STATE.replaces_type or replaces_type(&command)
    STATE.writes_any = True
    STATE.adds_data = STATE.adds_data or operation.argument not in (Argument.NOTHING, Argument.RANGE_END)
    STATE.needs_time = STATE.needs_time or command.lease & TTL_FLAG
    STATE.names_lease = STATE.names_lease or names_lease(&command)
    return add_write(operation, &command, step.db)


cdef int check_steps(const uint8_t* at, size_t nbytes, uint8_t db, int depth) noexcept:
    """Validate a transaction in database `db`, which is nested in `depth` others."""
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef uint32_t first_write = STATE.writes.count
    cdef uint32_t middle_write
    cdef int _, status
    cursor_init(&cursor, at, nbytes)
    if read_txn_header(&cursor, &txn_header) < 0 or txn_header.flags & TXN_ETCD_RULES and depth:
        return Status.INVALID_REQUEST
    if txn_header.flags & TXN_ETCD_RULES:
        STATE.etcd_rules = True
    STATE.steps += txn_header.compares + txn_header.then + txn_header.otherwise
    if depth == MAX_LEVELS or STATE.steps > STATE.max_steps:
        return Status.TRANSACTION_TOO_LARGE
    for _ in range(txn_header.compares):
        if read_compare(&cursor, db, &compare) < 0:
            return Status.INVALID_REQUEST
        status = check_compare(&compare)
        if status != Status.OK:
            return status
        STATE.last_db = max(STATE.last_db, compare.db)
        if compare.what == CompareTarget.DELETION_OF:
            STATE.compares_deletions = True
    status = check_branch(&cursor, txn_header.then, db, depth)
    if status != Status.OK:
        return status
    middle_write = STATE.writes.count
    status = check_branch(&cursor, txn_header.otherwise, db, depth)
    if status != Status.OK:
        return status
    separate_branches(&STATE.writes, first_write, middle_write)
    return Status.OK if cursor_left(&cursor) == 0 else Status.INVALID_REQUEST


cdef int check_branch(Cursor* cursor, int count, uint8_t db, int depth) noexcept:
    cdef Step step
    cdef int _, status
    for _ in range(count):
        if read_step(cursor, db, &step) < 0:
            return Status.INVALID_REQUEST
        STATE.last_db = max(STATE.last_db, step.db)
        status = check_step(&step, depth)
        if status != Status.OK:
            return status
    return Status.OK


cdef int check_lease(const Operation* operation, const Command* command) noexcept nogil:
    cdef uint8_t lease_op
    if operation.argument == Argument.LEASE_REQUEST:
        lease_op = command.value[0]
        if command.flags & ~(<int>CommandFlag.WITH_SESSION | node_flags(command.kind)):
            return Status.INVALID_REQUEST
        if not LeaseOp.GRANT <= lease_op <= LeaseOp.GRANT_WITH_ID:
            return Status.INVALID_REQUEST
        if lease_op == LeaseOp.GRANT_WITH_ID and not 0 < load_u64(command.value + 8) < TTL_FLAG:
            return Status.INVALID_REQUEST
        if lease_op in (LeaseOp.GRANT, LeaseOp.GRANT_WITH_ID) and not is_valid_ttl(load_u64(command.value + 16)):
            return Status.INVALID_TTL
    elif command.flags & CommandFlag.WITH_LEASE:
        if operation.argument == Argument.REVISION:
            return Status.INVALID_REQUEST
        if operation.argument == Argument.NOTHING or operation.argument == Argument.RANGE_END or not command.lease:
            return Status.INVALID_REQUEST       # a delete cannot have a lease
        if command.lease & TTL_FLAG and not is_valid_expiry(command.lease):
            return Status.INVALID_TTL
    return Status.OK


cdef int check_request(
        const Operation* operation, const uint8_t* body, size_t nbytes, uint8_t db, size_t value_limit,
        int64_t max_steps, Command* out, Requirements* needs,
) noexcept:
    cdef int status = parse_command(operation, body, nbytes, value_limit, out)
    if status != Status.OK:
        return status
    if out.db or out.flags & node_flags(out.kind):
        return Status.INVALID_REQUEST
    out.db = 0 if operation.argument > Argument.STEPS else db       # leases and revisions belong to no database
    return check_command(operation, out, value_limit, needs, max_steps)


cdef int check_command(
        const Operation* operation, const Command* command, size_t value_limit, Requirements* needs,
        int64_t max_steps=INT64_MAX,
) noexcept:
    cdef int status
    needs.log, needs.time, needs.writes = True, bool(command.lease & TTL_FLAG) or has_client_key(command), 0
    needs.replaces_type, needs.last_db = replaces_type(command), command.db
    needs.lease = operation.argument == Argument.LEASE_REQUEST or names_lease(command)
    if operation.argument == Argument.LEASE_REQUEST:
        needs.space = command.value[0] in (LeaseOp.GRANT, LeaseOp.GRANT_WITH_ID)
    else:
        needs.space = operation.argument not in (Argument.NOTHING, Argument.RANGE_END, Argument.REVISION)
    if command.db == PRIVATE_DB:
        return Status.INVALID_DATABASE
    if command.flags & CommandFlag.TYPED or command.flags & CommandFlag.COMPARE and operation.decide == NULL:
        return Status.INVALID_REQUEST
    if operation.argument != Argument.STEPS:
        needs.time = needs.time or operation.argument == Argument.LEASE_REQUEST
        return check_lease(operation, command)
    if command.flags & CommandFlag.WITH_LEASE:
        return Status.INVALID_REQUEST
    STATE.steps = 0
    STATE.writes_any = STATE.needs_time = STATE.compares_deletions = STATE.names_lease = False
    STATE.etcd_rules = STATE.adds_data = STATE.replaces_type = False
    STATE.max_steps = max_steps
    STATE.value_limit = value_limit
    STATE.last_db = command.db
    status = check_steps(command.value, command.value_len, command.db, 0)
    if status == Status.OK:
        status = check_writes()
    needs.time, needs.lease, needs.space = needs.time or STATE.needs_time, STATE.names_lease, STATE.adds_data
    needs.replaces_type, needs.last_db, needs.writes = STATE.replaces_type, STATE.last_db, STATE.writes.count
    clear_writes(&STATE.writes)
    needs.log = STATE.writes_any or STATE.compares_deletions        # the first such comparison starts deletion tracking
    return Status.INVALID_DATABASE if status == Status.OK and needs.last_db == PRIVATE_DB else status


cdef void complete_command(
        const Operation* operation, const Command* command, uint8_t* end, size_t value_limit) noexcept nogil:
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef Step step
    cdef Command nested
    cdef int _
    if operation.argument == Argument.SUFFIX:
        store_u32(end - command.value_len, <uint32_t>value_limit)
    elif operation.argument == Argument.STEPS:
        cursor_init(&cursor, end - command.value_len, command.value_len)
        read_txn_header(&cursor, &txn_header)
        for _ in range(txn_header.compares):
            read_compare(&cursor, 0, &compare)
        for _ in range(txn_header.then + txn_header.otherwise):
            read_step(&cursor, 0, &step)
            operation = read_command_step(&step, &nested)
            if operation != NULL:
                complete_command(operation, &nested, <uint8_t*>step.body + step.nbytes, value_limit)


cdef size_t longest_value(const Operation* operation, const uint8_t* body, size_t nbytes, int depth=0) noexcept nogil:
    cdef Command command
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef Step step
    cdef size_t longest = 0
    cdef int _
    if operation == NULL or parse_command(operation, body, nbytes, UINT32_MAX, &command) != Status.OK:
        return 0
    if operation.argument != Argument.STEPS:
        return command.value_len - (4 if operation.argument == Argument.SUFFIX else 0)
    cursor_init(&cursor, command.value, command.value_len)
    if depth == MAX_LEVELS or read_txn_header(&cursor, &txn_header) < 0:        # validation has stopped at the value
        return 0
    for _ in range(txn_header.compares):
        if read_compare(&cursor, 0, &compare) < 0:
            return 0
    while read_step(&cursor, 0, &step) == 0:
        longest = max(longest, longest_value(operation_by_opcode(step.opcode), step.body, step.nbytes, depth + 1))
    return longest


cdef bint is_keep_alive(const Operation* operation, const Command* command) noexcept nogil:
    return operation.argument == Argument.LEASE_REQUEST and command.value[0] == LeaseOp.KEEP_ALIVE


cdef const Operation* read_entry(EntryBatch batch, Py_ssize_t index, Command* command) except? NULL:
    cdef const Operation* operation
    cdef const uint8_t* at
    cdef const uint8_t* body
    cdef Py_ssize_t nbytes
    cdef User user
    cdef int kind
    batch.index_entries()
    at = <const uint8_t*>batch.data + batch.offsets[index]
    kind, body, nbytes = at[4], at + ENTRY_HEADER_BYTES, load_u32(at)
    if kind == Kind.ENTRY_AS_USER:
        kind = unwrap(&body, &nbytes, &user)
    operation = operation_by_kind(kind) if kind >= 0 else NULL
    if operation == NULL or parse_command(operation, body, nbytes, UINT32_MAX, command) != Status.OK:
        return NULL
    return operation


def may_add_data(EntryBatch batch not None):
    """Return whether any entry of a batch of clients' writes may add data."""
    cdef const Operation* operation
    cdef Command command
    cdef Requirements needs
    for i in range(batch.count):
        operation = read_entry(batch, i, &command)
        if operation != NULL:
            check_command(operation, &command, UINT32_MAX, &needs)
            if needs.space:
                return True
    return False


def has_only_keep_alives(EntryBatch batch not None):
    """Return whether a batch of clients' writes only renews leases."""
    cdef const Operation* operation
    cdef Command command
    for i in range(0 if batch.tag is None else 1, batch.count):
        operation = read_entry(batch, i, &command)
        if operation == NULL or not is_keep_alive(operation, &command):
            return False
    return True
