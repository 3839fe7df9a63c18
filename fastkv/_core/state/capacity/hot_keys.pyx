"""Counts the most frequently used keys in bounded memory, with the algorithm of Misra and Gries."""

cimport cython

from fastkv._core.codes cimport OLD_KEY_BYTES
from fastkv._core.internal_key cimport Key, key_bytes

cdef enum:
    MAX_KEYS = 2000
    MAX_BYTES = 8 << 20


@cython.final
cdef class KeyCounter:
    """Each count is too low by at most `total` / MAX_KEYS, unless fewer keys fill MAX_BYTES."""

    def __cinit__(self):
        self.counts = {}

    cdef int add(self, Key key) except -1:
        cdef bytes name = key_bytes(key)
        self.total += 1
        self.counts[name] = self.counts.get(name, 0) + 1
        if len(self.counts) > MAX_KEYS or key.nbytes > OLD_KEY_BYTES and sum(map(len, self.counts)) > MAX_BYTES:
            self.counts = {each: count - 1 for each, count in self.counts.items() if count > 1}
        return 0
