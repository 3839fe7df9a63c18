"""The `cmsgpack` library, with the results and error messages of the one in Redis: no binary or extension types."""

from libc.limits cimport INT_MAX
from libc.math cimport floor
from libc.stdint cimport INT64_MIN, int8_t, int64_t, uint8_t, uint64_t

from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, read_span
from fastkv._core.redis.lua.binary cimport put_float, put_integer, read_float, read_signed, read_unsigned
from fastkv._core.redis.lua.capi cimport BOOLEAN, GLOBALS, NUMBER, STRING, State, TABLE, lua
from fastkv._core.redis.lua.limits cimport Vm, define, pop, push_text, put, put_byte, spend, vm_of

cdef enum:
    MAX_DEPTH = 16                  # deeper tables are packed as nil

# Type bytes. Each of the last six is followed by those for the larger sizes.
cdef enum:
    SMALL_MAP = 0x80
    SMALL_ARRAY = 0x90
    SMALL_STRING = 0xA0
    NULL_VALUE = 0xC0
    FALSE_VALUE = 0xC2
    TRUE_VALUE = 0xC3
    SMALL_NEGATIVE = 0xE0
    FLOAT_32 = 0xCA
    UNSIGNED_8 = 0xCC
    SIGNED_8 = 0xD0
    STRING_8 = 0xD9
    ARRAY_16 = 0xDC
    MAP_16 = 0xDE

# -- packing -----------------------------------------------------------------------------------------------------------


cdef void put_sized(State L, Vm* vm, int kind, size_t size, uint64_t value, uint64_t magnitude) noexcept nogil:
    """Append a type byte and an integer. Start with `kind` and `size`, and double that until `magnitude` fits."""
    while size < 8 and magnitude >> 8 * size:
        kind, size = kind + 1, 2 * size
    put_byte(L, vm, kind)
    put_integer(L, vm, value, size, True)


cdef void put_number(State L, Vm* vm, double number) noexcept nogil:
    cdef int64_t integer
    cdef bint is_narrow = <float>number == number
    if number != floor(number) or not <double>INT64_MIN <= number < -<double>INT64_MIN:
        put_byte(L, vm, FLOAT_32 + (not is_narrow))
        put_float(L, vm, number, 4 if is_narrow else 8, True)
        return
    integer = <int64_t>number
    if -32 <= integer < 128:
        put_byte(L, vm, <int>integer)
    elif integer > 0:
        put_sized(L, vm, UNSIGNED_8, 1, integer, integer)
    else:
        put_sized(L, vm, SIGNED_8, 1, integer, <uint64_t>~integer << 1)


cdef void put_table(State L, Vm* vm, int depth) noexcept nogil:
    cdef int i, count = 0
    cdef double key, last = 0
    cdef bint is_array = True
    lua.needstack(L, 4, "too many nested tables")
    lua.pushnil(L)
    while lua.next(L, -2):
        spend(L, vm, 1)
        pop(L, 1)
        key = lua.tonumber(L, -1) if lua.type(L, -1) == NUMBER else 0
        is_array = is_array and key >= 1 and key == floor(key)
        last, count = max(last, key), count + 1
    is_array = is_array and last == count
    if count < 16:
        put_byte(L, vm, (SMALL_ARRAY if is_array else SMALL_MAP) + count)
    else:
        put_sized(L, vm, ARRAY_16 if is_array else MAP_16, 2, count, count)
    if is_array:
        for i in range(count):
            lua.rawgeti(L, -1, i + 1)
            put_value(L, vm, depth)
        return
    lua.pushnil(L)
    while lua.next(L, -2):
        lua.pushvalue(L, -2)
        put_value(L, vm, depth)
        put_value(L, vm, depth)


cdef void put_value(State L, Vm* vm, int depth) noexcept nogil:
    """Pop a value and append it."""
    cdef int kind = lua.type(L, -1)
    cdef size_t nbytes = 0
    cdef const char* text
    spend(L, vm, 1)
    if kind == STRING:
        text = lua.tolstring(L, -1, &nbytes)
        if nbytes < 32:
            put_byte(L, vm, SMALL_STRING + <int>nbytes)
        else:
            put_sized(L, vm, STRING_8, 1, nbytes, nbytes)
        put(L, vm, text, nbytes)
    elif kind == NUMBER:
        put_number(L, vm, lua.tonumber(L, -1))
    elif kind == BOOLEAN:
        put_byte(L, vm, TRUE_VALUE if lua.toboolean(L, -1) else FALSE_VALUE)
    elif kind == TABLE and depth < MAX_DEPTH:
        put_table(L, vm, depth + 1)
    else:
        put_byte(L, vm, NULL_VALUE)
    pop(L, 1)


cdef int pack(State L) noexcept nogil:
    cdef Vm* vm = vm_of(L)
    cdef size_t start = vm.text_bytes
    cdef int i
    if not lua.gettop(L):
        lua.argerror(L, 0, "MessagePack pack needs input.")
    for i in range(lua.gettop(L)):
        lua.pushvalue(L, i + 1)
        put_value(L, vm, 0)
    return push_text(L, vm, start)


