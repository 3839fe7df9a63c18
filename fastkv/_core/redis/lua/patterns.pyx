"""`string.find`, `match`, `gmatch` and `gsub`. Lua's own can backtrack for years, and overflow the C stack."""

from libc.stddef cimport ptrdiff_t
from libc.stdint cimport uint8_t
from libc.string cimport memcmp, strpbrk

from fastkv._core.redis.lua.capi cimport FUNCTION, NUMBER, STRING, State, TABLE, UPVALUE, lua
from fastkv._core.redis.lua.limits cimport BYTES_PER_WORK, Vm, define, pop, push_text, put, put_byte, spend, vm_of


cdef extern from "<string.h>" nogil:
    void* memmem(const void* text, size_t text_bytes, const void* wanted, size_t wanted_bytes)


cdef enum:
    MAX_CAPTURES = 32
    MAX_DEPTH = 5000
    STEPS_PER_WORK = 16
    OPEN = -1                       # in place of a capture's length
    POSITION = -2

# Both the subject and the pattern end with a zero byte. As in Lua 5.1, the first one ends the pattern.
ctypedef const uint8_t* Text


cdef struct Matcher:
    State L
    Vm* vm
    Text begin
    Text end
    Py_ssize_t steps
    int captures
    Text[MAX_CAPTURES] starts
    ptrdiff_t[MAX_CAPTURES] lengths


