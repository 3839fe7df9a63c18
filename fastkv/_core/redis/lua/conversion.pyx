"""Converts the replies of commands to Lua values, and a script's result to a reply, as Redis does."""

from libc.math cimport fabs
from libc.stdint cimport INT64_MIN, int64_t, uint8_t
from libc.stdlib cimport strtod
from libc.string cimport memchr, memcpy, strlen

from fastkv._core.decimal cimport write_decimal
from fastkv._core.redis.lua.capi cimport BOOLEAN, NIL, NUMBER, STRING, State, TABLE, lua
from fastkv._core.redis.lua.limits cimport BYTES_PER_WORK, Vm, extend, pop, put, put_byte, spend
from fastkv._core.redis.encoding.reply cimport format_double

cdef enum:
    MAX_DEPTH = 1000

# -- from RESP ---------------------------------------------------------------------------------------------------------


cdef void wrap_in_table(State L, const char* field) noexcept nogil:
    lua.createtable(L, 0, 1)
    lua.insert(L, -2)
    lua.setfield(L, -2, field)


cdef void push_error(State L, const char* text, size_t nbytes) noexcept nogil:
    lua.pushlstring(L, "ERR ", 4 if memchr(text, ord(" "), nbytes) == NULL else 0)
    while nbytes and text[nbytes - 1] in b"\r\n":
        nbytes -= 1
    lua.pushlstring(L, text, nbytes)
    lua.concat(L, 2)
    wrap_in_table(L, "err")


cdef int64_t parse_integer(const char* at) noexcept nogil:
    cdef bint negative = at[0] == b"-"
    cdef int64_t negated = 0
    at += negative
    while at[0] != b"\r":
        negated = negated * 10 - (at[0] - ord("0"))
        at += 1
    return negated if negative else -negated


cdef inline void require(State L, bint is_valid) noexcept nogil:
    if not is_valid:
        lua.fail(L, "internal error: a command returned a malformed reply; please report this")


cdef const char* push_aggregate(State L, Vm* vm, char kind, int count, const char* at, const char* stop) noexcept nogil:
    cdef int i
    require(L, 0 <= count <= stop - at)
    lua.needstack(L, 6, "the reply is nested too deeply")
    lua.createtable(L, count if kind == b"*" else 0, 0)
    for i in range(count):
        at = push_value(L, vm, at, stop)
        if kind == b"*":
            lua.rawseti(L, -2, i + 1)
            continue
        if kind == b"%":
            at = push_value(L, vm, at, stop)
        else:
            lua.pushboolean(L, True)
        lua.rawset(L, -3)
    if kind == b"%":
        wrap_in_table(L, "map")
    elif kind == b"~":
        wrap_in_table(L, "set")
    return at


cdef void push_verbatim(State L, const char* text, size_t nbytes) noexcept nogil:
    """Push a verbatim string, which starts with three letters for its format and a colon."""
    lua.createtable(L, 0, 2)
    lua.pushlstring(L, text, 3)
    lua.setfield(L, -2, "format")
    lua.pushlstring(L, text + 4, nbytes - 4)
    lua.setfield(L, -2, "string")
    wrap_in_table(L, "verbatim_string")


cdef void push_reply(State L, Vm* vm, const char* reply, size_t nbytes) noexcept nogil:
    require(L, push_value(L, vm, reply, reply + nbytes) == reply + nbytes)


