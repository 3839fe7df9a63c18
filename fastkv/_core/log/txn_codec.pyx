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

from libc.stdint cimport UINT32_MAX, uint8_t, uint16_t, uint32_t
from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memcmp, memset

from fastkv._core.codes cimport (
    COMPARE_DELETION_MIN_VERSION, CommandFlag, CompareTarget, DATABASE_MIN_VERSION, ENTRY_HEADER_BYTES,
    ETCD_MIN_VERSION, Kind, LARGE_KEY_MIN_VERSION, LARGE_VALUE_MIN_VERSION, LEASE_MIN_VERSION, LIMITS_MIN_VERSION,
    LONG_KEY_MIN_VERSION, LeaseOp, MAX_DEPTH, MAX_KEY_BYTES, MAX_NESTED_TXNS, MAX_OVERLAP_CHECKS, MAX_SHORT_KEY_BYTES,
    MAX_STEPS, MAX_WIDE_STEPS, MAX_WRITES_WITH_RANGES, OLD_ENTRY_BYTES, OLD_KEY_BYTES, OLD_VALUE_BYTES, Opcode,
    PRIVATE_DB, Relation, SMALLER_VALUE_BYTES, STRICT_INCR_MIN_VERSION, ScanFlag, Status, TXN_ETCD_RULES, TXN_WIDE,
)
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u16, load_u32, load_u64, read_span, store_u32
from fastkv._core.internal_key cimport compare_keys, hash_key
from fastkv._core.lease_field cimport TTL_FLAG, is_valid_expiry, is_valid_ttl
from fastkv._core.log.as_user cimport User, unwrap
from fastkv._core.log.command cimport KEEP_FLAGS, node_flags, parse_command
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.operations cimport Argument, Command, Operation, operation_by_kind, operation_by_opcode

cdef enum:
    MIN_BUCKETS = 16
    KEPT_WRITES = 2048              # the scratch memory for more is freed after each transaction


# A key or key range that a step writes.
cdef struct Write:
    const uint8_t* key
    const uint8_t* end
    uint16_t key_len
    uint16_t end_len
    bint is_range
    bint may_repeat                 # a delete under etcd's rules
    uint8_t db
    uint32_t earlier                # index + 1 of the write before it in its bucket, or of the range before it
    uint16_t depth
    uint16_t[MAX_DEPTH] branches    # per nesting level: 2 × transaction number, + 1 in `otherwise`


cdef struct CheckState:
    Write* writes
    uint32_t* buckets               # hash table of single-key writes: index + 1 of the newest
    uint32_t capacity               # of both arrays
    uint32_t bucket_count           # in use: a power of two, and at least `count`
    uint32_t count
    uint32_t last_range             # index + 1
    uint32_t overlap_checks
    int steps
    uint16_t transactions
    bint etcd_rules
    bint writes_any
    bint adds_data
    bint needs_time
    bint compares_deletions
    bint names_lease
    uint8_t version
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


cdef bint are_exclusive(const Write* a, const Write* b) noexcept nogil:
    """Return whether two writes are in opposite branches, so that at most one executes."""
    cdef int i
    for i in range(min(a.depth, b.depth)):
        if a.branches[i] != b.branches[i]:
            return (a.branches[i] ^ b.branches[i]) == 1
    return False


cdef bint starts_before_end(const Write* a, const Write* b) noexcept nogil:
    """Return whether `a` starts before `b` ends."""
    if not b.is_range:
        return compare_keys(a.key, a.key_len, b.key, b.key_len) <= 0
    return not b.end_len or compare_keys(a.key, a.key_len, b.end, b.end_len) < 0


cdef bint overlap(const Write* a, const Write* b) noexcept nogil:
    return a.db == b.db and starts_before_end(a, b) and starts_before_end(b, a)


cdef inline uint32_t* bucket_of(const Write* write) noexcept:
    return &STATE.buckets[hash_key(write.key, write.key_len) & (STATE.bucket_count - 1)]


cdef void link_write(uint32_t index) noexcept:
    cdef Write* write = &STATE.writes[index]
    cdef uint32_t* newest = &STATE.last_range if write.is_range else bucket_of(write)
    write.earlier, newest[0] = newest[0], index + 1


cdef bint grow_writes() noexcept:
    """Double the room for writes. Return False if there is no memory."""
    cdef uint32_t i, count = max(2 * STATE.bucket_count, <uint32_t>MIN_BUCKETS)
    cdef Write* writes
    if count > STATE.capacity:
        writes = <Write*>realloc(STATE.writes, count * sizeof(Write))
        STATE.writes = writes if writes != NULL else STATE.writes
        free(STATE.buckets)
        STATE.buckets = <uint32_t*>calloc(count, sizeof(uint32_t))
        STATE.capacity = count if writes != NULL and STATE.buckets != NULL else 0
        if not STATE.capacity:
            return False
    memset(STATE.buckets, 0, count * sizeof(uint32_t))
    STATE.bucket_count, STATE.last_range = count, 0
    for i in range(STATE.count):
        link_write(i)
    return True


