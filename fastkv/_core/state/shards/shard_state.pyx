"""The replicated shard record, and a standby's position in its source's log.

    ENTRY_SHARDS    u64 expected version | `ShardRecord`, or nothing to end sharding
    ENTRY_COPY      u64 index in the source's log | that entry, with its header
    record S        u64 version | u64 revision | u64 state hash before the change | `ShardRecord`
    record R        u64 position, or 0 if the cluster is no standby

A restore writes R, and the cluster's first own ENTRY_SHARDS deletes it. It is outside the state hash, so that a standby
has the hash of its source.
"""

cimport cython
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.codes cimport Kind, Status
from fastkv._core.cursor cimport load_u64, store_u64
from fastkv._core.log.entry cimport BatchBuilder, EntryBatch
from fastkv._core.state.digest cimport digest_record
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.shards.slots cimport Slots

import struct

from fastkv.model.shard_map import ALL_SLOTS, ShardRecord

RECORD_KEY, POSITION_KEY = b"S", b"R"
cdef object HEADER = struct.Struct("<QQQ")


@cython.final
cdef class ShardState:
    """The state of a cluster that is not sharded yet."""

    cdef int apply_change(self, Keyspace keys, bytes body, uint64_t state_hash, bint is_copy) except -1:
        cdef Slots old = self.slots
        try:
            record = None if len(body) == 8 else ShardRecord.decode(body[8:])
        except ValueError:
            return Status.INVALID_REQUEST
        version, revision, before = (old.version, old.revision, old.record.own.slots) if old else (0, 0, ALL_SLOTS)
        after = ALL_SLOTS if record is None else record.own.slots
        if load_u64(body) != version or record is None and is_copy:
            return Status.CHANGE_REFUSED
        if old is None and (keys.leases.count or after != ALL_SLOTS and keys.user_key_count and not record.sweeping):
            return Status.CHANGE_REFUSED        # a client was faster than `fastkv shard init`
        if after != before:         # so that a revision tells which slots a view has
            keys.finish_entry(True)
            revision = keys.revision
        if not is_copy:
            self.position, self.has_position = 0, False
        self.set_stored(None if record is None else HEADER.pack(version + 1, revision, state_hash) + body[8:])
        keys.slots, self.changed = self.slots, True
        return Status.OK

    cdef int set_stored(self, bytes stored) except -1:
        self.stored, self.slots, self.digest = stored, None, 0
        if stored is not None:
            self.digest = digest_record(<bytes>RECORD_KEY, 1, stored, len(stored))
            self.slots = Slots(
                ShardRecord.decode(stored[HEADER.size:]), *HEADER.unpack_from(stored), is_standby=self.position > 0,
                is_restored=self.has_position and not self.position)
        return 0

    def records(self):
        """Return the (key, record) pairs."""
        position = [(POSITION_KEY, self.position.to_bytes(8, "little"))] if self.has_position else []
        return [] if self.stored is None else [*position, (RECORD_KEY, self.stored)]

    def take_changes(self):
        """Return the changes since the last call as (key, record or None if deleted)."""
        changed, self.changed = self.changed, False
        return list({POSITION_KEY: None, RECORD_KEY: None, **dict(self.records())}.items()) if changed else []

    def load(self, pairs):
        """Load the state from (key, record) pairs. Raises ValueError if they are invalid."""
        found = dict(pairs)
        stored, position = found.pop(RECORD_KEY, None), found.pop(POSITION_KEY, None)
        if found or position is not None and (stored is None or len(position) != 8):
            raise ValueError(f"invalid shard record under key {next(iter(found), POSITION_KEY)[:32]!r}")
        self.position, self.has_position = int.from_bytes(position or b"", "little"), position is not None
        self.set_stored(stored)


def copy_entries(EntryBatch batch not None, uint64_t first_index):
    """Return a batch with an ENTRY_COPY for each entry."""
    cdef BatchBuilder builder = BatchBuilder()
    cdef Py_ssize_t i, nbytes
    cdef uint8_t* at
    batch.index_entries()
    for i in range(batch.count):
        nbytes = batch.offsets[i + 1] - batch.offsets[i]
        at = builder.reserve_entry(Kind.ENTRY_COPY, COPY_HEADER_BYTES + nbytes)
        store_u64(at, first_index + i)
        memcpy(at + COPY_HEADER_BYTES, <const uint8_t*>batch.data + batch.offsets[i], nbytes)
    return builder.take()
