# The script cache, and what EVAL shares with FCALL. See scripting.pyx.

cimport cython
from libc.stdint cimport int64_t

from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.lua.interpreter cimport Interpreter
from fastkv._core.redis.staging.workspace cimport Pages


cdef enum:
    SHA_BYTES = 40


# The flags of scripts and functions that have an effect.
cdef enum:
    NO_WRITES = 1
    NO_CLUSTER = 2
    CROSSES_SLOTS = 4


@cython.final
cdef class Script:
    cdef bytes name
    cdef bytes source
    cdef Py_ssize_t code_offset     # after the shebang; 0 without one, and until it is parsed
    cdef int flags

    cdef int parse_shebang(self, Pages meter) except -1


@cython.final
cdef class Scripts:
    cdef object cached              # the least recently used first
    cdef readonly Py_ssize_t nbytes
    cdef readonly Py_ssize_t evicted
    cdef public Py_ssize_t budget_bytes     # its share of the memory budget
    cdef public object server_commands      # executes INFO and PUBSUB (`api/redis/scripts/script_calls.py`); or None
    cdef readonly dict cross_slot_calls     # by script or function, while this is the only shard
    cdef Interpreter interpreter    # None until it is needed, and while a script is using it

    cdef Script find(self, bytes name)
    cdef Script script_for(self, bytes source)
    cdef bytes keep(self, Script script)
    # The caller stores it in `interpreter` afterwards.
    cdef Interpreter take_interpreter(self)


cdef int to_flags(list names) except -1
# Raise ReplyError if the current command may not run a script with these flags.
cdef int check_flags(Context c, int flags) except -1
# Run a compiled script or function, as `Interpreter.execute` does, within what its flags allow.
cdef int run_with_flags(
    Context c, Interpreter interpreter, bytes name, int function, int flags, Arguments arguments, int64_t key_count,
) except -1
# Parse the number of keys, which is the second argument. `message` is the error for one that is not a number, or None.
cdef int64_t to_key_count(Arguments arguments, bytes message) except -1
