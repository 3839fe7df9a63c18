"""The `struct` and `bit` libraries, with the results and error messages of those in Redis."""

from libc.limits cimport INT_MAX
from libc.stdint cimport INT64_MIN, int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memchr

from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, read_span
from fastkv._core.redis.lua.capi cimport GLOBALS, NONE, State, UPVALUE, lua
from fastkv._core.redis.lua.limits cimport Vm, define, extend, pop, push_text, put, put_byte, spend, vm_of

cdef enum:
    MAX_INTEGER_BYTES = 32


cdef union Bits:
    double wide
    uint64_t wide_bits
    float narrow
    uint32_t narrow_bits


cdef void put_integer(State L, Vm* vm, uint64_t value, size_t size, bint big_endian) noexcept nogil:
    cdef char* at = extend(L, vm, size)
    cdef size_t i
    for i in range(size):
        at[size - 1 - i if big_endian else i] = <char>value
        value >>= 8


cdef uint64_t read_unsigned(const char* at, size_t size, bint big_endian) noexcept nogil:
    cdef uint64_t value = 0
    cdef size_t i
    for i in range(size):
        value = value << 8 | <uint8_t>at[i if big_endian else size - 1 - i]
    return value


cdef double read_signed(const char* at, size_t size, bint big_endian) noexcept nogil:
    cdef int unused = 64 - 8 * size if 0 < size < 8 else 0
    return <double>(<int64_t>(read_unsigned(at, size, big_endian) << unused) >> unused)


cdef void put_float(State L, Vm* vm, double value, size_t size, bint big_endian) noexcept nogil:
    cdef Bits bits
    if size == 4:
        bits.narrow = <float>value
    else:
        bits.wide = value
    put_integer(L, vm, bits.narrow_bits if size == 4 else bits.wide_bits, size, big_endian)


cdef double read_float(const char* at, size_t size, bint big_endian) noexcept nogil:
    cdef Bits bits
    if size == 4:
        bits.narrow_bits = <uint32_t>read_unsigned(at, size, big_endian)
        return bits.narrow
    bits.wide_bits = read_unsigned(at, size, big_endian)
    return bits.wide


# -- struct ------------------------------------------------------------------------------------------------------------


cdef struct Format:
    const char* at
    bint big_endian
    size_t alignment
    char option                     # the current one
    size_t size
    size_t padding                  # before it


cdef inline Format start_format(State L) noexcept nogil:
    return Format(lua.checklstring(L, 1, NULL), False, 1, 0, 0, 0)


cdef size_t read_size(State L, Format* f, size_t fallback) noexcept nogil:
    cdef size_t size = 0
    if not b"0" <= f.at[0] <= b"9":
        return fallback
    while b"0" <= f.at[0] <= b"9":
        size = size * 10 + f.at[0] - ord("0")
        f.at += 1
        if size > <size_t>INT_MAX:
            lua.fail(L, "integral size overflow")
    return size


cdef bint next_option(State L, Format* f, size_t offset) noexcept nogil:
    """Read the next option, for a field at `offset`. Return False at the end of the format."""
    cdef char option = f.at[0]
    if not option:
        return False
    spend(L, vm_of(L), 1)
    f.at, f.option, f.size, f.padding = f.at + 1, option, 0, 0
    if option in b"bBx":
        f.size = 1
    elif option in b"hH":
        f.size = 2
    elif option == b"f":
        f.size = 4
    elif option in b"lLTd":
        f.size = 8
    elif option == b"c":
        f.size = read_size(L, f, 1)
    elif option in b"iI":
        f.size = read_size(L, f, 4)
        if f.size > MAX_INTEGER_BYTES:
            lua.fail(L, "integral size %d is larger than limit of %d", <int>f.size, <int>MAX_INTEGER_BYTES)
    elif option in b"<>":
        f.big_endian = option == b">"
    elif option == b"!":
        f.alignment = read_size(L, f, 8)
        if not f.alignment or f.alignment & (f.alignment - 1):
            lua.fail(L, "alignment %d is not a power of 2", <int>f.alignment)
    elif option not in b"s ":
        lua.argerror(L, 1, lua.pushfstring(L, "invalid format option '%c'", <int>option))
    if f.size and option != b"c":
        f.padding = min(f.size, f.alignment)
        f.padding = (f.padding - (offset & (f.padding - 1))) & (f.padding - 1)
    return True


