"""Enforces the limits on a script's time and memory.

A hook runs at every function call, and after a number of instructions. One instruction can take long, such as the
comparison of two long strings, but no longer than in proportion to the largest block of memory. So the larger that
block, the shorter the interval. The hook reads a coarse clock, which costs a few nanoseconds, and has the CPU time
checked whenever that clock has advanced. The script's fiber may pause then. The allocator does the same, because Lua's
own functions, such as `string.upper`, run without the hook.

Lua 5.1 does not collect garbage when an allocation fails, and a failure within `coroutine.resume` would end the
process. So the allocator lets a script exceed its limit, and the hook ends the script if a collection does not help.
Collecting millions of objects takes seconds, so it is done in steps.
"""

from libc.stdint cimport SIZE_MAX
from libc.stdlib cimport free, realloc
from posix.time cimport CLOCK_MONOTONIC_COARSE, clock_gettime, timespec

from fastkv._core.redis.lua.capi cimport (
    Debug, EVENT_COUNT, Function, GC_RESTART, GC_STOP, MASK_CALL, MASK_COUNT, State, lua,
)

cdef enum:
    MAX_HOOK_INTERVAL = 256         # instructions; halved for each size class
    LARGE_BYTES = 64 << 10          # the start of size class 1
    CHECK_INTERVAL = 128            # work between two readings of the clock
    INSTRUCTIONS_PER_WORK = 16
    SOURCE_CHUNK_BYTES = 256
    MIN_STACK_BYTES = 720
    STACK_PADDING_BYTES = 4096


cdef struct Source:
    const char* at
    size_t left


cdef bint is_clock_frozen = False


def freeze_clock(bint is_frozen):
    """Hide real time from running scripts, so that a simulation pauses them at the same points on every machine."""
    global is_clock_frozen
    is_clock_frozen = is_frozen


cdef long coarse_clock() noexcept nogil:
    cdef timespec now
    if is_clock_frozen:
        return 0
    clock_gettime(CLOCK_MONOTONIC_COARSE, &now)
    return now.tv_sec * 1_000_000_000 + now.tv_nsec


cdef void run_out_of_memory(Vm* vm, size_t excess_bytes) noexcept nogil:
    if vm.outcome == RUNNING:
        vm.outcome, vm.wanted_bytes = OUT_OF_MEMORY, vm.script_bytes + excess_bytes


cdef inline void check_clock(Vm* vm) noexcept nogil:
    if coarse_clock() != vm.clock_ns:
        vm.on_tick(vm)
        vm.clock_ns = coarse_clock()


cdef int finalize_marker(State L) noexcept nogil:
    vm_of(L).has_marker = False
    return 0


cdef int run_steps(State L) noexcept nogil:
    """Provoke single steps. LUA_GCSTEP would first catch up with all earlier allocations, which can take a cycle."""
    cdef Vm* vm = vm_of(L)
    cdef size_t steps = <size_t>lua.touserdata(L, 1)
    if not vm.has_marker:
        lua.createtable(L, 0, 1)
        define(L, "__gc", finalize_marker)
        lua.newuserdata(L, 0)
        lua.insert(L, -2)
        lua.setmetatable(L, -2)
        vm.has_marker = True
    while vm.has_marker and steps:
        lua.settop(L, 0)
        lua.gc(L, GC_RESTART, 0)        # a step is now due at the next call that may allocate
        lua.pushlstring(L, "", 0)
        check_clock(vm)
        steps -= 1
    return 0


cdef bint step_collector(State L, Vm* vm, size_t steps) noexcept nogil:
    cdef size_t limit_bytes = vm.limit_bytes
    vm.limit_bytes = 0                  # neither the allocator nor the hook may start another collection
    lua.sethook(L, NULL, 0, 0)
    if lua.cpcall(L, run_steps, <void*>steps):      # the stack or the heap is exhausted, so the garbage stays
        pop(L, 1)
    vm.limit_bytes = limit_bytes
    lua.sethook(L, hook, MASK_CALL | MASK_COUNT, 1)
    return not vm.has_marker


cdef void collect_garbage(State L, Vm* vm, size_t target_bytes) noexcept nogil:
    step_collector(L, vm, SIZE_MAX)
    if vm.used_bytes > target_bytes:    # a cycle that had already begun keeps what it had marked
        step_collector(L, vm, SIZE_MAX)


cdef void check_limits(State L, Vm* vm) noexcept nogil:
    vm.next_check = vm.work + CHECK_INTERVAL
    if vm.outcome == RUNNING and vm.used_bytes > vm.limit_bytes:
        collect_garbage(L, vm, vm.limit_bytes)
        if vm.used_bytes > vm.limit_bytes:
            run_out_of_memory(vm, vm.used_bytes - vm.limit_bytes)
    check_clock(vm)
    if vm.outcome != RUNNING:
        lua.pushnil(L)
        lua.error(L)


