"""Transaction execution: evaluate the comparisons, then run the steps in order. Each step sees the earlier ones.

The payload is `u8 whether all comparisons succeeded | 7 × u8 0 | results`, with one result per executed step, encoded
as in `result.pxd`. The payload of a GET step is the key's record, that of a SCAN step is a page in wire format, and
that of a nested transaction has this same format.

If a step fails, the earlier steps are rolled back using the history.

With TXN_ETCD_RULES, the comparisons of nested transactions are also evaluated before any step. They compare signed
numbers, and a key with its own TTL has lease 0. Each result has the revision of the state after its step. A page has
`u32 number of keys in the whole range` after its count, and is never shorter than requested.

A transaction may use the memory and the work that the cluster's limits allow (`_core/limits.pyx`). Both are counted
from the replicated state alone. A cluster without such limits counts keys instead.
"""

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport (
    CommandFlag, CompareTarget, FrameFlag, Kind, MAX_BYTES_PER_ENTRY, MAX_KEYS_PER_ENTRY, MAX_KEYS_READ_PER_TXN,
    MAX_TXN_RESULT_BYTES, OLD_TXN_RESULT_BYTES, Opcode, RECORD_HEADER_BYTES, RESULT_BYTES, Relation, ScanFlag, Status,
    TXN_ETCD_RULES,
)
from fastkv._core.cursor cimport Cursor, cursor_init, load_u64, store_u32, store_u64
from fastkv._core.internal_key cimport Key, KeyBuffer, key_bytes, to_internal, to_internal_end, to_user
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.limits cimport KEY_WORK, Limit, WORK_PER_MS, change_memory, dirty_memory
from fastkv._core.log.command cimport node_flags
from fastkv._core.log.txn_codec cimport (
    Compare, ScanStep, Step, TxnHeader, read_command_step, read_compare, read_get_step, read_scan_step, read_step,
    read_txn_header,
)
from fastkv._core.operations cimport Command, Operation, operation_by_kind
from fastkv._core.record cimport record_version, visible_bytes
from fastkv._core.state.changes.history cimport Cause
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.result cimport Result, write_result
from fastkv._core.state.shards.command_slots cimport is_served
from fastkv._core.state.shards.slots cimport hash_slot
from fastkv._core.state.views.range_walk cimport CHUNK_KEYS, RangeWalk, first_chunk
from fastkv._core.state.views.read_view cimport Gaps, Merge, encode_item
from fastkv._core.unix_time cimport ITEM_HEADER_BYTES, shift_record

from fastkv._core.state.keyspace import scan_span
from fastkv._core.state.store.store_lookup import Span, WouldBlock

cdef enum:
    MAX_QUEUED_SPANS = 256          # each check walks a chunk; further ranges are fetched one at a time
    UNLIMITED = 0x7FFF_FFFF
    NESTED_TXN_BYTES = 20           # at least: the headers of its step, its command and itself
    SHORT_PATH = 4096


cdef bytes internal_start(uint8_t db, const uint8_t* at, Py_ssize_t nbytes):
    cdef KeyBuffer buffer
    return key_bytes(to_internal(db, at, nbytes, &buffer))


cdef bytes internal_end(uint8_t db, const uint8_t* at, Py_ssize_t nbytes):
    cdef KeyBuffer buffer
    return key_bytes(to_internal_end(db, at, nbytes, &buffer))


def read_txn(Keyspace keys not None, bytes steps not None, bint blocking=True, uint8_t db=0, bint may_restart=False):
    """Execute a read-only transaction, and return (status, payload). For a limit, the payload is `keys.refusal`.

    May raise WouldBlock unless `blocking`, and TooLong if `may_restart`.
    """
    cdef Result result = Result(0, NULL, 0, Status.OK, 0)
    cdef Command txn
    txn.value, txn.value_len, txn.db = <const uint8_t*>PyBytes_AS_STRING(steps), <uint32_t>len(steps), db
    txn.flags = node_flags(Kind.ENTRY_TXN)
    keys.changed_keys = keys.written_bytes = keys.replaced_bytes = 0
    keys.blocking, keys.may_restart = blocking, may_restart
    keys.begin_slice()
    try:
        if keys.slots is not None and not is_served(keys, operation_by_kind(Kind.ENTRY_TXN), &txn, &result):
            return result.status, key_bytes(Key(result.payload, result.payload_len))
        if apply_txn(keys, &txn, keys.txn_payload, &result):
            raise AssertionError("a read-only transaction modified the state")
    finally:
        keys.blocking, keys.may_restart = True, False
    if result.status != Status.OK:
        return result.status, (<const char*>keys.refusal)[:sizeof(keys.refusal)] if keys.limits.is_agreed else b""
    return result.status, keys.txn_payload.take()


