"""Transaction execution: evaluate the comparisons, then run the steps in order. Each step sees the earlier ones.

The payload is `u8 whether all comparisons succeeded | 7 × u8 0 | results`, with one result per executed step, encoded
as in `result.pxd`. The payload of a GET step is the key's record, that of a SCAN step is a page in wire format, and
that of a nested transaction has this same format.

If a step fails, the earlier steps are rolled back using the history.

With TXN_ETCD_RULES, the comparisons of nested transactions are also evaluated before any step. They compare signed
numbers, and a key with its own TTL has lease 0. Each result has the revision of the state after its step. A page has
`u32 number of keys in the whole range` after its count, and is never shorter than requested.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport (
    CommandFlag, CompareTarget, FrameFlag, MAX_BYTES_PER_ENTRY, MAX_KEYS_PER_ENTRY, MAX_KEYS_READ_PER_TXN, MAX_STEPS,
    MAX_TXN_RESULT_BYTES, OLD_TXN_RESULT_BYTES, Opcode, RECORD_HEADER_BYTES, RESULT_BYTES, Relation, ScanFlag, Status,
    TXN_ETCD_RULES,
)
from fastkv._core.cursor cimport Cursor, cursor_init, load_u64, store_u32, store_u64
from fastkv._core.internal_key cimport Key, KeyBuffer, key_bytes, to_internal, to_internal_end
from fastkv._core.log.txn_codec cimport (
    Compare, TxnHeader, ScanStep, Step, read_command_step, read_compare, read_get_step, read_txn_header, read_scan_step,
    read_step,
)
from fastkv._core.operations cimport Command, Operation
from fastkv._core.record cimport record_version, visible_bytes
from fastkv._core.state.history cimport Cause
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.leases cimport TTL_FLAG
from fastkv._core.state.read_view cimport Gaps, Merge, TableView
from fastkv._core.state.result cimport Result, write_result

from fastkv._core.state.keyspace import scan_span
from fastkv._core.state.store_lookup import Span, WouldBlock

cdef enum:
    MAX_CHECKED_SPANS = 256         # each check walks its range; further ranges read from the disk on the event loop


cdef bytes internal_start(uint8_t db, const uint8_t* at, Py_ssize_t nbytes):
    cdef KeyBuffer buffer
    return key_bytes(to_internal(db, at, nbytes, &buffer))


cdef bytes internal_end(uint8_t db, const uint8_t* at, Py_ssize_t nbytes):
    cdef KeyBuffer buffer
    return key_bytes(to_internal_end(db, at, nbytes, &buffer))


cdef int apply_txn(Keyspace keys, const Command* txn, WriteBuffer out, Result* result) except -1:
    cdef TxnUsage usage = new_usage()
    cdef uint8_t[MAX_STEPS + 1] path
    cdef int status = Status.OK
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cursor_init(&cursor, txn.value, txn.value_len)
    read_txn_header(&cursor, &txn_header)
    usage.is_strict = txn.flags & CommandFlag.STRICT
    usage.result_limit = MAX_TXN_RESULT_BYTES if txn.flags & CommandFlag.LARGE_RESULTS else OLD_TXN_RESULT_BYTES
    keys.replaced_bytes = keys.rewritten_bytes = 0
    out.clear()
    try:
        if txn_header.flags & TXN_ETCD_RULES:
            usage.path = &path[0]
            status = choose_path(keys, txn, &usage)
            usage.path = &path[0]
        if status == Status.OK:
            status = run_steps(keys, txn, out, &usage)
    except WouldBlock:                   # retried from the start once its records are in memory
        if usage.changed:
            keys.rollback()
        usage.spans = 0
        queue_txn_reads(keys, txn, &usage)
        raise
    finally:
        keys.gaps = None
        keys.work += usage.compared_bytes + out.length
    if status != Status.OK:
        if usage.changed:
            keys.rollback()
        result.status, result.revision = status, keys.revision
        return 0
    result.payload, result.payload_len = out.data, <uint32_t>out.length
    result.revision = keys.revision + usage.changed
    return usage.changed


cdef inline bint exceeds_limits(Keyspace keys, const TxnUsage* usage) noexcept:
    return usage.is_strict and (
        keys.replaced_bytes + usage.compared_bytes > <Py_ssize_t>MAX_MIB_READ_PER_TXN << 20
        or keys.rewritten_bytes > <Py_ssize_t>MAX_MIB_REWRITTEN_PER_TXN << 20)


cdef int queue_txn_reads(Keyspace keys, const Command* txn, TxnUsage* usage) except -1:
    """Queue all cold keys and ranges in both branches of a transaction, so that they are fetched together."""
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef Command command
    cdef Step step
    cdef ScanStep scan
    cdef const uint8_t* key = NULL
    cdef uint16_t key_len = 0
    cdef int _
    cursor_init(&cursor, txn.value, txn.value_len)
    read_txn_header(&cursor, &txn_header)
    for _ in range(txn_header.compares):
        read_compare(&cursor, txn.db, &compare)
        if compare.is_range:
            queue_span(keys, span_of_compare(&compare), usage)
        else:
            queue_key(keys, compare.db, compare.key, compare.key_len)
    for _ in range(txn_header.then + <int>txn_header.otherwise):
        read_step(&cursor, txn.db, &step)
        if step.opcode == Opcode.GET:
            read_get_step(&step, &key, &key_len)
            queue_key(keys, step.db, key, key_len)
        elif step.opcode == Opcode.SCAN:
            read_scan_step(&step, &scan)
            queue_span(keys, span_of_scan(step.db, &scan, usage), usage)
        else:
            read_command_step(&step, &command)
            if step.opcode == Opcode.TXN:
                queue_txn_reads(keys, &command, usage)
            elif step.opcode == Opcode.DELETE_RANGE:
                queue_span(keys, span_of_delete(&command), usage)
            else:
                queue_key(keys, step.db, command.key, command.key_len)
    return 0


cdef int queue_key(Keyspace keys, uint8_t db, const uint8_t* at, Py_ssize_t nbytes) except -1:
    cdef Key key = keys.internal(db, at, nbytes)
    return keys.queue_if_cold(key.at, key.nbytes)


cdef int queue_span(Keyspace keys, span, TxnUsage* usage) except -1:
    try:
        require_span(keys, span, usage)
    except WouldBlock:
        keys.fetch_queue.append(span)
    return 0


cdef int choose_path(Keyspace keys, const Command* txn, TxnUsage* usage) except -1:
    """Evaluate the comparisons of each transaction that will execute, and append the outcomes to `usage.path`."""
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Step step
    cdef Command nested
    cdef bint succeeded = True
    cdef int i, status
    cursor_init(&cursor, txn.value, txn.value_len)
    read_txn_header(&cursor, &txn_header)
    status = evaluate_compares(keys, &cursor, txn_header.compares, txn.db, usage, &succeeded)
    usage.path[0] = succeeded
    usage.path += 1
    for i in range(txn_header.then + <int>txn_header.otherwise):
        read_step(&cursor, txn.db, &step)
        if status == Status.OK and step.opcode == Opcode.TXN and succeeded == (i < txn_header.then):
            read_command_step(&step, &nested)
            status = choose_path(keys, &nested, usage)
    return status


cdef int run_steps(Keyspace keys, const Command* txn, WriteBuffer out, TxnUsage* usage) except -1:
    """Execute a transaction. Return a Status; any but OK aborts the outermost transaction."""
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef Step step
    cdef bint succeeded = True
    cdef int i, _, status
    cursor_init(&cursor, txn.value, txn.value_len)
    read_txn_header(&cursor, &txn_header)
    if usage.path == NULL:
        status = evaluate_compares(keys, &cursor, txn_header.compares, txn.db, usage, &succeeded)
        if status != Status.OK:
            return status
    else:
        succeeded = usage.path[0]
        usage.path += 1
        for _ in range(txn_header.compares):
            read_compare(&cursor, txn.db, &compare)
    store_u64(out.extend(8), succeeded)
    for i in range(txn_header.then + <int>txn_header.otherwise):
        read_step(&cursor, txn.db, &step)
        if succeeded == (i < txn_header.then):
            status = run_step(keys, &step, out, usage)
            if status == Status.OK and (out.length > usage.result_limit or exceeds_limits(keys, usage)):
                status = Status.TRANSACTION_TOO_LARGE
            if status != Status.OK:
                return status
    return Status.OK


cdef int run_step(Keyspace keys, const Step* step, WriteBuffer out, TxnUsage* usage) except -1:
    cdef Result result = Result(keys.revision, NULL, 0, Status.OK, 0)
    cdef Command command
    cdef const Operation* operation
    cdef Key internal
    cdef const uint8_t* key = NULL
    cdef uint16_t key_len = 0
    cdef Py_ssize_t nbytes = 0, before = usage.keys, begin
    cdef uint8_t[8] number
    cdef int status
    if step.opcode == Opcode.GET:
        read_get_step(step, &key, &key_len)
        internal = keys.internal(step.db, key, key_len)
        if keys.lookup(internal.at, internal.nbytes, &result.payload, &nbytes):
            result.payload_len = <uint32_t>visible_bytes(result.payload, nbytes)
        else:
            result.status = Status.KEY_NOT_FOUND
    elif step.opcode == Opcode.SCAN:
        return run_scan(keys, step, usage, out)
    else:
        operation = read_command_step(step, &command)
        if step.opcode == Opcode.TXN:
            begin = out.length
            out.extend(RESULT_BYTES)
            status = run_steps(keys, &command, out, usage)
            result.payload_len = <uint32_t>(out.length - begin - RESULT_BYTES)
            result.revision += usage.path != NULL and usage.changed
            write_head(&result, out.data + begin)
            return status
        if step.opcode == Opcode.DELETE_RANGE:
            status = delete_range(keys, &command, usage)
            if status != Status.OK:
                return status
            store_u64(number, usage.keys - before)
            result.payload, result.payload_len = number, 8
        elif keys.apply_command(operation, &command, &result):
            usage.changed = True
            if keys.gaps is not None and result.flags & FrameFlag.CREATED:
                keys.gaps.exclude(internal_start(command.db, command.key, command.key_len))
        elif result.status != Status.OK and result.status != Status.KEY_NOT_FOUND:
            return result.status
    if usage.path != NULL:
        result.revision = keys.revision + usage.changed
    write_result(&result, out.extend(RESULT_BYTES + <Py_ssize_t>result.payload_len))
    return Status.OK


cdef inline void write_head(const Result* result, uint8_t* at) noexcept nogil:
    """Write the header of a result whose payload is already in place after it."""
    cdef Result head = result[0]
    head.payload_len = 0
    write_result(&head, at)
    store_u32(at + 4, result.payload_len)


cdef int run_scan(Keyspace keys, const Step* step, TxnUsage* usage, WriteBuffer out) except -1:
    """Read the first page of a range. No cursor is returned."""
    cdef Result result = Result(keys.revision, NULL, 0, Status.OK, 0)
    cdef ScanStep scan
    cdef Py_ssize_t begin = out.length, result_limit = usage.result_limit, total = 0
    cdef bytes items
    read_scan_step(step, &scan)
    span = span_of_scan(step.db, &scan, usage)
    items, count, _, more = scan_range(
        keys, span, min(scan.limit_bytes or result_limit, result_limit), scan.flags & ScanFlag.KEYS_ONLY, usage)
    if usage.path != NULL:
        span = scan_span(span.start, span.end, MAX_KEYS_PER_ENTRY + 1, 0, False, True)
        total = scan_range(keys, span, 0, True, usage)[1] if more else count
        usage.keys_read += total
        if total > MAX_KEYS_PER_ENTRY or usage.keys_read > MAX_KEYS_READ_PER_TXN:
            return Status.TOO_MANY_KEYS
        if more and count != scan.limit:
            return Status.TRANSACTION_TOO_LARGE
        result.revision += usage.changed
    out.extend(RESULT_BYTES)
    out.put_u64(result.revision)
    out.put_u32(count)
    out.put_u32(<uint32_t>total)
    out.put(<const uint8_t*>PyBytes_AS_STRING(items), PyBytes_GET_SIZE(items))
    result.payload_len = <uint32_t>(out.length - begin - RESULT_BYTES)
    write_head(&result, out.data + begin)
    return Status.OK


# -- comparisons -------------------------------------------------------------------------------------------------------


cdef bint holds(const Compare* compare, const uint8_t* record, Py_ssize_t nbytes, bint etcd_rules) noexcept nogil:
    """Evaluate a comparison for one key. A missing key (`record` is NULL) has no value, and its numeric fields are 0.
    """
    cdef Py_ssize_t value_len = nbytes - RECORD_HEADER_BYTES
    cdef int order
    cdef uint64_t number = 0
    if compare.what != CompareTarget.VALUE_OF:
        if record != NULL and compare.what == CompareTarget.VERSION_OF:
            number = record_version(record)
        elif record != NULL:
            number = load_u64(record + 8 * (compare.what - CompareTarget.MOD_REVISION_OF))
        if etcd_rules and <int64_t>load_u64(compare.operand) < 0:
            return is_related(compare, 1)
        return holds_for(compare, 0 if etcd_rules and number & TTL_FLAG else number)
    if record == NULL:
        return False
    order = memcmp(record + RECORD_HEADER_BYTES, compare.operand, min(value_len, <Py_ssize_t>compare.operand_len))
    return is_related(compare, order or (value_len > compare.operand_len) - (value_len < compare.operand_len))


cdef inline bint holds_for(const Compare* compare, uint64_t number) noexcept nogil:
    cdef uint64_t wanted = load_u64(compare.operand)
    return is_related(compare, (number > wanted) - (number < wanted))


cdef inline bint is_related(const Compare* compare, int order) noexcept nogil:
    """Return whether the relation holds, given the sign of a three-way comparison with the operand."""
    if compare.relation == Relation.EQUAL:
        return order == 0
    if compare.relation == Relation.NOT_EQUAL:
        return order != 0
    return order < 0 if compare.relation == Relation.LESS else order > 0


cdef int evaluate_compares(
    Keyspace keys, Cursor* cursor, int count, uint8_t db, TxnUsage* usage, bint* succeeded,
) except -1:
    """Read `count` comparisons, and clear `succeeded` unless all of them hold. Return a Status."""
    cdef Compare compare
    cdef int _, status = Status.OK
    for _ in range(count):
        read_compare(cursor, db, &compare)
        if succeeded[0] and status == Status.OK:
            status = evaluate_compare(keys, &compare, usage, succeeded)
    return status


cdef int evaluate_compare(Keyspace keys, const Compare* compare, TxnUsage* usage, bint* succeeded) except -1:
    """Evaluate a comparison for a key, or for every key in a range. An empty range is treated as a missing key."""
    cdef const uint8_t* record = NULL
    cdef Py_ssize_t nbytes = 0
    cdef TableView view
    cdef Key key = keys.internal(compare.db, compare.key, compare.key_len)
    if compare.what == CompareTarget.DELETION_OF:
        succeeded[0] = holds_for(compare, keys.deletions.last(key.at, key.nbytes, keys.revision))
        return Status.OK
    if not compare.is_range:
        if not keys.lookup(key.at, key.nbytes, &record, &nbytes):
            record, nbytes = NULL, 0
        succeeded[0] = holds(compare, record, visible_bytes(record, nbytes), usage.path != NULL)
        return Status.OK
    span = span_of_compare(compare)
    view = open_range(keys, span, usage)
    try:
        return compare_range(keys, Merge(view, view.revision, span.start, span.end, False), compare, usage, succeeded)
    finally:
        keys.close_now(view)


cdef int compare_range(Keyspace keys, Merge found, const Compare* compare, TxnUsage* usage, bint* succeeded) except -1:
    """Compare the records in place. All keys are counted, so that the limits do not depend on the outcome."""
    cdef Py_ssize_t nbytes, count = 0
    cdef bint etcd_rules = usage.path != NULL
    while found.advance():
        count += 1
        if count > MAX_KEYS_PER_ENTRY:
            return Status.TOO_MANY_KEYS
        if succeeded[0]:
            nbytes = visible_bytes(found.record.at, found.record.nbytes)
            succeeded[0] = holds(compare, found.record.at, nbytes, etcd_rules)
            if compare.what == CompareTarget.VALUE_OF:
                usage.compared_bytes += min(nbytes - RECORD_HEADER_BYTES, <Py_ssize_t>compare.operand_len)
                if exceeds_limits(keys, usage):
                    return Status.TRANSACTION_TOO_LARGE
    usage.keys_read += count
    if etcd_rules and usage.keys_read > MAX_KEYS_READ_PER_TXN:
        return Status.TOO_MANY_KEYS
    if usage.is_strict and usage.keys_read > MAX_KEYS_COMPARED_PER_TXN:
        return Status.TRANSACTION_TOO_LARGE
    if not count:
        succeeded[0] = holds(compare, NULL, 0, etcd_rules)
    return Status.OK


# -- ranges ------------------------------------------------------------------------------------------------------------


cdef object span_of_compare(const Compare* compare):
    cdef Py_ssize_t value_bytes = compare.operand_len if compare.what == CompareTarget.VALUE_OF else 0
    return Span(
        internal_start(compare.db, compare.key, compare.key_len),
        internal_end(compare.db, compare.end, compare.end_len),
        False, MAX_KEYS_PER_ENTRY, <Py_ssize_t>MAX_MIB_READ_PER_TXN << 20, RECORD_HEADER_BYTES + value_bytes)


cdef object span_of_scan(uint8_t db, const ScanStep* scan, const TxnUsage* usage):
    return scan_span(
        internal_start(db, scan.start, scan.start_len), internal_end(db, scan.end, scan.end_len),
        scan.limit or MAX_KEYS_PER_ENTRY, min(scan.limit_bytes or usage.result_limit, usage.result_limit),
        scan.flags & ScanFlag.REVERSE, scan.flags & ScanFlag.KEYS_ONLY)


cdef object span_of_delete(const Command* command):
    return Span(
        internal_start(command.db, command.key, command.key_len),
        internal_end(command.db, command.value, command.value_len), False, MAX_KEYS_PER_ENTRY, MAX_BYTES_PER_ENTRY)


cdef int require_span(Keyspace keys, span, TxnUsage* usage) except -1:
    usage.spans += 1
    return keys.require_span(span) if usage.spans <= MAX_CHECKED_SPANS else 0


cdef TableView open_range(Keyspace keys, span, TxnUsage* usage):
    """Open a view for reading a span. Raises WouldBlock if its records are on disk."""
    require_span(keys, span, usage)
    if keys.gaps is None and usage.spans > 1:
        keys.gaps = Gaps()
    return keys.open_now()


cdef tuple scan_range(Keyspace keys, span, Py_ssize_t limit_bytes, bint keys_only, TxnUsage* usage):
    cdef TableView view = open_range(keys, span, usage)
    try:
        return view.scan(span.start, span.end, span.limit, limit_bytes, span.reverse, keys_only)
    finally:
        keys.close_now(view)


cdef int delete_range(Keyspace keys, const Command* command, TxnUsage* usage) except -1:
    cdef Py_ssize_t i
    cdef list found
    span = span_of_delete(command)
    cdef TableView view = open_range(keys, span, usage)
    try:
        found = view.records(span.start, span.end, MAX_KEYS_PER_ENTRY - usage.keys, MAX_BYTES_PER_ENTRY - usage.nbytes)
    finally:
        keys.close_now(view)
    if found is None:
        keys.work += MAX_BYTES_PER_ENTRY        # it may have copied that much
        return Status.TOO_MANY_KEYS
    for i in range(0, len(found), 2):
        keys.remove_found(found[i], found[i + 1], Cause.DELETED)
        usage.keys += 1
        usage.nbytes += PyBytes_GET_SIZE(found[i + 1])
        usage.changed = True
    return Status.OK
