"""Lua's own libraries, without anything that could escape the sandbox, run unbounded or affect another script.

Scripts see the globals and each library through an empty proxy that refuses assignments. The functions that bypass
metatables refuse proxies.
"""

from libc.limits cimport INT_MAX
from libc.math cimport floor
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, strcmp

from fastkv._core.redis.lua.capi cimport (
    ALL_RESULTS, FUNCTION, Function, GLOBALS, NIL, REGISTRY, State, TABLE, UPVALUE, lua,
)
from fastkv._core.redis.lua.limits cimport (
    BYTES_PER_WORK, RUNNING, Vm, check_limits, collect_garbage, compile_text, define, extend, pop, push_text, put,
    spend, step_collector, vm_of,
)
from fastkv._core.redis.lua.patterns cimport define_patterns

# -- read-only tables --------------------------------------------------------------------------------------------------


cdef int refuse_write(State L) noexcept nogil:
    return lua.fail(L, "Attempt to modify a readonly table")


cdef int refuse_unknown_global(State L) noexcept nogil:
    if not lua.isstring(L, 2):
        lua.fail(L, "Second argument to luaProtectedTableError must be a string or number")
    return lua.fail(L, "Script attempted to access nonexistent global variable '%s'", lua.tolstring(L, 2, NULL))


cdef void check_writable(State L) noexcept nogil:
    """Raise an error if the first argument is a proxy."""
    if lua.type(L, 1) == TABLE and lua.getmetatable(L, 1):
        lua.rawgeti(L, REGISTRY, PROXIES)
        lua.pushvalue(L, 1)
        lua.rawget(L, -2)
        if lua.toboolean(L, -1):
            lua.pushstring(L, "Attempt to modify a readonly table")
            lua.error(L)
        pop(L, 3)


cdef void make_proxy(State L, int mask) noexcept nogil:
    """Replace the table on top of the stack by a proxy. Its metatable appears to be the value at `mask`, or itself."""
    cdef int table = lua.gettop(L)
    lua.createtable(L, 0, 0)
    lua.createtable(L, 0, 3)
    lua.pushvalue(L, table)
    lua.setfield(L, -2, "__index")
    define(L, "__newindex", refuse_write)
    lua.pushvalue(L, mask if mask else table + 1)
    lua.setfield(L, -2, "__metatable")
    lua.setmetatable(L, -2)
    lua.replace(L, table)
    lua.rawgeti(L, REGISTRY, PROXIES)
    lua.pushvalue(L, table)
    lua.pushboolean(L, True)
    lua.rawset(L, -3)
    pop(L, 1)


cdef void protect_globals(State L) noexcept nogil:
    cdef int mask = lua.gettop(L) + 1
    lua.createtable(L, 0, 0)
    make_proxy(L, 0)

    lua.pushstring(L, "")
    lua.getmetatable(L, -1)
    lua.pushvalue(L, mask)
    lua.setfield(L, -2, "__metatable")
    pop(L, 2)

    lua.pushnil(L)
    while lua.next(L, GLOBALS):
        if lua.type(L, -1) == TABLE:
            make_proxy(L, mask)
        lua.pushvalue(L, -2)
        lua.insert(L, -2)
        lua.rawset(L, GLOBALS)

    lua.createtable(L, 0, 1)
    define(L, "__index", refuse_unknown_global)
    lua.setmetatable(L, GLOBALS)
    lua.pushvalue(L, GLOBALS)
    lua.rawseti(L, REGISTRY, GLOBAL_VALUES)
    lua.getfield(L, GLOBALS, "_G")
    lua.replace(L, GLOBALS)
    pop(L, 1)


cdef int call_if_writable(State L) noexcept nogil:
    check_writable(L)
    return lua.tocfunction(L, UPVALUE)(L)


# -- the base library --------------------------------------------------------------------------------------------------


cdef int finish_protected_call(State L, int handler) noexcept nogil:
    """Call the function at index 2 with the values above it, and put its success at index 1."""
    cdef Vm* vm = vm_of(L)
    cdef size_t text_bytes = vm.text_bytes
    cdef int status = lua.pcall(L, lua.gettop(L) - 2, ALL_RESULTS, handler)
    if status:
        vm.text_bytes = text_bytes
        check_limits(L, vm)
    lua.needstack(L, 2, "too many results")
    lua.pushboolean(L, not status)
    lua.replace(L, 1)
    return status


cdef int pcall(State L) noexcept nogil:
    """Call a function. As in Redis, return the text of an error that is a table with the field `err`."""
    lua.checkany(L, 1)
    lua.pushnil(L)
    lua.insert(L, 1)
    if finish_protected_call(L, 0) and lua.type(L, 2) == TABLE:
        lua.getfield(L, 2, "err")
        if lua.isstring(L, 3):
            lua.replace(L, 2)
        lua.settop(L, 2)
    return lua.gettop(L)


