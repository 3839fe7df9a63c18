"""Converts the events of a watch notification into etcd's WatchResponse messages."""

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u16, load_u32, load_u64
from fastkv._core.grpc.call cimport Endpoint
from fastkv._core.grpc.protobuf cimport (
    KeyValue, begin_message_field, header_field_bytes, key_value_field_bytes, key_value_of, message_field_bytes,
    new_message, varint_field_bytes, write_header_field, write_key_value_field, write_varint_field,
)
from fastkv._core.state.changes.history cimport EVENT_HEADER_BYTES


cdef struct Change:
    KeyValue kv
    KeyValue prev
    uint64_t revision
    bint is_delete
    bint has_prev
    Py_ssize_t nbytes               # of the Event message


cdef const uint8_t* read_change(const uint8_t* at, const uint8_t* end, uint64_t prev_after, Change* out) except NULL:
    """Read one event in the format of history.pxd, and return the position after it."""
    cdef Py_ssize_t key_bytes, record_bytes, prev_bytes
    cdef const uint8_t* key
    if end - at < EVENT_HEADER_BYTES:
        raise ValueError("truncated event header")
    key, key_bytes = at + EVENT_HEADER_BYTES, load_u16(at + 2)
    record_bytes, prev_bytes = load_u32(at + 4), load_u32(at + 8)
    if (
        end - key < key_bytes + prev_bytes + record_bytes or 0 < record_bytes < RECORD_HEADER_BYTES
        or 0 < prev_bytes < RECORD_HEADER_BYTES
    ):
        raise ValueError("truncated event")
    out.revision, out.is_delete = load_u64(at + 16), record_bytes == 0
    out.has_prev = prev_bytes != 0 and out.revision > prev_after
    if out.is_delete:
        out.kv = KeyValue(key, key_bytes, key, 0, 0, out.revision, 0, 0)
    else:
        out.kv = key_value_of(key, key_bytes, key + key_bytes + prev_bytes, record_bytes)
    out.nbytes = varint_field_bytes(out.is_delete) + key_value_field_bytes(&out.kv)
    if out.has_prev:
        out.prev = key_value_of(key, key_bytes, key + key_bytes, prev_bytes)
        out.nbytes += key_value_field_bytes(&out.prev)
    return key + key_bytes + prev_bytes + record_bytes


cdef bytes encode_response(
    Endpoint endpoint, uint64_t revision, const uint8_t* at, const uint8_t* end, Py_ssize_t nbytes, bint is_fragment,
    uint64_t prev_after,
):
    """Encode a response with the events in [at, end), whose fields take `nbytes` bytes."""
    cdef Change change
    cdef uint8_t* out = NULL
    cdef bytes message = new_message(
        header_field_bytes(endpoint, revision) + varint_field_bytes(is_fragment) + nbytes, &out)
    out = write_varint_field(write_header_field(out, endpoint, revision), 7, is_fragment)
    while at < end:
        at = read_change(at, end, prev_after, &change)
        out = write_varint_field(begin_message_field(out, 11, change.nbytes), 1, change.is_delete)
        out = write_key_value_field(out, 2, &change.kv)
        if change.has_prev:
            out = write_key_value_field(out, 3, &change.prev)
    return message


cdef class EventEncoder:
    """Encodes responses without a watch ID, which each watcher appends.

    The watchers of one filter are notified consecutively with the same events, so the last result is cached.
    A response ends once it has `limit_bytes` of events: with fragments before the next event, and otherwise before the
    next revision.
    """

    cdef Endpoint endpoint
    cdef Py_ssize_t limit_bytes
    cdef bytes events
    cdef uint64_t revision
    cdef list whole                 # the responses for `events`, if they have been encoded
    cdef list fragmented

    def __init__(self, Endpoint endpoint not None, Py_ssize_t limit_bytes):
        self.endpoint, self.limit_bytes = endpoint, limit_bytes

    def encode(self, bytes events not None, uint64_t after, uint64_t revision, bint fragment, uint64_t prev_after=0):
        """Encode the events after revision `after`, of a notification that covers all changes up to `revision`.

        Return each response with the revision before its first event. That is None if the response continues a
        fragment. Only events after revision `prev_after` keep their previous record. Raise ValueError if `events` is
        truncated.
        """
        if len(events) < EVENT_HEADER_BYTES or load_u64(<const uint8_t*><char*>events + 16) <= max(after, prev_after):
            return self.split(events, after, revision, fragment, prev_after)
        if events is not self.events or revision != self.revision:
            self.events, self.revision, self.whole, self.fragmented = events, revision, None, None
        if fragment:
            if self.fragmented is None:
                self.fragmented = self.split(events, after, revision, True, 0)
            return self.fragmented
        if self.whole is None:
            self.whole = self.split(events, after, revision, False, 0)
        return self.whole

    def clear(self):
        """Release the cached result."""
        self.events = self.whole = self.fragmented = None

    cdef list split(self, bytes events, uint64_t after, uint64_t revision, bint fragment, uint64_t prev_after):
        cdef const uint8_t* at = <const uint8_t*><char*>events
        cdef const uint8_t* end = at + len(events)
        cdef const uint8_t* start = at          # of the current response
        cdef const uint8_t* following
        cdef Py_ssize_t nbytes = 0, field_bytes
        cdef uint64_t last = 0
        cdef Change change
        cdef bint continues = False
        cdef list responses = []
        before = None
        while at < end:
            following = read_change(at, end, prev_after, &change)
            if change.revision <= after:
                start = at = following
                continue
            field_bytes = message_field_bytes(change.nbytes)
            if nbytes and nbytes + field_bytes > self.limit_bytes and (fragment or change.revision != last):
                continues = change.revision == last
                response = encode_response(self.endpoint, last, start, at, nbytes, continues, prev_after)
                responses.append((before, response))
                start, nbytes = at, 0
            if not nbytes:
                before = None if continues else change.revision - 1
            at, last, nbytes = following, change.revision, nbytes + field_bytes
        if nbytes:
            responses.append((before, encode_response(self.endpoint, revision, start, end, nbytes, False, prev_after)))
        return responses
