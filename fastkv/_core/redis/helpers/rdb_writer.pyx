"""Encodes keys in Redis' RDB format, for DUMP and for RDB files.

It writes version 10, that of Redis 7.0, which all later releases of Redis and Valkey read. Lists, hashes, sets and
sorted sets have the plain encodings, a count followed by the elements, so a collection of any size can be streamed.
A stream exists only as a sequence of *nodes*. Each is a listpack of a few entries, whose IDs are relative to the first.

The TTLs of hash fields need a later version, of which Redis 7.4 and Valkey 9 each have their own. The active times
of consumers need version 11, so they are written only for a target that has them.

Listpacks have two forms. They differ for an *unportable* cell, of exactly 2^14 - 1, 2^21 - 1 or 2^28 - 1 bytes, whose
size takes one byte less since Redis 8.8 and Valkey 9.1. A server loads the wrong form, and aborts when it reads the
cell. Without a target, such data therefore gets the form and the version of Redis 8.8, which the others refuse to load.
"""

cimport cython
from libc.stdint cimport UINT64_MAX, int64_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport store_u16, store_u32, store_u64
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.collections.collection cimport HASH_BYTES, SCORE_BYTES, Collection, decode_score
from fastkv._core.redis.collections.field_order cimport visit_items
from fastkv._core.redis.collections.hash_fields cimport field_deadline
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, visit_all, visit_range
from fastkv._core.redis.collections.tree_node cimport corrupt
from fastkv._core.redis.commands.stream_state cimport (
    ID_BYTES, NODE_ENTRIES, Consumer, Group, Id, Pending, Span, Stream, as_stream, borrow_fields, decode_id,
)
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, skip
from fastkv._core.redis.staging.workspace cimport Pages
from fastkv._core.state.field_timers cimport first_field_deadline
from fastkv._core.state.pages cimport store_big_endian
from fastkv._core.unix_time cimport shift_time

from fastkv._core.redis.collections.collection import open_head
from fastkv.rdb import documents, kinds
from fastkv.rdb.checksum import crc64

cdef enum:
    CHUNK_BYTES = 64 << 10
    NODE_BYTES = 4096               # Redis' default `stream-node-max-bytes`
    LISTPACK_HEADER_BYTES = 6
    LONG_STRING_HEADER_BYTES = 5
    UNKNOWN_CELL_COUNT = 0xFFFF
    SAME_FIELDS = 2                 # a flag of a stream entry
    VERSION = 10
    ACTIVE_TIMES_VERSION = 11
    FIELD_TTL_VERSION = 12
    SHORT_SIZES_VERSION = 14
    VALKEY_VERSION = 80
    STREAM_WITH_ACTIVE_TIMES = 21

cdef bytes RECORD_KINDS = bytes([0, 1, 4, 2, 5, 19, 7])        # by KeyType


