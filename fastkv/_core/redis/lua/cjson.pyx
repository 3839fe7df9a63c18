"""The `cjson` library, with the results and error messages of the one in Redis. Settings last for one script."""

from libc.limits cimport INT_MAX
from libc.math cimport fabs, floor, isfinite, isnan
from libc.stdint cimport int64_t, uint8_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod
from libc.string cimport strchr, strcspn, strncasecmp, strncmp

from fastkv._core.decimal cimport write_decimal
from fastkv._core.redis.lua.capi cimport (
    BOOLEAN, GLOBALS, LIGHT_USERDATA, NIL, NUMBER, STRING, State, TABLE, UPVALUE, lua,
)
from fastkv._core.redis.lua.limits cimport (
    BYTES_PER_WORK, Vm, define, extend, pop, push_text, put, put_byte, spend, vm_of,
)

# Indexes in `Vm.json`.
cdef enum:
    SPARSE_AS_OBJECT, SPARSE_RATIO, SPARSE_SAFE, ENCODE_DEPTH, DECODE_DEPTH, PRECISION, KEEP_BUFFER, ENCODE_INVALID
    DECODE_INVALID

cdef enum:
    INVALID_AS_NULL = 2

cdef const char* ESCAPED = "\"\\/\b\t\n\f\r"
cdef const char* ESCAPES = "\"\\/btnfr"

# -- settings ----------------------------------------------------------------------------------------------------------


cdef void reset_cjson(Vm* vm) noexcept nogil:
    vm.json[SPARSE_AS_OBJECT], vm.json[SPARSE_RATIO], vm.json[SPARSE_SAFE], vm.json[PRECISION] = False, 2, 10, 14
    vm.json[ENCODE_DEPTH] = vm.json[DECODE_DEPTH] = 1000
    vm.json[KEEP_BUFFER], vm.json[ENCODE_INVALID], vm.json[DECODE_INVALID] = True, False, True


cdef void configure_switch(State L, int argument, int setting) noexcept nogil:
    cdef int* value = &vm_of(L).json[setting]
    cdef const char* options[4]
    options[0], options[1], options[2], options[3] = "off", "on", NULL, NULL
    if setting == ENCODE_INVALID:
        options[INVALID_AS_NULL] = "null"
    if lua.type(L, argument) == BOOLEAN:
        value[0] = lua.toboolean(L, argument)
    elif lua.type(L, argument) != NIL:
        value[0] = lua.checkoption(L, argument, NULL, options)
    if value[0] == INVALID_AS_NULL:
        lua.pushstring(L, "null")
    else:
        lua.pushboolean(L, value[0])


cdef void configure_number(State L, int argument, int setting) noexcept nogil:
    cdef int low = setting > SPARSE_SAFE, high = 14 if setting == PRECISION else INT_MAX
    cdef int value = <int>lua.optinteger(L, argument, vm_of(L).json[setting])
    if not low <= value <= high:
        lua.argerror(L, 1, lua.pushfstring(L, "expected integer between %d and %d", low, high))
    vm_of(L).json[setting] = value
    lua.pushnumber(L, value)


cdef int configure(State L) noexcept nogil:
    """Change and return the settings from the one in the upvalue on."""
    cdef int i, first = <int>lua.tonumber(L, UPVALUE), count = 3 if first == SPARSE_AS_OBJECT else 1
    if lua.gettop(L) > count:
        lua.argerror(L, count + 1, "found too many arguments")
    lua.settop(L, count)
    for i in range(count):
        if SPARSE_RATIO <= first + i <= PRECISION:
            configure_number(L, i + 1, first + i)
        else:
            configure_switch(L, i + 1, first + i)
    return count


# -- encoding ----------------------------------------------------------------------------------------------------------


cdef void refuse_value(State L, int index, const char* reason) noexcept nogil:
    lua.fail(L, "Cannot serialise %s: %s", lua.type_name(L, lua.type(L, index)), reason)


