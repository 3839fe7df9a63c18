"""Key-range permissions: the ranges that a user may read and write, checked on admission of each request.

The table of operations defines what a request touches, so no operation is named here. A transaction is allowed only if
both of its branches are, and a comparison counts as a read. Permission to use a lease depends on the state, so
`_core/state/lease_access.pyx` checks it when the entry is applied.

Ranges in PRIVATE_DB, whose keys no request can name, grant pub/sub channels. So do the keys of database 0.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t

from fastkv._core.codes cimport Opcode, PRIVATE_DB
from fastkv._core.cursor cimport Cursor, cursor_init, read_span, read_u16
from fastkv._core.internal_key cimport Key, KeyBuffer, compare_keys, to_internal, to_internal_end
from fastkv._core.log.txn_codec cimport (
    Compare, ScanStep, Step, TxnHeader, read_command_step, read_compare, read_get_step, read_scan_step, read_step,
    read_txn_header,
)
from fastkv._core.operations cimport Argument, Command, KeyAccess, Operation

from fastkv._core.internal_key import internal_range
from fastkv._core.log.as_user import encode_user, user_id_of


cdef bint contains_range(const KeyRange* spans, int count, Key start, Key end) noexcept nogil:
    """Return whether one of the ranges contains all of [start, end)."""
    cdef const KeyRange* span
    cdef int i
    for i in range(count):
        span = &spans[i]
        if compare_keys(start.at, start.nbytes, span.start, span.start_len) < 0:
            continue
        if not span.end_len or (end.nbytes and compare_keys(end.at, end.nbytes, span.end, span.end_len) <= 0):
            return True
    return False


cdef bint contains_key(const KeyRange* spans, int count, Key key) noexcept nogil:
    cdef const KeyRange* span
    cdef int i
    for i in range(count):
        span = &spans[i]
        if compare_keys(key.at, key.nbytes, span.start, span.start_len) >= 0 and (
                not span.end_len or compare_keys(key.at, key.nbytes, span.end, span.end_len) < 0):
            return True
    return False


cdef bint has_only_channels(const KeyRange* span) noexcept nogil:
    cdef KeyBuffer buffer
    cdef Key first = to_internal(PRIVATE_DB, NULL, 0, &buffer)
    return compare_keys(span.start, span.start_len, first.at, first.nbytes) >= 0


cdef tuple internal_grant(tuple granted):
    """Return the internal range of a granted range; see `Grants.replace`."""
    if len(granted) == 3:
        return internal_range(granted[2], granted[0], granted[1])
    return internal_range(0, *granted) if any(granted) else granted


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
    for start, end in sorted([internal_grant(tuple(granted)) for granted in ranges]):
        if run_start is None or (run_end and start > run_end):
            if run_start is not None:
                merged.append((run_start, run_end))
            run_start, run_end = start, end
        elif run_end and (not end or end > run_end):
            run_end = end
    if run_start is not None:
        merged.append((run_start, run_end))
    return merged


cdef bytes encode_ranges(list ranges):
    """Encode `u16 count`, and then each bound with a u16 length."""
    cdef list bounds = [len(bound).to_bytes(2, "little") + bound for span in ranges for bound in span]
    return len(ranges).to_bytes(2, "little") + b"".join(bounds)


cdef list read_ranges(Cursor* cursor):
    cdef uint16_t count = 0, nbytes = 0
    cdef const uint8_t* bound = NULL
    cdef list bounds = []
    if read_u16(cursor, &count) < 0:
        raise ValueError("invalid permissions: truncated count of ranges")
    while len(bounds) < 2 * count:
        if read_u16(cursor, &nbytes) < 0 or read_span(cursor, nbytes, &bound) < 0:
            raise ValueError("invalid permissions: truncated range")
        bounds.append((<const char*>bound)[:nbytes])
    return list(zip(bounds[::2], bounds[1::2]))


cdef Grants decode_grants(bytes encoded):
    cdef Grants grants = Grants()
    cdef Cursor cursor
    cursor_init(&cursor, <const uint8_t*><char*>encoded, len(encoded))
    reads = read_ranges(&cursor)
    grants.store((reads, read_ranges(&cursor)))
    return grants


cdef class Grants:
    """A user's permissions, initially empty. `replace` takes effect on every connection that shares this object."""

    def __init__(self, str name not None=""):
        self.user_id = user_id_of(name)
        self.replace((), ())

    def replace(self, reads, writes):
        """Replace the ranges. Raises ValueError if there are too many.

        A range is (start, end, db), and an empty end is unbounded. Without `db` it is in database 0, except that the
        range of all keys then covers every database.
        """
        cdef tuple merged_ranges = (merge_ranges(reads), merge_ranges(writes))
        if max(map(len, merged_ranges)) > MAX_RANGES:
            raise ValueError(f"at most {MAX_RANGES} separate key ranges can be granted to one user")
        self.store(merged_ranges)

    cdef int store(self, tuple merged_ranges) except -1:
        self.read_count = store_ranges(self.reads, merged_ranges[0])
        self.write_count = store_ranges(self.writes, merged_ranges[1])
        self.merged_ranges = merged_ranges
        self.user = encode_user(self.user_id, merged_ranges[1])
        self.encoded = b"".join([encode_ranges(ranges) for ranges in merged_ranges])
        return 0

    def covers(self, int access, bytes start not None, bytes end not None, uint8_t db=0):
        """Return whether `access` (`KeyAccess` flags) is allowed for every key in [start, end) of a database."""
        cdef Denial denial
        cdef KeyRange keys = KeyRange(<const uint8_t*><char*>start, <const uint8_t*><char*>end, len(start), len(end))
        return self.allow_range(access, db, keys, &denial)

    def covers_channels(self, int access, bytes start not None, bytes end not None):
        """Return whether the user may subscribe (READS) or publish (WRITES) to every channel in [start, end)."""
        return self.covers(access, start, end, 0) or self.covers(access, start, end, PRIVATE_DB)

    def covers_everything(self, int access):
        """Return whether `access` is allowed for all keys of all databases."""
        cdef Key unbounded = Key(<const uint8_t*>b"", 0)
        return (
            (not access & KeyAccess.READS or contains_range(self.reads, self.read_count, unbounded, unbounded))
            and (not access & KeyAccess.WRITES or contains_range(self.writes, self.write_count, unbounded, unbounded)))

    cdef bint may_read(self, uint8_t db, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef KeyBuffer buffer
        return contains_key(self.reads, self.read_count, to_internal(db, key, key_len, &buffer))

    cdef bint allow_key(
        self, int access, uint8_t db, const uint8_t* key, Py_ssize_t key_len, Denial* denial,
    ) noexcept nogil:
        cdef KeyBuffer buffer
        cdef Key internal = to_internal(db, key, key_len, &buffer)
        cdef int missing = 0
        if access & KeyAccess.READS and not contains_key(self.reads, self.read_count, internal):
            missing |= <int>KeyAccess.READS
        if access & KeyAccess.WRITES and not contains_key(self.writes, self.write_count, internal):
            missing |= <int>KeyAccess.WRITES
        if missing:
            denial[0] = Denial(KeyRange(key, NULL, key_len, 0), db, False, missing)
        return not missing

    cdef bint allow_range(self, int access, uint8_t db, KeyRange keys, Denial* denial) noexcept nogil:
        cdef KeyBuffer start_buffer, end_buffer
        cdef Key start = to_internal(db, keys.start, keys.start_len, &start_buffer)
        cdef Key end = to_internal_end(db, keys.end, keys.end_len, &end_buffer)
        cdef int missing = 0
        if access & KeyAccess.READS and not contains_range(self.reads, self.read_count, start, end):
            missing |= <int>KeyAccess.READS
        if access & KeyAccess.WRITES and not contains_range(self.writes, self.write_count, start, end):
            missing |= <int>KeyAccess.WRITES
        if missing:
            denial[0] = Denial(keys, db, True, missing)
        return not missing

    cdef bint allow(self, const Operation* operation, const Command* command, Denial* denial) noexcept nogil:
        if operation.argument == Argument.STEPS:
            return self.allow_steps(command, denial)
        if operation.argument == Argument.RANGE_END:
            return self.allow_range(
                operation.access, command.db, KeyRange(command.key, command.value, command.key_len, command.value_len),
                denial)
        if operation.argument == Argument.LEASE_REQUEST:
            return self.write_count > 0 and not has_only_channels(&self.writes[0])      # the ranges are sorted
        if operation.argument == Argument.REVISION:         # all keys of database 0; no key is empty
            return self.allow_range(operation.access, 0, KeyRange(<const uint8_t*>b"\0", NULL, 1, 0), denial)
        return self.allow_key(operation.access, command.db, command.key, command.key_len, denial)

    cdef bint allow_steps(self, const Command* txn, Denial* denial) noexcept nogil:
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
        cursor_init(&cursor, txn.value, txn.value_len)
        read_txn_header(&cursor, &txn_header)
        for _ in range(txn_header.compares):
            read_compare(&cursor, txn.db, &compare)
            if compare.is_range:
                allowed = self.allow_range(
                    KeyAccess.READS, compare.db, KeyRange(compare.key, compare.end, compare.key_len, compare.end_len),
                    denial)
            else:
                allowed = self.allow_key(KeyAccess.READS, compare.db, compare.key, compare.key_len, denial)
            if not allowed:
                return False
        for _ in range(txn_header.then + txn_header.otherwise):
            read_step(&cursor, txn.db, &step)
            if step.opcode == Opcode.GET:
                read_get_step(&step, &key, &key_len)
                allowed = self.allow_key(KeyAccess.READS, step.db, key, key_len, denial)
            elif step.opcode == Opcode.SCAN:
                read_scan_step(&step, &scan)
                allowed = self.allow_range(
                    KeyAccess.READS, step.db, KeyRange(scan.start, scan.end, scan.start_len, scan.end_len), denial)
            else:
                allowed = self.allow(read_command_step(&step, &command), &command, denial)
            if not allowed:
                return False
        return True
