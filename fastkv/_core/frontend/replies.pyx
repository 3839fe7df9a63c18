"""Reply delivery: which request waits for which result, with one flush per sink and commit.

A waiting request needs no Python object: a waiter is a slot in a C array that parallels the request's batch. Once the
batch is applied, `Waiters.deliver` pairs results with waiters and writes each reply to its sink's buffer. The outbox
then flushes each sink once, however many replies it received.
"""

from cpython.object cimport PyObject
from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport free, realloc

from fastkv._core.codes cimport (
    Kind, MAX_KEY_BYTES, MAX_WIDE_STEPS, Opcode,
    RESULT_BYTES, Status,
)
from fastkv._core.cursor cimport load_u16, load_u32, load_u64
from fastkv._core.frontend.denials cimport entry_denied
from fastkv._core.frontend.request_metrics cimport RequestStats, read_clock
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport KEY_MEMORY, Limit, REFUSAL_BYTES, refusal
from fastkv._core.log.txn_codec cimport MAX_LEVELS, STEPS_PER_RANGE
from fastkv._core.state.shards.slots cimport SLOT_BYTES, Slots, hash_slot, moved_message


cdef enum:
    MAX_SINKS_PER_FLUSH = 1024            # one send each: about 10 ms, well below any election timeout


cdef class Outbox:
    """The sinks that have replies to send. Flushed each time the node runs."""

    def __cinit__(self):
        self.dirty = []
        self.stats = RequestStats()

    cdef int mark(self, Sink sink) except -1:
        self.dirty.append(sink)
        return 0

    def flush(self):
        """Send pending replies, including those written during the flush. Returns True if some remain.

        The work per call is bounded, because thousands of connections would block the loop for longer than a heartbeat
        interval. If True is returned, flush again soon.
        """
        cdef Py_ssize_t left = MAX_SINKS_PER_FLUSH
        cdef list sinks
        cdef Sink sink
        while self.dirty and left:
            sinks = self.dirty[:left]
            self.dirty = self.dirty[left:]
            left -= len(sinks)
            for sink in sinks:
                sink.marked = False
                sink.flush()
        return bool(self.dirty)

    def __len__(self):
        return len(self.dirty)


cdef class Sink:
    """A receiver of replies. Subclasses implement `write_reply`, which must call `mark_dirty`, and `flush`."""

    def __init__(self, Outbox outbox not None, caller=None):
        self.set_principal(caller)
        self.outbox = outbox
        self.stats = outbox.stats
        self.marked = False

    cdef int set_principal(self, caller) except -1:
        self.caller = caller
        self.grants = None if caller is None else caller.grants
        return 0

    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        raise NotImplementedError(type(self).__name__)

    cdef int flush(self) except -1:
        raise NotImplementedError(type(self).__name__)

    cdef int mark_dirty(self) except -1:
        if not self.marked:
            self.marked = True
            self.outbox.mark(self)
        return 0

    def reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, const uint8_t[::1] body not None,
        received_us=None,
    ):
        """Reply to one request from Python, off the hot path.

        `received_us` is the value of `RequestStats.now_us` when the request arrived. Omit it for an immediate reply.
        """
        cdef const uint8_t* at = &body[0] if body.shape[0] else NULL
        cdef uint32_t started_us
        read_clock(&self.stats.counts)
        started_us = self.stats.counts.now_us if received_us is None else received_us
        self.write_reply(request_id, opcode, status, flags, started_us, NULL, 0, at, body.shape[0])