cdef inline void step(Matcher* m, Py_ssize_t steps) noexcept nogil:
    m.steps += steps
    if m.steps >= STEPS_PER_WORK:
        spend(m.L, m.vm, m.steps // STEPS_PER_WORK)
        m.steps = 0


cdef bint in_class(uint8_t byte, uint8_t name) noexcept nogil:
    """Return whether a byte matches `%` followed by `name`, in the C locale."""
    cdef uint8_t kind = name | 0x20
    cdef bint found, letter = b"a" <= (byte | 0x20) <= b"z", digit = b"0" <= byte <= b"9"
    if kind == b"a":
        found = letter
    elif kind == b"d":
        found = digit
    elif kind == b"w":
        found = letter or digit
    elif kind == b"s":
        found = byte == b" " or 9 <= byte <= 13
    elif kind == b"l":
        found = letter and byte >= b"a"
    elif kind == b"u":
        found = letter and byte < b"a"
    elif kind == b"x":
        found = digit or letter and (byte | 0x20) <= b"f"
    elif kind == b"p":
        found = 32 < byte < 127 and not letter and not digit
    elif kind == b"c":
        found = byte < 32 or byte == 127
    elif kind == b"z":
        found = byte == 0
    else:
        return byte == name
    return found == (kind == name)


cdef bint in_set(uint8_t byte, Text at, Text close) noexcept nogil:
    """Return whether a byte is in the set between `at`, which is after the `[`, and `close`."""
    cdef bint wanted = at[0] != b"^"
    at += not wanted
    while at < close:
        if at[0] == b"%":
            if in_class(byte, at[1]):
                return wanted
            at += 2
        elif at[1] == b"-" and at + 2 < close:
            if at[0] <= byte <= at[2]:
                return wanted
            at += 3
        elif at[0] == byte:
            return wanted
        else:
            at += 1
    return not wanted


cdef Text skip_item(Matcher* m, Text item) noexcept nogil:
    """Return the end of a character, class or set."""
    cdef Text at = item + 1
    if item[0] == b"%":
        if not at[0]:
            lua.fail(m.L, "malformed pattern (ends with '%%')")
        return at + 1
    if item[0] != b"[":
        return at
    at += at[0] == b"^"
    while True:
        if not at[0]:
            lua.fail(m.L, "malformed pattern (missing ']')")
        at += 2 if at[0] == b"%" and at[1] else 1
        if at[0] == b"]":
            step(m, at - item)
            return at + 1


cdef inline bint accepts(Matcher* m, Text at, Text item, Text item_end) noexcept nogil:
    step(m, item_end - item)
    if at >= m.end:
        return False
    if item[0] == b"%":
        return in_class(at[0], item[1])
    if item[0] == b"[":
        return in_set(at[0], item + 1, item_end - 1)
    return item[0] == b"." or item[0] == at[0]


cdef Text match_capture(Matcher* m, Text at, Text pattern, int depth) noexcept nogil:
    """Match the rest of a pattern that starts with a parenthesis."""
    cdef int i = m.captures
    cdef Text end
    if pattern[0] == b"(":
        if i == MAX_CAPTURES:
            lua.fail(m.L, "too many captures")
        m.starts[i], m.lengths[i], m.captures = at, POSITION if pattern[1] == b")" else OPEN, i + 1
        end = match(m, at, pattern + (2 if pattern[1] == b")" else 1), depth)
        if end == NULL:
            m.captures = i
        return end
    i -= 1
    while i >= 0 and m.lengths[i] != OPEN:
        i -= 1
    if i < 0:
        lua.fail(m.L, "invalid pattern capture")
    m.lengths[i] = at - m.starts[i]
    end = match(m, at, pattern + 1, depth)
    if end == NULL:
        m.lengths[i] = OPEN
    return end


cdef Text match_balanced(Matcher* m, Text at, Text pair) noexcept nogil:
    cdef Py_ssize_t unclosed = 1
    if not pair[0] or not pair[1]:
        lua.fail(m.L, "unbalanced pattern")
    if at[0] != pair[0]:
        return NULL
    at += 1
    while at < m.end and unclosed:
        step(m, 1)
        unclosed += -1 if at[0] == pair[1] else <int>(at[0] == pair[0])
        at += 1
    return NULL if unclosed else at


cdef Text match_again(Matcher* m, Text at, int i) noexcept nogil:
    """Match the text of capture `i`."""
    if not 0 <= i < m.captures or m.lengths[i] == OPEN:
        lua.fail(m.L, "invalid capture index")
    if not 0 <= m.lengths[i] <= m.end - at:
        return NULL
    step(m, m.lengths[i] // 16)
    return NULL if memcmp(m.starts[i], at, m.lengths[i]) else at + m.lengths[i]


cdef Text match_repeated(Matcher* m, Text at, Text item, Text suffix, int depth) noexcept nogil:
    """Match an item that has the suffix `*`, `+`, `?` or `-`, and the rest of the pattern."""
    cdef Py_ssize_t count = 0
    cdef Text end = NULL
    if suffix[0] == b"-":
        end = match(m, at, suffix + 1, depth)
        while end == NULL and accepts(m, at, item, suffix):
            at += 1
            end = match(m, at, suffix + 1, depth)
        return end
    while not (count and suffix[0] == b"?") and accepts(m, at + count, item, suffix):
        count += 1
    while end == NULL and count >= (suffix[0] == b"+"):
        end = match(m, at + count, suffix + 1, depth)
        count -= 1
    return end


cdef Text match(Matcher* m, Text at, Text pattern, int depth) noexcept nogil:
    """Return the end of the match that starts at `at`, or NULL."""
    cdef Text after
    if depth > MAX_DEPTH:
        lua.fail(m.L, "pattern too complex")
    while at != NULL and pattern[0]:
        step(m, 1)
        if pattern[0] in b"()":
            return match_capture(m, at, pattern, depth + 1)
        if pattern[0] == b"$" and not pattern[1]:
            return at if at == m.end else NULL
        if pattern[0] == b"%" and pattern[1] == b"b":
            at, after = match_balanced(m, at, pattern + 2), pattern + 4
        elif pattern[0] == b"%" and pattern[1] == b"f":
            if pattern[2] != b"[":
                lua.fail(m.L, "missing '[' after '%%f' in pattern")
            after = skip_item(m, pattern + 2)
            if in_set(0 if at == m.begin else (at - 1)[0], pattern + 3, after - 1):
                return NULL
            if not in_set(at[0], pattern + 3, after - 1):
                return NULL
        elif pattern[0] == b"%" and b"0" <= pattern[1] <= b"9":
            at, after = match_again(m, at, pattern[1] - ord("1")), pattern + 2
        else:
            after = skip_item(m, pattern)
            if after[0] in b"*+?-":
                return match_repeated(m, at, pattern, after, depth + 1)
            at = at + 1 if accepts(m, at, pattern, after) else NULL
        pattern = after
    return at


cdef inline Text match_at(Matcher* m, Text at, Text pattern) noexcept nogil:
    m.captures = 0
    return match(m, at, pattern, 0)


cdef void push_capture(Matcher* m, int i, Text start, Text end) noexcept nogil:
    """Push capture `i`. In a pattern without captures, the first is the whole match."""
    if i >= m.captures:
        if i:
            lua.fail(m.L, "invalid capture index")
    elif m.lengths[i] == OPEN:
        lua.fail(m.L, "unfinished capture")
    elif m.lengths[i] == POSITION:
        lua.pushnumber(m.L, m.starts[i] - m.begin + 1)
        return
    else:
        start, end = m.starts[i], m.starts[i] + m.lengths[i]
    spend(m.L, m.vm, 1 + (end - start) // BYTES_PER_WORK)
    lua.pushlstring(m.L, <const char*>start, end - start)


cdef int push_captures(Matcher* m, int at_least, Text start, Text end) noexcept nogil:
    cdef int i, count = max(m.captures, at_least)
    lua.needstack(m.L, count + 2, "too many captures")
    for i in range(count):
        push_capture(m, i, start, end)
    return count


cdef Text start_matcher(Matcher* m, State L, int subject, int pattern) noexcept nogil:
    """Prepare to match the strings at two indexes, and return the pattern."""
    cdef size_t nbytes = 0
    m.begin = <Text>lua.checklstring(L, subject, &nbytes)
    m.L, m.vm, m.end, m.steps, m.captures = L, vm_of(L), m.begin + nbytes, 0, 0
    return <Text>lua.checklstring(L, pattern, NULL)


cdef int search(State L, bint positions) noexcept nogil:
    cdef Matcher m
    cdef Text at, end = NULL, pattern = start_matcher(&m, L, 1, 2)
    cdef ptrdiff_t offset = lua.optinteger(L, 3, 1), nbytes = m.end - m.begin
    cdef bint anchored = pattern[0] == b"^"
    at = m.begin + min(nbytes, max(0, offset + nbytes if offset < 0 else offset - 1))
    if positions and (lua.toboolean(L, 4) or strpbrk(<const char*>pattern, "^$*+?.([%-") == NULL):
        offset = at - m.begin
        at = <Text>memmem(at, m.end - at, pattern, lua.objlen(L, 2))
        spend(L, m.vm, ((nbytes if at == NULL else at - m.begin) - offset) // BYTES_PER_WORK)
        end = NULL if at == NULL else at + lua.objlen(L, 2)
    else:
        end = match_at(&m, at, pattern + anchored)
        while end == NULL and at < m.end and not anchored:
            at += 1
            end = match_at(&m, at, pattern)
    if end == NULL:
        lua.pushnil(L)
        return 1
    if not positions:
        return push_captures(&m, 1, at, end)
    lua.pushnumber(L, at - m.begin + 1)
    lua.pushnumber(L, end - m.begin)
    return 2 + push_captures(&m, 0, at, end)


cdef int string_find(State L) noexcept nogil:
    return search(L, True)


cdef int string_match(State L) noexcept nogil:
    return search(L, False)


cdef int next_match(State L) noexcept nogil:
    """Return the next match for `gmatch`. The upvalues are the subject, the pattern and the offset."""
    cdef Matcher m
    cdef Text end, pattern = start_matcher(&m, L, UPVALUE, UPVALUE - 1)
    cdef Text at = m.begin + <size_t>lua.tonumber(L, UPVALUE - 2)
    while at <= m.end:
        end = match_at(&m, at, pattern)
        if end != NULL:
            lua.pushnumber(L, end - m.begin + (end == at))
            lua.replace(L, UPVALUE - 2)
            return push_captures(&m, 1, at, end)
        at += 1
    return 0


cdef int string_gmatch(State L) noexcept nogil:
    lua.checklstring(L, 1, NULL)
    lua.checklstring(L, 2, NULL)
    lua.settop(L, 2)
    lua.pushnumber(L, 0)
    lua.pushcclosure(L, next_match, 3)
    return 1


cdef void put_top(Matcher* m) noexcept nogil:
    cdef size_t nbytes = 0
    cdef const char* text = lua.tolstring(m.L, -1, &nbytes)
    put(m.L, m.vm, text, nbytes)
    pop(m.L, 1)


cdef void put_template(Matcher* m, Text start, Text end) noexcept nogil:
    cdef size_t i = 0, nbytes = 0
    cdef const char* text = lua.tolstring(m.L, 3, &nbytes)
    cdef bint escaped
    while i < nbytes:
        step(m, 1)
        escaped = text[i] == b"%"
        i += escaped
        if escaped and text[i] == b"0":
            put(m.L, m.vm, <const char*>start, end - start)
        elif escaped and b"1" <= text[i] <= b"9":
            push_capture(m, text[i] - ord("1"), start, end)
            put_top(m)
        else:
            put_byte(m.L, m.vm, text[i])
        i += 1


cdef void put_computed(Matcher* m, Text start, Text end) noexcept nogil:
    """Append the replacement that a function or a table gives."""
    cdef State L = m.L
    cdef size_t text_bytes = m.vm.text_bytes
    if lua.type(L, 3) == FUNCTION:
        lua.pushvalue(L, 3)
        lua.call(L, push_captures(m, 1, start, end), 1)
    else:
        push_capture(m, 0, start, end)
        lua.gettable(L, 3)
    m.vm.text_bytes = text_bytes            # a coroutine that failed may have left some
    if lua.isstring(L, -1):
        put_top(m)
    elif lua.toboolean(L, -1):
        lua.fail(L, "invalid replacement value (a %s)", lua.type_name(L, lua.type(L, -1)))
    else:
        pop(L, 1)
        put(L, m.vm, <const char*>start, end - start)


cdef int string_gsub(State L) noexcept nogil:
    cdef Matcher m
    cdef Text end, pattern = start_matcher(&m, L, 1, 2), at = m.begin
    cdef int kind = lua.type(L, 3), count = 0, limit = <int>lua.optinteger(L, 4, m.end - m.begin + 1)
    cdef size_t start = m.vm.text_bytes
    cdef bint anchored = pattern[0] == b"^"
    if kind not in (NUMBER, STRING, TABLE, FUNCTION):
        lua.argerror(L, 3, "string/function/table expected")
    while count < limit:
        end = match_at(&m, at, pattern + anchored)
        if end != NULL:
            count += 1
            step(&m, 1)
            if kind <= STRING:
                put_template(&m, at, end)
            else:
                put_computed(&m, at, end)
        if end != NULL and end > at:
            at = end
        elif at < m.end:
            put_byte(L, m.vm, at[0])
            at += 1
        else:
            break
        if anchored:
            break
    put(L, m.vm, <const char*>at, m.end - at)
    push_text(L, m.vm, start)
    lua.pushnumber(L, count)
    return 2


cdef void define_patterns(State L) noexcept nogil:
    define(L, "find", string_find)
    define(L, "match", string_match)
    define(L, "gmatch", string_gmatch)
    define(L, "gfind", string_gmatch)
    define(L, "gsub", string_gsub)
