"""DUMP and RESTORE. A payload is `u8 kind | value in the RDB format | u16 RDB version | u64 CRC-64`.

The checksum proves nothing about a payload, because any client can compute it. RESTORE therefore adds each decoded
element as the type's own commands would, and checks what those commands guarantee.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MAX, int64_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport load_u16, load_u64
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit
from fastkv._core.redis.argument_list cimport Arguments
from fastkv._core.redis.arguments cimport to_integer
from fastkv._core.redis.collection cimport Collection, create_collection, encode_score, hashed
from fastkv._core.redis.command_table cimport CommandGroup
from fastkv._core.redis.commands.expiry cimport lease_until
from fastkv._core.redis.commands.sorted_sets cimport SCORES
from fastkv._core.redis.commands.stream_state cimport (
    MIN_ID, Consumer, Group, Pending, Stream, add_consumer, as_stream, decode_id, new_pending, pack_fields, to_id,
)
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.slices cimport borrow, is_option
from fastkv._core.redis.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_DEL, EVENT_RESTORE

from io import BytesIO

from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.key_specs import ONE_KEY
from fastkv._core.redis.rdb_writer import RdbWriter, crc64
from fastkv.rdb.cursor import Cursor
from fastkv.rdb.values import DECODERS, INVALID_DATA

cdef enum:
    FOOTER_BYTES = 10
    LAST_REDIS_VERSION = 14
    VALKEY_VERSION = 80
    FIRST_DISPUTED_KIND = 22        # from this kind on, Redis and Valkey number their encodings independently
    SLICE_BYTES = 256 << 10         # of a checksum or a decompression, between two chances to pause
    OBJECT_BYTES = 48               # counted for each decoded string or number
    OBJECT_WORK = 20                # decoding one in Python takes about 2 µs

cdef bytes BAD_DATA = b"ERR Bad data format"
cdef dict KEY_TYPES = {
    "list": KeyType.TYPE_LIST, "hash": KeyType.TYPE_HASH, "set": KeyType.TYPE_SET, "zset": KeyType.TYPE_SORTED_SET,
    "stream": KeyType.TYPE_STREAM,
}
cdef dict UNSUPPORTED = {           # by the kind of the payload, or by the tag of a stream's row
    **dict.fromkeys((6, 7), b"the value of a Redis module, which fastkv does not support"),
    **dict.fromkeys(
        (22, 23, 24, 25), b"a hash with TTLs on fields, which fastkv does not support; remove them with HPERSIST"),
    **dict.fromkeys((245, 246), b"functions, which fastkv does not support"),
    b"unowned": b"pending entries without a consumer, which fastkv does not support; claim them first",
    b"producers": b"a stream with idempotent producers, which fastkv does not support",
}


# -- DUMP --------------------------------------------------------------------------------------------------------------

@cython.final
@cython.internal
cdef class Payload:
    """Collects the chunks of a payload, up to the limit on a reply."""

    cdef Context c
    cdef list chunks
    cdef Py_ssize_t nbytes

    def add(self, bytes chunk):
        self.nbytes += len(chunk)
        self.c.reply.check_limit(self.nbytes)
        self.chunks.append(chunk)


cdef int dump(Context c, Arguments arguments) except -1:
    cdef Value value = c.get(arguments.at(1))
    if value is None:
        return c.reply.null()
    cdef Payload payload = Payload()
    payload.c, payload.chunks = c, []
    RdbWriter(payload.add, c.workspace).write_payload(value.key_type, value.data)
    return c.reply.bulk(b"".join(payload.chunks))


# -- decoding within the limits of a request ---------------------------------------------------------------------------

@cython.final
@cython.internal
cdef class Budget:
    """Counts all that is decoded as if it stayed in memory. Raises Abort at a limit of the request."""

    cdef Context c
    cdef int64_t nbytes

    cdef int count(self, int64_t nbytes) except -1:
        self.nbytes += nbytes + OBJECT_BYTES
        self.c.workspace.check(Limit.INTERMEDIATE_MEMORY, self.nbytes)
        return self.c.workspace.spend(OBJECT_WORK + nbytes // 1024)


class _PayloadCursor(Cursor):
    """A cursor that charges a `Budget`."""

    def __init__(self, bytes body, Budget budget):
        Cursor.__init__(self, BytesIO(body))
        self.budget = budget

    def read(self, nbytes):
        data = Cursor.read(self, nbytes)
        (<Budget>self.budget).count(len(data))
        return data

    def decompress(self, bytes packed, Py_ssize_t nbytes):
        cdef Budget budget = self.budget
        if nbytes > 88 * len(packed):       # three bytes expand to at most 264
            return None
        budget.count(nbytes)
        return decompress_lzf(budget.c, packed, nbytes)

    def cells(self, unpack):
        cdef Budget budget = self.budget
        for cell in unpack(self.string()):
            budget.count(0)
            yield cell


cdef bytes decompress_lzf(Context c, bytes packed, Py_ssize_t nbytes):
    """Return exactly `nbytes`, or None. `rdb/cursor.py` has the same in Python, which is too slow for long values."""
    cdef bytes result = PyBytes_FromStringAndSize(NULL, nbytes)
    cdef uint8_t* out = <uint8_t*>PyBytes_AS_STRING(result)
    cdef const uint8_t* data = packed
    cdef Py_ssize_t i, count, low, distance, at = 0, written = 0, end = len(packed)
    while at < end:
        count, low = data[at] >> 5, data[at] & 31
        if at + 2 + (low if count == 0 else count == 7) > end:
            return None
        if count == 0:
            count = low + 1
            if written + count > nbytes:
                return None
            memcpy(out + written, data + at + 1, count)
            at += 1 + count
        else:
            if count == 7:
                at += 1
                count += data[at]
            count, distance = count + 2, (low << 8 | data[at + 1]) + 1
            if distance > written or written + count > nbytes:
                return None
            for i in range(written, written + count):       # it may overlap its own output
                out[i] = out[i - distance]
            at += 2
        if (written + count) // SLICE_BYTES != written // SLICE_BYTES:
            c.workspace.spend(SLICE_BYTES // 32)
        written += count
    return result if written == nbytes else None


cdef int verify_footer(Context c, bytes payload) except -1:
    """Check the version and the checksum, and return the version."""
    cdef Py_ssize_t at = 0, end = len(payload) - 8
    cdef const uint8_t* data = payload
    cdef uint64_t crc = 0
    cdef int version
    if len(payload) >= FOOTER_BYTES:
        while at < end:
            crc = crc64(payload[at:min(at + SLICE_BYTES, end)], crc)
            c.workspace.spend(min(<Py_ssize_t>SLICE_BYTES, end - at) // 32)
            at += SLICE_BYTES
        version = load_u16(data + end - 2)
        if crc == load_u64(data + end) and (version <= LAST_REDIS_VERSION or version == VALKEY_VERSION):
            return version
    raise ReplyError(b"ERR DUMP payload version or checksum are wrong")


# -- building collections ----------------------------------------------------------------------------------------------

cdef inline int require(bint is_valid) except -1:
    if not is_valid:
        raise ReplyError(BAD_DATA)
    return 0


cdef object unsupported(reason):
    return ReplyError(b"ERR the payload has " + UNSUPPORTED[reason])


cdef int64_t to_int64(bytes text) except? -1:
    return to_integer(borrow(text), BAD_DATA)


def _checked_rows(Context c, rows):
    """Yield the rows. Raises Abort for an element that is too long."""
    cdef bytes cell
    for row in rows:
        for cell in row:
            c.check_length(len(cell))
            c.workspace.spend(1 + len(cell) // 128)
        yield row


cdef int add_element(Collection target, tuple row) except -1:
    cdef bytes score, element = row[0]
    if target.key_type == KeyType.TYPE_LIST:
        return target.items.insert_at(target.items.count, b"", element)
    if target.key_type == KeyType.TYPE_SORTED_SET:
        score = encode_score(float(row[1]))
        require(target.tree(SCORES).put(hashed(element), score) is None)
        return require(target.items.put(score + element, b"") is None)
    return require(target.items.put(hashed(element), row[1] if target.key_type == KeyType.TYPE_HASH else b"") is None)


cdef int fill_stream(Context c, Stream stream, rows) except -1:
    """Add the rows of a stream, which arrive in the order that `rdb/values.py` describes."""
    cdef bytes tag, entry_id, top = MIN_ID
    cdef Group group = None
    cdef Consumer consumer = None
    cdef Pending pending
    for row in rows:
        tag = row[0]
        if tag == b"entry":
            entry_id = to_id(row[1])
            require(entry_id > top and len(row) > 2)
            top = entry_id
            stream.entries.insert(stream.entries.count, borrow(top), pack_fields(c, Arguments(list(row)), 2))
        elif tag == b"state":
            stream.last, stream.max_deleted = decode_id(to_id(row[1])), decode_id(to_id(row[3]))
            stream.entries_added = to_int64(row[2])
            require(stream.last_id() >= top and stream.entries_added >= <uint64_t>stream.entries.count)
        elif tag == b"group":
            require(stream.find_group(row[1]) is None)
            group = stream.create_group(row[1], to_id(row[2]), to_int64(row[3]))
        elif tag == b"consumer":
            consumer = add_consumer(group, row[2], to_int64(row[3]))
            require(consumer is not None)
        elif tag == b"pending":
            pending = new_pending(to_id(row[3]))
            pending.delivered_ms, pending.deliveries = to_int64(row[4]), <int64_t><uint64_t>int(row[5])
            group.assign(pending, consumer)
        else:
            raise unsupported(tag)
    return 0


cdef int store_payload(Context c, Key key, bytes payload, uint64_t lease) except -1:
    """Replace a key with the value in a payload."""
    cdef int version = verify_footer(c, payload)
    cdef Budget budget = Budget()
    cdef Collection target
    cdef Stream stream
    cdef bytes text
    budget.c = c
    cursor = _PayloadCursor(payload[:len(payload) - FOOTER_BYTES], budget)
    kind = cursor.number(1)
    if kind in UNSUPPORTED:
        raise unsupported(kind)
    if kind == 0:
        text = cursor.string()
        c.put(key, 0, borrow(text), lease)
        return require(not cursor.left_bytes)
    require(kind in DECODERS and (version != VALKEY_VERSION or kind < FIRST_DISPUTED_KIND))
    name, decode = DECODERS[kind]
    target, rows = create_collection(c, key, KEY_TYPES[name]), _checked_rows(c, decode(cursor))
    target.lease = lease
    if target.key_type == KeyType.TYPE_STREAM:
        stream = as_stream(c, target)
        fill_stream(c, stream, rows)
        stream.save()
    else:
        for row in rows:
            add_element(target, row)
        require(target.items.count > 0)
        target.save()
    return require(not cursor.left_bytes)


# -- RESTORE -----------------------------------------------------------------------------------------------------------

cdef struct Options:
    bint replaces
    bint is_absolute


cdef Options parse_options(Arguments arguments) except *:
    """Parse the options of RESTORE. IDLETIME and FREQ exclude each other, and have no effect."""
    cdef Options options = Options(False, False)
    cdef bint has_idle_time = False, has_frequency = False
    cdef Py_ssize_t i = 4
    while i < arguments.count:
        if is_option(arguments.at(i), "replace"):
            options.replaces = True
        elif is_option(arguments.at(i), "absttl"):
            options.is_absolute = True
        elif is_option(arguments.at(i), "idletime") and i + 1 < arguments.count and not has_frequency:
            has_idle_time, i = True, i + 1
            if to_integer(arguments.at(i)) < 0:
                raise ReplyError(b"ERR Invalid IDLETIME value, must be >= 0")
        elif is_option(arguments.at(i), "freq") and i + 1 < arguments.count and not has_idle_time:
            has_frequency, i = True, i + 1
            if not 0 <= to_integer(arguments.at(i)) <= 255:
                raise ReplyError(b"ERR Invalid FREQ value, must be >= 0 and <= 255")
        else:
            raise ReplyError(SYNTAX)
        i += 1
    return options


cdef int restore(Context c, Arguments arguments) except -1:
    cdef Key key = arguments.at(1)
    cdef Options options = parse_options(arguments)
    cdef bint exists = c.inspect(key) is not None
    cdef int64_t deadline_ms, now_ms = c.workspace.now_ms
    if exists and not options.replaces:
        raise ReplyError(b"BUSYKEY Target key name already exists.")
    deadline_ms = to_integer(arguments.at(2))
    if deadline_ms < 0:
        raise ReplyError(b"ERR Invalid TTL value, must be >= 0")
    if deadline_ms and not options.is_absolute:
        deadline_ms = now_ms + min(deadline_ms, INT64_MAX - now_ms)
    c.writable(key)
    try:
        store_payload(c, key, arguments[3], lease_until(deadline_ms) if deadline_ms > now_ms else 0)
    except INVALID_DATA:
        raise ReplyError(BAD_DATA) from None
    if 0 < deadline_ms <= now_ms:       # as in Redis, an expired payload must still be valid
        c.workspace.rollback_command()
        if c.delete(key):
            c.notify(key, EVENT_DEL)
    else:
        c.notify(key, EVENT_RESTORE)
    return c.reply.ok()


cdef CommandGroup commands = CommandGroup("generic")
commands.add(dump, 2, 0, ONE_KEY, "DUMP key: return the value in Redis' format, for RESTORE.")
commands.add(
    restore, -4, WRITES | WRITE_ONLY, ONE_KEY,
    "RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]: store the result of DUMP.")
commands.add(
    restore, -4, WRITES | WRITE_ONLY, ONE_KEY,
    "RESTORE-ASKING key ttl payload …: the same as RESTORE. MIGRATE sends it from a Redis Cluster.")
