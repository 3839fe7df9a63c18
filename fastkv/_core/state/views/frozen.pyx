"""The keys as of one revision, for a long read that runs while later entries are applied."""

cimport cython
from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.apply cimport Table
from fastkv._core.state.capacity.key_counts cimport KeyCounts
from fastkv._core.state.changes.deleted_ranges cimport DeletedRanges
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.leases cimport Leases
from fastkv._core.state.memory.memtable cimport Record, record_bytes
from fastkv._core.state.memory.record_cache cimport RecordCache
from fastkv._core.state.views.read_view cimport TableView

from fastkv._core.state.keyspace import ignore_revision

cdef enum:
    SLICE_SHARE = 4                 # a request needs several iterations, each of which may wait for a slice


@cython.final
cdef class FrozenKeyspace(Keyspace):
    """A read-only copy of a table, which shares its memtables and its store. A table has at most one. Call `close`."""

    cdef Table table
    cdef TableView view

    def __init__(self, Table table not None):
        self.table, self.view = table, table.view(table.store_view())
        self.revision, self.key_count = table.revision, table.key_count
        table.frozen_revision = table.revision
        self.key_counts = KeyCounts()
        self.key_counts.counts, self.key_counts.total = table.key_counts.counts, table.key_counts.total
        self.active, self.cache, self.txn_payload = table.active, RecordCache(0), WriteBuffer()
        self.store_get, self.store_peek, self.store_is_warm = table.store_get, table.store_peek, table.store_is_warm
        self.store_lookup, self.fetch_queue, self.blocking = table.store_lookup, [], True
        self.history, self.usage, self.quotas, self.recency = table.history, table.usage, table.quotas, table.recency
        self.limits, self.slice_work = table.limits, table.slice_work // SLICE_SHARE
        self.slots, self.payload, self.deleted_ranges = table.slots, WriteBuffer(), DeletedRanges()
        self.leases = Leases()      # only for the log's time
        self.leases.set_time(table.leases.time_ms)
        self.leases.set_offset(table.leases.offset_ms)
        self.leases.settled_ms = table.leases.settled_ms

    def close(self):
        """Let the table drop the old records."""
        self.table.frozen_revision = 0
        self.view.close()

    cdef int locate(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1:
        cdef int found = self.locate_record(key, key_len, record, nbytes)
        if found and self.recency.is_recording:
            self.recency.touch(key, key_len, self.table.revision)
        return found

    cdef int locate_record(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1:
        cdef Record* found = self.view.find_in_memory(key, key_len)
        if found != NULL:
            record[0], nbytes[0] = record_bytes(found), found.nbytes
            return not found.deleted
        if not self.fetch(key, key_len, record, nbytes):
            if self.table.active is self.view.newer:        # no later deletion can have reached the store
                return False
            record[0] = NULL
        return self.view.confirm_stored(key, key_len, self.revision, record, nbytes)

    def has_latest_store(self):
        """Return whether no later change can have reached the store."""
        return self.table.active is self.view.newer

    cdef TableView open_now(self):
        cdef TableView view = TableView(
            self.view.newer, self.view.older, self.view.store_view, self.revision, ignore_revision)
        view.store_lookup, view.gaps, view.is_borrowed = self.store_lookup, self.gaps, True
        return view
