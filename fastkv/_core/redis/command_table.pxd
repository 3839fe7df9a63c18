# The table of the engine's commands. See command_table.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.redis.context cimport Command, Handler


# Add a command. Its name is the first word of `usage`. `key_spec` is (first key, last key, step).
cdef int register(Handler handler, int arity, int traits, tuple key_spec, str usage) except -1
# Return the command with this name, in any case, or None.
cdef Command find_command(const uint8_t* name, Py_ssize_t nbytes)
