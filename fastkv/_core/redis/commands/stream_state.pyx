"""How a stream is stored in a collection. Numbers are big-endian u64, and an ID is two of them, so keys sort as IDs do.

The collection's `meta` is `last ID | highest deleted ID | entries added | last number`. Groups and consumers are
numbered, which keeps their names out of the keys of pending entries.

| Tree | Key | Value |
|---|---|---|
| 0 | ID | the number of fields and values, then each with its length; these numbers are varints |
| 1 | `g`, name | a group: its number, last delivered ID, entries read |
| 1 | `c`, group number, name | a consumer: its number, when it was last seen, when it was last active |
| 2 | group number, ID | a pending entry: delivery time, delivery count, consumer number, consumer name |
| 3 | group number, consumer number, ID | empty; the index of tree 2 by consumer |

Release 0.4 ignores a consumer's active time, and omits it when it writes. The time last seen then stands for both.
"""

cimport cython
from libc cimport errno
from libc.stdint cimport UINT64_MAX, int64_t, uint64_t, uint8_t
from libc.stdlib cimport strtoull
from libc.string cimport memchr

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport Cursor, cursor_init, read_span, read_u8
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection, open_collection, open_or_create
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, visit_range
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.reply cimport Reply
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.state.changes.key_events cimport EVENT_XGROUP_CREATECONSUMER
from fastkv._core.state.pages cimport load_big_endian, store_big_endian

from fastkv._core.redis.errors import ReplyError

cdef enum:
    NUMBER_BYTES = 8
    META_BYTES = 48
    MAX_ID_TEXT_BYTES = 127
    PRINTED_ID_BYTES = 48
    SEEN_RESOLUTION_MS = 100        # so that a consumer that polls in a loop does not commit each time

MIN_ID = bytes(ID_BYTES)
MAX_ID = b"\xff" * ID_BYTES
cdef bytes AFTER_ALL = after(MAX_ID)


# -- numbers and IDs ---------------------------------------------------------------------------------------------------

cdef inline bytes pack_number(uint64_t number):
    cdef uint8_t[NUMBER_BYTES] packed
    store_big_endian(packed, number)
    return (<const char*>packed)[:NUMBER_BYTES]


cdef inline int require_length(Key data, Py_ssize_t nbytes) except -1:
    if data.nbytes < nbytes:
        raise ValueError("an item of a stream is corrupt")
    return 0


cdef inline uint64_t number_at(bytes data, Py_ssize_t offset) except? 0:
    require_length(borrow(data), offset + NUMBER_BYTES)
    return load_big_endian(<const uint8_t*>data + offset)


cdef Key store_id(uint8_t* out, Id entry_id) noexcept:
    store_big_endian(out, entry_id.ms)
    store_big_endian(out + NUMBER_BYTES, entry_id.sequence)
    return Key(out, ID_BYTES)


cdef inline Id load_id(const uint8_t* at) noexcept:
    return Id(load_big_endian(at), load_big_endian(at + NUMBER_BYTES))


cdef bytes encode_id(Id entry_id):
    cdef uint8_t[ID_BYTES] packed
    return key_bytes(store_id(packed, entry_id))


cdef inline Id id_at_end(Key key) except *:
    require_length(key, ID_BYTES)
    return load_id(key.at + key.nbytes - ID_BYTES)


cdef Id decode_id(bytes key) except *:
    return id_at_end(borrow(key))


cdef bytes after(bytes entry_id):
    return entry_id + b"\0"


cdef bint parse_number(const char* start, const char* end, uint64_t* number) noexcept:
    cdef char* stop = NULL
    errno.errno = 0
    number[0] = strtoull(start, &stop, 10)
    return start < end and stop == end and not errno.errno and memchr(start, b"-", end - start) == NULL