@cython.final
cdef class RdbWriter:
    """Writes one file or one payload, which `write` receives in chunks. `target` is a `rdb.target.Target`.

    It holds one element at a time, or one node of a stream. The methods raise CorruptCollection, or what `write` or
    `pages` raises.
    """

    cdef object write
    cdef Pages pages
    cdef WriteBuffer out
    cdef uint64_t crc
    cdef int db
    cdef bint for_valkey                # where the two differ
    cdef bint has_short_sizes           # the form of listpacks
    cdef bint has_active_times
    cdef int64_t offset_ms              # converts deadlines to Unix time
    cdef readonly Py_ssize_t unportable     # the cells so far that differ between the two forms

    def __init__(self, write, Pages pages not None, *, target=None, offset_ms=0):
        self.write, self.pages, self.out, self.db = write, pages, WriteBuffer(), -1
        self.offset_ms = offset_ms
        self.for_valkey = target is not None and target.is_valkey
        self.has_short_sizes = target is None or target.has_short_sizes
        self.has_active_times = target is not None and target.has_active_times

    cdef int version_for(self, bint has_field_ttls, bint is_unportable) noexcept:
        cdef int lowest = ACTIVE_TIMES_VERSION if self.has_active_times else VERSION
        if self.for_valkey:
            return VALKEY_VERSION if has_field_ttls else lowest
        if is_unportable and self.has_short_sizes:
            return SHORT_SIZES_VERSION
        return FIELD_TTL_VERSION if has_field_ttls else lowest

    def write_payload(self, uint8_t key_type, bytes data not None):
        """Write the reply of DUMP for a string or the head of a collection."""
        self.out.put_u8(record_kind(self, key_type, data))
        write_value(self, key_type, data)
        self.end_payload(self.version_for(first_field_deadline(key_type, borrow(data)) != 0, self.unportable > 0))

    def end_payload(self, int version=VERSION):
        """Write the end of a payload."""
        self.out.put_u16(version)
        write_checksum(self)

    def begin_file(self, *, bint has_field_ttls=False, bint is_unportable=False):
        """Write the header of a file."""
        cdef int version = self.version_for(has_field_ttls, is_unportable)
        self.out.write((b"VALKEY%03d" if version == VALKEY_VERSION else b"REDIS%04d") % version)

    def write_library(self, bytes source not None):
        """Write a library of functions."""
        self.out.put_u8(kinds.LIBRARY)
        put_string(self.out, borrow(source))
        end_element(self)

    def write_field(self, bytes name not None, bytes value not None):
        """Write a field that describes the file. Redis ignores those that it does not know."""
        self.out.put_u8(kinds.AUX)
        put_string(self.out, borrow(name))
        put_string(self.out, borrow(value))

    def write_key(self, int db, bytes key not None, uint8_t key_type, bytes data not None, uint64_t deadline_ms):
        """Write a key of a file. A deadline of 0 means none."""
        if db != self.db:
            self.db = db
            self.out.put_u8(kinds.DATABASE)
            put_length(self.out, db)
        if deadline_ms:
            self.out.put_u8(kinds.DEADLINE_MS)
            self.out.put_u64(shift_time(deadline_ms, self.offset_ms))
        self.out.put_u8(record_kind(self, key_type, data))
        put_string(self.out, borrow(key))
        write_value(self, key_type, data)

    def end_file(self):
        """Write the end of a file."""
        self.out.put_u8(kinds.END)
        write_checksum(self)