cdef uint64_t to_unsigned(double number) noexcept nogil:
    if 0 <= number < 18446744073709551616.0:
        return <uint64_t>number
    if number > 0:
        return 0
    return <uint64_t>(<int64_t>number if number > <double>INT64_MIN else INT64_MIN)


cdef int struct_pack(State L) noexcept nogil:
    cdef Vm* vm = vm_of(L)
    cdef Format f = start_format(L)
    cdef size_t nbytes = 0, start = vm.text_bytes
    cdef const char* text
    cdef int argument = 1
    lua.pushnil(L)                  # Redis reports the first missing argument as nil
    while next_option(L, &f, vm.text_bytes - start):
        put_integer(L, vm, 0, f.padding + (f.option == b"x"), False)
        argument += f.option not in b"x<>! "
        if f.option in b"bBhHlLTiI":
            put_integer(L, vm, to_unsigned(lua.checknumber(L, argument)), f.size, f.big_endian)
        elif f.option in b"fd":
            put_float(L, vm, lua.checknumber(L, argument), f.size, f.big_endian)
        elif f.option in b"cs":
            text = lua.checklstring(L, argument, &nbytes)
            if nbytes < f.size:
                lua.argerror(L, argument + 1, "string too short")
            put(L, vm, text, f.size if f.size else nbytes)
            if f.option == b"s":
                put_byte(L, vm, 0)
    return push_text(L, vm, start)


cdef int struct_unpack(State L) noexcept nogil:
    cdef Format f = start_format(L)
    cdef size_t nbytes = 0
    cdef const char* data = lua.checklstring(L, 2, &nbytes)
    cdef const char* end
    cdef const uint8_t* at = NULL
    cdef Cursor cursor
    cdef size_t offset = lua.optinteger(L, 3, 1)
    cdef int top = lua.gettop(L)
    if not offset:
        lua.argerror(L, 3, "offset must be 1 or greater")
    offset -= 1
    while next_option(L, &f, offset):
        offset += f.padding
        if f.option == b"c" and not f.size:
            if lua.gettop(L) == top or not lua.isnumber(L, -1):
                lua.fail(L, "format 'c0' needs a previous size")
            f.size = to_unsigned(lua.tonumber(L, -1))
            pop(L, 1)
        cursor_init(&cursor, <const uint8_t*>data, nbytes)
        if read_span(&cursor, offset, &at) < 0 or read_span(&cursor, f.size, &at) < 0:
            lua.argerror(L, 2, "data string too short")
        lua.needstack(L, 2, "too many results")
        if f.option in b"bhli":
            lua.pushnumber(L, read_signed(<const char*>at, f.size, f.big_endian))
        elif f.option in b"BHLTI":
            lua.pushnumber(L, <double>read_unsigned(<const char*>at, f.size, f.big_endian))
        elif f.option in b"fd":
            lua.pushnumber(L, read_float(<const char*>at, f.size, f.big_endian))
        elif f.option == b"c":
            lua.pushlstring(L, <const char*>at, f.size)
        elif f.option == b"s":
            end = <const char*>memchr(at, 0, cursor_left(&cursor))
            if end == NULL:
                lua.fail(L, "unfinished string in data")
            f.size = end - <const char*>at + 1
            lua.pushlstring(L, <const char*>at, f.size - 1)
        offset += f.size
    lua.pushnumber(L, <double><int64_t>(offset + 1))
    return lua.gettop(L) - top