cdef void release_writes() noexcept:
    if STATE.capacity > KEPT_WRITES:
        free(STATE.writes)
        free(STATE.buckets)
        STATE.writes, STATE.buckets, STATE.capacity = NULL, NULL, 0


cdef int check_overlap(const Write* write, const Write* other) noexcept:
    """Return a Status: WRITTEN_TWICE if both writes can change one key."""
    STATE.overlap_checks += 1
    if STATE.overlap_checks > MAX_OVERLAP_CHECKS:
        return Status.TRANSACTION_TOO_LARGE
    if STATE.count >= MAX_WRITES_WITH_RANGES:
        require(LIMITS_MIN_VERSION)
    if write.may_repeat and other.may_repeat or not overlap(write, other) or are_exclusive(write, other):
        return Status.OK
    return Status.WRITTEN_TWICE


cdef int add_write(const Write* write) noexcept:
    """Record a write. Returns a Status: WRITTEN_TWICE if it conflicts with an earlier write."""
    cdef const Write* other
    cdef int status = Status.OK
    cdef uint32_t place
    if STATE.count == STATE.bucket_count and not grow_writes():
        return Status.OVERLOADED
    place = STATE.count if write.is_range else STATE.last_range
    while place and status == Status.OK:
        status = check_overlap(write, &STATE.writes[place - 1])
        place = place - 1 if write.is_range else STATE.writes[place - 1].earlier
    place = 0 if write.is_range else bucket_of(write)[0]
    while place and status == Status.OK:
        other = &STATE.writes[place - 1]
        if other.key_len == write.key_len and memcmp(other.key, write.key, write.key_len) == 0:
            status = check_overlap(write, other)
        place = other.earlier
    STATE.writes[STATE.count] = write[0]
    link_write(STATE.count)
    STATE.count += 1
    return status


cdef inline bint names_lease(const Command* command) noexcept nogil:
    return command.lease != 0 and not command.lease & TTL_FLAG


cdef uint8_t required_version(const Operation* operation, const Command* command) noexcept nogil:
    if command.key_len > OLD_KEY_BYTES or (
            operation.argument == Argument.RANGE_END and command.value_len > OLD_KEY_BYTES):
        return LARGE_KEY_MIN_VERSION
    if command.value_len > SMALLER_VALUE_BYTES and operation.argument != Argument.STEPS:
        return LARGE_VALUE_MIN_VERSION
    if command.value_len > OLD_VALUE_BYTES and (
            operation.argument != Argument.STEPS or command.value_len > OLD_ENTRY_BYTES):
        return LIMITS_MIN_VERSION
    if command.flags & KEEP_FLAGS or (
            operation.argument == Argument.LEASE_REQUEST and command.value[0] == LeaseOp.GRANT_WITH_ID):
        return ETCD_MIN_VERSION
    if command.db:
        return DATABASE_MIN_VERSION
    if command.key_len > MAX_SHORT_KEY_BYTES or (
            operation.argument == Argument.RANGE_END and command.value_len > MAX_SHORT_KEY_BYTES):
        return LONG_KEY_MIN_VERSION
    if command.flags & CommandFlag.STRICT and operation.argument == Argument.NUMBER:
        return STRICT_INCR_MIN_VERSION
    return LEASE_MIN_VERSION if command.flags & CommandFlag.WITH_LEASE else operation.since


cdef inline void require(uint8_t version) noexcept:
    STATE.version = max(STATE.version, version)


cdef inline void require_key_length(Py_ssize_t nbytes) noexcept:
    if nbytes > MAX_SHORT_KEY_BYTES:
        require(LARGE_KEY_MIN_VERSION if nbytes > OLD_KEY_BYTES else LONG_KEY_MIN_VERSION)


cdef inline void require_db(uint8_t db, const uint8_t* field) noexcept:
    """Record the database of a comparison or a step, whose encoded `database` is at `field`."""
    STATE.last_db = max(STATE.last_db, db)
    if load_u16(field):
        require(DATABASE_MIN_VERSION)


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


cdef int check_step(const Step* step, Write* place) noexcept:
    """Validate a step. `place` holds its position in the tree of branches."""
    cdef const Operation* operation = operation_by_opcode(step.opcode)
    cdef const uint8_t* key
    cdef uint16_t key_len = 0
    cdef ScanStep scan
    cdef Command command
    cdef int status
    place.db = step.db
    if step.opcode == Opcode.GET:
        if read_get_step(step, &key, &key_len) < 0:
            return Status.INVALID_REQUEST
        require_key_length(key_len)
        return Status.OK
    if step.opcode == Opcode.SCAN:
        return Status.OK if read_scan_step(step, &scan) == 0 else Status.INVALID_REQUEST
    if operation == NULL or operation.argument > Argument.STEPS:
        return Status.INVALID_REQUEST
    if operation.argument == Argument.STEPS:
        status = parse_command(operation, step.body, step.nbytes, STATE.value_limit, &command)
        if status == Status.OK and (command.flags or command.db):
            status = Status.INVALID_REQUEST
        return check_steps(command.value, command.value_len, place) if status == Status.OK else status
    status = parse_command(operation, step.body, step.nbytes, STATE.value_limit, &command)
    if status == Status.OK and (command.flags & ~(<int>CommandFlag.WITH_LEASE | <int>KEEP_FLAGS) or command.db):
        status = Status.INVALID_REQUEST     # conditions and sessions belong to the transaction, not to a step
    if status == Status.OK:
        status = check_lease(operation, &command)
    if status != Status.OK:
        return status
    require(required_version(operation, &command))
    STATE.writes_any = True
    STATE.adds_data = STATE.adds_data or operation.argument not in (Argument.NOTHING, Argument.RANGE_END)
    STATE.needs_time = STATE.needs_time or command.lease & TTL_FLAG
    STATE.names_lease = STATE.names_lease or names_lease(&command)
    place.key, place.key_len = command.key, command.key_len
    place.is_range = operation.argument == Argument.RANGE_END
    place.may_repeat = STATE.etcd_rules and (place.is_range or operation.argument == Argument.NOTHING)
    place.end, place.end_len = command.value, <uint16_t>command.value_len if place.is_range else 0
    return add_write(place)


