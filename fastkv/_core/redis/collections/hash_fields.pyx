"""The fields of a hash, with their deadlines (docs/adr/0082). A hash that has any uses two more trees, and a meta:

| Tree | Key → value |
|---|---|
| DEADLINES | `hashed(field)` → deadline, as a big-endian u64 |
| SCHEDULE | deadline + `hashed(field)` → empty |

An expired field is hidden until `field_expiry.pyx` deletes it. It must never reappear, neither under a leader with a
slower clock nor because a paused request renews it. So it is hidden only once the log's settled time is past its
deadline.

`field_order.pyx` describes the fourth tree.
"""

from libc.stdint cimport uint64_t

from fastkv._core.cursor cimport load_u64, store_u64
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.collections.collection cimport Collection, with_hash
from fastkv._core.redis.collections.field_order cimport discard_in_order, set_in_order
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.redis.staging.workspace cimport SHOW_EXPIRED, WAIT_FOR_EXPIRY, Workspace
from fastkv._core.state.changes.key_events cimport EVENT_HEXPIRED
from fastkv._core.state.field_timers cimport DEADLINE_BYTES
from fastkv._core.state.pages cimport load_big_endian

from fastkv._core.redis.errors import KeyExpired


cdef inline bytes encode_deadline(uint64_t deadline_ms):
    return deadline_ms.to_bytes(8, "big")


cdef inline uint64_t decode_deadline(bytes encoded) noexcept:
    return 0 if encoded is None or len(encoded) < DEADLINE_BYTES else load_big_endian(encoded)


cdef uint64_t expired_until(Collection fields) noexcept:
    """Return the time up to which fields have expired, or 0 if none has. A pause does not change that time."""
    if fields is None or not fields.meta_len:
        return 0
    cdef Workspace workspace = fields.context.workspace
    cdef uint64_t until_ms = max(workspace.now_ms, workspace.table.leases.settled_ms)
    if workspace.on_expired == SHOW_EXPIRED:
        until_ms = workspace.table.leases.time_ms
    return until_ms if load_u64(fields.meta) <= until_ms else 0


cdef int require_logged(Collection fields, uint64_t deadline_ms) except -1:
    """Make sure that the log has reached a deadline before the reply is sent."""
    cdef Workspace workspace = fields.context.workspace
    if deadline_ms > workspace.table.leases.settled_ms:
        if workspace.on_expired in (WAIT_FOR_EXPIRY, SHOW_EXPIRED):
            raise KeyExpired(key_bytes(fields.key))
        workspace.uses_time = True
    return 0


cdef uint64_t field_deadline(Collection fields, bytes name) except? 0:
    return 0 if fields is None or not fields.meta_len else decode_deadline(fields.tree(DEADLINES).get(name))


cdef bint is_expired(Collection fields, bytes name) except -1:
    cdef uint64_t until_ms = expired_until(fields), deadline_ms = field_deadline(fields, name) if until_ms else 0
    if not 0 < deadline_ms <= until_ms:
        return False
    require_logged(fields, deadline_ms)
    return True


cdef Py_ssize_t count_expired(Collection fields) except -1:
    cdef uint64_t until_ms = expired_until(fields)
    cdef Py_ssize_t count = fields.tree(SCHEDULE).lower_bound(encode_deadline(until_ms + 1)) if until_ms else 0
    if count:
        require_logged(fields, decode_deadline(fields.tree(SCHEDULE).key_at(count - 1)))
    return count


cdef bytes live_value(Collection fields, bytes name):
    return None if fields is None or is_expired(fields, name) else fields.items.get(name)


cdef int set_field_deadline(Collection fields, bytes name, uint64_t deadline_ms) except -1:
    if not deadline_ms and not fields.meta_len:
        return 0
    cdef Tree deadlines = fields.tree(DEADLINES), schedule = fields.tree(SCHEDULE)
    cdef bytes encoded = encode_deadline(deadline_ms)
    cdef bytes old = deadlines.put(name, encoded) if deadline_ms else deadlines.pop(name)
    if old is not None:
        schedule.pop(old + name)
    if deadline_ms:
        fields.context.workspace.uses_time = True
        schedule.put(encoded + name, b"")
    fields.meta_len = DEADLINE_BYTES if schedule.count else 0
    if schedule.count:
        store_u64(fields.meta, decode_deadline(schedule.key_at(0)))
    return 0


cdef bint put_field(Context c, Collection fields, Key field, Key value, bint keeps_deadline) except -1:
    c.check_length(max(field.nbytes, value.nbytes))
    field = with_hash(c, field)
    if fields.meta_len:
        if is_expired(fields, key_bytes(field)):
            c.notify(fields.key, EVENT_HEXPIRED)
            delete_field(fields, key_bytes(field))
        elif not keeps_deadline:
            set_field_deadline(fields, key_bytes(field), 0)
    return set_in_order(fields, field, value)


cdef bint delete_field(Collection fields, bytes name) except -1:
    set_field_deadline(fields, name, 0)
    return discard_in_order(fields, borrow(name))