cdef void hook(State L, Debug* debug) noexcept nogil:
    cdef Vm* vm = vm_of(L)
    vm.work += 1 + (vm.hook_interval // INSTRUCTIONS_PER_WORK if debug.event == EVENT_COUNT else 0)
    # The allocator cannot shorten the interval of a coroutine, because it does not know which one is running.
    lua.sethook(L, hook, MASK_CALL | MASK_COUNT, vm.hook_interval if L == vm.main else 1)
    check_limits(L, vm)


cdef void count_large_block(Vm* vm, size_t nbytes, int change) noexcept nogil:
    cdef int size_class = 1
    while size_class < SIZE_CLASSES - 1 and nbytes >= <size_t>LARGE_BYTES << size_class:
        size_class += 1
    vm.large_blocks[size_class] += change
    size_class = SIZE_CLASSES - 1
    while size_class and not vm.large_blocks[size_class]:
        size_class -= 1
    vm.hook_interval = MAX_HOOK_INTERVAL >> size_class


cdef inline size_t padded(size_t nbytes) noexcept nogil:
    """Add room to a block that may be a stack.

    Lua 5.1.5 writes past the stack when it calls a variadic function with many parameters (CVE-2014-5461). The call
    hook then grows the stack.
    """
    if nbytes < MIN_STACK_BYTES or nbytes & 15:
        return nbytes
    return nbytes + min(nbytes, <size_t>STACK_PADDING_BYTES)


cdef void* allocate(void* user, void* block, size_t old_bytes, size_t new_bytes) noexcept nogil:
    cdef Vm* vm = <Vm*>user
    cdef bint is_limited = new_bytes > old_bytes and vm.limit_bytes
    if is_limited:
        check_clock(vm)
    if not new_bytes:
        free(block)
        block = NULL
    else:
        if is_limited and vm.used_bytes + (new_bytes - old_bytes) > 3 * vm.limit_bytes:
            block = NULL
        else:
            block = realloc(block, padded(new_bytes))
        if block == NULL:
            run_out_of_memory(vm, max(vm.used_bytes + new_bytes - old_bytes, vm.limit_bytes) - vm.limit_bytes)
            return NULL
    vm.used_bytes += new_bytes - old_bytes
    if old_bytes >= LARGE_BYTES:
        count_large_block(vm, old_bytes, -1)
    if new_bytes >= LARGE_BYTES:
        count_large_block(vm, new_bytes, 1)
    if is_limited and (new_bytes >= LARGE_BYTES or vm.used_bytes > vm.limit_bytes):
        vm.next_check = 0
        lua.sethook(vm.main, hook, MASK_CALL | MASK_COUNT, 1)
    return block


cdef bint open_vm(Vm* vm) noexcept nogil:
    vm.hook_interval = MAX_HOOK_INTERVAL
    vm.main = lua.newstate(allocate, vm)
    return vm.main != NULL


cdef void close_vm(Vm* vm) noexcept nogil:
    if vm.main != NULL:
        lua.close(vm.main)
    free(vm.text)


cdef int run_limited(Vm* vm, Function function, size_t base_bytes) noexcept nogil:
    cdef int status
    vm.outcome, vm.work, vm.next_check, vm.clock_ns = RUNNING, 0, CHECK_INTERVAL, coarse_clock()
    vm.limit_bytes, vm.text_bytes, vm.text_limit_bytes = base_bytes + vm.script_bytes, 0, vm.script_bytes
    lua.sethook(vm.main, hook, MASK_CALL | MASK_COUNT, vm.hook_interval)
    status = lua.cpcall(vm.main, function, NULL)
    vm.limit_bytes = 0
    lua.settop(vm.main, 0)
    return status


cdef void grow_text(State L, Vm* vm, size_t nbytes) noexcept nogil:
    cdef size_t capacity = min(2 * (vm.text_bytes + nbytes) + 1024, vm.text_limit_bytes + 1)
    cdef void* grown = realloc(vm.text, capacity) if nbytes <= vm.text_limit_bytes - vm.text_bytes else NULL
    if grown == NULL:
        run_out_of_memory(vm, max(vm.text_bytes + nbytes, vm.text_limit_bytes) - vm.text_limit_bytes)
        check_limits(L, vm)
    vm.text, vm.text_capacity = <char*>grown, capacity


cdef void release_text(Vm* vm) noexcept nogil:
    if vm.text_capacity > LARGE_BYTES:
        free(vm.text)
        vm.text, vm.text_capacity = NULL, 0


cdef const char* read_source(State L, void* user, size_t* nbytes) noexcept nogil:
    """Return the next small part of the source. Some programs take quadratic time to compile."""
    cdef Source* source = <Source*>user
    cdef Vm* vm = vm_of(L)
    if vm.used_bytes > vm.limit_bytes + vm.script_bytes:
        run_out_of_memory(vm, vm.used_bytes - vm.limit_bytes)
    vm.limit_bytes += vm.script_bytes       # so that the check collects no garbage
    vm.work += SOURCE_CHUNK_BYTES // 4
    check_limits(L, vm)
    vm.limit_bytes -= vm.script_bytes
    nbytes[0] = min(source.left, <size_t>SOURCE_CHUNK_BYTES)
    source.at += nbytes[0]
    source.left -= nbytes[0]
    return source.at - nbytes[0]


cdef int compile_text(State L, const char* text, size_t nbytes, const char* name) noexcept nogil:
    cdef Source source = Source(text, nbytes)
    cdef int status
    if nbytes and text[0] == 27:            # bytecode could escape the sandbox
        lua.pushfstring(L, "%s:1: unexpected symbol near 'char(27)'", name + (name[0] == b"@"))
        return 1
    lua.gc(L, GC_STOP, 0)                   # the parser does not protect the chunk's name from it (CVE-2025-49844)
    status = lua.load(L, read_source, &source, name)
    lua.gc(L, GC_RESTART, 0)
    check_limits(L, vm_of(L))
    return status
