"""Permission checks for renewing a lease, revoking it, or attaching a key to it.

The lease's owner is allowed, as is a user who may write every key. Another user is allowed if the lease has keys and
the user may write all of them. A lease without an owner was granted without authentication or before protocol version
6. Any user may use such a lease while it is empty, and one writable key is enough to keep it alive, because users may
be sharing it.

The decision depends only on the command, the user and the replicated state, so it is the same on all nodes.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint64_t

from fastkv._core.codes cimport CommandFlag, LeaseOp
from fastkv._core.cursor cimport Cursor, cursor_init, load_u64
from fastkv._core.internal_key cimport Key, KeyBuffer, hash_key, to_internal
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.key_set cimport KeySet
from fastkv._core.log.as_user cimport User, may_write, may_write_everything
from fastkv._core.log.txn_codec cimport (
    Compare, Step, TxnHeader, read_command_step, read_compare, read_step, read_txn_header,
)
from fastkv._core.operations cimport Argument, Command, Operation
from fastkv._core.state.auth_state cimport AuthState
from fastkv._core.state.leases cimport ExpiringKey, Lease, Leases, entry_key

cdef enum:
    CHECK_WORK = 64                 # checking one key takes about as long as copying this many bytes


cdef inline bint may_write_key(const User* user, KeySet writable, ExpiringKey* entry) noexcept:
    if writable is None:
        return may_write(user, entry_key(entry), entry.key_len)
    return writable.has_internal_key(Key(entry_key(entry), entry.key_len))


cdef class LeaseAccess:
    """The permission checks for one set of leases. A missing lease passes: the command reports LEASE_NOT_FOUND."""

    def __init__(self, Leases leases not None, AuthState auth not None):
        self.auth = auth
        self.leases, self.permitted = leases, set()

    cdef bint allows(self, const User* user, const Operation* operation, const Command* command) except -1:
        self.work = 0
        self.permitted.clear()
        self.writable = None if user.ranges_bytes else self.auth.permissions_of(user.user_id)[1]
        return self.allows_command(user, operation, command)

    cdef bint allows_command(self, const User* user, const Operation* operation, const Command* command) except -1:
        cdef Lease* lease
        cdef ExpiringKey* entry
        cdef KeyBuffer buffer
        cdef Key key
        if operation.argument == Argument.STEPS:
            return self.allows_steps(user, command)
        if operation.argument == Argument.LEASE_REQUEST:
            lease = self.leases.find(load_u64(command.value + 8))
            if lease == NULL or command.value[0] in (LeaseOp.GRANT, LeaseOp.GRANT_WITH_ID):
                return True
            if command.value[0] == LeaseOp.KEEP_ALIVE and not lease.owner and self.may_write_any_key(user, lease):
                return True
            return self.controls(user, lease)
        if not command.flags & CommandFlag.WITH_LEASE or command.lease & TTL_FLAG:
            return True
        lease = self.leases.find(command.lease)
        if lease == NULL:
            return True
        key = to_internal(command.db, command.key, command.key_len, &buffer)
        entry = self.leases.find_key(hash_key(key.at, key.nbytes), key.at, key.nbytes)
        if entry != NULL and entry.lease == lease:
            return True                 # rewriting a key that has this lease attaches nothing
        return self.controls(user, lease)

    cdef void invalidate(self, uint64_t lease_id) noexcept:
        if lease_id == self.checked_lease:
            self.checked_lease = 0

    cdef bint allows_steps(self, const User* user, const Command* txn) except -1:
        cdef const Operation* operation
        cdef Cursor cursor
        cdef TxnHeader txn_header
        cdef Compare compare
        cdef Step step
        cdef Command command
        cdef int _
        cursor_init(&cursor, txn.value, txn.value_len)
        read_txn_header(&cursor, &txn_header)
        for _ in range(txn_header.compares):
            read_compare(&cursor, txn.db, &compare)
        for _ in range(txn_header.then + txn_header.otherwise):
            read_step(&cursor, txn.db, &step)
            operation = read_command_step(&step, &command)
            if operation == NULL:
                continue
            if operation.argument == Argument.STEPS:    # `allows_command` would put a key on the stack at each level
                if not self.allows_steps(user, &command):
                    return False
            elif not self.allows_command(user, operation, &command):
                return False
        return True

    cdef bint controls(self, const User* user, Lease* lease) except -1:
        if lease.owner == user.user_id or may_write_everything(user):
            return True
        if self.writable is not None and self.writable.is_everything:
            return True
        return self.may_write_keys(user, lease) if lease.count else not lease.owner

    cdef bint may_write_any_key(self, const User* user, Lease* lease) noexcept:
        cdef ExpiringKey* entry = lease.first
        while entry != NULL and not may_write_key(user, self.writable, entry):
            entry = entry.next
            self.work += CHECK_WORK + user.ranges_bytes
        return entry != NULL

    cdef bint may_write_keys(self, const User* user, Lease* lease) except -1:
        """Check the lease's keys, skipping those already checked, so that attaching n keys does not cost O(n²)."""
        ranges = self.writable or PyBytes_FromStringAndSize(<const char*>user.ranges, user.ranges_bytes)
        cdef uint64_t unchecked = lease.attachments
        cdef ExpiringKey* entry = lease.first       # newest first
        if lease.lease_id in self.permitted:
            return True
        if lease.lease_id == self.checked_lease and ranges == self.checked_ranges:
            unchecked -= self.checked_attachments
        while entry != NULL and unchecked:
            self.work += CHECK_WORK + user.ranges_bytes
            if not may_write_key(user, self.writable, entry):
                return False
            entry, unchecked = entry.next, unchecked - 1
        self.checked_lease, self.checked_attachments, self.checked_ranges = lease.lease_id, lease.attachments, ranges
        self.permitted.add(lease.lease_id)
        return True