cdef const char* push_value(State L, Vm* vm, const char* reply, const char* stop) noexcept nogil:
    """Push the first value of the bytes before `stop`, and return its end."""
    require(L, reply < stop)
    cdef char kind = reply[0]
    cdef const char* line = reply + 1
    cdef const char* end = line
    cdef int64_t count
    while end < stop and end[0] != b"\r":
        end += 1
    require(L, stop - end >= 2)
    spend(L, vm, 1)
    if kind == b":":
        lua.pushnumber(L, <double>parse_integer(line))
    elif kind == b"+":
        lua.pushlstring(L, line, end - line)
        wrap_in_table(L, "ok")
    elif kind == b"-":
        push_error(L, line, end - line)
    elif kind == b",":
        lua.pushnumber(L, strtod(line, NULL))
        wrap_in_table(L, "double")
    elif kind == b"_":
        lua.pushnil(L)
    elif kind == b"=":
        count = parse_integer(line)
        require(L, 4 <= count <= stop - end - 4)
        push_verbatim(L, end + 2, count)
        end += 2 + count
    elif kind not in b"$*%~":
        lua.fail(L, "a command returned a reply of the unknown type '%c'", <int>kind)
    elif line[0] == b"-":
        lua.pushboolean(L, False)
    elif kind == b"$":
        count = parse_integer(line)
        require(L, 0 <= count <= stop - end - 4)
        lua.pushlstring(L, end + 2, count)
        end += 2 + count
    else:
        return push_aggregate(L, vm, kind, <int>parse_integer(line), end + 2, stop)
    return end + 2


# -- to RESP -----------------------------------------------------------------------------------------------------------


cdef void put_header(State L, Vm* vm, char kind, int64_t number) noexcept nogil:
    cdef char* at = extend(L, vm, 24)
    cdef Py_ssize_t nbytes = 1 + write_decimal(number, <uint8_t*>at + 1)
    at[0], at[nbytes], at[nbytes + 1] = kind, b"\r", b"\n"
    vm.text_bytes -= 22 - nbytes