cdef class CallbackSink(Sink):
    """A sink for callers inside the process, such as the HTTP API.

    A caller gets a request id from `expect(deliver)`. `deliver(status, flags, revision, payload)` is called once, from
    `flush`, so that no callback runs in the middle of an apply. An exception from a callback is passed to `on_error`
    and does not affect the other callbacks.
    """

    def __init__(self, Outbox outbox not None, on_error, caller=None):
        Sink.__init__(self, outbox, caller)
        self.callbacks = {}
        self.replies = []
        self.last_id = 0
        self.on_error = on_error

    def expect(self, deliver):
        """Register `deliver` for one reply, and return the request id to use."""
        self.last_id += 1
        self.callbacks[self.last_id] = deliver
        return self.last_id

    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        cdef uint64_t revision = 0
        cdef bytes payload
        if head_bytes == 8:         # the revision of a write, or the oldest readable revision
            revision = load_u64(head)
            head_bytes = 0
        payload = (<char*>head)[:head_bytes] if head_bytes else b""
        if body_bytes:
            payload = payload + (<char*>body)[:body_bytes]
        self.replies.append((self.callbacks.pop(request_id), status, flags, revision, payload))
        return self.mark_dirty()

    cdef int flush(self) except -1:
        cdef list replies = self.replies
        self.replies = []
        for deliver, status, flags, revision, payload in replies:
            try:
                deliver(status, flags, revision, payload)
            except Exception as error:
                self.on_error(error)
        return 0


cdef class Waiters:
    """The requests of one batch, in batch order."""

    def __cinit__(self):
        self.items = NULL
        self.count = 0
        self.capacity = 0

    def __dealloc__(self):
        cdef Py_ssize_t i
        for i in range(self.count):
            Py_DECREF(<object>self.items[i].sink)
        free(self.items)

    cdef int add(self, Sink sink, uint64_t request_id, uint8_t opcode, uint32_t received_us) except -1:
        cdef Py_ssize_t capacity
        cdef Waiter* grown
        if self.count == self.capacity:
            capacity = self.capacity * 2 if self.capacity else 16
            grown = <Waiter*>realloc(self.items, capacity * sizeof(Waiter))
            if grown == NULL:
                raise MemoryError(f"out of memory allocating {capacity} waiters")
            self.items = grown
            self.capacity = capacity
        Py_INCREF(sink)
        self.items[self.count] = Waiter(<PyObject*>sink, request_id, received_us, opcode)
        self.count += 1
        return 0

    def __len__(self):
        return self.count

    def append(self, Sink sink not None, uint64_t request_id, uint8_t opcode):
        """Add a waiter from Python."""
        self.add(sink, request_id, opcode, sink.stats.counts.now_us)

    cdef bytes error_message(self, Py_ssize_t index, uint16_t status):
        caller = (<Sink>self.items[index].sink).caller
        if status == Status.PERMISSION_DENIED and caller is not None and self.entries is not None:
            entry = self.entries.slice(index, index + 1).entries()[0]       # the result has no details
            if entry.kind == Kind.ENTRY_AS_USER:
                return entry_denied(caller, entry.body)
        return KEY_REUSED_MESSAGE if status == Status.INVALID_REQUEST else MESSAGES.get(status, b"")

    cdef void update_clock(self) noexcept:
        if self.count:
            read_clock(&(<Sink>self.items[0].sink).stats.counts)

    def deliver(self, const uint8_t[::1] results not None, Py_ssize_t start, uint8_t extra_flags=0):
        """Reply to waiters `start`, `start + 1`, … with the results of their commands."""
        cdef Py_ssize_t count = count_results(results)
        cdef const uint8_t* at = &results[0] if count else NULL
        cdef const uint8_t* result
        cdef Py_ssize_t i
        cdef Waiter* waiter
        cdef uint16_t status
        cdef bytes text
        if start < 0 or start + count > self.count:
            raise AssertionError(f"{count} results starting at {start} do not fit {self.count} waiters")
        self.update_clock()
        for i in range(count):
            result = at
            at += RESULT_BYTES + load_u32(at + 4)
            waiter = &self.items[start + i]
            status = load_u16(result)
            if status > Status.PRECONDITION_FAILED:
                text = describe_refusal(result + RESULT_BYTES, load_u32(result + 4))
                text = text or self.error_message(start + i, status)
                (<Sink>waiter.sink).write_reply(
                    waiter.request_id, waiter.opcode, status, 0, waiter.received_us,
                    NULL, 0, <const uint8_t*><char*>text, len(text))
                continue
            # OK, KEY_NOT_FOUND and PRECONDITION_FAILED each carry a revision.
            (<Sink>waiter.sink).write_reply(
                waiter.request_id, waiter.opcode, status, result[2] | extra_flags, waiter.received_us,
                result + 8, 8, result + RESULT_BYTES, load_u32(result + 4))

    def fail(self, uint16_t status, Py_ssize_t start=0):
        """Reply to the waiters from `start` onward with an error status and its default message."""
        cdef bytes text = MESSAGES.get(status, b"")
        cdef Py_ssize_t i
        cdef Waiter* waiter
        self.update_clock()
        for i in range(start, self.count):
            waiter = &self.items[i]
            (<Sink>waiter.sink).write_reply(
                waiter.request_id, waiter.opcode, status, 0, waiter.received_us,
                NULL, 0, <const uint8_t*><char*>text, len(text))


