"""Transactions over keys: comparisons are judged, then steps done in order, each of which sees those before.

The answer is `u8 whether all comparisons held | 7 × u8 0 | results`: one result for each step that was done, laid out
as `_core/state/result.pxd` says. That of a GET has the key's record as its answer, that of a SCAN a page as over the
wire, and that of a transaction within has such an answer again.

If a step cannot be done, everything before it is taken back: the history of changes knows what there was.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport UINT32_MAX, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport (
    BYTES_AT_ONCE, Compared, KEYS_AT_ONCE, LONGEST_ANSWER, Opcode, RECORD_HEADER_BYTES, RESULT_BYTES, Relation,
    ScanFlag, Status,
)
from fastkv._core.cursor cimport Cursor, cursor_init, load_u16, load_u32, load_u64, store_u32, store_u64
from fastkv._core.log.command cimport parse_command
from fastkv._core.log.txn_codec cimport (
    Compare, TxnHeader, ScanStep, Step, read_compare, read_get_step, read_txn_header, read_scan_step, read_step,
)
from fastkv._core.operations cimport Command, asked_by
from fastkv._core.state.history cimport Cause
from fastkv._core.state.keyspace cimport Keys
from fastkv._core.state.result cimport Result, write_result

from fastkv._core.state.store_lookup import WouldWait

cdef enum:
    ITEM_HEADER_BYTES = 8


cdef inline bytes taken(const uint8_t* at, Py_ssize_t nbytes):
    return PyBytes_FromStringAndSize(<const char*>at, nbytes)


cdef int transact(Keys keys, const uint8_t* at, size_t nbytes, WriteBuffer out, Result* result) except -1:
    cdef Cursor cursor
    cdef Spent spent = Spent(0, 0, False)
    cdef int status
    cursor_init(&cursor, at, nbytes)
    out.clear()
    try:
        status = run_steps(keys, &cursor, out, &spent)
    except WouldWait:                   # it is begun again once its records are in memory
        if spent.changed:
            keys.take_back()
        look_ahead(keys, at, nbytes)
        raise
    if status != Status.OK:
        if spent.changed:
            keys.take_back()
        result.status, result.revision = status, keys.revision
        return 0
    result.answer, result.answer_len = out.data, <uint32_t>out.length
    result.revision = keys.revision + spent.changed
    return spent.changed


cdef int look_ahead(Keys keys, const uint8_t* at, size_t nbytes) except -1:
    """Have all keys and ranges that a transaction names fetched together, whichever branch is done."""
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef Command command
    cdef Step step
    cdef ScanStep scan
    cdef const uint8_t* key = NULL
    cdef uint16_t key_len = 0
    cdef int _
    cursor_init(&cursor, at, nbytes)
    read_txn_header(&cursor, &txn_header)
    for _ in range(txn_header.compares):
        read_compare(&cursor, &compare)
        if compare.is_range:
            keys.look_ahead_range(
                taken(compare.key, compare.key_len), taken(compare.end, compare.end_len), False, KEYS_AT_ONCE, 0)
        else:
            keys.look_ahead(compare.key, compare.key_len)
    for _ in range(txn_header.then + <int>txn_header.otherwise):
        read_step(&cursor, &step)
        if step.opcode == Opcode.GET:
            read_get_step(&step, &key, &key_len)
            keys.look_ahead(key, key_len)
        elif step.opcode == Opcode.SCAN:
            read_scan_step(&step, &scan)
            keys.look_ahead_range(
                taken(scan.start, scan.start_len), taken(scan.end, scan.end_len), scan.flags & ScanFlag.REVERSE,
                scan.limit or KEYS_AT_ONCE, 0 if scan.flags & ScanFlag.KEYS_ONLY else LONGEST_ANSWER)
        else:
            parse_command(asked_by(step.opcode), step.body, step.nbytes, UINT32_MAX, &command)
            if step.opcode == Opcode.TXN:
                look_ahead(keys, command.value, command.value_len)
            elif step.opcode == Opcode.DELETE_RANGE:
                keys.look_ahead_range(
                    taken(command.key, command.key_len), taken(command.value, command.value_len), False,
                    KEYS_AT_ONCE, 0)
            else:
                keys.look_ahead(command.key, command.key_len)
    return 0


cdef int run_steps(Keys keys, Cursor* cursor, WriteBuffer out, Spent* spent) except -1:
    """Carry out a transaction from its outline on. Answers a Status: any but OK ends the outermost one."""
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef Step step
    cdef bint held = True
    cdef int i, status
    read_txn_header(cursor, &txn_header)
    for _ in range(txn_header.compares):
        read_compare(cursor, &compare)
        if held:
            status = judge(keys, &compare, &held)
            if status != Status.OK:
                return status
    store_u64(out.extend(8), held)
    for i in range(txn_header.then + <int>txn_header.otherwise):
        read_step(cursor, &step)
        if held == (i < txn_header.then):
            status = run_step(keys, &step, out, spent)
            if status == Status.OK and out.length > LONGEST_ANSWER:
                status = Status.TRANSACTION_TOO_LARGE
            if status != Status.OK:
                return status
    return Status.OK


cdef int run_step(Keys keys, const Step* step, WriteBuffer out, Spent* spent) except -1:
    cdef Result result = Result(keys.revision, NULL, 0, Status.OK, 0)
    cdef Command command
    cdef Cursor within
    cdef const uint8_t* key = NULL
    cdef uint16_t key_len = 0
    cdef Py_ssize_t nbytes = 0, before = spent.keys, begin
    cdef uint8_t[8] number
    cdef int status
    if step.opcode == Opcode.GET:
        read_get_step(step, &key, &key_len)
        if keys.lookup(key, key_len, &result.answer, &nbytes):
            result.answer_len = <uint32_t>nbytes
        else:
            result.status = Status.KEY_NOT_FOUND
    elif step.opcode == Opcode.SCAN:
        return run_scan(keys, step, out)
    else:
        parse_command(asked_by(step.opcode), step.body, step.nbytes, UINT32_MAX, &command)
        if step.opcode == Opcode.TXN:
            begin = out.length
            out.extend(RESULT_BYTES)
            cursor_init(&within, command.value, command.value_len)
            status = run_steps(keys, &within, out, spent)
            result.answer_len = <uint32_t>(out.length - begin - RESULT_BYTES)
            write_head(&result, out.data + begin)
            return status
        if step.opcode == Opcode.DELETE_RANGE:
            status = delete_range(keys, command.key, command.key_len, command.value, command.value_len, spent)
            if status != Status.OK:
                return status
            store_u64(number, spent.keys - before)
            result.answer, result.answer_len = number, 8
        elif keys.carry_out(asked_by(step.opcode), &command, &result):
            spent.changed = True
        elif result.status != Status.OK and result.status != Status.KEY_NOT_FOUND:
            return result.status
    write_result(&result, out.extend(RESULT_BYTES + <Py_ssize_t>result.answer_len))
    return Status.OK


cdef inline void write_head(const Result* result, uint8_t* at) noexcept nogil:
    """Write the head of a result whose answer stands behind it already."""
    cdef Result head = result[0]
    head.answer_len = 0
    write_result(&head, at)
    store_u32(at + 4, result.answer_len)


cdef int run_scan(Keys keys, const Step* step, WriteBuffer out) except -1:
    """Read a page from the beginning of a range. There is no cursor to go on with."""
    cdef Result result = Result(keys.revision, NULL, 0, Status.OK, 0)
    cdef ScanStep scan
    cdef Py_ssize_t begin = out.length
    cdef bytes items
    read_scan_step(step, &scan)
    items, count, _, _ = keys.scan_now(
        taken(scan.start, scan.start_len), taken(scan.end, scan.end_len), scan.limit or KEYS_AT_ONCE,
        min(scan.limit_bytes or LONGEST_ANSWER, LONGEST_ANSWER),
        bool(scan.flags & ScanFlag.REVERSE), bool(scan.flags & ScanFlag.KEYS_ONLY))
    out.extend(RESULT_BYTES)
    out.put_u64(keys.revision)
    out.put_u32(count)
    out.put_u32(0)
    out.put(<const uint8_t*>PyBytes_AS_STRING(items), PyBytes_GET_SIZE(items))
    result.answer_len = <uint32_t>(out.length - begin - RESULT_BYTES)
    write_head(&result, out.data + begin)
    return Status.OK


# -- comparisons -------------------------------------------------------------------------------------------------------


cdef bint holds(const Compare* compare, const uint8_t* record, Py_ssize_t nbytes) noexcept nogil:
    """Whether a comparison holds for one key. A missing key (`record` is NULL) has no value, and its numbers are 0."""
    cdef Py_ssize_t value_len = nbytes - RECORD_HEADER_BYTES
    cdef int order
    if compare.what != Compared.VALUE_OF:
        return holds_for(
            compare, load_u64(record + 8 * (compare.what - Compared.MOD_REVISION_OF)) if record != NULL else 0)
    if record == NULL:
        return False
    order = memcmp(record + RECORD_HEADER_BYTES, compare.operand, min(value_len, <Py_ssize_t>compare.operand_len))
    return is_related(compare, order or (value_len > compare.operand_len) - (value_len < compare.operand_len))


cdef inline bint holds_for(const Compare* compare, uint64_t number) noexcept nogil:
    cdef uint64_t wanted = load_u64(compare.operand)
    return is_related(compare, (number > wanted) - (number < wanted))


cdef inline bint is_related(const Compare* compare, int order) noexcept nogil:
    """Whether the relation holds for something that is less than the operand (`order` below 0), equal, or greater."""
    if compare.relation == Relation.EQUAL:
        return order == 0
    if compare.relation == Relation.NOT_EQUAL:
        return order != 0
    return order < 0 if compare.relation == Relation.LESS else order > 0


cdef int judge(Keys keys, const Compare* compare, bint* held) except -1:
    """Judge a comparison of a key, or of every key of a range. A range without keys is judged like a missing key."""
    cdef const uint8_t* record = NULL
    cdef const uint8_t* at
    cdef Py_ssize_t nbytes = 0
    cdef bytes items, item
    if compare.what == Compared.DELETION_OF:
        held[0] = holds_for(compare, keys.deletions.last(compare.key, compare.key_len, keys.revision))
        return Status.OK
    if not compare.is_range:
        if not keys.lookup(compare.key, compare.key_len, &record, &nbytes):
            record = NULL
        held[0] = holds(compare, record, nbytes)
        return Status.OK
    items, count, _, more = keys.scan_now(
        taken(compare.key, compare.key_len), taken(compare.end, compare.end_len), KEYS_AT_ONCE, 0, False,
        compare.what != Compared.VALUE_OF)
    if more:
        return Status.TOO_MANY_KEYS
    if not count:
        held[0] = holds(compare, NULL, 0)
    at = <const uint8_t*>PyBytes_AS_STRING(items)
    for _ in range(count):
        if held[0]:
            nbytes = RECORD_HEADER_BYTES + <Py_ssize_t>load_u32(at + 4)
            item = record_of(at)
            held[0] = holds(compare, <const uint8_t*>PyBytes_AS_STRING(item), nbytes)
        at += ITEM_HEADER_BYTES + RECORD_HEADER_BYTES + load_u16(at) + load_u32(at + 4)
    return Status.OK


cdef bytes record_of(const uint8_t* item):
    """An item of a page has its key between the record's header and the value."""
    cdef const uint8_t* header = item + ITEM_HEADER_BYTES
    cdef const uint8_t* value = header + RECORD_HEADER_BYTES + load_u16(item)
    return taken(header, RECORD_HEADER_BYTES) + taken(value, load_u32(item + 4))


# -- ranges ------------------------------------------------------------------------------------------------------------


cdef int delete_range(
    Keys keys, const uint8_t* start, Py_ssize_t start_len, const uint8_t* end, Py_ssize_t end_len, Spent* spent,
) except -1:
    cdef Py_ssize_t i
    cdef list found = keys.records_now(
        taken(start, start_len), taken(end, end_len), KEYS_AT_ONCE - spent.keys, BYTES_AT_ONCE - spent.nbytes)
    if found is None:
        return Status.TOO_MANY_KEYS
    for i in range(0, len(found), 2):
        keys.remove_found(found[i], found[i + 1], Cause.DELETED)
        spent.keys += 1
        spent.nbytes += PyBytes_GET_SIZE(found[i + 1])
        spent.changed = True
    return Status.OK
