"""Computes the whole records of edited strings, because the history has only their differences (`edits.pxd`)."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.record cimport record_mod_revision, record_value
from fastkv._core.state.changes.edits cimport record_after
from fastkv._core.state.changes.history cimport Event


cdef inline bint has_revision(bytes record, uint64_t revision) noexcept:
    return record is not None and record_mod_revision(record) == revision


cdef class EditedValues:
    """Follows the edits of one reader. `find(key, revision)` returns a key's record at a revision, or None."""

    def __init__(self, find):
        self.find = find
        self.latest = {}

    cdef bint expand(self, const Event* edit, Event* out) except -1:
        cdef bytes before, after, key = key_bytes(Key(edit.key, edit.key_len))
        before, after = self.latest.get(key, (None, None))
        if before is None or not has_revision(after, edit.revision):
            before = after
            if not has_revision(before, record_mod_revision(edit.prev)):
                self.searches += 1
                before = self.find(key, edit.revision - 1)
            if before is None:
                self.missing = key
                return False
            after = record_after(edit, record_value(before, len(before)))
            self.latest.pop(key, None)
            self.latest[key] = before, after
        out[0] = edit[0]
        out.prev, out.prev_len = <const uint8_t*>before, <uint32_t>len(before)
        out.record, out.record_len = <const uint8_t*>after, <uint32_t>len(after)
        out.prev_omitted = False
        return True

    def supply(self, bytes record not None):
        """Provide the previous record of the edit that could not be expanded."""
        self.latest[self.missing] = None, record
        self.missing = None

    def trim(self, Py_ssize_t limit_bytes, uint64_t delivered):
        """Keep about `limit_bytes` of the most recently edited keys, and what the changes after `delivered` need."""
        cdef Py_ssize_t nbytes = 0
        cdef bytes after
        for key in list(reversed(self.latest)):
            after = self.latest[key][1]
            if record_mod_revision(after) > delivered:
                continue
            if nbytes < limit_bytes:
                self.latest[key] = None, after
            else:
                del self.latest[key]
            nbytes += len(after)
