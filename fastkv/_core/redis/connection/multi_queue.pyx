"""The commands between MULTI and EXEC, encoded as the engine reads them.

The connection appends the commands on keys, and the session all others. EXEC then copies the queue into the pipeline,
or leaves it to `api/redis/commands/multi.py`, which decodes it.
"""

cimport cython

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor, cursor_init
from fastkv._core.redis.encoding.requests cimport read_arguments, write_arguments

from fastkv._core.limits import Limit, refusal

cdef enum:
    MAX_SHORT_BYTES = 1 << 18
    LENGTH_BYTES = 4                # before each command and each argument
    COMMAND_BYTES = 192             # the memory for a decoded command
    ARGUMENT_BYTES = 64             # and for each of its arguments, besides their text


@cython.final
cdef class MultiQueue(WriteBuffer):
    """A closed queue. See multi_queue.pxd for the fields."""

    def __init__(self, Py_ssize_t text_limit_bytes, Py_ssize_t memory_limit_bytes):
        self.text_limit_bytes, self.memory_limit_bytes = text_limit_bytes, memory_limit_bytes
        self.short_bytes = min(text_limit_bytes, <Py_ssize_t>MAX_SHORT_BYTES)
        self.reset()

    cpdef list commands(self):
        """Return the name and the arguments of each command."""
        cdef Cursor cursor
        cursor_init(&cursor, self.data, self.length)
        return [read_arguments(&cursor) for _ in range(self.count)]

    @property
    def memory_bytes(self):
        """Its memory, or what the session will need to execute it."""
        cdef Py_ssize_t decoded_bytes = self.length + COMMAND_BYTES * self.count + ARGUMENT_BYTES * self.argument_count
        return decoded_bytes if self.needs_session else self.capacity

    cpdef bytes exceeded_limit(self, Py_ssize_t text_bytes, Py_ssize_t argument_count):
        """Return the message for the limit that one more command of this size would exceed, or None."""
        cdef Py_ssize_t nbytes = text_bytes + self.length - LENGTH_BYTES * (self.count + self.argument_count)
        if nbytes > self.text_limit_bytes:
            return refusal(Limit.FRAME_SIZE, nbytes, self.text_limit_bytes)
        nbytes += COMMAND_BYTES * (self.count + 1) + ARGUMENT_BYTES * (self.argument_count + argument_count)
        if nbytes > self.memory_limit_bytes:
            return refusal(Limit.REQUEST_MEMORY, nbytes, self.memory_limit_bytes)
        return None

    def append(self, list arguments not None, int slot):
        """Add a command that exceeds no limit, and leave EXEC to the session."""
        write_arguments(self, arguments)
        self.count += 1
        self.argument_count += len(arguments)
        self.add_slot(slot)
        self.needs_session = True

    def open(self, *, bint has_failed=False):
        """Begin a transaction whose EXEC is left to the session, and drop any commands."""
        cdef int slot = self.slot   # as in Redis, EXEC reports a wrong slot before a failure
        self.close()
        self.slot = slot
        self.is_open, self.needs_session, self.has_failed = True, True, has_failed

    def close(self):
        """End the transaction, and free its commands."""
        self.reset()
        self.trim()