cdef int call_handler(State L) noexcept nogil:
    """Call the handler of `xpcall`, but not for an error from the hook: it would run with the hook disabled."""
    if vm_of(L).outcome == RUNNING:
        lua.pushvalue(L, UPVALUE)
        lua.insert(L, 1)
        lua.call(L, 1, 1)
    return 1


cdef int xpcall(State L) noexcept nogil:
    lua.checkany(L, 2)
    lua.settop(L, 2)
    lua.pushcclosure(L, call_handler, 1)
    lua.insert(L, 1)
    finish_protected_call(L, 1)
    return lua.gettop(L)


cdef int loadstring(State L) noexcept nogil:
    cdef size_t nbytes = 0
    cdef const char* text = lua.checklstring(L, 1, &nbytes)
    if not compile_text(L, text, nbytes, lua.optlstring(L, 2, text, NULL)):
        return 1
    lua.pushnil(L)
    lua.insert(L, -2)
    return 2


cdef int load(State L) noexcept nogil:
    """Compile the concatenation of the strings that a function returns."""
    lua.checktype(L, 1, FUNCTION)
    lua.settop(L, 2)
    lua.pushstring(L, lua.optlstring(L, 2, "=(load)", NULL))
    lua.replace(L, 2)
    lua.pushstring(L, "")
    while True:
        lua.pushvalue(L, 1)
        lua.call(L, 0, 1)
        if lua.type(L, -1) == NIL or lua.isstring(L, -1) and not lua.objlen(L, -1):
            break
        lua.concat(L, 2)
    pop(L, 1)
    lua.replace(L, 1)
    return loadstring(L)


cdef int collectgarbage(State L) noexcept nogil:
    """Collect garbage or count memory. Ignore the options that would configure the collector for later scripts."""
    cdef const char* option = lua.optlstring(L, 1, "collect", NULL)
    if not strcmp(option, "count"):
        return lua.tocfunction(L, UPVALUE)(L)
    if not strcmp(option, "step"):
        lua.pushboolean(L, step_collector(L, vm_of(L), 1 + <size_t>max(0, lua.optinteger(L, 2, 0))))
        return 1
    if not strcmp(option, "collect"):
        collect_garbage(L, vm_of(L), 0)
    lua.pushnumber(L, 0)
    return 1


