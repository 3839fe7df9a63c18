"""Decoding of items from the records in responses, bypassing their constructor.

A scan can return millions of items, and the `__init__` of a frozen dataclass costs more than all other work per item.
So each item is allocated directly and its fields are set through the slot descriptors, which also bypasses the frozen
check.

An item holds only bytes and numbers, so it cannot be part of a reference cycle. It is therefore untracked from the
garbage collector, as CPython does for tuples of such values.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport Py_TYPE
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, read_span, read_u16, read_u32, read_u64
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.record cimport is_collection, VERSION_BITS

cdef extern from "Python.h":
    object PyType_GenericAlloc(type cls, Py_ssize_t nitems)
    void PyObject_GC_UnTrack(void* item)


cdef enum:
    RECORD_BYTES = 32       # the header; the value follows


# The slots of an item, in order. Those of stale reads and `replaced_at` are always None here.
FIELDS = (
    "key", "value", "revision", "version", "create_revision", "lease", "deadline_ms", "applied_index", "age_ms",
    "replaced_at", "type",
)
cdef tuple TYPE_NAMES = ("string", "list", "hash", "set", "zset", "stream", "json") + ("unknown",) * 249    # by KeyType


cdef inline int set_slot(object slot, object item, object value) except -1:
    return Py_TYPE(slot).tp_descr_set(slot, item, value)


cdef inline int read_record(
        Cursor* cursor, uint64_t* mod, uint64_t* create, uint64_t* version, uint64_t* lease) noexcept nogil:
    """Read a record header. Returns 0, or -1 if it is truncated."""
    if cursor_left(cursor) < RECORD_BYTES:
        return -1
    read_u64(cursor, mod)
    read_u64(cursor, create)
    read_u64(cursor, version)
    return read_u64(cursor, lease)


cdef class ItemFactory:
    """Creates items of one class, whose slots are `FIELDS`."""

    def __init__(self, type item_class not None):
        self.item_class = item_class
        self.slots = tuple([item_class.__dict__[name] for name in FIELDS])

    cdef object make(self, object key, object value, uint64_t mod, uint64_t version, uint64_t create, uint64_t lease):
        cdef object item = PyType_GenericAlloc(self.item_class, 0)
        cdef tuple slots = self.slots
        cdef uint8_t key_type = <uint8_t>(version >> VERSION_BITS)
        set_slot(slots[0], item, key)
        set_slot(slots[1], item, None if is_collection(key_type) else value)
        set_slot(slots[2], item, mod)
        set_slot(slots[3], item, version & ((<uint64_t>1 << VERSION_BITS) - 1))
        set_slot(slots[4], item, create)
        set_slot(slots[5], item, 0 if lease & TTL_FLAG else lease)
        set_slot(slots[6], item, lease ^ TTL_FLAG if lease & TTL_FLAG else 0)
        set_slot(slots[7], item, None)
        set_slot(slots[8], item, None)
        set_slot(slots[9], item, None)
        set_slot(slots[10], item, TYPE_NAMES[key_type])
        PyObject_GC_UnTrack(<void*>item)
        return item

    cdef object read(self, object key, const uint8_t* record, size_t nbytes):
        cdef Cursor cursor
        cdef uint64_t mod = 0, create = 0, version = 0, lease = 0
        cursor_init(&cursor, record, nbytes)
        if read_record(&cursor, &mod, &create, &version, &lease) < 0:
            return None
        value = PyBytes_FromStringAndSize(<const char*>cursor.at, cursor_left(&cursor))
        return self.make(key, value, mod, version, create, lease)

    def from_record(self, bytes key not None, bytes record not None):
        """Decode the record of a key. Raises ValueError if the record is too short."""
        item = self.read(key, <const uint8_t*>PyBytes_AS_STRING(record), PyBytes_GET_SIZE(record))
        if item is None:
            raise ValueError(f"record must be at least {RECORD_BYTES} bytes, got {PyBytes_GET_SIZE(record)}")
        return item

    def from_page(self, bytes body not None, bint keys_only=False):
        """Decode a SCAN response into (revision, cursor, items). Raises ValueError if it is invalid."""
        cdef Cursor cursor
        cdef const uint8_t* at = NULL
        cdef uint64_t revision = 0, mod = 0, create = 0, version = 0, lease = 0
        cdef uint32_t count = 0, value_len = 0
        cdef uint16_t cursor_len = 0, key_len = 0, reserved = 0
        cdef list items = []
        cdef object value = None
        cursor_init(&cursor, <const uint8_t*>PyBytes_AS_STRING(body), PyBytes_GET_SIZE(body))
        if read_u64(&cursor, &revision) < 0 or read_u32(&cursor, &count) < 0 or read_u16(&cursor, &cursor_len) < 0 \
                or read_u16(&cursor, &reserved) < 0 or read_span(&cursor, cursor_len, &at) < 0:
            raise ValueError(f"scan page of {PyBytes_GET_SIZE(body)} bytes is truncated")
        next_cursor = PyBytes_FromStringAndSize(<const char*>at, cursor_len)
        for _ in range(count):
            if read_u16(&cursor, &key_len) < 0 or read_u16(&cursor, &reserved) < 0 or read_u32(&cursor, &value_len) < 0:
                raise ValueError(f"scan page is truncated before item {len(items) + 1} of {count}")
            if read_record(&cursor, &mod, &create, &version, &lease) < 0 or read_span(&cursor, key_len, &at) < 0 \
                    or cursor_left(&cursor) < value_len:
                raise ValueError(f"scan page is truncated in item {len(items) + 1} of {count}")
            key = PyBytes_FromStringAndSize(<const char*>at, key_len)
            read_span(&cursor, value_len, &at)
            if not keys_only:
                value = PyBytes_FromStringAndSize(<const char*>at, value_len)
            items.append(self.make(key, value, mod, version, create, lease))
        if cursor_left(&cursor):
            raise ValueError(f"scan page has {cursor_left(&cursor)} trailing bytes")
        return revision, next_cursor, items
