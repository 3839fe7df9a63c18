# The commands between MULTI and EXEC. See multi_queue.pyx.

cimport cython

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.shards.slots cimport NO_SLOT, join_slots


@cython.final
cdef class MultiQueue(WriteBuffer):
    cdef readonly bint is_open
    cdef readonly bint has_failed   # a command was refused, so EXEC does nothing
    cdef bint needs_session         # the connection cannot send it to the engine as it is
    cdef public int db              # of the last valid SELECT, or -1. It is selected only if EXEC succeeds
    cdef readonly int slot          # on a shard, of the commands before any failure; see `shards/slots.pxd`
    cdef int traits                 # of the commands that need state, unless `needs_session`
    cdef readonly Py_ssize_t count
    cdef Py_ssize_t argument_count
    cdef Py_ssize_t local_count     # likewise, the other commands
    cdef Py_ssize_t message_count   # likewise, PUBLISH
    cdef bint pops_semaphore        # likewise, whether one pops a key that is excluded from pop recovery
    cdef Py_ssize_t short_bytes     # a longer queue needs the session, and may reach a limit
    cdef Py_ssize_t text_limit_bytes, memory_limit_bytes

    cpdef list commands(self)
    cpdef bytes exceeded_limit(self, Py_ssize_t text_bytes, Py_ssize_t argument_count)

    cdef inline void add_slot(self, int slot) noexcept:
        if slot != NO_SLOT:
            self.slot = join_slots(self.slot, slot)

    cdef inline void reset(self) noexcept:
        self.is_open = self.has_failed = self.needs_session = self.pops_semaphore = False
        self.length = self.count = self.argument_count = self.local_count = self.message_count = 0
        self.traits, self.db = 0, -1
        self.slot = NO_SLOT