cdef bytes try_id(bytes text, uint64_t default_sequence=0):
    cdef const char* start = text
    cdef const char* end = start + len(text)
    cdef const char* dash
    cdef uint64_t ms = 0, sequence = default_sequence
    if len(text) > MAX_ID_TEXT_BYTES:
        return None
    dash = <const char*>memchr(start, b"-", len(text))
    if not parse_number(start, end if dash == NULL else dash, &ms):
        return None
    return encode_id(Id(ms, sequence)) if dash == NULL or parse_number(dash + 1, end, &sequence) else None


cdef bytes to_id(bytes text, uint64_t default_sequence=0):
    cdef bytes entry_id = try_id(text, default_sequence)
    if entry_id is None:
        raise ReplyError(b"ERR Invalid stream ID specified as stream command argument")
    return entry_id


cdef bytes to_id_or_extreme(bytes text, uint64_t default_sequence=0):
    return MIN_ID if text == b"-" else MAX_ID if text == b"+" else to_id(text, default_sequence)


cdef bytes to_start(bytes text):
    if not text.startswith(b"("):
        return to_id_or_extreme(text)
    cdef bytes excluded = to_id(text[1:])
    if excluded == MAX_ID:
        raise ReplyError(b"ERR invalid start ID for the interval")
    return after(excluded)


cdef bytes to_end(bytes text):
    if not text.startswith(b"("):
        return after(to_id_or_extreme(text, UINT64_MAX))
    cdef bytes excluded = to_id(text[1:], UINT64_MAX)
    if excluded == MIN_ID:
        raise ReplyError(b"ERR invalid end ID for the interval")
    return excluded


cdef char* prepend_digits(char* at, uint64_t number) noexcept:
    while True:
        at -= 1
        at[0] = <char>(0x30 + number % 10)
        number //= 10
        if not number:
            return at


cdef Key print_id(char* buffer, Id entry_id) noexcept:
    cdef char* end = buffer + PRINTED_ID_BYTES
    cdef char* at = prepend_digits(end, entry_id.sequence) - 1
    at[0] = b"-"
    at = prepend_digits(at, entry_id.ms)
    return Key(<const uint8_t*>at, end - at)


cdef bytes format_id(bytes key):
    cdef char[PRINTED_ID_BYTES] text
    return key_bytes(print_id(text, decode_id(key)))


cdef int write_numbers(Reply reply, Id entry_id) except -1:
    cdef char[PRINTED_ID_BYTES] text
    return reply.string(print_id(text, entry_id))


cdef int write_id(Reply reply, bytes key) except -1:
    return write_numbers(reply, decode_id(key))


# -- entries -----------------------------------------------------------------------------------------------------------

cdef inline int write_varint(WriteBuffer out, size_t number) except -1:
    while number >= 0x80:
        out.put_u8(<uint8_t>(number | 0x80))
        number >>= 7
    return out.put_u8(<uint8_t>number)


cdef Py_ssize_t read_varint(Cursor* cursor) except -1:
    cdef Py_ssize_t number = 0, shift = 0
    cdef uint8_t byte = 0x80
    while byte & 0x80:
        if shift > 28 or read_u8(cursor, &byte) < 0:
            raise ValueError("a stream entry is corrupt")
        number, shift = number | <Py_ssize_t>(byte & 0x7F) << shift, shift + 7
    return number


cdef Py_ssize_t read_field(Cursor* cursor, const uint8_t** field) except -1:
    cdef Py_ssize_t nbytes = read_varint(cursor)
    if read_span(cursor, nbytes, field) < 0:
        raise ValueError("a stream entry is corrupt")
    return nbytes


cdef Key pack_fields(Context c, Arguments arguments, Py_ssize_t first) except *:
    cdef Py_ssize_t i
    cdef Key field
    c.scratch.length = 0
    write_varint(c.scratch, arguments.count - first)
    for i in range(first, arguments.count):
        field = arguments.at(i)
        c.check_length(field.nbytes)
        write_varint(c.scratch, field.nbytes)
        c.scratch.put(field.at, field.nbytes)
    return Key(c.scratch.data, c.scratch.length)


