"""Key-range permissions: the ranges that a user may read and write, checked on admission of each request.

The table of operations defines what a request touches, so no operation is named here. A transaction is allowed only if
both of its branches are, and a comparison counts as a read. Permission to use a lease depends on the state, so
`_core/state/lease_access.pyx` checks it when the entry is applied.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport UINT32_MAX, uint8_t, uint16_t

from fastkv._core.codes cimport Opcode
from fastkv._core.cursor cimport Cursor, cursor_init
from fastkv._core.log.command cimport parse_command
from fastkv._core.log.txn_codec cimport (
    Compare, TxnHeader, ScanStep, Step, read_compare, read_get_step, read_txn_header, read_scan_step, read_step,
)
from fastkv._core.operations cimport Argument, Command, Operation, KeyAccess, operation_by_opcode
from fastkv._core.state.memtable cimport compare_keys

from fastkv._core.log.as_user import encode_user, user_id_of


cdef bint contains_range(
    const KeyRange* spans, int count, const uint8_t* start, Py_ssize_t start_len,
    const uint8_t* end, Py_ssize_t end_len,
) noexcept nogil:
    """Return whether one of the ranges contains all of [start, end)."""
    cdef const KeyRange* span
    cdef int i
    for i in range(count):
        span = &spans[i]
        if compare_keys(start, start_len, span.start, span.start_len) < 0:
            continue
        if not span.end_len or (end_len and compare_keys(end, end_len, span.end, span.end_len) <= 0):
            return True
    return False


cdef bint contains_key(const KeyRange* spans, int count, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
    cdef const KeyRange* span
    cdef int i
    for i in range(count):
        span = &spans[i]
        if compare_keys(key, key_len, span.start, span.start_len) >= 0 and (
                not span.end_len or compare_keys(key, key_len, span.end, span.end_len) < 0):
            return True
    return False


cdef int store_ranges(KeyRange* spans, list ranges) except -1:
    """Store merged ranges in `spans` and return their number."""
    cdef bytes start, end
    cdef int count = 0
    if len(ranges) > MAX_RANGES:
        raise ValueError(f"too many key ranges: {len(ranges)}, at most {MAX_RANGES} are supported")
    for start, end in ranges:
        spans[count] = KeyRange(
            <const uint8_t*>PyBytes_AS_STRING(start), <const uint8_t*>PyBytes_AS_STRING(end),
            PyBytes_GET_SIZE(start), PyBytes_GET_SIZE(end))
        count += 1
    return count


cdef list merge_ranges(ranges):
    """Merge overlapping and adjacent ranges, so that a range granted in two parts is granted as a whole."""
    cdef list merged = []
    cdef bytes start, end, run_start = None, run_end = None
    for start, end in sorted(ranges):
        if run_start is None or (run_end and start > run_end):
            if run_start is not None:
                merged.append((run_start, run_end))
            run_start, run_end = start, end
        elif run_end and (not end or end > run_end):
            run_end = end
    if run_start is not None:
        merged.append((run_start, run_end))
    return merged


cdef class Grants:
    """A user's permissions, initially empty. `replace` takes effect on every connection that shares this object."""

    def __init__(self, str name not None=""):
        self.user_id = user_id_of(name)
        self.replace((), ())

    def replace(self, reads, writes):
        """Replace the (start, end) ranges; an empty end is unbounded. Raises ValueError if there are too many."""
        cdef tuple merged_ranges = (merge_ranges(reads), merge_ranges(writes))
        if max(map(len, merged_ranges)) > MAX_RANGES:
            raise ValueError(f"at most {MAX_RANGES} separate key ranges can be granted to one user")
        self.read_count = store_ranges(self.reads, merged_ranges[0])
        self.write_count = store_ranges(self.writes, merged_ranges[1])
        self.merged_ranges = merged_ranges
        self.user = encode_user(self.user_id, merged_ranges[1])

    def covers(self, int access, bytes start not None, bytes end not None):
        """Return whether `access` (`KeyAccess` flags) is allowed for every key in [start, end)."""
        cdef Denial denial
        return self.allow_range(
            access, <const uint8_t*>PyBytes_AS_STRING(start), PyBytes_GET_SIZE(start),
            <const uint8_t*>PyBytes_AS_STRING(end), PyBytes_GET_SIZE(end), &denial)

    cdef bint may_read(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        return contains_key(self.reads, self.read_count, key, key_len)

    cdef bint allow_key(self, int access, const uint8_t* key, Py_ssize_t key_len, Denial* denial) noexcept nogil:
        cdef int missing = 0
        if access & KeyAccess.READS and not contains_key(self.reads, self.read_count, key, key_len):
            missing |= <int>KeyAccess.READS
        if access & KeyAccess.WRITES and not contains_key(self.writes, self.write_count, key, key_len):
            missing |= <int>KeyAccess.WRITES
        if missing:
            denial[0] = Denial(KeyRange(key, NULL, key_len, 0), False, missing)
        return not missing

    cdef bint allow_range(
        self, int access, const uint8_t* start, Py_ssize_t start_len, const uint8_t* end, Py_ssize_t end_len,
        Denial* denial,
    ) noexcept nogil:
        cdef int missing = 0
        if access & KeyAccess.READS and not contains_range(self.reads, self.read_count, start, start_len, end, end_len):
            missing |= <int>KeyAccess.READS
        if access & KeyAccess.WRITES and not contains_range(
                self.writes, self.write_count, start, start_len, end, end_len):
            missing |= <int>KeyAccess.WRITES
        if missing:
            denial[0] = Denial(KeyRange(start, end, start_len, end_len), True, missing)
        return not missing

    cdef bint allow(self, const Operation* operation, const Command* command, Denial* denial) noexcept nogil:
        if operation.argument == Argument.STEPS:
            return self.allow_steps(command.value, command.value_len, denial)
        if operation.argument == Argument.RANGE_END:
            return self.allow_range(
                operation.access, command.key, command.key_len, command.value, command.value_len, denial)
        if operation.argument == Argument.LEASE_REQUEST:
            return self.write_count > 0
        return self.allow_key(operation.access, command.key, command.key_len, denial)

    cdef bint allow_steps(self, const uint8_t* at, size_t nbytes, Denial* denial) noexcept nogil:
        cdef const Operation* operation
        cdef const uint8_t* key = NULL
        cdef uint16_t key_len = 0
        cdef Cursor cursor
        cdef TxnHeader txn_header
        cdef Compare compare
        cdef ScanStep scan
        cdef Step step
        cdef Command command
        cdef int _
        cdef bint allowed = True
        cursor_init(&cursor, at, nbytes)
        read_txn_header(&cursor, &txn_header)
        for _ in range(txn_header.compares):
            read_compare(&cursor, &compare)
            if compare.is_range:
                allowed = self.allow_range(
                    KeyAccess.READS, compare.key, compare.key_len, compare.end, compare.end_len, denial)
            else:
                allowed = self.allow_key(KeyAccess.READS, compare.key, compare.key_len, denial)
            if not allowed:
                return False
        for _ in range(txn_header.then + <int>txn_header.otherwise):
            read_step(&cursor, &step)
            operation = operation_by_opcode(step.opcode)
            if step.opcode == Opcode.GET:
                read_get_step(&step, &key, &key_len)
                allowed = self.allow_key(KeyAccess.READS, key, key_len, denial)
            elif operation == NULL:
                read_scan_step(&step, &scan)
                allowed = self.allow_range(KeyAccess.READS, scan.start, scan.start_len, scan.end, scan.end_len, denial)
            else:
                parse_command(operation, step.body, step.nbytes, UINT32_MAX, &command)
                if operation.argument == Argument.STEPS:
                    allowed = self.allow_steps(command.value, command.value_len, denial)
                elif operation.argument == Argument.RANGE_END:
                    allowed = self.allow_range(
                        operation.access, command.key, command.key_len, command.value, command.value_len, denial)
                else:
                    allowed = self.allow_key(operation.access, command.key, command.key_len, denial)
            if not allowed:
                return False
        return True
