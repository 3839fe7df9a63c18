"""Tracks when keys were last deleted, to detect a key that was created and then deleted again.

A deleted key has no record, and nodes keep different amounts of history. Neither can tell a transaction
deterministically whether a missing key existed a moment ago, but this table can. Keys are hashed into groups, and each
group stores the revision of its last deletion. For a given key, that revision may be too high but is never too low
(docs/adr/0043).

The table is created by the first entry that queries it, and costs nothing until then.
"""

from cpython.bytearray cimport PyByteArray_AS_STRING
from libc.stdint cimport uint8_t, uint16_t, uint64_t

from fastkv._core.cursor cimport load_u16, load_u64, store_u64
from fastkv._core.internal_key cimport Key, db_of, to_user
from fastkv._core.state.digest cimport OF_DELETIONS, digest_bytes, digest_numbers

cdef enum:
    GROUPS = 4096

KEY = b"D"


cdef inline uint16_t group_of(const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
    cdef Key user_key = to_user(key, key_len)
    return digest_bytes(user_key.at, user_key.nbytes, OF_DELETIONS + (db_of(key, key_len) << 8)) % GROUPS


cdef inline uint8_t* revision_ptr(bytearray revisions, uint16_t group) noexcept:
    return <uint8_t*>PyByteArray_AS_STRING(revisions) + 8 * group


cdef inline uint64_t digest_of(bytearray revisions, uint16_t group) noexcept:
    return digest_numbers(group, load_u64(revision_ptr(revisions, group)), 0, 0, OF_DELETIONS)


cdef class DeleteRevisions:
    """The last delete revision of each key group, initially absent. Its record is one u64 per group."""

    def __cinit__(self):
        self.pending = WriteBuffer()

    cdef uint64_t last(self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision) noexcept:
        if self.revisions is None:
            self.needs_commit = True
            return revision
        return load_u64(revision_ptr(self.revisions, group_of(key, key_len)))

    cdef int add_pending(self, const uint8_t* key, Py_ssize_t key_len) except -1:
        if self.revisions is not None:
            self.pending.put_u16(group_of(key, key_len))
            self.needs_commit = True
        return 0

    cdef void rollback(self) noexcept:
        self.pending.length = 0

    cdef int commit(self, uint64_t revision) except -1:
        cdef Py_ssize_t at
        cdef uint16_t group
        if self.revisions is None:
            self.set_record(revision.to_bytes(8, "little") * GROUPS)
        for at in range(0, self.pending.length, 2):
            group = load_u16(self.pending.data + at)
            self.digest -= digest_of(self.revisions, group)
            store_u64(revision_ptr(self.revisions, group), revision)
            self.digest += digest_of(self.revisions, group)
        self.pending.clear()
        self.needs_commit, self.changed = False, True
        return 0

    cdef int set_record(self, bytes record) except -1:
        cdef uint16_t group
        self.revisions = bytearray(record)
        for group in range(GROUPS):
            self.digest += digest_of(self.revisions, group)
        return 0

    def records(self):
        """Return a list with the (key, record) pair, or an empty list if the table has not been created."""
        return [] if self.revisions is None else [(KEY, bytes(self.revisions))]

    def take_changes(self):
        """Return `records()` if the table has changed since the last call, or else an empty list."""
        changed, self.changed = self.changed, False
        return self.records() if changed else []

    def load(self, pairs):
        """Load the table from (key, record) pairs. Raises ValueError if they are invalid."""
        for key, record in pairs:
            if key != KEY or len(record) != 8 * GROUPS or self.revisions is not None:
                raise ValueError(f"invalid delete-revision record under key {key!r}")
            self.set_record(record)