cdef int borrow_fields(Key packed, Arguments fields) except -1:
    cdef Py_ssize_t _
    cdef Key field
    cdef Cursor cursor
    cursor_init(&cursor, packed.at, packed.nbytes)
    fields.clear()
    for _ in range(read_varint(&cursor)):
        field.nbytes = read_field(&cursor, &field.at)
        fields.add(field)
    return 0


cdef int write_entry(Reply reply, bytes entry_id, bytes fields) except -1:
    reply.array(2)
    write_id(reply, entry_id)
    return reply.null_array() if fields is None else write_fields(reply, borrow(fields))


cdef int write_fields(Reply reply, Key fields) except -1:
    cdef const uint8_t* field = NULL
    cdef Py_ssize_t _, count, nbytes
    cdef Cursor cursor
    cursor_init(&cursor, fields.at, fields.nbytes)
    count = read_varint(&cursor)
    reply.array(count)
    for _ in range(count):
        nbytes = read_field(&cursor, &field)
        reply.string(Key(field, nbytes))
    return 0


cdef Span find_span(Tree tree, bytes start, bytes end) except *:
    cdef Py_ssize_t first = tree.lower_bound(start)
    return Span(first, max(first, tree.lower_bound(end)))


cdef Span limit_span(Span span, int64_t count) noexcept:
    return Span(span.start, span.start + count) if 0 < count < span.stop - span.start else span


cdef int delete_span(Tree tree, Span span) except -1:
    return tree.delete_range(span.start, span.stop) if span.start < span.stop else 0


# -- streams -----------------------------------------------------------------------------------------------------------

cdef Stream open_stream(Context c, Key key, bint create=False):
    if create:
        return as_stream(c, open_or_create(c, key, KeyType.TYPE_STREAM))
    cdef Collection collection = open_collection(c, key, KeyType.TYPE_STREAM)
    return None if collection is None else as_stream(c, collection)


cdef Stream as_stream(Context c, Collection collection):
    cdef Stream stream = Stream.__new__(Stream)
    stream.c, stream.collection, stream.entries = c, collection, collection.items
    if stream.collection.meta_len:
        decode_meta(stream, Key(&stream.collection.meta[0], stream.collection.meta_len))
    return stream


cdef int decode_meta(Stream stream, Key meta) except -1:
    if meta.nbytes != META_BYTES:
        raise ValueError("the head of a stream is corrupt")
    stream.last, stream.max_deleted = load_id(meta.at), load_id(meta.at + ID_BYTES)
    stream.entries_added, stream.last_number = load_big_endian(meta.at + 32), load_big_endian(meta.at + 40)
    return 0


