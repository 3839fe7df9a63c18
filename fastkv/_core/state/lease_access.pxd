# Permission checks for leases. See lease_access.pyx.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.key_set cimport KeySet
from fastkv._core.log.as_user cimport User
from fastkv._core.operations cimport Command, Operation
from fastkv._core.state.auth_state cimport AuthState
from fastkv._core.state.leases cimport Lease, Leases


cdef class LeaseAccess:
    cdef Leases leases
    cdef AuthState auth
    cdef KeySet writable                # the keys of the current command's user, if the entry has no ranges
    # Cache of the last successful check of all keys of a lease: its ID, its attachment count and the user's ranges.
    cdef uint64_t checked_lease
    cdef uint64_t checked_attachments
    cdef object checked_ranges
    cdef set permitted                  # the IDs of the leases whose keys the current command has checked
    cdef Py_ssize_t work                # of the last `allows`, like `Keyspace.work`

    # Return whether the user may use every lease in a valid command, including both branches of a transaction.
    cdef bint allows(self, const User* user, const Operation* operation, const Command* command) except -1
    # Drop what is cached about an ID that now names a new lease.
    cdef void invalidate(self, uint64_t lease_id) noexcept
    cdef bint allows_command(self, const User* user, const Operation* operation, const Command* command) except -1
    cdef bint allows_steps(self, const User* user, const Command* txn) except -1
    cdef bint controls(self, const User* user, Lease* lease) except -1
    cdef bint may_write_any_key(self, const User* user, Lease* lease) noexcept
    cdef bint may_write_keys(self, const User* user, Lease* lease) except -1
