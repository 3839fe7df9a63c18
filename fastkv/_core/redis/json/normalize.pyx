"""Checks a client's JSON, and converts it to the text that orjson would write for it.

That text has no whitespace and no repeated names, and one form of each string and number. This module handles the
structure, in bounded steps and without objects. orjson converts each string or number that may not have that form.
"""

cimport cython
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport load_u32
from fastkv._core.internal_key cimport hash_key
from fastkv._core.json_bounds cimport PART_BYTES, string_part_end
from fastkv._core.redis.json.fields cimport Fields
from fastkv._core.redis.json.text cimport BYTES_PER_WORK, MAX_DEPTH, SLICE_BYTES, Budget, Text

import orjson

from fastkv._core.redis.errors import ReplyError

cdef enum:
    COMPARED_NAMES = 128            # of one object. A hash table finds the repeated names of a larger one
    EXACT_DIGITS = 15               # a double keeps this many

TOO_DEEP = b"ERR the document would be nested more than %d levels deep" % <int>MAX_DEPTH

cdef struct Level:
    uint8_t closer
    Py_ssize_t start                # in the output
    Py_ssize_t first_hash           # the offset of its names' hashes


cdef inline bint is_digit(uint8_t byte) noexcept:
    return c"0" <= byte <= c"9"