@cython.final
@cython.freelist(4)
@cython.no_gc
cdef class Stream:
    """A stream, opened by one command."""

    cdef int save(self) except -1:
        cdef uint8_t* meta = self.collection.meta
        store_id(meta, self.last)
        store_id(meta + ID_BYTES, self.max_deleted)
        store_big_endian(meta + 32, self.entries_added)
        store_big_endian(meta + 40, self.last_number)
        self.collection.meta_len = META_BYTES
        self.collection.store.changed = True        # XSETID has an event even if the head is the same
        return self.collection.save()

    cdef bytes last_id(self):
        return encode_id(self.last)

    cdef bytes max_deleted_id(self):
        return encode_id(self.max_deleted)

    cdef bytes first_id(self):
        return self.entries.key_at(0) if self.entries.count else MIN_ID

    cdef Span span_after(self, bytes entry_id, int64_t count) except *:
        cdef Py_ssize_t stop = self.entries.count
        return limit_span(
            Span(self.entries.lower_bound(after(entry_id)) if entry_id < self.last_id() else stop, stop), count)

    cdef int write_entries(self, Span span, bint reverse=False) except -1:
        cdef TreeCursor entries = visit_range(self.entries, span.start, span.stop, reverse)
        cdef Reply reply = self.c.reply
        cdef Key fields
        reply.array(span.stop - span.start)
        while entries.advance():
            reply.array(2)
            write_numbers(reply, id_at_end(entries.key()))
            fields = entries.value()
            write_fields(reply, fields)
            self.c.workspace.spend(1 + fields.nbytes // 128)
        return 0

    cdef bint delete_entry(self, bytes entry_id) except -1:
        if not self.entries.discard(borrow(entry_id)):
            return False
        self.max_deleted = decode_id(max(self.max_deleted_id(), entry_id))
        return True

    cdef bint has_gap_from(self, bytes entry_id) except -1:
        return self.entries.count > 0 and self.max_deleted_id() != MIN_ID and entry_id <= self.max_deleted_id()

    cdef int64_t count_added_until(self, bytes entry_id) except? -1:
        cdef bytes first_id
        if not self.entries_added:
            return 0
        if entry_id > self.last_id() or self.entries.count and MIN_ID < entry_id < self.max_deleted_id():
            return UNKNOWN
        if entry_id == self.last_id() or not self.entries.count:
            return <int64_t>self.entries_added
        first_id = self.first_id()
        if entry_id > first_id or self.max_deleted_id() >= first_id:
            return UNKNOWN
        return <int64_t>(self.entries_added - self.entries.count + (entry_id == first_id))

    cdef bytes new_number(self):
        self.last_number += 1
        return pack_number(self.last_number)

    cdef Span group_span(self) except *:
        return find_span(self.collection.tree(1), b"g", b"h")

    cdef Group group_at(self, Py_ssize_t position):
        cdef list item = self.collection.tree(1).items(position, position + 1)
        return open_group(self, item[0][1:], item[1])

    cdef Group find_group(self, bytes name):
        cdef bytes value = self.collection.tree(1).get(b"g" + name)
        return None if value is None else open_group(self, name, value)

    cdef Group create_group(self, bytes name, bytes last_id, int64_t entries_read):
        self.c.check_length(len(name))
        cdef Group group = open_group(self, name, self.new_number() + last_id + pack_number(entries_read))
        group.store()
        return group


# -- consumer groups ---------------------------------------------------------------------------------------------------

@cython.final
@cython.no_gc
cdef class Consumer:
    """A member of a group."""


@cython.final
@cython.no_gc
cdef class Pending:
    """An entry that has been delivered but not acknowledged."""


cdef Group decode_group(bytes name, bytes value):
    cdef Group group = Group.__new__(Group)
    group.name, group.number, group.last_id = name, value[:NUMBER_BYTES], value[NUMBER_BYTES:NUMBER_BYTES + ID_BYTES]
    group.entries_read = <int64_t>number_at(value, NUMBER_BYTES + ID_BYTES)
    return group


cdef Group open_group(Stream stream, bytes name, bytes value):
    cdef Group group = decode_group(name, value)
    group.stream, group.names = stream, stream.collection.tree(1)
    group.pending, group.owned = stream.collection.tree(2), stream.collection.tree(3)
    return group


cdef Consumer decode_consumer(bytes name, bytes value):
    cdef Consumer consumer = Consumer.__new__(Consumer)
    consumer.name, consumer.number = name, value[:NUMBER_BYTES]
    consumer.seen_ms = consumer.active_ms = <int64_t>number_at(value, NUMBER_BYTES)
    if len(value) > 2 * NUMBER_BYTES:
        consumer.active_ms = <int64_t>number_at(value, 2 * NUMBER_BYTES)
    return consumer


cdef bint store_consumer(Group group, Consumer consumer) except -1:
    """Write a consumer, and return whether its name is new."""
    cdef bytes value = consumer.number + pack_number(consumer.seen_ms) + pack_number(consumer.active_ms)
    group.stream.groups_changed = True
    return group.names.put(b"c" + group.number + consumer.name, value) is None


cdef Consumer add_consumer(Group group, bytes name, int64_t seen_ms, int64_t active_ms):
    cdef Consumer consumer = Consumer.__new__(Consumer)
    group.stream.c.check_length(len(name))
    consumer.name, consumer.number = name, group.stream.new_number()
    consumer.seen_ms, consumer.active_ms = seen_ms, active_ms
    return consumer if store_consumer(group, consumer) else None


cdef Pending new_pending(bytes entry_id):
    cdef Pending pending = Pending.__new__(Pending)
    pending.entry_id, pending.deliveries = entry_id, 1
    return pending


cdef Pending decode_pending(bytes entry_id, bytes value):
    require_length(borrow(entry_id), ID_BYTES)
    cdef Pending pending = new_pending(entry_id)
    pending.delivered_ms, pending.deliveries = <int64_t>number_at(value, 0), <int64_t>number_at(value, 8)
    pending.consumer_name = value[24:]
    return pending


cdef bint delete_pending(Stream stream, bytes group_number, bytes entry_id) except -1:
    cdef bytes value = stream.collection.tree(2).pop(group_number + entry_id)
    if value is None:
        return False
    stream.collection.tree(3).pop(group_number + value[16:24] + entry_id)
    stream.groups_changed = True
    return True


cdef Span numbered_span(Tree tree, bytes prefix, bytes number) except *:
    """Return the positions of the keys that start with a prefix and a group's number."""
    return find_span(tree, prefix + number, prefix + pack_number(number_at(number, 0) + 1))


@cython.final
@cython.no_gc
cdef class Group:
    """A consumer group of an open stream."""

    cdef int store(self) except -1:
        self.names.put(b"g" + self.name, self.number + self.last_id + pack_number(self.entries_read))
        self.stream.groups_changed = True
        return 0

    cdef int destroy(self) except -1:
        delete_span(self.owned, numbered_span(self.owned, b"", self.number))
        delete_span(self.pending, self.pending_span(None))
        delete_span(self.names, self.consumer_span())
        self.names.pop(b"g" + self.name)
        self.stream.groups_changed = True
        return 0

    cdef int advance(self, bytes entry_id) except -1:
        cdef bint may_skip = self.last_id < self.stream.first_id() or self.stream.has_gap_from(self.last_id)
        if self.entries_read != UNKNOWN and not may_skip:
            self.entries_read = <int64_t>(<uint64_t>self.entries_read + 1)
        elif self.stream.entries_added:
            self.entries_read = self.stream.count_added_until(entry_id)
        self.last_id = entry_id
        return 0

    cdef bint count_lag(self, int64_t* lag) except -1:
        cdef int64_t read = self.entries_read
        if not self.stream.entries.count or max(self.last_id, self.stream.max_deleted_id()) < self.stream.first_id():
            lag[0] = self.stream.entries.count
            return True
        if read == UNKNOWN or self.stream.has_gap_from(self.last_id):
            read = self.stream.count_added_until(self.last_id)
        lag[0] = <int64_t>(self.stream.entries_added - <uint64_t>read)
        return read != UNKNOWN

    cdef Span consumer_span(self) except *:
        return numbered_span(self.names, b"c", self.number)

    cdef Consumer consumer_at(self, Py_ssize_t position):
        cdef list item = self.names.items(position, position + 1)
        return decode_consumer(item[0][1 + NUMBER_BYTES:], item[1])

    cdef Consumer find_consumer(self, bytes name):
        cdef bytes value = self.names.get(b"c" + self.number + name)
        return None if value is None else decode_consumer(name, value)

    cdef Consumer touch_consumer(self, bytes name):
        cdef Context c = self.stream.c
        cdef int64_t now_ms = c.workspace.unix_ms()
        cdef Consumer consumer = self.find_consumer(name)
        if consumer is None:
            c.notify(self.stream.collection.key, EVENT_XGROUP_CREATECONSUMER)
            return add_consumer(self, name, now_ms, NEVER)
        if not now_ms - SEEN_RESOLUTION_MS < consumer.seen_ms <= now_ms:
            consumer.seen_ms = now_ms
            store_consumer(self, consumer)
        return consumer

    cdef int mark_active(self, Consumer consumer) except -1:
        consumer.seen_ms = consumer.active_ms = self.stream.c.workspace.unix_ms()
        return store_consumer(self, consumer)

    cdef Py_ssize_t delete_consumer(self, Consumer consumer) except -1:
        cdef Span span = self.pending_span(consumer)
        cdef Py_ssize_t position
        for position in range(span.start, span.stop):
            self.pending.pop(self.number + self.owned.key_at(position)[2 * NUMBER_BYTES:])
        delete_span(self.owned, span)
        self.names.pop(b"c" + self.number + consumer.name)
        self.stream.groups_changed = True
        return span.stop - span.start

    cdef Span pending_span(self, Consumer consumer, bytes start=b"", bytes end=None) except *:
        cdef bytes prefix = self.number if consumer is None else self.number + consumer.number
        return find_span(self.pending if consumer is None else self.owned, prefix + start, prefix + (end or AFTER_ALL))

    cdef Pending pending_at(self, Consumer consumer, Py_ssize_t position):
        if consumer is not None:
            return self.find_pending(self.owned.key_at(position)[2 * NUMBER_BYTES:])
        cdef list item = self.pending.items(position, position + 1)
        return decode_pending(item[0][NUMBER_BYTES:], item[1])

    cdef Pending find_pending(self, bytes entry_id):
        cdef bytes value = self.pending.get(self.number + entry_id)
        return None if value is None else decode_pending(entry_id, value)

    cdef int assign(self, Pending pending, Consumer consumer) except -1:
        cdef bytes previous = self.pending.put(
            self.number + pending.entry_id,
            pack_number(pending.delivered_ms) + pack_number(pending.deliveries) + consumer.number + consumer.name)
        self.stream.groups_changed = True
        if previous is not None:
            if previous[16:24] == consumer.number:
                return 0
            self.owned.pop(self.number + previous[16:24] + pending.entry_id)
        self.owned.put(self.number + consumer.number + pending.entry_id, b"")
        return 0

    cdef bint acknowledge(self, bytes entry_id) except -1:
        return delete_pending(self.stream, self.number, entry_id)


@cython.final
@cython.no_gc
cdef class References:
    """The entries that the groups of a stream still refer to."""

    def __init__(self, Stream stream not None):
        cdef Span span = stream.group_span()
        cdef bytearray numbers = bytearray()
        cdef Py_ssize_t position
        cdef Group group
        self.stream, self.delivered_id = stream, MAX_ID
        for position in range(span.start, span.stop):
            group = stream.group_at(position)
            numbers += group.number
            self.delivered_id = min(self.delivered_id, group.last_id)
        self.numbers = bytes(numbers)

    cdef bint is_acknowledged(self, bytes entry_id) except -1:
        cdef Py_ssize_t at
        if entry_id > self.delivered_id:
            return False
        for at in range(0, len(self.numbers), NUMBER_BYTES):
            self.stream.c.workspace.spend(2)
            if self.stream.collection.tree(2).find(self.numbers[at:at + NUMBER_BYTES] + entry_id) >= 0:
                return False
        return True

    cdef int delete(self, bytes entry_id) except -1:
        cdef Py_ssize_t at
        for at in range(0, len(self.numbers), NUMBER_BYTES):
            self.stream.c.workspace.spend(2)
            delete_pending(self.stream, self.numbers[at:at + NUMBER_BYTES], entry_id)
        return 0