cdef int flush(RdbWriter writer) except -1:
    cdef bytes chunk, data = writer.out.take()
    cdef Py_ssize_t at = 0
    while at < len(data):
        chunk = data[at:at + 2 * CHUNK_BYTES]
        writer.crc = crc64(chunk, writer.crc)
        writer.write(chunk)
        writer.pages.spend(len(chunk) // 32)
        at += len(chunk)
    return 0


cdef inline int end_element(RdbWriter writer) except -1:
    """Pass on a full chunk. This invalidates borrowed bytes."""
    writer.pages.spend(1)
    return flush(writer) if writer.out.length >= CHUNK_BYTES else 0


cdef int write_checksum(RdbWriter writer) except -1:
    flush(writer)
    writer.write(int(writer.crc).to_bytes(8, "little"))
    return 0


cdef int put_length(WriteBuffer out, uint64_t number) except -1:
    cdef uint8_t[8] big_endian
    if number < 1 << 6:
        return out.put_u8(<uint8_t>number)
    store_big_endian(big_endian, number)
    if number < 1 << 14:
        big_endian[6] |= 0x40
        return out.put(big_endian + 6, 2)
    out.put_u8(0x81 if number >> 32 else 0x80)
    return out.put(big_endian, 8) if number >> 32 else out.put(big_endian + 4, 4)


cdef int put_string(WriteBuffer out, Key text) except -1:
    put_length(out, text.nbytes)
    return out.put(text.at, text.nbytes)


cdef uint8_t record_kind(RdbWriter writer, uint8_t key_type, bytes data) except? 0:
    if first_field_deadline(key_type, borrow(data)):
        return kinds.VALKEY_EXPIRING_HASH if writer.for_valkey else kinds.EXPIRING_HASH
    if key_type == KeyType.TYPE_STREAM and writer.has_active_times:
        return STREAM_WITH_ACTIVE_TIMES
    return RECORD_KINDS[key_type]


cdef int write_value(RdbWriter writer, uint8_t key_type, bytes data) except -1:
    if key_type == KeyType.TYPE_STREAM:
        write_stream(writer, as_stream(None, open_head(data, writer.pages)))
    elif first_field_deadline(key_type, borrow(data)):
        write_expiring_hash(writer, open_head(data, writer.pages), first_field_deadline(key_type, borrow(data)))
    elif key_type == KeyType.TYPE_JSON:
        put_length(writer.out, documents.MODULE_ID)
        put_length(writer.out, documents.STRING_FIELD)
        put_string(writer.out, borrow(data))
        put_length(writer.out, documents.END_FIELD)
    elif key_type:
        write_elements(writer, key_type, open_head(data, writer.pages))
    else:
        put_string(writer.out, borrow(data))
    return end_element(writer)


cdef inline Key checked_key(TreeCursor cursor, Py_ssize_t min_bytes) except *:
    cdef Key key = cursor.key()
    if key.nbytes < min_bytes:
        raise corrupt(cursor.leaf.number)
    return key


cdef int write_elements(RdbWriter writer, uint8_t key_type, Collection collection) except -1:
    cdef TreeCursor cursor = visit_items(collection)
    cdef Key entry
    cdef double score
    put_length(writer.out, collection.items.count)
    while cursor.advance():
        if key_type == KeyType.TYPE_SORTED_SET:
            entry = checked_key(cursor, SCORE_BYTES)
            score = decode_score(entry.at)
            put_string(writer.out, skip(entry, SCORE_BYTES))
            memcpy(writer.out.extend(SCORE_BYTES), &score, SCORE_BYTES)
        elif key_type != KeyType.TYPE_LIST:
            put_string(writer.out, skip(checked_key(cursor, HASH_BYTES), HASH_BYTES))
        if key_type in (KeyType.TYPE_LIST, KeyType.TYPE_HASH):
            put_string(writer.out, cursor.value())
        end_element(writer)
    return 0


cdef int write_expiring_hash(RdbWriter writer, Collection fields, uint64_t first_ms) except -1:
    """Redis has each deadline before its field, relative to the first. Valkey has it after the value."""
    cdef TreeCursor cursor = visit_items(fields)
    cdef uint64_t deadline_ms
    cdef bytes name
    first_ms = shift_time(first_ms, writer.offset_ms)
    if not writer.for_valkey:
        writer.out.put_u64(first_ms)
    put_length(writer.out, fields.items.count)
    while cursor.advance():
        name = key_bytes(checked_key(cursor, HASH_BYTES))
        deadline_ms = shift_time(field_deadline(fields, name), writer.offset_ms)
        if not writer.for_valkey:
            put_length(writer.out, deadline_ms - first_ms + 1 if deadline_ms else 0)
        put_string(writer.out, skip(borrow(name), HASH_BYTES))
        put_string(writer.out, cursor.value())
        if writer.for_valkey:
            writer.out.put_u64(deadline_ms or UINT64_MAX)
        end_element(writer)
    return 0


# -- streams -----------------------------------------------------------------------------------------------------------

cdef inline bint has_two_forms(Py_ssize_t cell_bytes) noexcept:
    return cell_bytes + 1 in (1 << 14, 1 << 21, 1 << 28)


def is_unportable_stream(bytes head not None, Pages pages not None):
    """Return whether a stream has an unportable cell."""
    cdef TreeCursor entries = visit_all(as_stream(None, open_head(head, pages)).entries)
    cdef Arguments cells = Arguments()
    cdef Py_ssize_t i
    while entries.advance():
        borrow_fields(entries.value(), cells)
        for i in range(cells.count):
            if has_two_forms(LONG_STRING_HEADER_BYTES + cells.at(i).nbytes):
                return True
    return False


@cython.final
@cython.internal
cdef class Listpack:
    """A listpack that is being built. Each cell is followed by its size, so that it can be read backwards."""

    cdef RdbWriter writer
    cdef WriteBuffer out
    cdef Py_ssize_t count

    def __cinit__(self, RdbWriter writer):
        self.writer, self.out = writer, WriteBuffer()
        self.out.extend(LISTPACK_HEADER_BYTES)

    cdef int add_integer(self, int64_t number) except -1:
        cdef Py_ssize_t start = self.out.length
        if 0 <= number < 1 << 7:
            self.out.put_u8(<uint8_t>number)
        else:
            self.out.put_u8(0xF1 if -(1 << 15) <= number < 1 << 15 else 0xF4)
            store_u64(self.out.extend(8), <uint64_t>number)
            if self.out.data[start] == 0xF1:
                self.out.length -= 6
        return self.end_cell(self.out.length - start)

    cdef int add_string(self, Key text) except -1:
        cdef Py_ssize_t start = self.out.length, nbytes = text.nbytes
        if nbytes < 1 << 6:
            self.out.put_u8(<uint8_t>(0x80 | nbytes))
        elif nbytes < 1 << 12:
            self.out.put_u8(<uint8_t>(0xE0 | nbytes >> 8))
            self.out.put_u8(<uint8_t>nbytes)
        else:
            self.out.put_u8(0xF0)
            store_u32(self.out.extend(4), <unsigned int>nbytes)
        self.out.put(text.at, nbytes)
        return self.end_cell(self.out.length - start)

    cdef int end_cell(self, Py_ssize_t nbytes) except -1:
        cdef int shift = 7 * ((nbytes >= 1 << 7) + (nbytes >= 1 << 14) + (nbytes >= 1 << 21) + (nbytes >= 1 << 28))
        if has_two_forms(nbytes):
            self.writer.unportable += 1
            shift += 0 if self.writer.has_short_sizes else 7
        self.out.put_u8(<uint8_t>(nbytes >> shift))
        while shift:
            shift -= 7
            self.out.put_u8(<uint8_t>(nbytes >> shift | 0x80))
        self.count += 1
        return 0

    cdef Key finish(self) except *:
        self.out.put_u8(kinds.END)
        store_u32(self.out.data, <unsigned int>self.out.length)
        store_u16(self.out.data + 4, <unsigned short>min(self.count, <Py_ssize_t>UNKNOWN_CELL_COUNT))
        return Key(self.out.data, self.out.length)


cdef Py_ssize_t count_node_entries(RdbWriter writer, Tree entries, Py_ssize_t start) except -1:
    """Return the number of entries in the node that starts at a position."""
    cdef TreeCursor cursor = visit_range(entries, start, min(entries.count, start + NODE_ENTRIES))
    cdef Py_ssize_t count = 0, nbytes = 0
    while nbytes < NODE_BYTES and cursor.advance():
        count, nbytes = count + 1, nbytes + cursor.value().nbytes
    writer.pages.spend(nbytes // 128)
    return count


cdef bint have_same_names(Arguments one, Arguments other) except -1:
    cdef Py_ssize_t i
    if one.count != other.count:
        return False
    for i in range(0, one.count, 2):
        if not are_equal(one.at(i), other.at(i)):
            return False
    return True


cdef int write_node(RdbWriter writer, Tree entries, Py_ssize_t start, Py_ssize_t count) except -1:
    cdef TreeCursor cursor = visit_range(entries, start, start + count)
    cdef Listpack pack = Listpack(writer)
    cdef bytes first_id = entries.key_at(start), first_fields = entries.value_at(start)
    cdef Id entry_id, base = decode_id(first_id)
    cdef Arguments first = Arguments(), cells = Arguments()
    cdef bint has_same_names
    cdef Py_ssize_t i
    borrow_fields(borrow(first_fields), first)
    for i in (count, 0, first.count // 2):          # live and deleted entries, fields
        pack.add_integer(i)
    for i in range(0, first.count, 2):
        pack.add_string(first.at(i))
    pack.add_integer(0)
    while cursor.advance():
        entry_id = decode_id(key_bytes(cursor.key()))
        borrow_fields(cursor.value(), cells)
        has_same_names = have_same_names(cells, first)
        pack.add_integer(SAME_FIELDS if has_same_names else 0)
        pack.add_integer(<int64_t>(entry_id.ms - base.ms))
        pack.add_integer(<int64_t>(entry_id.sequence - base.sequence))
        if not has_same_names:
            pack.add_integer(cells.count // 2)
        for i in range(cells.count):
            if i % 2 or not has_same_names:
                pack.add_string(cells.at(i))
        pack.add_integer(3 + (cells.count // 2 if has_same_names else 1 + cells.count))     # its cells before this one
        writer.pages.spend(cells.count)
    put_string(writer.out, borrow(first_id))
    put_string(writer.out, pack.finish())
    return end_element(writer)


cdef int put_id(WriteBuffer out, Id entry_id) except -1:
    put_length(out, entry_id.ms)
    return put_length(out, entry_id.sequence)


cdef int write_stream(RdbWriter writer, Stream stream) except -1:
    cdef Py_ssize_t count, position = 0, node_count = 0
    cdef Span groups
    while position < stream.entries.count:      # the number of nodes comes first, and depends on the entries' sizes
        position, node_count = position + count_node_entries(writer, stream.entries, position), node_count + 1
    put_length(writer.out, node_count)
    position = 0
    while position < stream.entries.count:
        count = count_node_entries(writer, stream.entries, position)
        write_node(writer, stream.entries, position, count)
        position += count
    put_length(writer.out, stream.entries.count)
    put_id(writer.out, stream.last)
    put_id(writer.out, decode_id(stream.first_id()))
    put_id(writer.out, stream.max_deleted)
    put_length(writer.out, stream.entries_added)
    groups = stream.group_span()
    put_length(writer.out, groups.stop - groups.start)
    for position in range(groups.start, groups.stop):
        write_group(writer, stream.group_at(position))
    return 0


cdef int write_group(RdbWriter writer, Group group) except -1:
    cdef Span span = group.pending_span(None)
    cdef Py_ssize_t position
    cdef Pending pending
    put_string(writer.out, borrow(group.name))
    put_id(writer.out, decode_id(group.last_id))
    put_length(writer.out, <uint64_t>group.entries_read)
    put_length(writer.out, span.stop - span.start)
    for position in range(span.start, span.stop):
        pending = group.pending_at(None, position)
        writer.out.put(pending.entry_id, ID_BYTES)
        writer.out.put_u64(<uint64_t>pending.delivered_ms)
        put_length(writer.out, <uint64_t>pending.deliveries)
        end_element(writer)
    span = group.consumer_span()
    put_length(writer.out, span.stop - span.start)
    for position in range(span.start, span.stop):
        write_consumer(writer, group, group.consumer_at(position))
    return end_element(writer)


cdef int write_consumer(RdbWriter writer, Group group, Consumer consumer) except -1:
    cdef Span span = group.pending_span(consumer)
    cdef TreeCursor cursor = visit_range(group.owned, span.start, span.stop)
    cdef Key owned
    put_string(writer.out, borrow(consumer.name))
    writer.out.put_u64(<uint64_t>consumer.seen_ms)
    if writer.has_active_times:
        writer.out.put_u64(<uint64_t>consumer.active_ms)
    put_length(writer.out, span.stop - span.start)
    while cursor.advance():
        owned = checked_key(cursor, ID_BYTES)
        writer.out.put(owned.at + owned.nbytes - ID_BYTES, ID_BYTES)
        end_element(writer)
    return end_element(writer)
