# Long strings with edits that are not applied yet. See partial_strings.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.staging.changes cimport Changes, Partial
from fastkv._core.state.keyspace cimport Keyspace


@cython.final
cdef class PartialStrings:
    cdef Changes changes
    cdef Keyspace table
    cdef uint64_t last_id
    cdef dict spans                 # by ID: (start, stop) of what the request may have changed
    cdef set entry_ids              # those that the entry has edited
    # The lengths of the edited strings, each of which a node may have to copy into its memtable.
    cdef Py_ssize_t request_bytes
    cdef Py_ssize_t entry_bytes

    cdef void begin_entry(self) noexcept
    cdef void begin_request(self) noexcept
    # Overwrite a part of a string that has `out.length`, padding it with zero bytes. Set `out` to the data for the
    # key's change, and return the bytes to count for the entry.
    cdef Py_ssize_t edit(self, Key key, Py_ssize_t offset, Key data, Partial* out) except? -1
    # Copy a part of a string. Beyond its length, it has zero bytes.
    cdef int read(self, Key key, uint64_t string_id, Py_ssize_t offset, uint8_t* out, Py_ssize_t nbytes) except -1
    # Append the request's edits of a string as a patch and return True, or else append the whole string.
    cdef bint encode(self, WriteBuffer out, Key key, Partial string) except -1
