"""Lists the names of changed keys, whichever command or API has changed them."""

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.internal_key cimport db_of, key_bytes, to_user
from fastkv._core.record cimport record_type
from fastkv._core.state.changes.history cimport Event, History, HistoryPosition

from bisect import bisect_right


cpdef bytes find_prefix(prefixes, bytes key):
    """Return the prefix with which a key starts, or None. The prefixes are sorted, and none starts with another."""
    cdef Py_ssize_t after = bisect_right(prefixes, key) if prefixes else 0
    return prefixes[after - 1] if after and key.startswith(prefixes[after - 1]) else None


cdef class ChangedKeys:
    """Reads the changes after revision `after`. It is valid until the history changes."""

    cdef History history
    cdef HistoryPosition position

    def __init__(self, History history not None, uint64_t after):
        self.history, self.position = history, history.seek_after(after)

    def take(self, uint64_t until, names, tuple prefixes not None, Py_ssize_t limit):
        """Advance past revision `until`. Return (database, key) of the changes to `names`, and under `prefixes`.

        Return None if they are more than `limit`. `prefixes` is as for `find_prefix`.
        """
        cdef HistoryPosition after = self.position
        cdef dict found = {}
        cdef Event event
        cdef bytes key
        cdef bint is_wanted = bool(names or prefixes)
        while self.history.next(&after, &event) and event.revision <= until:
            self.position = after
            if is_wanted and len(found) <= limit:
                key = key_bytes(to_user(event.key, event.key_len))
                if key in names or find_prefix(prefixes, key) is not None:
                    found[db_of(event.key, event.key_len), key] = None
        return list(found) if len(found) <= limit else None


cdef class DeletedKeys:
    """Follows the history from its end on, for the keys of one type that are deleted or replaced by another type."""

    cdef History history
    cdef HistoryPosition position
    cdef uint8_t key_type

    def __init__(self, History history not None, uint8_t key_type):
        self.history = history
        self.position = history.end()
        self.key_type = key_type

    def take(self, uint64_t until, dict wanted not None):
        """Advance past revision `until`. Return such internal keys among `wanted`, or all if changes are missing."""
        cdef HistoryPosition after = self.position
        cdef list found = []
        cdef Event event
        if self.position.number < self.history.first_number:
            self.position = self.history.seek_after(until)
            return list(wanted)
        while self.history.next(&after, &event) and event.revision <= until:
            self.position = after
            if not event.prev_len or record_type(event.prev) != self.key_type:
                continue
            if event.record_len and record_type(event.record) == self.key_type:
                continue
            key = (<const char*>event.key)[:event.key_len]
            if key in wanted:
                found.append(key)
        return found
