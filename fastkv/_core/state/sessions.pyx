"""Client sessions: a write that is retried after a lost response is applied exactly once (Raft thesis, section 6.3).

A log entry opens a session and carries its ID. The ID is random, because anyone who knows it can read the results of
the session's commands. Before protocol version 3, it was the entry's index.

Commands carry sequence numbers and may arrive in any order. Each session saves the results of its newest SESSION_WINDOW
sequences. A duplicate gets its saved result and changes nothing, and a command older than the window is refused.
Sessions are part of the replicated state: they depend only on the log, and are included in checkpoints, snapshots and
the state hash.

When too many sessions are open, the least recently used one is evicted. Recency is measured by log index, because the
nodes' clocks differ.

A checkpoint stores each session under its ID as a big-endian u64. The record is
`u64 last used | u64 highest sequence | results`, with the results oldest first:

    u16 distance below the highest sequence | u16 status | u8 reply flags | u8 0 | u16 payload length |
    u64 revision | payload
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport SESSION_WINDOW
from fastkv._core.cursor cimport load_u16, load_u64, store_u16, store_u64
from fastkv._core.state.digest cimport OF_SESSION, OF_SESSION_RESULT, digest_numbers
from fastkv._core.state.result cimport (
    SavedResult, Result, free_result, restore_result, save_result, digest_payload,
)

cdef enum:
    RECORD_HEAD_BYTES = 16
    RECORD_RESULT_BYTES = 16
    FIRST_CAPACITY = 4
    FIRST_BUCKETS = 64


cdef inline size_t bucket_of(uint64_t session_id, size_t bucket_count) noexcept nogil:
    """Return a session's bucket. Knuth's multiplicative hash is used because IDs may be evenly spaced."""
    return (session_id * <uint64_t>0x9E3779B97F4A7C15U >> 32) & (bucket_count - 1)


cdef inline uint64_t digest_of(Session* session) noexcept nogil:
    return digest_numbers(session.session_id, session.last_used, session.highest, 0, OF_SESSION)


cdef inline uint64_t digest_result(Session* session, uint64_t sequence, SavedResult* result) noexcept nogil:
    cdef uint64_t status_flags = result.status | <uint64_t>result.flags << 16
    return digest_payload(
        digest_numbers(session.session_id, sequence, result.revision, status_flags, OF_SESSION_RESULT), result)


cdef inline SavedResult* result_at(Session* session, uint64_t sequence) noexcept nogil:
    return &session.results[sequence & (session.capacity - 1)]


cdef class Sessions:
    """The open sessions."""

    def __cinit__(self):
        self.buckets = NULL
        self.bucket_count = 0
        self.count = 0
        self.least_recent = self.most_recent = NULL
        self.digest = 0
        self.dropped = WriteBuffer()
        self.grow_buckets()

    def __dealloc__(self):
        cdef Session* session = self.most_recent
        cdef Session* other
        cdef uint64_t position
        while session != NULL:
            other = session
            session = session.less_recent
            for position in range(other.capacity):
                free_result(&other.results[position])
            free(other.results)
            free(other)
        free(self.buckets)

    def __len__(self):
        return self.count

    # -- entries -------------------------------------------------------------------------------------------------------

    cdef int open(self, uint64_t session_id, uint64_t index, uint32_t limit) except -1:
        cdef Session* same = self.find(session_id)
        if same != NULL:                # an ID collision, about once in 2^50 times
            self.remove(same)
        while self.count and self.count >= <Py_ssize_t>limit:
            self.remove(self.least_recent)
        self.touch(self.insert(session_id, index), index)
        return 0

    cdef SequenceState lookup(self, Session* session, uint64_t sequence, Result* result) noexcept nogil:
        cdef SavedResult* known
        if session.highest >= SESSION_WINDOW and sequence <= session.highest - SESSION_WINDOW:
            return TOO_OLD
        if sequence < session.lowest or sequence > session.highest:
            return NEW
        known = result_at(session, sequence)
        if not known.present:
            return NEW
        restore_result(result, known)
        return SEEN

    cdef int save(self, Session* session, uint64_t sequence, const Result* result) except -1:
        cdef uint64_t first = sequence, last = sequence
        cdef SavedResult* made
        if session.highest:
            first = min(sequence, session.lowest)
            last = max(sequence, session.highest)
            if last - first >= SESSION_WINDOW:
                first = last - SESSION_WINDOW + 1
        self.move_window(session, first, last)
        made = result_at(session, sequence)
        save_result(made, result)
        self.digest += digest_result(session, sequence, made)
        return 0

    cdef void touch(self, Session* session, uint64_t index) noexcept nogil:
        session.last_used = index
        session.changed = True
        self.unlink(session)
        self.link(session)
        self.update_digest(session)

    cdef void update_digest(self, Session* session) noexcept nogil:
        self.digest -= session.digest
        session.digest = digest_of(session)
        self.digest += session.digest

    cdef int move_window(self, Session* session, uint64_t first, uint64_t last) except -1:
        """Make the ring cover sequences `first` to `last` (at most SESSION_WINDOW), dropping older results."""
        cdef uint64_t capacity = FIRST_CAPACITY
        cdef uint64_t sequence
        cdef SavedResult* before
        cdef SavedResult* grown
        for sequence in range(session.lowest, min(first, session.highest + 1)):
            self.drop_result(session, sequence)
        if last - first >= session.capacity:
            while last - first >= capacity:
                capacity *= 2
            grown = <SavedResult*>calloc(capacity, sizeof(SavedResult))
            if grown == NULL:
                raise MemoryError(f"out of memory allocating the results of {capacity} commands")
            for sequence in range(max(first, session.lowest), session.highest + 1):
                grown[sequence & (capacity - 1)] = result_at(session, sequence)[0]
            before = session.results
            session.results = grown
            session.capacity = capacity
            free(before)
        session.lowest = first
        session.highest = last
        return 0

    cdef void drop_result(self, Session* session, uint64_t sequence) noexcept nogil:
        cdef SavedResult* known = result_at(session, sequence)
        if known.present:
            self.digest -= digest_result(session, sequence, known)
            free_result(known)

    # -- hash table and LRU list ---------------------------------------------------------------------------------------

    cdef Session* find(self, uint64_t session_id) noexcept nogil:
        cdef Session* session = self.buckets[bucket_of(session_id, self.bucket_count)]
        while session != NULL and session.session_id != session_id:
            session = session.chained
        return session

    cdef Session* insert(self, uint64_t session_id, uint64_t last_used) except NULL:
        """Create a session as the most recently used."""
        cdef Session* session
        cdef Session** bucket
        if <size_t>self.count >= self.bucket_count:
            self.grow_buckets()
        session = <Session*>calloc(1, sizeof(Session))
        if session == NULL:
            raise MemoryError("out of memory allocating a session")
        session.session_id = session_id
        session.last_used = last_used
        session.lowest = 1              # lowest > highest: the window is empty
        bucket = &self.buckets[bucket_of(session_id, self.bucket_count)]
        session.chained = bucket[0]
        bucket[0] = session
        self.link(session)
        self.count += 1
        return session

    cdef int remove(self, Session* session) except -1:
        cdef Session** bucket = &self.buckets[bucket_of(session.session_id, self.bucket_count)]
        cdef uint64_t sequence
        if session.saved:
            self.dropped.put_u64(session.session_id)
        for sequence in range(session.lowest, session.highest + 1):
            self.drop_result(session, sequence)
        self.digest -= session.digest
        while bucket[0] != session:
            bucket = &bucket[0].chained
        bucket[0] = session.chained
        self.unlink(session)
        self.count -= 1
        free(session.results)
        free(session)
        return 0

    cdef void unlink(self, Session* session) noexcept nogil:
        if session.less_recent != NULL:
            session.less_recent.more_recent = session.more_recent
        else:
            self.least_recent = session.more_recent
        if session.more_recent != NULL:
            session.more_recent.less_recent = session.less_recent
        else:
            self.most_recent = session.less_recent

    cdef void link(self, Session* session) noexcept nogil:
        session.less_recent = self.most_recent
        session.more_recent = NULL
        if self.most_recent != NULL:
            self.most_recent.more_recent = session
        else:
            self.least_recent = session
        self.most_recent = session

    cdef int grow_buckets(self) except -1:
        cdef size_t count = self.bucket_count * 4 if self.bucket_count else FIRST_BUCKETS
        cdef Session** grown = <Session**>calloc(count, sizeof(Session*))
        cdef Session* session = self.least_recent
        cdef size_t at
        if grown == NULL:
            raise MemoryError(f"out of memory allocating a table of {count} sessions")
        while session != NULL:
            at = bucket_of(session.session_id, count)
            session.chained = grown[at]
            grown[at] = session
            session = session.more_recent
        free(self.buckets)
        self.buckets = grown
        self.bucket_count = count
        return 0

    # -- checkpoints -------------------------------------------------------------------------------------------------

    cdef bytes encode(self, Session* session):
        cdef Py_ssize_t nbytes = RECORD_HEAD_BYTES
        cdef SavedResult* known
        cdef uint64_t sequence
        cdef bytes record
        cdef uint8_t* begin
        cdef uint8_t* at
        for sequence in range(session.lowest, session.highest + 1):
            known = result_at(session, sequence)
            nbytes += RECORD_RESULT_BYTES + known.payload_len if known.present else 0
        record = PyBytes_FromStringAndSize(NULL, nbytes)
        begin = <uint8_t*>PyBytes_AS_STRING(record)
        at = begin + RECORD_HEAD_BYTES
        store_u64(begin, session.last_used)
        store_u64(begin + 8, session.highest)
        for sequence in range(session.lowest, session.highest + 1):
            known = result_at(session, sequence)
            if known.present:
                store_u16(at, <uint16_t>(session.highest - sequence))
                store_u16(at + 2, known.status)
                at[4] = known.flags
                at[5] = 0
                store_u16(at + 6, known.payload_len)
                store_u64(at + 8, known.revision)
                if known.payload_len:
                    memcpy(at + RECORD_RESULT_BYTES, known.payload, known.payload_len)
                at += RECORD_RESULT_BYTES + known.payload_len
        return record

    def records(self):
        """Return all sessions as (key, record), least recently used first."""
        cdef Session* session = self.least_recent
        cdef list found = []
        while session != NULL:
            found.append((session.session_id.to_bytes(8, "big"), self.encode(session)))
            session = session.more_recent
        return found

    def take_changes(self):
        """Return the changes since the last call as (key, record), with None for an evicted session."""
        cdef Session* session = self.most_recent
        cdef list found = []
        cdef Py_ssize_t i
        for i in range(0, self.dropped.length, 8):
            found.append((load_u64(self.dropped.data + i).to_bytes(8, "big"), None))
        self.dropped.clear()
        # A used session moves to the front of the LRU list, so the scan can stop at the first unchanged one.
        while session != NULL and session.changed:
            found.append((session.session_id.to_bytes(8, "big"), self.encode(session)))
            session.changed = False
            session.saved = True
            session = session.less_recent
        return found

    def load(self, records):
        """Load sessions from (key, record) pairs in any order. Raises ValueError for an invalid record."""
        for key, record in sorted(records, key=last_used_of):
            self.decode(key, record)

    def decode(self, bytes key not None, bytes record not None):
        """Load one session, which must be more recently used than all those already loaded."""
        cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(record)
        cdef const uint8_t* end = at + PyBytes_GET_SIZE(record)
        cdef uint64_t highest, distance, above = SESSION_WINDOW
        cdef Result result
        cdef Session* session
        if len(key) != 8 or len(record) < RECORD_HEAD_BYTES:
            raise ValueError(f"invalid session record: {len(record)} bytes under a {len(key)}-byte key")
        session = self.insert(int.from_bytes(key, "big"), load_u64(at))
        session.saved = True
        highest = load_u64(at + 8)
        at += RECORD_HEAD_BYTES
        while at < end:
            if end - at < RECORD_RESULT_BYTES or end - at < RECORD_RESULT_BYTES + load_u16(at + 6):
                raise ValueError(f"invalid session record: truncated result in the last {end - at} bytes")
            distance = load_u16(at)
            if distance >= above or distance >= highest:
                raise ValueError(f"invalid session record: bad result offset {distance} from sequence {highest}")
            above = distance
            result = Result(load_u64(at + 8), at + RECORD_RESULT_BYTES, load_u16(at + 6), load_u16(at + 2), at[4])
            self.save(session, highest - distance, &result)
            at += RECORD_RESULT_BYTES + result.payload_len
        if session.highest != highest:
            raise ValueError(f"invalid session record: no result for sequence {highest}")
        self.update_digest(session)


def last_used_of(pair):
    """Return the `last used` index of a (key, record) pair, as a sort key."""
    return int.from_bytes(pair[1][:8], "little")
