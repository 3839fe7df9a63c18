# The state of one interpreter, and its limits. See limits.pyx.

from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from fastkv._core.redis.lua.capi cimport Function, State, lua


cdef enum:
    SIZE_CLASSES = 9
    BYTES_PER_WORK = 64
    JSON_SETTINGS = 9


cdef enum Outcome:
    RUNNING = 0
    OUT_OF_MEMORY = 1
    INTERRUPTED = 2                 # by a Python exception, which the owner has
    ENDED = 3                       # only its garbage is left


cdef struct Vm:
    State main
    void* owner
    void (*on_tick)(Vm* vm) noexcept nogil      # called every few milliseconds; it may pause, and set `outcome`
    Outcome outcome
    Py_ssize_t work                 # not yet charged to the workspace
    Py_ssize_t next_check
    long clock_ns
    int hook_interval
    bint has_marker                 # an unreachable object exists, whose finalizer ends the collector's cycle
    int[SIZE_CLASSES] large_blocks
    size_t used_bytes
    size_t script_bytes             # that one script may use
    size_t limit_bytes              # of `used_bytes`; 0 between scripts
    size_t wanted_bytes             # with OUT_OF_MEMORY: what the script asked for, at least
    # A buffer for building strings. Callers append to it, and finish with `push_text`.
    char* text
    size_t text_bytes
    size_t text_capacity
    size_t text_limit_bytes
    uint64_t random_state
    int[JSON_SETTINGS] json


cdef bint open_vm(Vm* vm) noexcept nogil
cdef void close_vm(Vm* vm) noexcept nogil
# Call `function` in protected mode and within the limits. `base_bytes` of the memory in use do not count.
cdef int run_limited(Vm* vm, Function function, size_t base_bytes) noexcept nogil
cdef void release_text(Vm* vm) noexcept nogil
# Raise a Lua error if the script has exceeded a limit or was interrupted.
cdef void check_limits(State L, Vm* vm) noexcept nogil
# Run the collector for at most this many short steps. Return whether it has finished a cycle. Raises no Lua error.
cdef bint step_collector(State L, Vm* vm, size_t steps) noexcept nogil
# Collect garbage until at most `target_bytes` are in use, or none is left. Raises no Lua error.
cdef void collect_garbage(State L, Vm* vm, size_t target_bytes) noexcept nogil
cdef void grow_text(State L, Vm* vm, size_t nbytes) noexcept nogil
# Compile source text, never bytecode. Push the function and return 0, or push the error.
cdef int compile_text(State L, const char* text, size_t nbytes, const char* name) noexcept nogil


cdef inline Vm* vm_of(State L) noexcept nogil:
    cdef void* vm = NULL
    lua.getallocf(L, &vm)
    return <Vm*>vm


# Count work in units of about 100 ns. Every loop in a library must call it.
cdef inline void spend(State L, Vm* vm, Py_ssize_t work) noexcept nogil:
    vm.work += work
    if vm.work >= vm.next_check:
        check_limits(L, vm)


# Append `nbytes` to the text, for the caller to fill.
cdef inline char* extend(State L, Vm* vm, size_t nbytes) noexcept nogil:
    if nbytes >= vm.text_capacity - vm.text_bytes:
        grow_text(L, vm, nbytes)
    vm.text_bytes += nbytes
    return vm.text + vm.text_bytes - nbytes


cdef inline void put(State L, Vm* vm, const char* data, size_t nbytes) noexcept nogil:
    memcpy(extend(L, vm, nbytes), data, nbytes)


cdef inline void put_byte(State L, Vm* vm, int byte) noexcept nogil:
    extend(L, vm, 1)[0] = <char>byte


# Remove the text from `start` on, and push it as a string. Return 1.
cdef inline int push_text(State L, Vm* vm, size_t start) noexcept nogil:
    cdef size_t nbytes = vm.text_bytes - start
    vm.text_bytes = start
    spend(L, vm, nbytes // BYTES_PER_WORK)
    lua.pushlstring(L, <const char*>vm.text + start if nbytes else <const char*>"", nbytes)
    return 1


cdef inline void pop(State L, int count) noexcept nogil:
    lua.settop(L, -count - 1)


# Add a function to the table on top of the stack.
cdef inline void define(State L, const char* name, Function function) noexcept nogil:
    lua.pushcclosure(L, function, 0)
    lua.setfield(L, -2, name)
