"""Finds those whom a change concerns, among thousands, at a cost that hardly depends on their number.

Each change is looked up by its key, and by its beginning once for each length that some watched prefix has. Most
changes concern nobody: a table of digests tells that without an object being made. Whoever wants the same changes
shares an `Interest`, and its events are written down once.
"""

from array import array

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.digest cimport OF_KEY, digest_bytes
from fastkv._core.state.history cimport Event, History, Spot, encode_event, event_bytes, in_range
from fastkv._core.state.memtable cimport compare_keys

from fastkv._core.log.command import prefix_end


cdef class Interest:
    """The changes of a key, or of the keys of a range, that somebody wants to hear of."""

    def __init__(self, bytes start not None, end, *, bint with_former=False, int causes=-1):
        self.start, self.end, self.with_former, self.causes = start, end, with_former, causes
        self.out = WriteBuffer()
        self.watches = None

    cdef int tell(self, const Event* event, list touched) except -1:
        if self.causes & 1 << event.cause:
            if not self.out.length:
                touched.append(self)
            encode_event(event, self.with_former, self.out.extend(event_bytes(event, self.with_former)))
        return 0

    def catch_up(self, History history not None, uint64_t after, Py_ssize_t limit_bytes):
        """Collect what has changed behind a revision. Answers the revision up to which that is all.

        It is the newest one, or an earlier one where more than `limit_bytes` of changes would be looked through.
        """
        cdef Spot spot = history.behind(after)
        cdef Event event
        cdef Py_ssize_t passed = 0
        while history.next(&spot, &event):
            if event.revision != after and passed >= limit_bytes:
                break
            after = event.revision
            passed += event_bytes(&event, True)
            if self.concerns(&event):
                self.tell(&event, [])
        return after

    cdef bint concerns(self, const Event* event):
        if self.end is None:
            return compare_keys(
                event.key, event.key_len,
                <const uint8_t*>PyBytes_AS_STRING(self.start), PyBytes_GET_SIZE(self.start)) == 0
        return in_range(event, self.start, self.end)

    def take(self):
        """The events since the last time, encoded."""
        return self.out.take()


cdef class Interests:
    """All interests of a node's watchers."""

    def __cinit__(self):
        self.keys, self.prefixes, self.lengths, self.ranges = {}, {}, {}, []
        self.each_length = b""
        memset(self.slots, 0, sizeof(self.slots))
        self.count = 0

    cdef list shelf(self, Interest interest):
        """The list in which an interest is kept."""
        if interest.end is None:
            return self.keys.setdefault(interest.start, [])
        if interest.end == prefix_end(interest.start):
            return self.prefixes.setdefault(interest.start, [])
        return self.ranges

    def add(self, Interest interest not None):
        """Add an interest, to collect changes for."""
        cdef list shelf = self.shelf(interest)
        shelf.append(interest)
        self.count += 1
        if shelf is not self.ranges:
            self.note(interest, 1)

    def remove(self, Interest interest not None):
        """Remove an interest that was added."""
        cdef list shelf = self.shelf(interest)
        shelf.remove(interest)
        self.count -= 1
        if shelf is self.ranges:
            return
        self.note(interest, -1)
        if not shelf:
            del (self.keys if interest.end is None else self.prefixes)[interest.start]

    cdef int note(self, Interest interest, int more) except -1:
        """Count the key or prefix of an interest that comes (1) or goes (-1)."""
        cdef Py_ssize_t length = len(interest.start)
        self.slots[digest_bytes(<const uint8_t*>PyBytes_AS_STRING(interest.start), length, OF_KEY) % SLOTS] += more
        if interest.end is not None:
            self.lengths[length] = self.lengths.get(length, 0) + more
            if not self.lengths[length]:
                del self.lengths[length]
            self.each_length = array("H", self.lengths).tobytes()
        return 0

    cdef bint may_concern(self, const Event* event):
        """Whether somebody may be interested in a change. False is certain."""
        cdef const uint16_t* length = <const uint16_t*>PyBytes_AS_STRING(self.each_length)
        cdef const uint16_t* end = length + PyBytes_GET_SIZE(self.each_length) // sizeof(uint16_t)
        if self.ranges or self.any_of(event.key, event.key_len):
            return True
        while length < end:
            if length[0] <= event.key_len and self.any_of(event.key, length[0]):
                return True
            length += 1
        return False

    cdef bint any_of(self, const uint8_t* start, Py_ssize_t nbytes) noexcept nogil:
        """Whether some key or prefix may be this one."""
        return self.slots[digest_bytes(start, nbytes, OF_KEY) % SLOTS] != 0

    def collect(self, History history not None, uint64_t after):
        """Write every change behind a revision down for those whom it concerns. Answers who has got some."""
        cdef Spot spot = history.behind(after)
        cdef Event event
        cdef Interest interest
        cdef list touched = []
        cdef Py_ssize_t length
        cdef bytes key
        while history.next(&spot, &event):
            if not self.may_concern(&event):
                continue
            key = PyBytes_FromStringAndSize(<const char*>event.key, event.key_len)
            for interest in self.keys.get(key, ()):
                interest.tell(&event, touched)
            for length in self.lengths:
                if length <= event.key_len:
                    for interest in self.prefixes.get(key[:length], ()):
                        interest.tell(&event, touched)
            for interest in self.ranges:
                if interest.concerns(&event):
                    interest.tell(&event, touched)
        return touched
