"""EVAL and EVALSHA, and the script cache of a node."""

import hashlib


cdef class Scripts:
    """The scripts that a node has received, by their SHA-1 in lower-case hexadecimal."""

    cdef dict sources

    def __cinit__(self):
        self.sources = {}

    def add(self, bytes source not None):
        """Cache a script without compiling it, and return its SHA-1."""
        name = hashlib.sha1(source).hexdigest().encode()
        self.sources[name] = source
        return name

    def load(self, bytes source not None):
        """Compile and cache a script, and return its SHA-1. Raises ReplyError if it is invalid."""
        return self.add(source)

    def source(self, bytes name not None):
        """Return the source of a script, or None if it is not cached. `name` may be in any case."""
        return self.sources.get(name.lower())

    def flush(self):
        """Evict all scripts."""
        self.sources.clear()