cdef int check_steps(const uint8_t* at, size_t nbytes, const Write* parent) noexcept:
    """Validate a transaction that is nested at the position, and has the database, in `parent`."""
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef Step step
    cdef Write place = parent[0]
    cdef const uint8_t* header
    cdef int i, _, status = Status.OK
    cursor_init(&cursor, at, nbytes)
    if read_txn_header(&cursor, &txn_header) < 0 or txn_header.flags & TXN_ETCD_RULES and place.depth:
        return Status.INVALID_REQUEST
    if txn_header.flags & TXN_ETCD_RULES:
        STATE.etcd_rules = True
        require(ETCD_MIN_VERSION)
    STATE.steps += txn_header.compares + txn_header.then + txn_header.otherwise
    if place.depth == MAX_DEPTH or STATE.steps > MAX_WIDE_STEPS or STATE.transactions > MAX_NESTED_TXNS:
        return Status.TRANSACTION_TOO_LARGE
    if STATE.steps > MAX_STEPS or txn_header.flags & TXN_WIDE:
        require(LIMITS_MIN_VERSION)
    place.branches[place.depth] = 2 * STATE.transactions
    place.depth += 1
    STATE.transactions += 1
    for _ in range(txn_header.compares):
        header = cursor.at
        if read_compare(&cursor, parent.db, &compare) < 0:
            return Status.INVALID_REQUEST
        status = check_compare(&compare)
        if status != Status.OK:
            return status
        require_db(compare.db, header + 14)
        require_key_length(max(compare.key_len, compare.end_len))
        if compare.what == CompareTarget.DELETION_OF:
            STATE.compares_deletions = True
            require(COMPARE_DELETION_MIN_VERSION)
    for i in range(txn_header.then + txn_header.otherwise):
        if i == txn_header.then:
            place.branches[place.depth - 1] |= 1
        header = cursor.at
        if read_step(&cursor, parent.db, &step) < 0:
            return Status.INVALID_REQUEST
        require_db(step.db, header + 6)
        status = check_step(&step, &place)
        if status != Status.OK:
            return status
    return Status.OK if cursor_left(&cursor) == 0 else Status.INVALID_REQUEST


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
        const Operation* operation, const uint8_t* body, size_t nbytes, uint8_t db, size_t value_limit, Command* out,
        Requirements* needs,
) noexcept:
    cdef int status = parse_command(operation, body, nbytes, value_limit, out)
    if status != Status.OK:
        return status
    if out.db or out.flags & node_flags(out.kind):
        return Status.INVALID_REQUEST
    out.db = 0 if operation.argument > Argument.STEPS else db       # leases and revisions belong to no database
    return check_command(operation, out, value_limit, needs)


cdef int check_command(
        const Operation* operation, const Command* command, size_t value_limit, Requirements* needs,
) noexcept:
    cdef Write outermost
    cdef int status
    needs.log, needs.time, needs.writes = True, bool(command.lease & TTL_FLAG), 0
    needs.version, needs.last_db = required_version(operation, command), command.db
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
    STATE.count = STATE.bucket_count = STATE.overlap_checks = STATE.steps = STATE.transactions = 0
    STATE.writes_any = STATE.needs_time = STATE.compares_deletions = STATE.names_lease = False
    STATE.etcd_rules = STATE.adds_data = False
    STATE.value_limit = value_limit
    STATE.version, STATE.last_db = needs.version, command.db
    outermost.depth, outermost.db = 0, command.db
    status = check_steps(command.value, command.value_len, &outermost)
    release_writes()
    needs.time, needs.lease, needs.space = STATE.needs_time, STATE.names_lease, STATE.adds_data
    needs.version, needs.last_db, needs.writes = STATE.version, STATE.last_db, STATE.count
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
    if depth == MAX_DEPTH or read_txn_header(&cursor, &txn_header) < 0:        # validation has stopped at the value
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
    for i in range(batch.count):
        operation = read_entry(batch, i, &command)
        if operation == NULL or not is_keep_alive(operation, &command):
            return False
    return True