@cython.final
@cython.internal
cdef class Normalizer:
    cdef bytes source
    cdef const uint8_t* data        # ends with a zero byte, at which every loop stops
    cdef Py_ssize_t at
    cdef Budget budget
    cdef WriteBuffer out
    cdef WriteBuffer hashes

    cdef object invalid(self, str problem):
        line, column = self.source.count(b"\n", 0, self.at) + 1, self.at - self.source.rfind(b"\n", 0, self.at)
        return ReplyError(f"ERR invalid JSON at line {line} column {column}: {problem}".encode())

    cdef inline uint8_t peek(self) noexcept:
        while self.data[self.at] in b" \n\r\t":
            self.at += 1
        return self.data[self.at]

    cdef inline int copy(self, Py_ssize_t end) except -1:
        self.out.put(self.data + self.at, end - self.at)
        self.at = end
        return 0

    cdef bytes convert(self, bytes scalar):
        self.budget.spend(4 + len(scalar) // (BYTES_PER_WORK // 2))
        try:
            return orjson.dumps(orjson.loads(scalar))
        except orjson.JSONDecodeError as error:
            raise self.invalid(error.msg) from None

    cdef int string(self) except -1:
        cdef const uint8_t* data = self.data
        cdef Py_ssize_t start, end = self.at + 1, enough = end + PART_BYTES
        while 0x20 <= data[end] < 0x80 and data[end] != c'"' and data[end] != c"\\" and end < enough:
            end += 1
        self.out.put(data + self.at, end - self.at)
        while data[end] != c'"':
            if end == len(self.source):
                raise self.invalid("the string has no closing quote")
            start, end = end, string_part_end(self.source, end)
            part = self.convert(b'"%b"' % self.source[start:end])
            self.out.put(<const uint8_t*>part + 1, len(part) - 2)
        self.at = end + 1
        return self.out.put_u8(c'"')

    cdef int number(self) except -1:
        cdef const uint8_t* data = self.data
        cdef Py_ssize_t first = self.at + (data[self.at] == c"-"), end = first, point
        while is_digit(data[end]):
            end += 1
        point = end
        cdef bint is_normal = end > first and (data[first] != c"0" or end == first + 1)
        if data[end] == c".":
            end += 1
            while is_digit(data[end]):
                end += 1
            # A small fraction is written with an exponent.
            is_normal = is_normal and c"1" <= data[end - 1] <= c"9" and (data[first] != c"0" or data[point + 1] != c"0")
        elif first > self.at and data[first] == c"0":
            is_normal = False
        while data[end] in b"0123456789+-.eE":
            end, is_normal = end + 1, False
        if is_normal and end - first <= EXACT_DIGITS:
            return self.copy(end)
        if end - first > PART_BYTES:
            raise self.invalid(f"the number has more than {<int>PART_BYTES} digits")
        self.out.write(self.convert(self.source[self.at:end]))
        self.at = end
        return 0

    cdef int scalar(self) except -1:
        cdef uint8_t byte = self.data[self.at]
        if byte == c'"':
            return self.string()
        if byte == c"-" or is_digit(byte):
            return self.number()
        cdef bytes word = b"true" if byte == c"t" else b"false" if byte == c"f" else b"null"
        if len(self.source) - self.at < len(word) or memcmp(self.data + self.at, <const char*>word, len(word)):
            raise self.invalid("expected a value")
        return self.copy(self.at + len(word))

    cdef int name(self, const Level* level) except -1:
        cdef Py_ssize_t start = self.out.length
        if self.peek() != c'"':
            raise self.invalid("expected a name in double quotes")
        self.string()
        if self.hashes.length - level.first_hash <= 4 * COMPARED_NAMES:
            self.hashes.put_u32(hash_key(self.out.data + start, self.out.length - start))
        if self.peek() != c":":
            raise self.invalid("expected a colon")
        return self.copy(self.at + 1)

    cdef bint may_repeat_names(self, const Level* level) except -1:
        cdef const uint8_t* hashes = self.hashes.data + level.first_hash
        cdef Py_ssize_t one, other, count = (self.hashes.length - level.first_hash) // 4
        cdef uint32_t wanted
        cdef bint found = count > COMPARED_NAMES
        for one in range(0 if found else count):
            wanted = load_u32(hashes + 4 * one)
            for other in range(one):
                found |= load_u32(hashes + 4 * other) == wanted
        return found

    cdef int close(self, const Level* level) except -1:
        """End an array or an object."""
        self.copy(self.at + 1)
        if self.may_repeat_names(level):
            self.remove_repeated_names(level.start)
        self.hashes.length = level.first_hash
        return 0

    cdef int remove_repeated_names(self, Py_ssize_t start) except -1:
        """Rewrite the object at the end of the output. A repeated name keeps its first position and its last value."""
        cdef Py_ssize_t held_bytes = self.budget.held_bytes
        cdef Text text = Text(self.budget.copy(self.out.data + start, self.out.length - start), self.budget)
        cdef Fields fields = Fields(text, text.root)
        if fields.has_repeated_names:
            self.out.length = start + 1
            for field in text.items(text.root):
                if (last := fields.pop(text, field)) is not None:
                    self.out.put(<const uint8_t*>text.data + <Py_ssize_t>last[2], last[1] - last[2])
                    self.out.put_u8(c",")
            self.out.data[self.out.length - 1] = c"}"
        self.budget.held_bytes = held_bytes
        return 0

    cdef bytes run(self):
        cdef Level[MAX_DEPTH] levels
        cdef Py_ssize_t depth = 0, counted = 0
        cdef uint8_t byte
        while True:
            if self.at - counted > SLICE_BYTES:
                self.budget.spend((self.at - counted) // (BYTES_PER_WORK // 2))
                counted = self.at
            if depth and levels[depth - 1].closer == c"}":
                self.name(&levels[depth - 1])
            byte = self.peek()
            if byte == c"[" or byte == c"{":
                if depth == MAX_DEPTH:
                    raise self.invalid(f"it is nested more than {<int>MAX_DEPTH} levels deep")
                levels[depth] = Level(c"]" if byte == c"[" else c"}", self.out.length, self.hashes.length)
                depth += 1
                self.copy(self.at + 1)
                if self.peek() != levels[depth - 1].closer:
                    continue
            else:
                self.scalar()
            while depth and self.peek() == levels[depth - 1].closer:
                depth -= 1
                self.close(&levels[depth])
            if not depth:
                break
            if self.peek() != c",":
                raise self.invalid(f"expected a comma or {chr(levels[depth - 1].closer)}")
            self.copy(self.at + 1)
        if self.peek() or self.at < len(self.source):
            raise self.invalid("expected the end of the text")
        return self.budget.copy(self.out.data, self.out.length)


def normalize(bytes source not None, Budget budget not None):
    """Return the normalized text of a JSON value. Raises ReplyError, with the position, if it is invalid."""
    cdef Normalizer normalizer = Normalizer.__new__(Normalizer)
    budget.spend(8)
    budget.hold(3 * len(source))
    normalizer.source, normalizer.data, normalizer.budget = source, source, budget
    normalizer.out, normalizer.hashes = WriteBuffer(), WriteBuffer()
    cdef bytes text = normalizer.run()
    budget.held_bytes += len(text) - 3 * len(source)
    return text