cdef void put_string(State L, Vm* vm, int index) noexcept nogil:
    cdef size_t i, done = 0, nbytes = 0
    cdef const char* text = lua.tolstring(L, index, &nbytes)
    cdef const char* escaped
    cdef uint8_t byte
    spend(L, vm, nbytes // BYTES_PER_WORK)
    put_byte(L, vm, b'"')
    for i in range(nbytes):
        byte = text[i]
        if byte >= 32 and byte not in b'"\\/\x7f':
            continue
        spend(L, vm, 1)
        put(L, vm, text + done, i - done)
        done, escaped = i + 1, strchr(ESCAPED, byte) if byte else NULL
        if escaped != NULL:
            put_byte(L, vm, b"\\")
            put_byte(L, vm, ESCAPES[escaped - ESCAPED])
        else:
            snprintf(extend(L, vm, 7), 7, "\\u%04x", <int>byte)
            vm.text_bytes -= 1
    put(L, vm, text + done, nbytes - done)
    put_byte(L, vm, b'"')


cdef void put_number(State L, Vm* vm, int index) noexcept nogil:
    cdef double number = lua.tonumber(L, index)
    cdef char[32] digits
    if not isfinite(number) and not vm.json[ENCODE_INVALID]:
        refuse_value(L, index, "must not be NaN or Inf")
    elif not isfinite(number) and vm.json[ENCODE_INVALID] == INVALID_AS_NULL:
        put(L, vm, "null", 4)
    elif isnan(number):
        put(L, vm, "nan", 3)
    elif vm.json[PRECISION] == 14 and 0 < fabs(number) < 1e14 and number == floor(number):     # faster than printf
        put(L, vm, digits, write_decimal(<int64_t>number, <uint8_t*>digits))
    else:
        put(L, vm, digits, snprintf(digits, sizeof(digits), "%.*g", vm.json[PRECISION], number))


cdef int array_length(State L, Vm* vm) noexcept nogil:
    """Return the length of the table on top of the stack, or 0 if it is encoded as an object."""
    cdef double key, last = 0, count = 0
    lua.pushnil(L)
    while lua.next(L, -2):
        spend(L, vm, 1)
        pop(L, 1)
        key = lua.tonumber(L, -1) if lua.type(L, -1) == NUMBER else 0
        if key < 1 or key != floor(key):
            pop(L, 1)
            return 0
        last, count = max(last, key), count + 1
    if last > INT_MAX or vm.json[SPARSE_RATIO] and last > count * vm.json[SPARSE_RATIO] and last > vm.json[SPARSE_SAFE]:
        if not vm.json[SPARSE_AS_OBJECT]:
            refuse_value(L, -1, "excessively sparse array")
        return 0
    return <int>last


cdef void put_table(State L, Vm* vm, int depth) noexcept nogil:
    cdef int i, length
    cdef char separator = b"{"
    if depth > vm.json[ENCODE_DEPTH] or not lua.checkstack(L, 4):
        lua.fail(L, "Cannot serialise, excessive nesting (%d)", depth)
    length = array_length(L, vm)
    if length:
        for i in range(length):
            put_byte(L, vm, ord(",") if i else ord("["))
            lua.rawgeti(L, -1, i + 1)
            put_value(L, vm, depth)
        put_byte(L, vm, b"]")
        return
    lua.pushnil(L)
    while lua.next(L, -2):
        put_byte(L, vm, separator)
        separator = b","
        if lua.type(L, -2) == STRING:
            put_string(L, vm, -2)
        elif lua.type(L, -2) == NUMBER:
            put_byte(L, vm, b'"')
            put_number(L, vm, -2)
            put_byte(L, vm, b'"')
        else:
            refuse_value(L, -2, "table key must be a number or string")
        put_byte(L, vm, b":")
        put_value(L, vm, depth)
    if separator == b"{":
        put_byte(L, vm, separator)
    put_byte(L, vm, b"}")


cdef void put_value(State L, Vm* vm, int depth) noexcept nogil:
    """Pop a value and append it."""
    cdef int kind = lua.type(L, -1)
    spend(L, vm, 1)
    if kind == STRING:
        put_string(L, vm, -1)
    elif kind == NUMBER:
        put_number(L, vm, -1)
    elif kind == TABLE:
        put_table(L, vm, depth + 1)
    elif kind == NIL or kind == LIGHT_USERDATA:
        put(L, vm, "null", 4)
    elif kind != BOOLEAN:
        refuse_value(L, -1, "type not supported")
    elif lua.toboolean(L, -1):
        put(L, vm, "true", 4)
    else:
        put(L, vm, "false", 5)
    pop(L, 1)


cdef int encode(State L) noexcept nogil:
    cdef Vm* vm = vm_of(L)
    cdef size_t start = vm.text_bytes
    if lua.gettop(L) != 1:
        lua.argerror(L, 1, "expected 1 argument")
    put_value(L, vm, 0)
    return push_text(L, vm, start)


# -- decoding ----------------------------------------------------------------------------------------------------------


cdef struct Parser:
    State L
    Vm* vm
    const char* begin
    const char* at                  # the text ends at the first zero byte
    const char* token               # the start of the last token
    const char* found               # its name in error messages


# A token is one of `{}[]:,`, or one of these.
cdef enum:
    END, INVALID, TEXT, SCALAR      # the last two have been pushed


cdef int invalid(Parser* p, const char* reason) noexcept nogil:
    p.token, p.found = p.at, reason
    return INVALID


cdef int read_code_unit(const char* at) noexcept nogil:
    """Return the number in a Unicode escape, or -1."""
    cdef int i, unit = 0
    if at[0] != b"\\" or at[1] != b"u":
        return -1
    for i in range(2, 6):
        if b"0" <= at[i] <= b"9":
            unit = unit * 16 + at[i] - ord("0")
        elif b"a" <= (at[i] | 0x20) <= b"f":
            unit = unit * 16 + (at[i] | 0x20) - ord("a") + 10
        else:
            return -1
    return unit


cdef bint put_code_point(Parser* p) noexcept nogil:
    """Append a Unicode escape, or a surrogate pair of them, as UTF-8. Return False if it is invalid."""
    cdef int low, more, point = read_code_unit(p.at)
    if 0xD800 <= point < 0xDC00:
        low = read_code_unit(p.at + 6)
        if not 0xDC00 <= low < 0xE000:
            return False
        point = 0x10000 + ((point & 0x3FF) << 10 | low & 0x3FF)
        p.at += 6
    elif point < 0 or 0xDC00 <= point < 0xE000:
        return False
    p.at += 6
    more = (point >= 0x80) + (point >= 0x800) + (point >= 0x10000)
    put_byte(p.L, p.vm, 0xFF80 >> more | point >> 6 * more if more else point)
    while more:
        more -= 1
        put_byte(p.L, p.vm, 0x80 | point >> 6 * more & 0x3F)
    return True


cdef int read_string(Parser* p) noexcept nogil:
    cdef size_t plain, start = p.vm.text_bytes
    cdef const char* escape
    p.at += 1
    while True:
        spend(p.L, p.vm, 1)
        plain = strcspn(p.at, "\"\\")
        put(p.L, p.vm, p.at, plain)
        p.at += plain
        if not p.at[0]:
            return invalid(p, "unexpected end of string")
        if p.at[0] == b'"':
            break
        if p.at[1] == b"u":
            if not put_code_point(p):
                return invalid(p, "invalid unicode escape code")
            continue
        escape = strchr(ESCAPES, p.at[1]) if p.at[1] else NULL
        if escape == NULL:
            return invalid(p, "invalid escape code")
        put_byte(p.L, p.vm, ESCAPED[escape - ESCAPES])
        p.at += 2
    p.at, p.found = p.at + 1, "T_STRING"
    push_text(p.L, p.vm, start)
    return TEXT


cdef bint is_extended_number(const char* at) noexcept nogil:
    """Return whether a number starts here that `strtod` accepts but JSON does not."""
    if at[0] == b"+":
        return True
    at += at[0] == b"-"
    if at[0] == b"0":
        return at[1] in b"xX0123456789"
    return not strncasecmp(at, "inf", 3) or not strncasecmp(at, "nan", 3)


cdef int read_scalar(Parser* p) noexcept nogil:
    cdef char* end = NULL
    cdef bint numeric = p.at[0] in b"-0123456789"
    cdef double number
    if not strncmp(p.at, "true", 4) or not strncmp(p.at, "false", 5):
        lua.pushboolean(p.L, p.at[0] == b"t")
        p.at, p.found = p.at + 4 + (p.at[0] == b"f"), "T_BOOLEAN"
    elif not strncmp(p.at, "null", 4):
        lua.pushlightuserdata(p.L, NULL)
        p.at, p.found = p.at + 4, "T_NULL"
    elif not numeric and not (p.vm.json[DECODE_INVALID] and is_extended_number(p.at)):
        return invalid(p, "invalid token")
    else:
        number = strtod(p.at, &end)
        if end == p.at or not p.vm.json[DECODE_INVALID] and is_extended_number(p.at):
            return invalid(p, "invalid number")
        lua.pushnumber(p.L, number)
        p.at, p.found = end, "T_NUMBER"
    return SCALAR


cdef int read_token(Parser* p) noexcept nogil:
    cdef char first
    spend(p.L, p.vm, 1)
    while p.at[0] in b" \t\r\n":
        p.at += 1
    p.token, first = p.at, p.at[0]
    if first == b'"':
        return read_string(p)
    if first == 0:
        p.found = "T_END"
        return END
    if first == b"{":
        p.found = "T_OBJ_BEGIN"
    elif first == b"}":
        p.found = "T_OBJ_END"
    elif first == b"[":
        p.found = "T_ARR_BEGIN"
    elif first == b"]":
        p.found = "T_ARR_END"
    elif first == b":":
        p.found = "T_COLON"
    elif first == b",":
        p.found = "T_COMMA"
    else:
        return read_scalar(p)
    p.at += 1
    return first


cdef void expect(Parser* p, bint is_found, const char* expected) noexcept nogil:
    if not is_found:
        lua.fail(p.L, "Expected %s but found %s at character %d", expected, p.found, <int>(p.token - p.begin + 1))


cdef void push_value(Parser* p, int token, int depth) noexcept nogil:
    """Push the value that starts with `token`."""
    cdef int count = 0, close = ord("}") if token == ord("{") else ord("]")
    if token == TEXT or token == SCALAR:
        return
    expect(p, token == ord("{") or token == ord("["), "value")
    if depth > p.vm.json[DECODE_DEPTH] or not lua.checkstack(p.L, 4):
        lua.fail(p.L, "Found too many nested data structures (%d) at character %d", depth, <int>(p.at - p.begin))
    lua.createtable(p.L, 0, 0)
    token = read_token(p)
    while count or token != close:
        count += 1
        if close == ord("]"):
            push_value(p, token, depth + 1)
            lua.rawseti(p.L, -2, count)
        else:
            expect(p, token == TEXT, "object key string")
            expect(p, read_token(p) == ord(":"), "colon")
            push_value(p, read_token(p), depth + 1)
            lua.rawset(p.L, -3)
        token = read_token(p)
        if token == close:
            return
        if close == ord("]"):
            expect(p, token == ord(","), "comma or array end")
        else:
            expect(p, token == ord(","), "comma or object end")
        token = read_token(p)


cdef int decode(State L) noexcept nogil:
    cdef Parser p
    cdef size_t nbytes = 0
    if lua.gettop(L) != 1:
        lua.argerror(L, 1, "expected 1 argument")
    p.L, p.vm = L, vm_of(L)
    p.begin = lua.checklstring(L, 1, &nbytes)
    p.at = p.begin
    if nbytes >= 2 and not (p.at[0] and p.at[1]):
        lua.fail(L, "JSON parser does not support UTF-16 or UTF-32")
    push_value(&p, read_token(&p), 1)
    expect(&p, read_token(&p) == END, "the end")
    return 1


cdef void define_setting(State L, const char* name, int setting) noexcept nogil:
    lua.pushnumber(L, setting)
    lua.pushcclosure(L, configure, 1)
    lua.setfield(L, -2, name)


cdef void open_cjson(State L) noexcept nogil:
    lua.createtable(L, 0, 0)
    define(L, "encode", encode)
    define(L, "decode", decode)
    define_setting(L, "encode_sparse_array", SPARSE_AS_OBJECT)
    define_setting(L, "encode_max_depth", ENCODE_DEPTH)
    define_setting(L, "decode_max_depth", DECODE_DEPTH)
    define_setting(L, "encode_number_precision", PRECISION)
    define_setting(L, "encode_keep_buffer", KEEP_BUFFER)
    define_setting(L, "encode_invalid_numbers", ENCODE_INVALID)
    define_setting(L, "decode_invalid_numbers", DECODE_INVALID)
    lua.pushlightuserdata(L, NULL)
    lua.setfield(L, -2, "null")
    lua.setfield(L, GLOBALS, "cjson")