cdef int apply_txn(Keyspace keys, const Command* txn, WriteBuffer out, Result* result) except -1:
    cdef TxnUsage usage = new_usage()
    cdef uint8_t[SHORT_PATH] short_path
    cdef uint8_t* path = short_path
    cdef bytearray long_path
    cdef int status = Status.OK
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cursor_init(&cursor, txn.value, txn.value_len)
    read_txn_header(&cursor, &txn_header)
    usage.is_txn = True
    keys.refusal[0] = keys.refusal[1] = keys.refusal[2] = 0     # it may become part of a saved result
    usage.result_limit = MAX_TXN_RESULT_BYTES if txn.flags & CommandFlag.LARGE_RESULTS else OLD_TXN_RESULT_BYTES
    if keys.limits.is_agreed:
        usage.result_limit, usage.store_bytes = keys.limits.entry_bytes, keys.store_bytes()
    out.clear()
    try:
        if txn_header.flags & TXN_ETCD_RULES:
            if txn.value_len // NESTED_TXN_BYTES >= SHORT_PATH:
                long_path = bytearray(txn.value_len // NESTED_TXN_BYTES + 1)
                path = long_path
            usage.path = path
            status = choose_path(keys, txn, &usage)
            usage.path = path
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
    if status != Status.OK:
        if usage.changed:
            keys.rollback()
        keys.deleted_ranges.pending.clear()
        result.status, result.revision = status, keys.revision
        return 0
    result.payload, result.payload_len = out.data, <uint32_t>out.length
    result.revision = keys.revision + usage.changed
    return usage.changed


cdef bint exceeds_limits(Keyspace keys, const TxnUsage* usage, Py_ssize_t result_bytes) noexcept:
    """Return whether a transaction has used too much. The keys of a deleted range share their pages."""
    cdef int64_t memory_bytes = change_memory(keys.changed_keys, keys.written_bytes + result_bytes) + dirty_memory(
        &keys.limits, keys.changed_keys - usage.keys, usage.store_bytes)
    if not keys.limits.is_agreed:
        return result_bytes > usage.result_limit
    return (
        keys.exceeds(Limit.ENTRY_SIZE, result_bytes) or keys.exceeds(Limit.REQUEST_MEMORY, memory_bytes)
        or exceeds_duration(keys, usage, 0, 0))


cdef inline bint exceeds_duration(Keyspace keys, const TxnUsage* usage, int64_t more_keys, int64_t more_bytes) noexcept:
    cdef int64_t work = KEY_WORK * (usage.keys_read + keys.changed_keys + more_keys)
    work += usage.compared_bytes + keys.replaced_bytes + more_bytes
    return keys.exceeds(Limit.REQUEST_DURATION, (work + WORK_PER_MS - 1) // WORK_PER_MS)


cdef int queue_txn_reads(Keyspace keys, const Command* txn, TxnUsage* usage) except -1:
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
    for _ in range(txn_header.then + txn_header.otherwise):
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
    cdef Key key
    keys.spend(KEY_WORK // 2)
    key = keys.internal(db, at, nbytes)
    return keys.queue_if_cold(key.at, key.nbytes)


cdef int queue_span(Keyspace keys, span, TxnUsage* usage) except -1:
    usage.spans += 1
    if usage.spans <= MAX_QUEUED_SPANS and keys.store_is_warm is not None and not keys.store_is_warm(first_chunk(span)):
        keys.fetch_queue.append(first_chunk(span))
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
    for i in range(txn_header.then + txn_header.otherwise):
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
    cdef Py_ssize_t before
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
    for i in range(txn_header.then + txn_header.otherwise):
        read_step(&cursor, txn.db, &step)
        if succeeded == (i < txn_header.then):
            before = out.length
            status = run_step(keys, &step, out, usage)
            if status == Status.OK and exceeds_limits(keys, usage, out.length):
                status = Status.TRANSACTION_TOO_LARGE
            if status != Status.OK:
                return status
            keys.spend(KEY_WORK + step.nbytes + out.length - before)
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
        if keys.read_keys is not None and keys.may_restart:     # otherwise every node would count it
            keys.read_keys.add(internal)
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
        elif keys.apply_command(operation, &command, &result, True):
            usage.changed = True
            if keys.gaps is not None and result.flags & FrameFlag.CREATED:
                keys.gaps.exclude(internal_start(command.db, command.key, command.key_len))
        elif result.status != Status.OK and result.status != Status.KEY_NOT_FOUND:
            return result.status
    if usage.path != NULL:
        result.revision = keys.revision + usage.changed
    write_result(&result, out.extend(RESULT_BYTES + <Py_ssize_t>result.payload_len))
    if step.opcode == Opcode.GET and result.payload_len:
        shift_record(out.data + out.length - result.payload_len, keys.leases.offset_ms)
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
    cdef Py_ssize_t begin = out.length, items_at, record_at, count = 0, total = 0, limit, limit_bytes
    cdef bint more = False
    cdef RangeWalk walk
    cdef int status
    read_scan_step(step, &scan)
    span = span_of_scan(step.db, &scan, usage)
    limit = UNLIMITED if keys.limits.is_agreed and usage.path != NULL and not scan.limit else span.limit
    limit_bytes = min(scan.limit_bytes or usage.result_limit, usage.result_limit)
    out.extend(RESULT_BYTES + 16)
    items_at, walk = out.length, open_range(keys, span, usage)
    try:
        while not more and walk.advance():
            more = count == limit or out.length - items_at >= limit_bytes
            if not more:
                record_at = out.length + ITEM_HEADER_BYTES
                encode_item(out, walk.found.key, walk.found.record, scan.flags & ScanFlag.KEYS_ONLY)
                shift_record(out.data + record_at, keys.leases.offset_ms)
                count += 1
    finally:
        walk.close()
    if usage.path != NULL:
        total = count
        status = count_range(keys, span, usage, &total) if more else count_read(keys, usage, total)
        if status != Status.OK:
            return status
        if more and count != scan.limit:
            keys.exceeds(Limit.ENTRY_SIZE, out.length)
            return Status.TRANSACTION_TOO_LARGE
        result.revision += usage.changed
    elif keys.limits.is_agreed:
        usage.keys_read += count
    store_u64(out.data + items_at - 16, result.revision)
    store_u32(out.data + items_at - 8, <uint32_t>count)
    store_u32(out.data + items_at - 4, <uint32_t>total)
    result.payload_len = <uint32_t>(out.length - begin - RESULT_BYTES)
    write_head(&result, out.data + begin)
    return Status.OK


cdef int count_range(Keyspace keys, span, TxnUsage* usage, Py_ssize_t* total) except -1:
    """Count the keys of a whole range, and return a Status."""
    cdef RangeWalk walk = open_range(keys, headers_of(span), usage)
    total[0] = 0
    try:
        while not has_too_many(keys, usage, total[0]) and walk.advance():
            total[0] += 1
    finally:
        walk.close()
    return count_read(keys, usage, total[0])


cdef inline bint has_too_many(Keyspace keys, const TxnUsage* usage, Py_ssize_t count) noexcept:
    """Return whether a range with this many keys cannot be read."""
    return exceeds_duration(keys, usage, count, 0) if keys.limits.is_agreed else count > MAX_KEYS_PER_ENTRY


cdef int count_read(Keyspace keys, TxnUsage* usage, Py_ssize_t count) noexcept:
    """Count the keys of a range that was read, and return a Status."""
    if has_too_many(keys, usage, count):
        return Status.TOO_MANY_KEYS
    usage.keys_read += count
    if usage.path != NULL and not keys.limits.is_agreed and usage.keys_read > MAX_KEYS_READ_PER_TXN:
        return Status.TOO_MANY_KEYS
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
            keys.spend(KEY_WORK + compare.operand_len)
    return status


cdef int evaluate_compare(Keyspace keys, const Compare* compare, TxnUsage* usage, bint* succeeded) except -1:
    """Evaluate a comparison for a key, or for every key in a range. An empty range is treated as a missing key."""
    cdef const uint8_t* record = NULL
    cdef Py_ssize_t nbytes = 0
    cdef RangeWalk walk
    cdef Key key = keys.internal(compare.db, compare.key, compare.key_len)
    if compare.what == CompareTarget.DELETION_OF:
        succeeded[0] = holds_for(compare, keys.deletions.last(key.at, key.nbytes, keys.revision))
        return Status.OK
    if not compare.is_range:
        if not keys.lookup(key.at, key.nbytes, &record, &nbytes):
            record, nbytes = NULL, 0
        succeeded[0] = holds(compare, record, visible_bytes(record, nbytes), usage.path != NULL)
        return Status.OK
    walk = open_range(keys, span_of_compare(compare), usage)
    try:
        return compare_range(keys, walk, compare, usage, succeeded)
    finally:
        walk.close()


cdef int compare_range(
    Keyspace keys, RangeWalk walk, const Compare* compare, TxnUsage* usage, bint* succeeded,
) except -1:
    """Compare the records in place. All keys are counted, so that the limits do not depend on the outcome."""
    cdef Merge found = walk.found
    cdef Py_ssize_t nbytes, count = 0
    cdef bint etcd_rules = usage.path != NULL
    while not has_too_many(keys, usage, count) and walk.advance():
        count += 1
        if succeeded[0]:
            nbytes = visible_bytes(found.record.at, found.record.nbytes)
            succeeded[0] = holds(compare, found.record.at, nbytes, etcd_rules)
            if compare.what == CompareTarget.VALUE_OF:
                nbytes = min(nbytes - RECORD_HEADER_BYTES, <Py_ssize_t>compare.operand_len)
                usage.compared_bytes += nbytes
                keys.work += nbytes
    if not count:
        succeeded[0] = holds(compare, NULL, 0, etcd_rules)
    return count_read(keys, usage, count)


# -- ranges ------------------------------------------------------------------------------------------------------------


cdef object span_of_compare(const Compare* compare):
    cdef Py_ssize_t value_bytes = compare.operand_len if compare.what == CompareTarget.VALUE_OF else 0
    return Span(
        internal_start(compare.db, compare.key, compare.key_len),
        internal_end(compare.db, compare.end, compare.end_len),
        False, UNLIMITED, UNLIMITED, RECORD_HEADER_BYTES + value_bytes)


cdef object span_of_scan(uint8_t db, const ScanStep* scan, const TxnUsage* usage):
    return scan_span(
        internal_start(db, scan.start, scan.start_len), internal_end(db, scan.end, scan.end_len),
        scan.limit or MAX_KEYS_PER_ENTRY, min(scan.limit_bytes or usage.result_limit, usage.result_limit),
        scan.flags & ScanFlag.REVERSE, scan.flags & ScanFlag.KEYS_ONLY)


cdef object span_of_delete(const Command* command):
    return Span(
        internal_start(command.db, command.key, command.key_len),
        internal_end(command.db, command.value, command.value_len), False, UNLIMITED, UNLIMITED)


cdef object headers_of(span):
    return Span(span.start, span.end, False, UNLIMITED, UNLIMITED, RECORD_HEADER_BYTES)


cdef RangeWalk open_range(Keyspace keys, span, TxnUsage* usage):
    usage.spans += 1
    if keys.gaps is None and usage.spans > 1 and usage.is_txn:
        keys.gaps = Gaps()
    return RangeWalk(keys, span)


cdef int delete_range(Keyspace keys, const Command* command, TxnUsage* usage) except -1:
    cdef RangeWalk walk
    cdef bint blocking = keys.blocking
    span = span_of_delete(command)
    if not may_delete(keys, span, usage):
        return Status.TOO_MANY_KEYS
    walk = open_range(keys, span, usage)
    try:
        keys.blocking = keys.blocking or not usage.is_txn       # only a transaction rolls back on WouldBlock
        while delete_chunk(keys, walk, usage):
            continue
    finally:
        keys.blocking = blocking
        walk.close()
    if keys.has_private_records():
        keys.deleted_ranges.pending.append((span.start, span.end))
    return Status.OK


cdef bint may_delete(Keyspace keys, span, TxnUsage* usage) except -1:
    """Measure a range first: a rollback would leave all its keys in the memtable, and the disk may be full."""
    cdef RangeWalk walk = open_range(keys, headers_of(span), usage)
    cdef int64_t count = 0, nbytes = 0, names_bytes = 0
    try:
        while walk.advance():
            count += 1
            nbytes += walk.found.record.nbytes
            names_bytes += len(walk.found.key)
            if not keys.limits.is_agreed and (
                usage.keys + count > MAX_KEYS_PER_ENTRY or count > 1 and usage.nbytes + nbytes > MAX_BYTES_PER_ENTRY
            ):
                return False
            if exceeds_duration(keys, usage, count, nbytes) or keys.exceeds(
                    Limit.REQUEST_MEMORY, change_memory(keys.changed_keys + count, keys.written_bytes + names_bytes)):
                return False
    finally:
        walk.close()
    return True


cdef bint delete_chunk(Keyspace keys, RangeWalk walk, TxnUsage* usage) except -1:
    """Delete the keys of the next chunk, and return whether more may follow."""
    cdef Key[CHUNK_KEYS] records
    cdef list names = [], borrowed = []
    cdef Py_ssize_t i
    cdef bint more = False
    while not more and walk.advance():
        records[len(names)] = walk.found.record
        names.append(walk.found.key)
        borrowed.append(walk.found.borrowed)
        more = walk.ends_chunk()
    for i in range(len(names)):
        usage.keys += 1
        if keys.slots is not None:
            usage.foreign_keys += not keys.slots.has(hash_slot(to_user(<bytes>names[i], len(names[i]))))
        usage.nbytes += records[i].nbytes
        usage.changed = True
        keys.remove_found(names[i], records[i], Cause.DELETED)
    return more
