# The IDs, entries and consumer groups of a stream. See stream_state.pyx.

cimport cython
from libc.stdint cimport int64_t, uint64_t, uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.reply cimport Reply


cdef enum:
    ID_BYTES = 16
    UNKNOWN = -1                    # a number of entries that deletions have made unknown
    NEVER = -1                      # the active time of a consumer that has received nothing
    NODE_ENTRIES = 100              # Redis' default `stream-node-max-entries`


# The positions [start, stop) in a tree.
cdef struct Span:
    Py_ssize_t start
    Py_ssize_t stop


# An ID as numbers. Most functions take its encoding instead, which is its key in a tree.
cdef struct Id:
    uint64_t ms
    uint64_t sequence


cdef bytes MIN_ID, MAX_ID

cdef Key store_id(uint8_t* out, Id entry_id) noexcept
cdef bytes encode_id(Id entry_id)
# Return the ID at the end of `key`.
cdef Id decode_id(bytes key) except *
# Return the lowest bound that is greater than an ID. It sorts before the next ID.
cdef bytes after(bytes entry_id)
# Parse `ms` or `ms-sequence`. `try_id` returns None instead of raising ReplyError.
cdef bytes try_id(bytes text, uint64_t default_sequence=*)
cdef bytes to_id(bytes text, uint64_t default_sequence=*)
# Like `to_id`, but also accept `-` and `+`.
cdef bytes to_id_or_extreme(bytes text, uint64_t default_sequence=*)
# Parse an end of an interval, which may start with `(`. The start is an inclusive bound, and the end an exclusive one.
cdef bytes to_start(bytes text)
cdef bytes to_end(bytes text)

# Return the stored form of the fields and values in `arguments[first:]`, in `Context.scratch`.
cdef Key pack_fields(Context c, Arguments arguments, Py_ssize_t first) except *
# Format or write the ID at the end of `key`.
cdef bytes format_id(bytes key)
cdef int write_id(Reply reply, bytes key) except -1
cdef int write_numbers(Reply reply, Id entry_id) except -1
# Write an entry. `fields` is None if it has been deleted.
cdef int write_entry(Reply reply, bytes entry_id, bytes fields) except -1
# Return the positions of the keys in [start, end).
cdef Span find_span(Tree tree, bytes start, bytes end) except *
# Return the first `count` positions of a span, or all for 0.
cdef Span limit_span(Span span, int64_t count) noexcept


@cython.final
cdef class Stream:
    cdef Context c
    cdef Collection collection
    cdef Tree entries
    cdef Id last
    cdef Id max_deleted
    cdef uint64_t entries_added
    cdef uint64_t last_number       # of a group or consumer
    cdef bint groups_changed

    cdef int save(self) except -1
    cdef bytes last_id(self)
    cdef bytes max_deleted_id(self)
    # Return the ID of the first entry, or MIN_ID.
    cdef bytes first_id(self)
    # Return the positions of the first `count` entries after an ID, or of all for 0.
    cdef Span span_after(self, bytes entry_id, int64_t count) except *
    # Write an array of entries.
    cdef int write_entries(self, Span span, bint reverse=*) except -1
    # Delete an entry as XDEL does, and return whether it existed.
    cdef bint delete_entry(self, bytes entry_id) except -1
    # Return whether XDEL may have deleted an entry at or after an ID.
    cdef bint has_gap_from(self, bytes entry_id) except -1
    # Return how many entries have ever been added up to an ID, or UNKNOWN.
    cdef int64_t count_added_until(self, bytes entry_id) except? -1

    cdef bytes new_number(self)
    cdef Span group_span(self) except *
    cdef Group group_at(self, Py_ssize_t position)
    # Return a group, or None.
    cdef Group find_group(self, bytes name)
    cdef Group create_group(self, bytes name, bytes last_id, int64_t entries_read)


@cython.final
cdef class Consumer:
    cdef bytes name
    cdef bytes number
    cdef int64_t seen_ms            # when it last tried to read or claim
    cdef int64_t active_ms          # when it last received a new or claimed entry, or NEVER


# An entry that has been delivered but not acknowledged.
@cython.final
cdef class Pending:
    cdef bytes entry_id
    cdef bytes consumer_name        # None if it is new
    cdef int64_t delivered_ms
    cdef int64_t deliveries


# The methods that change a group leave it to the caller to save the stream.
@cython.final
cdef class Group:
    cdef Stream stream
    cdef Tree names                 # trees 1 to 3
    cdef Tree pending
    cdef Tree owned
    cdef bytes name
    cdef bytes number
    cdef bytes last_id
    cdef int64_t entries_read       # or UNKNOWN

    # Store `last_id` and `entries_read`.
    cdef int store(self) except -1
    cdef int destroy(self) except -1
    # Set `last_id` to the next entry, and count that as read.
    cdef int advance(self, bytes entry_id) except -1
    # Count the entries that have not been delivered. Return False if their number is unknown.
    cdef bint count_lag(self, int64_t* lag) except -1

    cdef Span consumer_span(self) except *
    cdef Consumer consumer_at(self, Py_ssize_t position)
    # Return a consumer, or None.
    cdef Consumer find_consumer(self, bytes name)
    # Record that a consumer was seen now, unless it was a moment ago. Create it if necessary.
    cdef Consumer touch_consumer(self, bytes name)
    # Record that a consumer has received entries now.
    cdef int mark_active(self, Consumer consumer) except -1
    # Delete a consumer with its pending entries, and return their number.
    cdef Py_ssize_t delete_consumer(self, Consumer consumer) except -1

    # Return the positions of a consumer's pending entries, or of the whole group's for None. The bounds are optional.
    cdef Span pending_span(self, Consumer consumer, bytes start=*, bytes end=*) except *
    cdef Pending pending_at(self, Consumer consumer, Py_ssize_t position)
    # Return a pending entry, or None.
    cdef Pending find_pending(self, bytes entry_id)
    # Store a pending entry as that of a consumer.
    cdef int assign(self, Pending pending, Consumer consumer) except -1
    # Delete a pending entry, and return whether it existed.
    cdef bint acknowledge(self, bytes entry_id) except -1


@cython.final
cdef class References:
    cdef Stream stream
    cdef bytes numbers              # of all groups, joined
    cdef bytes delivered_id         # up to which all groups have read

    # Return whether every group has read and acknowledged an entry.
    cdef bint is_acknowledged(self, bytes entry_id) except -1
    # Delete an entry from the pending entries of all groups.
    cdef int delete(self, bytes entry_id) except -1


# Return the stream at a key. If it is missing, return None, or with `create` an empty stream that is not saved yet.
cdef Stream open_stream(Context c, Key key, bint create=*)
cdef Pending new_pending(bytes entry_id)
# Return the stream in an open collection. `c` may be None if it is only read.
cdef Stream as_stream(Context c, Collection collection)
# Add a consumer without an event. Return None if the group already has one of that name.
cdef Consumer add_consumer(Group group, bytes name, int64_t seen_ms, int64_t active_ms)
# Set `fields` to the flat fields and values of a stored entry.
cdef int borrow_fields(Key packed, Arguments fields) except -1
