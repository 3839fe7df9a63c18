# Key-range permissions of one user. See acl.pyx.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.frontend.command_rules cimport CommandRules
from fastkv._core.key_set cimport KeySet
from fastkv._core.operations cimport Command, Operation
from fastkv._core.state.auth_state cimport AuthState


# The keys in [start, end); an empty `end` is unbounded. The bytes are borrowed.
cdef struct KeyRange:
    const uint8_t* start
    const uint8_t* end
    Py_ssize_t start_len
    Py_ssize_t end_len


# The key, range or command that a check rejected. The bytes are borrowed from the command.
cdef struct Denial:
    KeyRange keys               # user keys; a single key is in `start`
    uint8_t db
    bint is_range
    int missing                 # the KeyAccess flags that the user lacks
    int equivalents             # if not 0, the user lacks one of these `Equivalent` commands instead


cdef class Grants:
    cdef KeySet reads
    cdef KeySet writes
    cdef readonly CommandRules commands     # None if all are allowed
    cdef readonly uint64_t user_id
    cdef bytes user             # the user id and write ranges, encoded for ENTRY_AS_USER
    cdef bytes encoded          # the ranges or the user id, for the leader that executes the user's Redis commands

    # These three are for the APIs other than Redis', so they also check the `Equivalent` commands.
    cdef bint may_read(self, uint8_t db, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # Check every key and range that a command touches, in both branches of a transaction. The command must have passed
    # `check_command`. `denial` is written only if a key, a range or a command is rejected.
    cdef bint allow(self, const Operation* operation, const Command* command, Denial* denial) noexcept nogil
    cdef bint allow_steps(self, const Command* txn, Denial* denial) noexcept nogil

    cdef bint allow_range(self, int access, uint8_t db, KeyRange keys, Denial* denial) noexcept nogil
    cdef bint allow_key(
        self, int access, uint8_t db, const uint8_t* key, Py_ssize_t key_len, Denial* denial) noexcept nogil


# Rebuild the ranges of a user from `Grants.encoded`. Raises ValueError if it is invalid.
cdef Grants decode_grants(bytes encoded)
# Return the current permissions of the user that `Grants.encoded` names, or None if it has the ranges themselves.
# `resolve_rules` is `CommandCatalog.resolve`.
cdef Grants look_up_grants(const uint8_t* encoded, Py_ssize_t nbytes, AuthState auth, resolve_rules)