cdef int unpack(State L) noexcept nogil:
    """Check the number of results, which overflows in Lua's own function."""
    cdef int64_t first, last
    lua.checktype(L, 1, TABLE)
    first, last = <int>lua.optinteger(L, 2, 1), <int>lua.optinteger(L, 3, lua.objlen(L, 1))
    if last - first >= <int64_t>vm_of(L).script_bytes or first <= last == INT_MAX:
        lua.fail(L, "too many results to unpack")
    spend(L, vm_of(L), max(0, last - first) // 8)
    return lua.tocfunction(L, UPVALUE)(L)


# -- table, string and math --------------------------------------------------------------------------------------------


cdef void shift(State L, int64_t free, int64_t last, int step) noexcept nogil:
    """Move each element after `free` in the direction of `step`, up to `last`, one place towards `free`."""
    cdef Vm* vm = vm_of(L)
    while (last - free) * step > 0:
        spend(L, vm, 1)
        lua.rawgeti(L, 1, <int>(free + step))
        lua.rawseti(L, 1, <int>free)
        free += step


cdef int insert(State L) noexcept nogil:
    cdef int64_t position, end
    lua.checktype(L, 1, TABLE)
    check_writable(L)
    position = end = <int64_t>lua.objlen(L, 1) + 1
    if lua.gettop(L) == 3:
        position = <int>lua.checkinteger(L, 2)
        shift(L, end, position, -1)
    elif lua.gettop(L) != 2:
        lua.fail(L, "wrong number of arguments to 'insert'")
    lua.rawseti(L, 1, <int>position)
    return 0


cdef int remove(State L) noexcept nogil:
    cdef int position, last
    lua.checktype(L, 1, TABLE)
    last = <int>lua.objlen(L, 1)
    position = <int>lua.optinteger(L, 2, last)
    if not 1 <= position <= last:
        return 0
    lua.rawgeti(L, 1, position)
    shift(L, position, last, 1)
    lua.pushnil(L)
    lua.rawseti(L, 1, last)
    return 1


cdef int concat(State L) noexcept nogil:
    cdef Vm* vm = vm_of(L)
    cdef size_t nbytes = 0, separator_bytes = 0, start = vm.text_bytes
    cdef const char* separator = lua.optlstring(L, 2, "", &separator_bytes)
    cdef const char* text
    cdef int64_t i, first, last
    lua.checktype(L, 1, TABLE)
    first, last = <int>lua.optinteger(L, 3, 1), <int>lua.optinteger(L, 4, lua.objlen(L, 1))
    for i in range(first, last + 1):
        lua.rawgeti(L, 1, <int>i)
        text = lua.tolstring(L, -1, &nbytes)
        if text == NULL:
            vm.text_bytes = start
            lua.fail(
                L, "invalid value (%s) at index %d in table for 'concat'", lua.type_name(L, lua.type(L, -1)), <int>i)
        put(L, vm, text, nbytes)
        put(L, vm, separator, separator_bytes if i < last else 0)
        pop(L, 1)
        spend(L, vm, 1 + (nbytes + separator_bytes) // BYTES_PER_WORK)
    return push_text(L, vm, start)


cdef int is_less(State L) noexcept nogil:
    lua.pushboolean(L, lua.lessthan(L, 1, 2))
    return 1


cdef int sort(State L) noexcept nogil:
    """Sort with a comparison function in any case, so that the call hook runs."""
    lua.checktype(L, 1, TABLE)
    if lua.type(L, 2) <= NIL:
        lua.settop(L, 1)
        lua.pushcclosure(L, is_less, 0)
    return lua.tocfunction(L, UPVALUE)(L)


cdef int rep(State L) noexcept nogil:
    cdef Vm* vm = vm_of(L)
    cdef size_t done = 0, total, start = vm.text_bytes
    cdef const char* text = lua.checklstring(L, 1, &done)
    cdef int count = <int>lua.checkinteger(L, 2)
    if count > 0 and done:
        total = done * count
        put(L, vm, text, done)
        extend(L, vm, total - done)
        while done < total:
            memcpy(vm.text + start + done, vm.text + start, min(done, total - done))
            done *= 2
    return push_text(L, vm, start)


cdef int random(State L) noexcept nogil:
    """Return a number from the generator of `lrand48`, so that a seed gives the same sequence as in Redis."""
    cdef Vm* vm = vm_of(L)
    cdef int count = lua.gettop(L)
    cdef double fraction, low = 1, high
    vm.random_state = (vm.random_state * 0x5DEECE66DULL + 11) & 0xFFFFFFFFFFFFULL
    fraction = <double>((vm.random_state >> 17) % <uint64_t>INT_MAX) / <double>INT_MAX
    if count > 2:
        lua.fail(L, "wrong number of arguments")
    if count == 2:
        low = <int>lua.checkinteger(L, 1)
    if count:
        high = <int>lua.checkinteger(L, count)
        if low > high:
            lua.argerror(L, count, "interval is empty")
        fraction = floor(fraction * (high - low + 1)) + low
    lua.pushnumber(L, fraction)
    return 1


cdef int randomseed(State L) noexcept nogil:
    vm_of(L).random_state = <uint64_t><uint32_t>lua.checkinteger(L, 1) << 16 | 0x330E
    return 0


# -- the libraries -----------------------------------------------------------------------------------------------------


cdef void open_library(State L, Function opener) noexcept nogil:
    lua.pushcclosure(L, opener, 0)
    lua.call(L, 0, 1)


cdef void wrap(State L, const char* name, Function function) noexcept nogil:
    """Replace a function of the table on top of the stack by one that has it as its upvalue."""
    lua.getfield(L, -1, name)
    lua.pushcclosure(L, function, 1)
    lua.setfield(L, -2, name)


cdef void undefine(State L, const char* name) noexcept nogil:
    lua.pushnil(L)
    lua.setfield(L, -2, name)


cdef void open_standard_libraries(State L) noexcept nogil:
    cdef int top = lua.gettop(L)
    lua.createtable(L, 0, 0)
    lua.rawseti(L, REGISTRY, PROXIES)

    open_library(L, lua.open_base)
    undefine(L, "dofile")
    undefine(L, "loadfile")
    undefine(L, "print")
    undefine(L, "getfenv")
    undefine(L, "setfenv")          # its effects would outlast the script
    undefine(L, "newproxy")         # finalizers run with the hook disabled
    define(L, "pcall", pcall)
    define(L, "xpcall", xpcall)
    define(L, "load", load)
    define(L, "loadstring", loadstring)
    wrap(L, "collectgarbage", collectgarbage)
    wrap(L, "unpack", unpack)
    wrap(L, "rawset", call_if_writable)
    wrap(L, "setmetatable", call_if_writable)

    open_library(L, lua.open_table)
    define(L, "concat", concat)
    define(L, "insert", insert)
    define(L, "remove", remove)
    wrap(L, "sort", sort)

    open_library(L, lua.open_string)
    define(L, "rep", rep)
    define_patterns(L)

    open_library(L, lua.open_math)
    define(L, "random", random)
    define(L, "randomseed", randomseed)

    open_library(L, lua.open_os)
    lua.createtable(L, 0, 1)
    lua.getfield(L, -2, "clock")
    lua.setfield(L, -2, "clock")
    lua.setfield(L, GLOBALS, "os")
    lua.settop(L, top)
