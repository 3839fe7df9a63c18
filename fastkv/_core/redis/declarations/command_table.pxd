# The table of the engine's commands. See command_table.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.redis.context cimport Command, Handler


# Rows of `RequestStats`. The lower ones belong to opcodes.
cpdef enum:
    MULTI_METRIC = 64
    EXEC_METRIC = 65
    FIRST_METRIC = 66


cdef class CommandGroup:
    cdef str name

    # Declare a command. Its name is the first word of `usage`. `Command` describes the rest.
    cdef int add(self, Handler handler, int arity, int traits, spec, str usage, int timeout_at=*) except -1


# Return the command with this name, in any case, or None.
cdef Command find_command(const uint8_t* name, Py_ssize_t nbytes)