cdef bytes describe_refusal(const uint8_t* payload, Py_ssize_t nbytes):
    if nbytes == SLOT_BYTES:
        return moved_message(load_u16(payload))
    if nbytes != REFUSAL_BYTES or not load_u64(payload):
        return b""
    return refusal(<Limit>load_u64(payload), load_u64(payload + 8), load_u64(payload + 16))


cdef bint refuse_foreign(Slots slots, Key key, Sink sink, uint64_t request_id, uint32_t received_us) except -1:
    cdef int slot = hash_slot(key)
    cdef uint16_t status = slots.status_of(slot)
    if status == Status.OK:
        return False
    cdef bytes text = moved_message(slot) if status == Status.MOVED else MESSAGES[status]
    sink.write_reply(request_id, Opcode.GET, status, 0, received_us, NULL, 0, text, len(text))
    return True


cpdef Py_ssize_t count_results(const uint8_t[::1] results) except -1:
    """Count consecutive encoded results (see `state/result.pxd`). Raises ValueError if the last is truncated."""
    cdef Py_ssize_t at = 0, count = 0
    while at + RESULT_BYTES <= results.shape[0]:
        at += RESULT_BYTES + <Py_ssize_t>load_u32(&results[at + 4])
        count += 1
    if at != results.shape[0]:
        raise ValueError(f"truncated result in {results.shape[0]} bytes of results")
    return count


def skip_results(bytes results not None, Py_ssize_t count):
    """Return encoded results without the first `count`. Raises ValueError if there are fewer."""
    cdef Py_ssize_t at = 0, _
    if count > count_results(results):
        raise ValueError(f"cannot skip {count} results in {len(results)} bytes")
    for _ in range(count):
        at += RESULT_BYTES + <Py_ssize_t>load_u32(<const uint8_t*>results + at + 4)
    return results[at:]


cdef bytes TOO_MANY_KEYS_MESSAGE = b"too many keys for one request; nothing was changed, split it into parts"
cdef bytes TXN_TOO_LARGE_MESSAGE = (
    b"transaction too large: the limits are %d levels; %d comparisons and steps, or one for each %d bytes of"
    b" limits.request_memory_bytes if that is more; and 1/%d as many deleted ranges; nothing was changed, split it" % (
        MAX_LEVELS, MAX_WIDE_STEPS, KEY_MEMORY, STEPS_PER_RANGE))