cdef int struct_size(State L) noexcept nogil:
    cdef Format f = start_format(L)
    cdef size_t size = 0
    while next_option(L, &f, size):
        if f.option == b"s":
            lua.argerror(L, 1, "option 's' has no fixed size")
        if f.option == b"c" and not f.size:
            lua.argerror(L, 1, "option 'c0' has no fixed size")
        size += f.padding + f.size
    lua.pushnumber(L, size)
    return 1


cdef void open_struct(State L) noexcept nogil:
    lua.createtable(L, 0, 0)
    define(L, "pack", struct_pack)
    define(L, "unpack", struct_unpack)
    define(L, "size", struct_size)
    lua.setfield(L, GLOBALS, "struct")


# -- bit ---------------------------------------------------------------------------------------------------------------


cdef enum:
    TO_BIT, NOT, SWAP, AND, OR, XOR, SHIFT_LEFT, SHIFT_RIGHT, SHIFT_SIGNED, ROTATE_LEFT, ROTATE_RIGHT


cdef uint32_t to_bits(State L, int argument) noexcept nogil:
    """Round an argument to an integer modulo 2^32. The sum has it in the low bits of its mantissa."""
    cdef Bits bits
    bits.wide = lua.checknumber(L, argument) + 6755399441055744.0
    return <uint32_t>bits.wide_bits


cdef int bit_operation(State L) noexcept nogil:
    """Apply the operation in the upvalue."""
    cdef int i, operation = <int>lua.tonumber(L, UPVALUE)
    cdef uint32_t other, value = to_bits(L, 1)
    cdef uint32_t count = to_bits(L, 2) & 31 if operation >= SHIFT_LEFT else 0
    if operation == NOT:
        value = ~value
    elif operation == SWAP:
        value = value << 24 | (value & 0xFF00) << 8 | value >> 8 & 0xFF00 | value >> 24
    elif AND <= operation <= XOR:
        for i in range(lua.gettop(L), 1, -1):
            other = to_bits(L, i)
            value = value & other if operation == AND else value | other if operation == OR else value ^ other
    elif operation == SHIFT_LEFT:
        value <<= count
    elif operation == SHIFT_RIGHT:
        value >>= count
    elif operation == SHIFT_SIGNED:
        value = <uint32_t>(<int32_t>value >> <int>count)
    elif count:
        count = count if operation == ROTATE_LEFT else 32 - count
        value = value << count | value >> (32 - count)
    lua.pushnumber(L, <int32_t>value)
    return 1


cdef int bit_tohex(State L) noexcept nogil:
    cdef uint32_t value = to_bits(L, 1)
    cdef int64_t i, count = 8 if lua.type(L, 2) == NONE else <int32_t>to_bits(L, 2)
    cdef const char* digits = "0123456789abcdef"
    cdef char[8] text
    if count < 0:
        digits, count = "0123456789ABCDEF", -count
    count = min(count, 8)
    for i in range(count):
        text[count - 1 - i] = digits[value >> 4 * i & 15]
    lua.pushlstring(L, text, count)
    return 1


cdef void define_operation(State L, const char* name, int operation) noexcept nogil:
    lua.pushnumber(L, operation)
    lua.pushcclosure(L, bit_operation, 1)
    lua.setfield(L, -2, name)


cdef void open_bit(State L) noexcept nogil:
    lua.createtable(L, 0, 0)
    define_operation(L, "tobit", TO_BIT)
    define_operation(L, "bnot", NOT)
    define_operation(L, "bswap", SWAP)
    define_operation(L, "band", AND)
    define_operation(L, "bor", OR)
    define_operation(L, "bxor", XOR)
    define_operation(L, "lshift", SHIFT_LEFT)
    define_operation(L, "rshift", SHIFT_RIGHT)
    define_operation(L, "arshift", SHIFT_SIGNED)
    define_operation(L, "rol", ROTATE_LEFT)
    define_operation(L, "ror", ROTATE_RIGHT)
    define(L, "tohex", bit_tohex)
    lua.setfield(L, GLOBALS, "bit")
