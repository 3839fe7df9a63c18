"""A handler's access to keys, which checks the database, permissions and limits, so that no handler has to."""

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.codes cimport MAX_KEY_BYTES, OLD_VALUE_BYTES, Status
from fastkv._core.frontend.acl cimport Denial, KeyRange
from fastkv._core.internal_key cimport ESCAPE, KeyBuffer, key_bytes, to_internal
from fastkv._core.limits cimport Limit
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.workspace cimport Value, new_value

import struct

from fastkv._core.redis.errors import WRONG_TYPE, Abort, ReplyError, over_limit
from fastkv._core.state.store_lookup import WouldBlock

cdef enum:
    MAX_QUEUED_KEYS = 25_000        # that one command fetches together

DENIAL = struct.Struct("<BB?H")
"""The start of an encoded denial: missing access, database, whether it is a range, key length. The key and the range's
end follow. The client's node turns it into a message, because only that node knows the user.
"""


@cython.final
cdef class Command:
    """A command's descriptor. See `command_table.register`."""


@cython.final
cdef class Shared:
    """What the engines of one node have in common."""


cdef inline bytes internal(uint8_t db, bytes key):
    cdef KeyBuffer buffer
    cdef const uint8_t* at = key
    return key if not db and at[0] != ESCAPE else key_bytes(to_internal(db, at, len(key), &buffer))


cdef object denied(const Denial* denial, bytes start, bytes end):
    start = start[:MAX_KEY_BYTES]
    return Abort(
        DENIAL.pack(denial.missing, denial.db, denial.is_range, len(start)) + start + end, Status.PERMISSION_DENIED)


cdef object invalid_key(bytes key):
    return Abort(
        b"ERR key length must be 1 to %d bytes, got %d" % (MAX_KEY_BYTES, len(key)),
        Status.KEY_TOO_LARGE if key else Status.INVALID_KEY)


cdef int queue_cold_keys(Context c, Command command, list arguments) except -1:
    """Queue all keys of a command such as MGET that are only on disk, so that one wait fetches them together."""
    cdef bytes key
    first, last, step = command.key_spec
    if last >= 0:
        return 0
    for key in arguments[first:len(arguments) + last + 1:step][:MAX_QUEUED_KEYS]:
        if 0 < len(key) <= MAX_KEY_BYTES:
            key = internal(c.db, key)
            c.workspace.table.queue_if_cold(key, len(key))
    return 0


@cython.final
cdef class Context:
    """The state of the request that is being executed."""

    cdef bytes authorize(self, bytes key, int access):
        cdef Denial denial
        if len(key) > MAX_KEY_BYTES:
            raise invalid_key(key)
        if self.grants is not None and not self.grants.allow_key(access, self.db, key, len(key), &denial):
            raise denied(&denial, key, b"")
        return internal(self.db, key)

    cdef int authorize_range(self, uint8_t db, bytes start, bytes end, int access) except -1:
        cdef Denial denial
        if self.grants is not None and not self.grants.allow_range(
                access, db, KeyRange(start, end, len(start), len(end)), &denial):
            raise denied(&denial, start, end)
        return 0

    # -- keys ----------------------------------------------------------------------------------------------------------

    cdef Value get(self, bytes key):
        return self.workspace.find(self.authorize(key, self.access), True) if key else None

    cdef Value inspect(self, bytes key):
        return self.workspace.find(self.authorize(key, self.access), False) if key else None

    cdef Value get_typed(self, bytes key, uint8_t key_type):
        cdef Value value = self.workspace.find(self.authorize(key, self.access), not key_type) if key else None
        if value is not None and value.key_type != key_type:
            raise ReplyError(WRONG_TYPE)
        return value

    cdef bytes writable(self, bytes key):
        if self.read_only:
            raise ReplyError(b"ERR Write commands are not allowed from read-only scripts.")
        if not key:
            raise invalid_key(key)
        return self.authorize(key, KeyAccess.WRITES)

    cdef int put(self, bytes key, uint8_t key_type, bytes data, uint64_t lease, bint edited=False) except -1:
        cdef bytes name = self.writable(key)
        if not key_type:
            self.check_length(len(data))
        elif not self.has_collections:
            raise Abort(
                b"ERR collections are not supported until all nodes of the cluster are upgraded; nothing was changed",
                Status.UNSUPPORTED)
        return self.workspace.replace(name, new_value(key_type, data, lease, edited))

    cdef bint delete(self, bytes key) except -1:
        if not key or self.workspace.find(self.writable(key), False) is None:
            return False
        self.workspace.replace(internal(self.db, key), None)
        return True

    cdef int detach(self, bytes key) except -1:
        return self.workspace.set(self.writable(key), None)

    cdef int notify(self, bytes key, int event) except -1:
        return self.workspace.notify(internal(self.db, key), event)

    cdef int check_length(self, Py_ssize_t nbytes) except -1:
        if nbytes > self.value_limit_bytes:
            raise over_limit(Limit.VALUE_SIZE, nbytes, self.value_limit_bytes, Status.VALUE_TOO_LARGE)
        if nbytes > OLD_VALUE_BYTES and not self.workspace.limits.is_agreed:
            raise Abort(
                b"ERR value too large: it has %d bytes, and the limit is %d until all nodes of the cluster are upgraded"
                % (nbytes, OLD_VALUE_BYTES), Status.VALUE_TOO_LARGE)
        return 0

    # -- commands ------------------------------------------------------------------------------------------------------

    cdef int block(self, list keys, uint8_t key_type, int64_t timeout_ms, list arguments) except -1:
        cdef bytes key
        names = dict.fromkeys([self.authorize(key, self.access) for key in keys])
        self.blocked = list(names), key_type, timeout_ms, arguments
        return 0

    cdef uint64_t random(self) noexcept:
        """Return the next number of a splitmix64 sequence."""
        cdef uint64_t mixed
        self.random_state += 0x9E3779B97F4A7C15ULL
        mixed = (self.random_state ^ self.random_state >> 30) * 0xBF58476D1CE4E5B9ULL
        mixed = (mixed ^ mixed >> 27) * 0x94D049BB133111EBULL
        return mixed ^ mixed >> 31

    cdef bint run(self, Command command, list arguments) except -1:
        cdef Py_ssize_t start = self.reply.length
        cdef uint8_t db = self.db
        self.access = KeyAccess.WRITES if command.traits & WRITE_ONLY else KeyAccess.READS
        self.workspace.spend(4 + len(arguments))
        try:
            command.handler(self, arguments)
        except ReplyError as error:
            self.workspace.rollback_command()
            self.reply.length, self.db = start, db
            self.reply.error(error.text)
            return False
        except WouldBlock:
            queue_cold_keys(self, command, arguments)
            raise
        return True

    cdef bint run_nested(self, Command command, list arguments) except -1:
        cdef bint succeeded
        self.may_block = False
        succeeded = self.run(command, arguments)
        self.workspace.finish_command()
        return succeeded