# The default message for each error status. Validation errors are included, so that all protocols use the same text.
cdef dict MESSAGES = {
    Status.INVALID_KEY: b"invalid key: length must be 1 to %d bytes" % MAX_KEY_BYTES,
    Status.KEY_TOO_LARGE: b"key too large: the limit is %d bytes" % MAX_KEY_BYTES,
    Status.VALUE_TOO_LARGE: b"value too large: it exceeds limits.value_bytes",
    Status.INVALID_REQUEST: b"invalid request: malformed body",
    Status.UNKNOWN_OPCODE: b"unknown opcode",
    Status.UNSUPPORTED: b"not supported until all nodes of the cluster are upgraded; nothing was changed",
    Status.PERMISSION_DENIED: b"permission denied; nothing was done",
    Status.WRONG_TYPE: (
        b"wrong type: the key holds a JSON document or a Redis collection, not a string; nothing was changed, use Redis"
        b" commands for it, or delete it first"),
    Status.INVALID_DATABASE: b"no such database: its number must be below limits.databases; nothing was done",
    Status.REMOVED: b"this node was removed from the cluster",
    Status.WRONG_DISK: b"this node's disk ID differs from the one in the cluster membership",
    Status.WRONG_ADDRESS: b"this node's address differs from the one in the cluster membership",
    Status.NOT_A_NUMBER: b"the value is not a 64-bit integer, or the sum would overflow; nothing was changed",
    Status.LEASE_NOT_FOUND: b"lease not found or expired; nothing was changed",
    Status.LEASE_EXISTS: b"a lease with this ID already exists; nothing was changed, choose another ID",
    Status.KEY_REQUIRED: b"key not found: a write that keeps the value or the lease needs it; nothing was changed",
    Status.WRITTEN_TWICE: b"the transaction would write the same key twice; nothing was changed",
    Status.CHANGE_REFUSED: b"the change is not possible in the cluster's current state; nothing was changed",
    Status.NO_LEADER: b"no leader available before the timeout; nothing was done, safe to retry",
    Status.NOT_LEADER: b"this node is not the leader; nothing was done",
    Status.OVERLOADED: b"overloaded: too much work is queued; nothing was done, retry later",
    Status.NO_SPACE: b"the disk is full; nothing was written, reads and deletions still work",
    Status.QUOTA_EXCEEDED: b"quota exceeded; nothing was written, delete keys or raise it with `fastkv quota set`",
    Status.SHUTTING_DOWN: b"the node is shutting down; nothing was done, try another node",
    Status.SESSION_EXPIRED: b"session expired; this attempt was not applied, but an earlier one may have been",
    Status.CORRUPT_STATE: b"this node's state is corrupt or has diverged; nothing was done, try another node",
    Status.MOVED: b"the key belongs to another shard; nothing was done",
    Status.NO_SLOTS: b"this shard was restored, and serves no keys until `fastkv shard init` lists all shards",
    Status.CROSS_SLOT: b"the keys are in different hash slots; nothing was done, give them the same {tag}",
    Status.SHARDED: b"a shard has no leases, because a split would divide their keys; use TTLs or an unsharded cluster",
    Status.TIMEOUT: b"request timed out; nothing was read",
    Status.CURSOR_EXPIRED: b"scan cursor expired; restart the scan",
    Status.COMPACTED: b"the requested revision has been compacted",
    Status.FUTURE_REVISION: b"the requested revision is a future revision",
    Status.WATCH_ENDED: b"this node cannot continue the watch; resume it after the last revision received",
    Status.TRANSACTION_TOO_LARGE: TXN_TOO_LARGE_MESSAGE,
    Status.TOO_MANY_KEYS: TOO_MANY_KEYS_MESSAGE,
    Status.INVALID_TTL: b"invalid TTL: must be greater than 0 and at most 100 years",
    Status.TOO_MANY_LEASES: b"too many leases in the cluster; nothing was changed",
    Status.TOO_MANY_WATCHES: b"too many watches on this node",
    Status.OUTCOME_UNKNOWN: b"the write may or may not have been applied; read the key before retrying",
}


# The only cause of INVALID_REQUEST that is detected when a command is applied.
cdef bytes KEY_REUSED_MESSAGE = b"the idempotency key was already used for another command; nothing was changed"


def status_message(uint16_t status):
    """Return the default message of an error status in UTF-8; empty if it has none."""
    return MESSAGES.get(status, b"")
