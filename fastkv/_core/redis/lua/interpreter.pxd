# Compiles and runs scripts. See interpreter.pyx.

cimport cython

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.lua.capi cimport Function
from fastkv._core.redis.lua.limits cimport Vm
from fastkv._core.redis.lua.script_slots cimport ScriptSlots
from fastkv._core.redis.staging.workspace cimport Pages


# What the functions that Lua calls know about the current compilation or script. All pointers are borrowed.
cdef struct Run:
    Vm vm                           # first, so that its address is that of the whole
    const char* name
    const char* source
    size_t source_bytes
    const Key* arguments
    Py_ssize_t argument_count
    Py_ssize_t key_count
    int function                    # the index in the registry of a script, or of a table with a library's functions
    int client_protocol
    int script_protocol
    int logged_lines
    bint failed                     # the text is an error message, not a reply


@cython.final
cdef class Interpreter:
    cdef Run run
    cdef dict functions             # by the script's name: its index in the registry
    cdef dict libraries             # by the SHA-1 of the source: the result of `load_library`
    cdef size_t base_bytes          # the memory of the libraries and the compiled scripts
    cdef Context context
    cdef ScriptSlots slots          # None unless the script runs on a shard
    cdef Arguments called           # of the command that the script calls
    cdef Pages meter
    cdef object interruption
    cdef double charged_s           # the CPU time up to which the script's work has been counted, or 0

    # Return whether the compiled scripts take so much memory that the interpreter should be replaced.
    cdef bint is_full(self) noexcept
    # Compile a script from an offset on, unless that has been done. Raises ReplyError if it is invalid.
    cdef int compile(self, Pages meter, bytes name, bytes source, Py_ssize_t offset) except -1
    # The same for a library, which is also run. Return its index, and the JSON of `library_loader.py`.
    cdef tuple load_library(self, Pages meter, bytes digest, bytes source, Py_ssize_t offset)
    # Run a script, or the named function of a library, and write its reply. Keys and arguments start at index 3.
    cdef int execute(self, Context c, bytes name, int function, Arguments arguments, Py_ssize_t key_count) except -1
    cdef bytes load_text(self, Pages meter, Function function, bytes source, Py_ssize_t offset)
    cdef int call_limited(self, Pages meter, Function function) except -1
    cdef int charge_time(self) except -1
    cdef int raise_interruption(self) except -1
    cdef int clean_up(self) except -1