cdef void put_line(State L, Vm* vm, char kind, const char* text, size_t nbytes) noexcept nogil:
    """Append a simple reply, or a bulk string for `$`, with spaces in place of line breaks."""
    cdef size_t i
    cdef char* at
    if kind == b"$":
        put_header(L, vm, kind, nbytes)
    else:
        put_byte(L, vm, kind)
    spend(L, vm, nbytes // BYTES_PER_WORK)
    at = extend(L, vm, nbytes)
    for i in range(nbytes):
        at[i] = ord(" ") if text[i] in b"\r\n" else text[i]
    put(L, vm, "\r\n", 2)


cdef void put_string(State L, Vm* vm, const char* format) noexcept nogil:
    """Append the string on top of the stack as a bulk string, or as a verbatim string if it has a format."""
    cdef size_t _, nbytes = 0
    cdef const char* text = lua.tolstring(L, -1, &nbytes)
    if format == NULL:
        put_header(L, vm, b"$", nbytes)
    else:
        put_header(L, vm, b"=", nbytes + 4)
        for _ in range(3):
            put_byte(L, vm, format[0] if format[0] else ord(" "))
            format += format[0] != 0
        put_byte(L, vm, b":")
    spend(L, vm, nbytes // BYTES_PER_WORK)
    put(L, vm, text, nbytes)
    put(L, vm, "\r\n", 2)


cdef bint push_field(State L, const char* name, int kind) noexcept nogil:
    lua.pushstring(L, name)
    lua.rawget(L, -2)
    if lua.type(L, -1) == kind:
        return True
    pop(L, 1)
    return False


cdef size_t write_double(char* digits, double number) noexcept with gil:
    cdef bytes text = format_double(number)
    memcpy(digits, <const char*>text, len(text))
    return len(text)


cdef bint put_scalar_table(State L, Vm* vm, bint resp3) noexcept nogil:
    """Append a table that stands for a reply without elements. Return False if it is no such table."""
    cdef char[32] digits
    cdef const char* text
    cdef size_t nbytes
    cdef int table = lua.gettop(L)
    if push_field(L, "err", STRING):
        text = lua.tolstring(L, -1, NULL)
        nbytes = strlen(text)
        while nbytes and text[nbytes - 1] in b"\r\n":
            nbytes -= 1
        put_line(L, vm, b"-", text, nbytes)
    elif push_field(L, "ok", STRING):
        text = lua.tolstring(L, -1, NULL)
        put_line(L, vm, b"+", text, strlen(text))
    elif push_field(L, "double", NUMBER):
        nbytes = write_double(digits, lua.tonumber(L, -1))
        put_line(L, vm, ord(",") if resp3 else ord("$"), digits, nbytes)
    elif push_field(L, "big_number", STRING):
        put_line(L, vm, ord("(") if resp3 else ord("$"), lua.tolstring(L, -1, NULL), lua.objlen(L, -1))
    elif push_field(L, "verbatim_string", TABLE) and push_field(L, "format", STRING):
        text = lua.tolstring(L, -1, NULL)
        lua.insert(L, -2)
        if not push_field(L, "string", STRING):
            lua.settop(L, table)
            return False
        put_string(L, vm, text if resp3 else NULL)
    else:
        lua.settop(L, table)
        return False
    return True


cdef void put_keys(State L, Vm* vm, Protocols protocols, int depth, bint with_values) noexcept nogil:
    """Append the table on top of the stack as a map or a set."""
    cdef int64_t count = 0
    lua.pushnil(L)
    while lua.next(L, -2):
        spend(L, vm, 1)
        pop(L, 1)
        count += 1
    if protocols.client == 3:
        put_header(L, vm, ord("%") if with_values else ord("~"), count)
    else:
        put_header(L, vm, b"*", count << with_values)
    # The header must stay true even if the collector removes entries from a weak table meanwhile.
    lua.pushnil(L)
    while count and lua.next(L, -2):
        count -= 1
        lua.pushvalue(L, -2)
        put_reply(L, vm, protocols, depth)
        if with_values:
            put_reply(L, vm, protocols, depth)
        else:
            pop(L, 1)
    count <<= with_values
    while count:
        count -= 1
        put_null(L, vm, protocols)


cdef void put_array(State L, Vm* vm, Protocols protocols, int depth) noexcept nogil:
    """Append the elements before the first nil."""
    cdef int i, count = 0
    lua.rawgeti(L, -1, 1)
    while lua.type(L, -1) != NIL:
        spend(L, vm, 1)
        pop(L, 1)
        count += 1
        lua.rawgeti(L, -1, count + 1)
    pop(L, 1)
    put_header(L, vm, b"*", count)
    for i in range(count):
        lua.rawgeti(L, -1, i + 1)
        put_reply(L, vm, protocols, depth)


cdef void put_null(State L, Vm* vm, Protocols protocols) noexcept nogil:
    if protocols.client == 3:
        put(L, vm, "_\r\n", 3)
    else:
        put(L, vm, "$-1\r\n", 5)


cdef void put_reply(State L, Vm* vm, Protocols protocols, int depth) noexcept nogil:
    cdef int top = lua.gettop(L), kind = lua.type(L, top)
    cdef double number
    spend(L, vm, 1)
    if kind == STRING:
        put_string(L, vm, NULL)
    elif kind == NUMBER:
        number = lua.tonumber(L, top)
        put_header(L, vm, b":", <int64_t>number if fabs(number) < -<double>INT64_MIN else INT64_MIN)
    elif kind == BOOLEAN and protocols.script == protocols.client == 3:
        put(L, vm, <const char*>"#t\r\n" if lua.toboolean(L, top) else <const char*>"#f\r\n", 4)
    elif kind == BOOLEAN and (protocols.script == 3 or lua.toboolean(L, top)):
        put_header(L, vm, b":", lua.toboolean(L, top))
    elif kind != TABLE:
        put_null(L, vm, protocols)
    elif depth == MAX_DEPTH or not lua.checkstack(L, 8):
        put_line(L, vm, b"-", "ERR reached lua stack limit", 27)
    elif not put_scalar_table(L, vm, protocols.client == 3):
        if push_field(L, "map", TABLE):
            put_keys(L, vm, protocols, depth + 1, True)
        elif push_field(L, "set", TABLE):
            put_keys(L, vm, protocols, depth + 1, False)
        else:
            put_array(L, vm, protocols, depth + 1)
    lua.settop(L, top - 1)
