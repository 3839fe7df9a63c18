"""Matches changes to watchers, at a cost that is nearly independent of the number of watchers.

Each change is looked up by its key, and by its prefix once for each distinct length of watched prefix. A range is
filed under the prefix that all of its keys have. Most changes match nothing, and a counting filter detects that without
allocating an object. Watchers with the same filter share a `WatchGroup`, whose events are encoded once.
"""

from array import array

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport compare_keys
from fastkv._core.state.changes.edited_values cimport EditedValues
from fastkv._core.state.changes.edits cimport is_edit
from fastkv._core.state.changes.history cimport (
    Cause, Event, History, HistoryPosition, encode_event, event_bytes, in_range,
)
from fastkv._core.state.changes.history_records cimport NOTIFICATION_ONLY, next_record, notification_of
from fastkv._core.state.changes.key_events cimport EVENT_DEL, EVENT_EXPIRED, EVENT_SET, LAST_EVENT
from fastkv._core.state.digest cimport OF_KEY, digest_bytes

from fastkv._core.log.command import prefix_end


cdef inline uint8_t key_event(const Event* event) noexcept:
    """Return the KeyEvent that keyspace notifications report for a record, or SILENT."""
    if notification_of(event)[0]:
        return notification_of(event)[0]
    if event.cause == Cause.CHANGED:
        return EVENT_SET
    return EVENT_DEL if event.cause == Cause.DELETED else EVENT_EXPIRED


cdef bytes common_prefix(bytes first, bytes second):
    cdef Py_ssize_t length = 0, limit = min(len(first), len(second))
    while length < limit and first[length] == second[length]:
        length += 1
    return first[:length]


cdef class WatchGroup:
    """The watchers of one key or range that have the same options, and their pending events."""

    def __init__(self, bytes start not None, end, *, bint with_prev=False, int causes=-1, uint64_t notifications=0):
        self.start, self.end, self.with_prev, self.causes = start, end, with_prev, causes
        self.prefix = start if end is None or end == prefix_end(start) else common_prefix(start, end)
        self.notifications = notifications
        self.out = WriteBuffer()
        self.watches = None

    cdef Py_ssize_t add_event(self, const Event* event, EditedValues values) except -1:
        cdef Event notification, expanded
        cdef Py_ssize_t nbytes
        if self.notifications:      # these have no records, and a KeyEvent in place of the cause
            notification = event[0]
            notification.cause, notification.record_len, notification.prev_len = key_event(event), 0, 0
            if self.causes and (notification.cause > LAST_EVENT or not self.notifications >> (
                    notification.cause if notification.cause < 64 else 0) & 1):
                return 0
            event = &notification
        elif event.cause == NOTIFICATION_ONLY or not self.causes & 1 << event.cause:
            return 0
        elif is_edit(event):
            if values is None or not values.expand(event, &expanded):
                self.stopped_at = event.revision
                return 0
            event = &expanded
        elif self.with_prev and event.prev_omitted:
            self.stopped_at = event.revision
            return 0
        nbytes = event_bytes(event, self.with_prev)
        encode_event(event, self.with_prev, self.out.extend(nbytes))
        return nbytes

    def catch_up(self, History history not None, uint64_t after, Py_ssize_t limit_bytes, EditedValues values=None):
        """Collect the matching events after revision `after`, and return the last revision covered.

        That is the newest revision, or an earlier one if `limit_bytes` of history have been scanned or `values`
        has searched. It is the one before `stopped_at` if that gets set.
        """
        cdef HistoryPosition position = history.seek_after(after)
        cdef Event event
        cdef Py_ssize_t nbytes, passed = 0, complete_bytes = 0
        cdef Py_ssize_t searches = 0 if values is None else values.searches
        while next_record(history, &position, &event):
            if event.revision != after:
                if passed >= limit_bytes or values is not None and values.searches != searches:
                    break
                after, complete_bytes = event.revision, self.out.length
            passed += event_bytes(&event, True)
            if self.matches(&event):
                nbytes = self.add_event(&event, values)
                passed += nbytes if is_edit(&event) else 0
                if self.stopped_at:
                    self.out.length = complete_bytes
                    return after - 1
        return after

    cdef bint matches(self, const Event* event):
        if self.end is None:
            return compare_keys(
                event.key, event.key_len,
                <const uint8_t*>PyBytes_AS_STRING(self.start), PyBytes_GET_SIZE(self.start)) == 0
        return in_range(event, self.start, self.end)

    def take(self):
        """Return and clear the pending encoded events."""
        return self.out.take()


