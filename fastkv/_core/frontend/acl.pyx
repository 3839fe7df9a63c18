"""Key-range permissions: the ranges that a user may read and write, checked on admission of each request.

The table of operations defines what a request touches, so no operation is named here. A transaction is allowed only if
both of its branches are, and a comparison counts as a read. Permission to use a lease depends on the state, so
`_core/state/lease_access.pyx` checks it when the entry is applied.

A request that another node checks carries its user's ranges. If they do not fit inline, or if the user has command
rules, it only names the user, and that node looks them up in the replicated state (docs/adr/0123).
"""

from libc.stdint cimport uint8_t, uint16_t
from libc.string cimport memcmp

from fastkv._core.codes cimport Opcode
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u16, load_u64, read_span, read_u16
from fastkv._core.frontend.command_rules cimport CommandRules
from fastkv._core.internal_key cimport Key
from fastkv._core.key_set cimport KeySet
from fastkv._core.log.txn_codec cimport (
    Compare, ScanStep, Step, TxnHeader, read_command_step, read_compare, read_get_step, read_scan_step, read_step,
    read_txn_header,
)
from fastkv._core.operations cimport Argument, Command, Equivalent, KeyAccess, Operation
from fastkv._core.state.auth_state cimport AuthState

from fastkv._core.log.as_user import encode_user, user_id_of

cdef enum:
    NAMES_USER = 0xFFFF         # in place of the number of ranges; a u64 user id follows
    NAMED_USER_BYTES = 10

cdef bytes EXPLICIT_CHANNELS = b"\1"    # follows the ranges; a node of 0.6 ignores it, and omits the implied channels


cdef bytes encode_ranges(list ranges):
    """Encode `u16 count`, and then each bound with a u16 length."""
    cdef list bounds = [len(bound).to_bytes(2, "little") + bound for span in ranges for bound in span]
    return len(ranges).to_bytes(2, "little") + b"".join(bounds)


cdef KeySet read_ranges(Cursor* cursor):
    cdef uint16_t count = 0, nbytes = 0
    cdef const uint8_t* bound = NULL
    cdef list bounds = []
    cdef KeySet keys = KeySet.__new__(KeySet)
    if read_u16(cursor, &count) < 0:
        raise ValueError("invalid permissions: truncated count of ranges")
    while len(bounds) < 2 * count:
        if read_u16(cursor, &nbytes) < 0 or read_span(cursor, nbytes, &bound) < 0:
            raise ValueError("invalid permissions: truncated range")
        bounds.append((<const char*>bound)[:nbytes])
    keys.store(list(zip(bounds[::2], bounds[1::2])), [])
    return keys


cdef Grants decode_grants(bytes encoded):
    cdef Grants grants = Grants()
    cdef Cursor cursor
    cursor_init(&cursor, <const uint8_t*><char*>encoded, len(encoded))
    grants.reads = read_ranges(&cursor)
    grants.writes = read_ranges(&cursor)
    if not cursor_left(&cursor):
        grants.reads, grants.writes = grants.reads.with_implied_channels(), grants.writes.with_implied_channels()
    return grants


cdef Grants look_up_grants(const uint8_t* encoded, Py_ssize_t nbytes, AuthState auth, resolve_rules):
    cdef Grants grants
    if nbytes != NAMED_USER_BYTES or load_u16(encoded) != NAMES_USER:
        return None
    grants = Grants.__new__(Grants)
    grants.reads, grants.writes, rules = auth.permissions_of(load_u64(encoded + 2))
    grants.commands = resolve_rules(rules) if rules else None
    return grants


cdef inline bint is_one_key(KeyRange keys) noexcept nogil:
    if keys.end_len != keys.start_len + 1 or keys.end[keys.start_len]:
        return False
    return not memcmp(keys.start, keys.end, keys.start_len)


cdef int equivalents_of_read(KeyRange keys) noexcept nogil:
    return Equivalent.AS_GET if is_one_key(keys) else <int>Equivalent.AS_GET | <int>Equivalent.AS_SCAN


cdef int equivalents_of_deletion(KeyRange keys) noexcept nogil:
    """Two ranges could cover a database, so each one that is not within a prefix counts as a flush."""
    if is_one_key(keys):
        return Equivalent.AS_DEL
    if not keys.start_len or keys.end_len > 0 and keys.end[0] > keys.start[0] + (keys.end_len == 1):
        return Equivalent.AS_FLUSHDB
    if not keys.end_len and keys.start[0] != 0xFF:
        return Equivalent.AS_FLUSHDB
    return <int>Equivalent.AS_SCAN | <int>Equivalent.AS_DEL


cdef inline bint allow_as(Grants grants, int equivalents, uint8_t db, Denial* denial) noexcept nogil:
    if grants.commands is None:
        return True
    denial.equivalents = equivalents | <int>Equivalent.AS_SELECT if db else equivalents
    return not denial.equivalents & grants.commands.denied_equivalents


cdef inline bint allow_get(Grants grants, uint8_t db, Key key, Denial* denial) noexcept nogil:
    return allow_as(grants, Equivalent.AS_GET, db, denial) and (
        grants.allow_key(KeyAccess.READS, db, key.at, key.nbytes, denial))


cdef inline bint allow_scan(Grants grants, uint8_t db, KeyRange keys, Denial* denial) noexcept nogil:
    return allow_as(grants, equivalents_of_read(keys), db, denial) and (
        grants.allow_range(KeyAccess.READS, db, keys, denial))


