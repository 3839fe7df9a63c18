"""Measures keys without reading the pages of their collections."""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.internal_key cimport Key, key_bytes, to_user
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.record cimport is_collection, record_lease, record_mod_revision, record_type, record_value
from fastkv._core.redis.staging.workspace cimport id_of
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.views.read_view cimport Merge, TableView
from fastkv._core.unix_time cimport shift_time

from fastkv._core.redis.collections.collection import tree_count
from fastkv._core.state.store.store_lookup import Span

cdef enum:
    MAX_HEAD_RECORD_BYTES = 1100
    MAX_VALUE_BYTES = 4 << 20       # of one call, including the keys


def measure_keys(Keyspace table not None, bytes start not None, bytes end not None, int limit, *, bint is_fetched):
    """Measure some of the first keys in a range of internal keys.

    Returns (key, KeyType, length, live bytes, mod revision, lease ID, deadline in Unix time) for each.
    Raises WouldBlock while an entry is being applied and, unless `is_fetched`, if the range is only on disk.
    """
    cdef bint blocking = table.blocking
    cdef int64_t nbytes, value_bytes = 0
    cdef list found = []
    cdef uint8_t key_type
    cdef uint64_t lease
    cdef Key key, value
    cdef Merge keys
    table.blocking = is_fetched
    try:
        table.require_span(Span(start, end, False, limit, MAX_VALUE_BYTES, MAX_HEAD_RECORD_BYTES))
    finally:
        table.blocking = blocking
    cdef TableView view = table.open_now()
    try:
        keys = Merge(view, view.revision, start, end, False, MAX_HEAD_RECORD_BYTES)
        while len(found) < limit and value_bytes < MAX_VALUE_BYTES and keys.advance():
            key, key_type = to_user(keys.key, len(keys.key)), record_type(keys.record.at)
            value = record_value(keys.record.at, keys.record.nbytes)
            nbytes = key.nbytes + keys.record.nbytes + table.usage.page_bytes(id_of(key_type, value))
            length = tree_count(key_bytes(value)) if is_collection(key_type) else value.nbytes
            lease = record_lease(keys.record.at)
            found.append((
                key_bytes(key), key_type, length, nbytes, record_mod_revision(keys.record.at),
                0 if lease & TTL_FLAG else lease,
                shift_time(lease ^ TTL_FLAG, table.leases.offset_ms) if lease & TTL_FLAG else 0,
            ))
            value_bytes += key.nbytes + value.nbytes
    finally:
        table.close_now(view)
    return found
