"""Adds the entries of an RDB stream to a stream, for RESTORE.

`rdb/values.py` describes the format, and decodes it for imports, which must work without the extension modules. That
decoder would take ten times as long here.
"""

from libc.stdint cimport int64_t, uint64_t, uint8_t

from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_partial, load_u32, load_u64, read_span
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit
from fastkv._core.redis.commands.stream_state cimport ID_BYTES, Id, Stream, decode_id, pack_fields, store_id
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.helpers.arguments cimport format_integer, to_integer

cdef enum:
    HEADER_BYTES = 6                # of a listpack
    END = 0xFF
    DELETED = 1                     # the flags of an entry
    SAME_FIELDS = 2
    CELL_BYTES = 64                 # counted for each field and value of an entry

cdef struct Cell:
    Key text                        # it has no address if the cell is a number
    int64_t number


cdef inline int require(bint is_valid) except -1:
    if not is_valid:
        raise ValueError("invalid node of a stream")
    return 0


cdef inline const uint8_t* take(Cursor* cursor, size_t nbytes) except NULL:
    cdef const uint8_t* at = NULL
    require(read_span(cursor, nbytes, &at) >= 0)
    return at


cdef inline int64_t with_sign(uint64_t bits, int width) noexcept:
    return <int64_t>(bits << (64 - width)) >> (64 - width)


cdef int skip_size(Cursor* cursor, Py_ssize_t size) except -1:
    """Skip the size that ends a cell. At a boundary, older releases of Redis write one more byte, which is 0."""
    cdef const uint8_t* first = take(cursor, 1)
    cdef int more = (size > 127) + (size > 16_383) + (size > 2_097_151) + (size > 268_435_455)
    take(cursor, more + (size in (16_383, 2_097_151, 268_435_455) and first[0] == 0))
    return 0


cdef int read_cell(Context c, Cursor* cursor, Cell* cell) except -1:
    cdef Py_ssize_t nbytes = -1, before = cursor_left(cursor)
    cdef int width, first = take(cursor, 1)[0]
    c.workspace.spend(1)
    if first < 0x80:
        cell.number = first
    elif first < 0xC0:
        nbytes = first & 0x3F
    elif first < 0xE0:
        cell.number = with_sign(first << 8 | take(cursor, 1)[0], 13)
    elif first < 0xF0:
        nbytes = (first & 0x0F) << 8 | take(cursor, 1)[0]
    elif first == 0xF0:
        nbytes = load_u32(take(cursor, 4))
    elif first == 0xF4:
        cell.number = <int64_t>load_u64(take(cursor, 8))
    else:
        require(first < 0xF4)
        width = first - 0xEF
        cell.number = with_sign(load_partial(take(cursor, width), width), 8 * width)
    cell.text = Key(NULL, 0) if nbytes < 0 else Key(take(cursor, nbytes), nbytes)
    return skip_size(cursor, before - cursor_left(cursor))


cdef int64_t read_number(Context c, Cursor* cursor) except? -1:
    cdef Cell cell
    read_cell(c, cursor, &cell)
    return cell.number if cell.text.at == NULL else to_integer(cell.text, b"ERR Bad data format")


cdef int64_t read_count(Context c, Cursor* cursor) except -1:
    cdef int64_t count = read_number(c, cursor)
    require(0 <= count <= <int64_t>cursor_left(cursor))
    return count


cdef int read_text(Context c, Cursor* cursor, Arguments texts) except -1:
    cdef Cell cell
    read_cell(c, cursor, &cell)
    c.workspace.check(Limit.INTERMEDIATE_MEMORY, texts.count * CELL_BYTES)
    return texts.add(cell.text) if cell.text.at != NULL else texts.add_owned(format_integer(cell.number))


cdef int add_node(Context c, Stream stream, bytes base, bytes node) except -1:
    cdef Arguments names = Arguments(), pairs = Arguments()
    cdef uint8_t[ID_BYTES] encoded
    cdef int64_t i, _, flags, count
    cdef Id first, entry_id
    cdef Cursor cells
    cdef Cell skipped
    require(len(base) == ID_BYTES and len(node) > HEADER_BYTES and load_u32(node) == len(node))
    first = decode_id(base)
    cursor_init(&cells, <const uint8_t*>node + HEADER_BYTES, len(node) - HEADER_BYTES)
    count = read_count(c, &cells) + read_count(c, &cells)       # the live entries, and the deleted ones
    for _ in range(read_count(c, &cells)):
        read_text(c, &cells, names)
    read_cell(c, &cells, &skipped)
    for _ in range(count):
        flags = read_number(c, &cells)
        entry_id.ms = first.ms + <uint64_t>read_number(c, &cells)
        entry_id.sequence = first.sequence + <uint64_t>read_number(c, &cells)
        pairs.clear()
        for i in range(names.count if flags & SAME_FIELDS else 2 * read_count(c, &cells)):
            if flags & SAME_FIELDS:
                pairs.add(names.at(i))
            read_text(c, &cells, pairs)
        read_cell(c, &cells, &skipped)
        if not flags & DELETED:
            require(pairs.count > 0 and (
                entry_id.ms > stream.last.ms
                or (entry_id.ms == stream.last.ms and entry_id.sequence > stream.last.sequence)))
            stream.last = entry_id
            stream.entries.append(store_id(encoded, entry_id), pack_fields(c, pairs, 0))
    return require(cursor_left(&cells) == 1 and take(&cells, 1)[0] == END)


def add_entries(Context c not None, Stream stream not None, cursor):
    """Read the nodes from an `rdb.cursor.Cursor`, and set the stream's last ID. Raises ValueError or ReplyError."""
    for _ in range(cursor.length()):
        base = cursor.string()
        add_node(c, stream, base, cursor.string())