cdef class WatchIndex:
    """All watch groups of a node."""

    def __cinit__(self):
        self.keys, self.prefixes, self.lengths = {}, {}, {}
        self.each_length = b""
        memset(self.slots, 0, sizeof(self.slots))
        self.count = 0

    cdef list group_list(self, WatchGroup group):
        """Return the list that a group belongs in."""
        return (self.keys if group.end is None else self.prefixes).setdefault(group.prefix, [])

    def add(self, WatchGroup group not None):
        """Add a group to the index."""
        self.group_list(group).append(group)
        self.count += 1
        self.update_filter(group, 1)

    def remove(self, WatchGroup group not None):
        """Remove a group from the index."""
        cdef list group_list = self.group_list(group)
        group_list.remove(group)
        self.count -= 1
        self.update_filter(group, -1)
        if not group_list:
            del (self.keys if group.end is None else self.prefixes)[group.prefix]

    cdef int update_filter(self, WatchGroup group, int delta) except -1:
        """Update the filter for a group that is added (`delta` is 1) or removed (-1)."""
        cdef Py_ssize_t length = len(group.prefix)
        self.slots[digest_bytes(<const uint8_t*>PyBytes_AS_STRING(group.prefix), length, OF_KEY) % SLOTS] += delta
        if group.end is not None:
            self.lengths[length] = self.lengths.get(length, 0) + delta
            if not self.lengths[length]:
                del self.lengths[length]
            self.each_length = array("H", self.lengths).tobytes()
        return 0

    cdef bint may_match(self, const Event* event):
        """Return whether any group may match an event. There are no false negatives."""
        cdef const uint16_t* length = <const uint16_t*>PyBytes_AS_STRING(self.each_length)
        cdef const uint16_t* end = length + PyBytes_GET_SIZE(self.each_length) // sizeof(uint16_t)
        if self.filter_contains(event.key, event.key_len):
            return True
        while length < end:
            if length[0] <= event.key_len and self.filter_contains(event.key, length[0]):
                return True
            length += 1
        return False

    cdef bint filter_contains(self, const uint8_t* start, Py_ssize_t nbytes) noexcept nogil:
        """Return whether these bytes may be a watched key or prefix."""
        return self.slots[digest_bytes(start, nbytes, OF_KEY) % SLOTS] != 0

    cdef int offer(self, WatchGroup group, const Event* event, list touched) except -1:
        cdef bint is_new = not group.out.length
        if group.stopped_at:
            return 0
        if self.left_bytes < 0:
            group.stopped_at = event.revision
        else:
            self.left_bytes -= group.add_event(event, self.values)
        if is_new and (group.out.length or group.stopped_at):
            touched.append(group)
        return 0

    def collect(self, History history not None, uint64_t after, Py_ssize_t limit_bytes, EditedValues values=None):
        """Append every event after revision `after` to the matching groups, and return the groups that got any.

        All groups together get about `limit_bytes`. One that lacks an event has `stopped_at` set, and must be removed.
        """
        cdef HistoryPosition position = history.seek_after(after)
        cdef Event event
        cdef WatchGroup group
        cdef list touched = []
        cdef Py_ssize_t length
        cdef bytes key
        self.left_bytes, self.values = limit_bytes, values
        while next_record(history, &position, &event):
            if not self.may_match(&event):
                continue
            key = PyBytes_FromStringAndSize(<const char*>event.key, event.key_len)
            for group in self.keys.get(key, ()):
                self.offer(group, &event, touched)
            for length in self.lengths:
                if length <= event.key_len:
                    for group in self.prefixes.get(key[:length], ()):
                        if group.matches(&event):
                            self.offer(group, &event, touched)
        self.values = None
        return touched
