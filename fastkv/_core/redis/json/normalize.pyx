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
from fastkv._core.redis.json.text cimport BYTES_PER_WORK, MAX_DEPTH, SLICE_BYTES, Budget, Text

import orjson

from fastkv._core.redis.errors import ReplyError

cdef enum:
    COMPARED_NAMES = 128            # of one object. A dictionary finds the repeated names of a larger one
    FIELD_BYTES = 200               # in that dictionary
    SCALAR_COPIES = 8               # that orjson makes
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

    cdef int convert(self, Py_ssize_t end) except -1:
        cdef Py_ssize_t held_bytes = self.budget.held_bytes
        self.budget.hold(SCALAR_COPIES * (end - self.at))
        self.budget.spend(4 + (end - self.at) // BYTES_PER_WORK)
        try:
            self.out.write(orjson.dumps(orjson.loads(self.source[self.at:end])))
        except orjson.JSONDecodeError as error:
            raise self.invalid(error.msg) from None
        self.budget.held_bytes, self.at = held_bytes, end
        return 0

    cdef int string(self) except -1:
        cdef const uint8_t* data = self.data
        cdef Py_ssize_t end = self.at + 1
        while 0x20 <= data[end] < 0x80 and data[end] != c'"' and data[end] != c"\\":
            end += 1
        if data[end] == c'"':
            return self.copy(end + 1)
        while data[end] and data[end] != c'"':
            end += 2 if data[end] == c"\\" and data[end + 1] else 1
        return self.convert(min(end + 1, len(self.source)))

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
        return self.copy(end) if is_normal and end - first <= EXACT_DIGITS else self.convert(end)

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
        """End an array or an object. A repeated name keeps its first position and its last value."""
        self.copy(self.at + 1)
        if self.may_repeat_names(level):
            held_bytes, fields = self.budget.held_bytes, {}
            text = Text((<const char*>self.out.data)[level.start:self.out.length], self.budget)
            for start, end, name_at in text.items(text.root):
                self.budget.hold(FIELD_BYTES + 2 * (end - name_at))
                fields[text.data[name_at:start]] = text.data[name_at:end]
            self.out.length, self.budget.held_bytes = level.start, held_bytes
            self.out.write(b"{%b}" % b",".join(fields.values()))
        self.hashes.length = level.first_hash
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
        return self.out.take()


def normalize(bytes source not None, Budget budget not None):
    """Return the normalized text of a JSON value. Raises ReplyError, with the position, if it is invalid."""
    cdef Normalizer normalizer = Normalizer.__new__(Normalizer)
    budget.hold(3 * len(source))
    normalizer.source, normalizer.data, normalizer.budget = source, source, budget
    normalizer.out, normalizer.hashes = WriteBuffer(), WriteBuffer()
    return normalizer.run()