cdef class Grants:
    """A user's permissions, initially empty. `replace` takes effect on every connection that shares this object."""

    def __init__(self, str name not None=""):
        self.user_id = user_id_of(name)
        self.replace((), ())

    def replace(self, reads, writes, CommandRules commands=None):
        """Replace the permissions. The ranges are a `KeySet`, or what its constructor takes."""
        self.commands = commands
        self.reads = reads if isinstance(reads, KeySet) else KeySet(reads)
        self.writes = writes if isinstance(writes, KeySet) else KeySet(writes)
        writable = [(b"", b"")] if self.writes.is_everything else self.writes.internal_ranges
        self.user = encode_user(self.user_id, writable if self.writes.fits_inline else ())
        if self.reads.fits_inline and self.writes.fits_inline and commands is None:
            self.encoded = b"".join(
                (encode_ranges(self.reads.internal_ranges), encode_ranges(self.writes.internal_ranges),
                 EXPLICIT_CHANNELS))
        else:
            self.encoded = int(NAMES_USER).to_bytes(2, "little") + self.user_id.to_bytes(8, "little")

    def copy_from(self, Grants other not None):
        """Replace the permissions with those of another object for the same user, in constant time."""
        self.reads = other.reads
        self.writes = other.writes
        self.commands = other.commands
        self.user = other.user
        self.encoded = other.encoded

    def covers(self, int access, bytes start not None, bytes end not None, uint8_t db=0):
        """Return whether `access` (`KeyAccess` flags) is allowed for every key in [start, end) of a database."""
        cdef Denial denial
        cdef KeyRange keys = KeyRange(<const uint8_t*><char*>start, <const uint8_t*><char*>end, len(start), len(end))
        return self.allow_range(access, db, keys, &denial)

    def find_denied_read(self, bytes start not None, bytes end not None, uint8_t db=0):
        """Return the name of a denied Redis command that a read of [start, end) stands for, or None."""
        cdef Denial denial
        cdef KeyRange keys = KeyRange(<const uint8_t*><char*>start, <const uint8_t*><char*>end, len(start), len(end))
        if allow_as(self, equivalents_of_read(keys), db, &denial):
            return None
        return self.commands.find_denied_equivalent(denial.equivalents)

    def covers_channels(self, int access, bytes start not None, bytes end not None):
        """Return whether the user may subscribe (READS) or publish (WRITES) to every channel in [start, end)."""
        cdef Key first = Key(<const uint8_t*><char*>start, len(start))
        cdef Key last = Key(<const uint8_t*><char*>end, len(end))
        return (
            (not access & KeyAccess.READS or self.reads.has_channels(first, last))
            and (not access & KeyAccess.WRITES or self.writes.has_channels(first, last)))

    def covers_everything(self, int access):
        """Return whether `access` is allowed for all keys of all databases."""
        return (
            (not access & KeyAccess.READS or self.reads.is_everything)
            and (not access & KeyAccess.WRITES or self.writes.is_everything))

    cdef bint may_read(self, uint8_t db, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef Denial denial
        return allow_get(self, db, Key(key, key_len), &denial)

    cdef bint allow_key(
        self, int access, uint8_t db, const uint8_t* key, Py_ssize_t key_len, Denial* denial,
    ) noexcept nogil:
        cdef int missing = 0
        if access & KeyAccess.READS and not self.reads.has_key(db, Key(key, key_len)):
            missing |= <int>KeyAccess.READS
        if access & KeyAccess.WRITES and not self.writes.has_key(db, Key(key, key_len)):
            missing |= <int>KeyAccess.WRITES
        if missing:
            denial[0] = Denial(KeyRange(key, NULL, key_len, 0), db, False, missing, 0)
        return not missing

    cdef bint allow_range(self, int access, uint8_t db, KeyRange keys, Denial* denial) noexcept nogil:
        cdef Key start = Key(keys.start, keys.start_len)
        cdef Key end = Key(keys.end, keys.end_len)
        cdef int missing = 0
        if access & KeyAccess.READS and not self.reads.has_range(db, start, end):
            missing |= <int>KeyAccess.READS
        if access & KeyAccess.WRITES and not self.writes.has_range(db, start, end):
            missing |= <int>KeyAccess.WRITES
        if missing:
            denial[0] = Denial(keys, db, True, missing, 0)
        return not missing

    cdef bint allow(self, const Operation* operation, const Command* command, Denial* denial) noexcept nogil:
        cdef KeyRange keys = KeyRange(command.key, command.value, command.key_len, command.value_len)
        if operation.argument == Argument.STEPS:
            return self.allow_steps(command, denial)
        if operation.argument == Argument.RANGE_END:
            return allow_as(self, equivalents_of_deletion(keys), command.db, denial) and (
                self.allow_range(operation.access, command.db, keys, denial))
        if not allow_as(self, operation.equivalents, command.db, denial):
            return False
        if operation.argument == Argument.LEASE_REQUEST:
            denial.equivalents = 0
            return self.writes.has_keys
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
                allowed = allow_scan(
                    self, compare.db, KeyRange(compare.key, compare.end, compare.key_len, compare.end_len), denial)
            else:
                allowed = allow_get(self, compare.db, Key(compare.key, compare.key_len), denial)
            if not allowed:
                return False
        for _ in range(txn_header.then + txn_header.otherwise):
            read_step(&cursor, txn.db, &step)
            if step.opcode == Opcode.GET:
                read_get_step(&step, &key, &key_len)
                allowed = allow_get(self, step.db, Key(key, key_len), denial)
            elif step.opcode == Opcode.SCAN:
                read_scan_step(&step, &scan)
                allowed = allow_scan(
                    self, step.db, KeyRange(scan.start, scan.end, scan.start_len, scan.end_len), denial)
            else:
                allowed = self.allow(read_command_step(&step, &command), &command, denial)
            if not allowed:
                return False
        return True
