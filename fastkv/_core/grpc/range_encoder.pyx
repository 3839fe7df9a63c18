"""Filters the chunks of a `RangeView`, and encodes them as the `kvs` of etcd's RangeResponse."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport INT64_MAX, int64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u32
from fastkv._core.grpc.protobuf cimport (
    KeyValue, key_value_field_bytes, key_value_of, new_message, write_key_value_field,
)
from fastkv._core.internal_key cimport Key, to_user

cdef enum:
    KVS_FIELD = 2

cdef enum:                          # etcd's SortTarget
    BY_KEY = 0
    BY_VERSION = 1
    BY_CREATE = 2
    BY_MOD = 3


cdef class RangeEncoder:
    """Encodes the keys that pass the revision filters of a RangeRequest, and counts them in `matched`."""

    cdef int64_t min_mod, max_mod, min_create, max_create
    cdef int sort_target
    cdef bint keys_only
    cdef readonly int64_t matched

    def __init__(self, request):
        self.min_mod, self.max_mod = request.min_mod_revision, request.max_mod_revision or INT64_MAX
        self.min_create, self.max_create = request.min_create_revision, request.max_create_revision or INT64_MAX
        self.sort_target, self.keys_only = request.sort_target, request.keys_only

    def encode(self, bytes chunk not None, int64_t limit):
        """Return the fields for a chunk. If `limit` is positive, matches beyond that many in total are only counted."""
        cdef WriteBuffer out = WriteBuffer()
        cdef Py_ssize_t offset = 0
        cdef KeyValue kv
        while self.next_match(chunk, &offset, &kv):
            if limit <= 0 or self.matched <= limit:
                if self.keys_only:
                    kv.value_bytes = 0
                write_key_value_field(out.extend(key_value_field_bytes(&kv)), KVS_FIELD, &kv)
        return out.take()

    def encode_for_sorting(self, bytes chunk not None):
        """Return (value of the sort target, field) for each match in a chunk."""
        cdef Py_ssize_t offset = 0
        cdef KeyValue kv
        cdef uint8_t* at = NULL
        cdef list items = []
        while self.next_match(chunk, &offset, &kv):
            target = self.target_of(&kv)
            if self.keys_only:
                kv.value_bytes = 0
            field = new_message(key_value_field_bytes(&kv), &at)
            write_key_value_field(at, KVS_FIELD, &kv)
            items.append((target, field))
        return items

    cdef object target_of(self, const KeyValue* kv):
        if self.sort_target == BY_KEY:
            return (<const char*>kv.key)[:kv.key_bytes]
        if self.sort_target == BY_VERSION:
            return kv.version
        if self.sort_target == BY_CREATE:
            return kv.create_revision
        if self.sort_target == BY_MOD:
            return kv.mod_revision
        return (<const char*>kv.value)[:kv.value_bytes]

    cdef bint next_match(self, bytes chunk, Py_ssize_t* offset, KeyValue* kv) except -1:
        cdef const uint8_t* at
        cdef Py_ssize_t left, key_bytes, record_bytes
        cdef Key key
        while offset[0] < PyBytes_GET_SIZE(chunk):
            at = <const uint8_t*>PyBytes_AS_STRING(chunk) + offset[0]
            left = PyBytes_GET_SIZE(chunk) - offset[0] - 8
            if left < 0:
                raise ValueError("the chunk is truncated")
            key_bytes, record_bytes = load_u32(at), load_u32(at + 4)
            if key_bytes + record_bytes > left or record_bytes < RECORD_HEADER_BYTES:
                raise ValueError("the chunk is truncated")
            offset[0] += 8 + key_bytes + record_bytes
            key = to_user(at + 8, key_bytes)
            kv[0] = key_value_of(key.at, key.nbytes, at + 8 + key_bytes, record_bytes)
            if (
                self.min_mod <= <int64_t>kv.mod_revision <= self.max_mod
                and self.min_create <= <int64_t>kv.create_revision <= self.max_create
            ):
                self.matched += 1
                return True
        return False