# -- unpacking ---------------------------------------------------------------------------------------------------------


cdef struct Input:
    State L
    Vm* vm
    Cursor cursor


cdef const char* take(Input* data, size_t nbytes) noexcept nogil:
    cdef const uint8_t* at = NULL
    if read_span(&data.cursor, nbytes, &at) < 0:
        lua.fail(data.L, "Missing bytes in input.")
    return <const char*>at


cdef inline uint64_t take_unsigned(Input* data, size_t size) noexcept nogil:
    return read_unsigned(take(data, size), size, True)


cdef void push_string(Input* data, size_t nbytes) noexcept nogil:
    lua.pushlstring(data.L, take(data, nbytes), nbytes)


cdef void push_table(Input* data, uint64_t count, bint is_array) noexcept nogil:
    cdef uint64_t i
    lua.createtable(data.L, 0, 0)
    for i in range(count):
        if is_array:
            lua.pushnumber(data.L, i + 1)
        else:
            push_value(data)
        push_value(data)
        lua.rawset(data.L, -3)


cdef void push_value(Input* data) noexcept nogil:
    cdef State L = data.L
    cdef int size, kind = <uint8_t>take(data, 1)[0]
    spend(L, data.vm, 1)
    # This also limits the depth of the recursion.
    lua.needstack(L, 3, "too many return values at once; use unpack_one or unpack_limit instead.")
    if kind < SMALL_MAP or kind >= SMALL_NEGATIVE:
        lua.pushnumber(L, <int8_t>kind)
    elif kind < SMALL_STRING:
        push_table(data, kind & 15, kind >= SMALL_ARRAY)
    elif kind < NULL_VALUE:
        push_string(data, kind & 31)
    elif kind == NULL_VALUE:
        lua.pushnil(L)
    elif kind == FALSE_VALUE or kind == TRUE_VALUE:
        lua.pushboolean(L, kind == TRUE_VALUE)
    elif FLOAT_32 <= kind < UNSIGNED_8:
        size = 4 << (kind - FLOAT_32)
        lua.pushnumber(L, read_float(take(data, size), size, True))
    elif UNSIGNED_8 <= kind < SIGNED_8:
        lua.pushnumber(L, <double><int64_t>take_unsigned(data, 1 << (kind - UNSIGNED_8)))       # wraps, as in Redis
    elif SIGNED_8 <= kind < SIGNED_8 + 4:
        size = 1 << (kind - SIGNED_8)
        lua.pushnumber(L, read_signed(take(data, size), size, True))
    elif STRING_8 <= kind < ARRAY_16:
        push_string(data, take_unsigned(data, 1 << (kind - STRING_8)))
    elif kind >= ARRAY_16:
        push_table(data, take_unsigned(data, 2 << (kind & 1)), kind < MAP_16)
    else:
        lua.fail(L, "Bad data format in input.")


cdef int unpack_from(State L, Py_ssize_t limit, Py_ssize_t offset) noexcept nogil:
    """Return the next offset and up to `limit` values. If both arguments are 0, return only the values, all of them."""
    cdef size_t nbytes = 0
    cdef const char* text = lua.checklstring(L, 1, &nbytes)
    cdef bint everything = not limit and not offset
    cdef Input data
    if offset < 0 or limit < 0:
        lua.fail(L, "Invalid request to unpack with offset of %d and limit of %d.", <int>offset, <int>nbytes)
    if <size_t>offset > nbytes:
        lua.fail(L, "Start offset %d greater than input length %d.", <int>offset, <int>nbytes)
    data.L, data.vm = L, vm_of(L)
    cursor_init(&data.cursor, <const uint8_t*>text + offset, nbytes - offset)
    lua.settop(L, 2)
    while cursor_left(&data.cursor) and lua.gettop(L) - 2 < (INT_MAX if everything else limit):
        push_value(&data)
    lua.pushnumber(L, <double>(nbytes - cursor_left(&data.cursor)) if cursor_left(&data.cursor) else -1.0)
    lua.replace(L, 2)
    return lua.gettop(L) - 1 - everything


cdef int unpack(State L) noexcept nogil:
    return unpack_from(L, 0, 0)


cdef int unpack_one(State L) noexcept nogil:
    return unpack_from(L, 1, lua.optinteger(L, 2, 0))


cdef int unpack_limit(State L) noexcept nogil:
    cdef Py_ssize_t limit = lua.checkinteger(L, 2)
    return unpack_from(L, limit, lua.optinteger(L, 3, 0))


cdef void open_cmsgpack(State L) noexcept nogil:
    lua.createtable(L, 0, 0)
    define(L, "pack", pack)
    define(L, "unpack", unpack)
    define(L, "unpack_one", unpack_one)
    define(L, "unpack_limit", unpack_limit)
    lua.setfield(L, GLOBALS, "cmsgpack")
