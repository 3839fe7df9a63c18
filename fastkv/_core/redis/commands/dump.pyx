"""DUMP and RESTORE. A payload is `u8 kind | value in the RDB format | u16 RDB version | u64 CRC-64`.

The checksum proves nothing about a payload, because any client can compute it. RESTORE therefore adds each decoded
element as the type's own commands would, and checks what those commands guarantee.
"""

cimport cython
from libc.math cimport isnan
from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection, create_collection, hashed, with_hash
from fastkv._core.redis.collections.field_order cimport set_in_order
from fastkv._core.redis.collections.hash_fields cimport last_field_deadline_ms, set_field_deadline
from fastkv._core.redis.collections.member_index cimport add_member
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.expiry cimport lease_until
from fastkv._core.redis.commands.stream_state cimport (
    Consumer, Group, Pending, Stream, add_consumer, as_stream, decode_id, new_pending, to_id,
)
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.json.text cimport Budget
from fastkv._core.redis.encoding.slices cimport borrow, empty, is_option
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_DEL, EVENT_RESTORE

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.helpers.payload import PayloadCursor
from fastkv._core.redis.helpers.rdb_writer import RdbWriter
from fastkv._core.redis.helpers.stream_nodes import add_entries
from fastkv._core.redis.json.normalize import normalize
from fastkv._core.redis.declarations.key_specs import ONE_KEY
from fastkv.rdb import documents, kinds, values
from fastkv.rdb.values import DECODERS, INVALID_DATA

cdef bytes BAD_DATA = b"ERR Bad data format"
cdef dict KEY_TYPES = {
    "list": KeyType.TYPE_LIST, "hash": KeyType.TYPE_HASH, "set": KeyType.TYPE_SET, "zset": KeyType.TYPE_SORTED_SET,
    "stream": KeyType.TYPE_STREAM,
}
cdef tuple PLAIN_KINDS = (1, 2, 4, 5)       # a count and the elements: those of DUMP, and most large ones of Redis
cdef dict UNSUPPORTED = {           # by the kind of the payload, or by the tag of a stream's row
    **dict.fromkeys((6, 7), b"the value of a Redis module, which fastkv does not support"),
    245: b"functions; use FUNCTION RESTORE",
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


cdef object dump_target = None


def set_dump_target(target):
    """Set the `rdb.target.Target`, or None, for which DUMP encodes values in this process."""
    global dump_target
    dump_target = target


cdef int dump(Context c, Arguments arguments) except -1:
    cdef Value value = c.get(arguments.at(1))
    if value is None:
        return c.reply.null()
    cdef Payload payload = Payload()
    payload.c, payload.chunks = c, []
    writer = RdbWriter(payload.add, c.workspace, target=dump_target, offset_ms=c.workspace.table.leases.offset_ms)
    writer.write_payload(value.key_type, value.data)
    return c.reply.bulk(b"".join(payload.chunks))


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


cdef int add_element(Context c, Collection target, Key element, Key value, double score) except -1:
    """Add an element. Only that of a hash has a value, and only that of a sorted set a score."""
    cdef Key name
    if target.key_type == KeyType.TYPE_LIST:
        return target.items.append(empty(), element)
    if target.key_type == KeyType.TYPE_SORTED_SET:
        return require(not isnan(score) and add_member(target, element, score))
    name = with_hash(c, element)
    if target.key_type == KeyType.TYPE_SET:
        return require(target.items.set(target.items.seek(name), name, empty()))
    return require(set_in_order(target, name, value))


cdef int add_row(Context c, Collection target, tuple row) except -1:
    cdef bytes element = row[0], value = row[1] if len(row) > 1 else b""
    if len(row) > 2:
        require(0 < int(row[2]) <= last_field_deadline_ms())
        set_field_deadline(target, hashed(element), c.workspace.from_unix(int(row[2])))
    cdef double score = float(value) if target.key_type == KeyType.TYPE_SORTED_SET else 0
    return add_element(c, target, borrow(element), borrow(value), score)


cdef int add_plain_elements(Context c, Collection target, cursor) except -1:
    """Add the elements of one of PLAIN_KINDS. Decoding them into rows would take longer than that."""
    cdef bytes element, value = b""
    cdef double score = 0
    read_string = cursor.string
    for _ in range(cursor.length()):
        element = read_string()
        if target.key_type == KeyType.TYPE_HASH:
            value = read_string()
        elif target.key_type == KeyType.TYPE_SORTED_SET:
            value = cursor.read(sizeof(double))
            memcpy(&score, <const char*>value, sizeof(double))
        c.check_length(max(len(element), len(value) if target.key_type == KeyType.TYPE_HASH else 0))
        c.workspace.spend(len(element) // 128)
        add_element(c, target, borrow(element), borrow(value), score)
    return 0


cdef int add_stream_state(Stream stream, rows) except -1:
    """Add the rows that follow the entries of a stream, in the order that `rdb/values.py` describes."""
    cdef bytes tag, top = stream.last_id()
    cdef Group group = None
    cdef Consumer consumer = None
    cdef Pending pending
    for row in rows:
        tag = row[0]
        if tag == b"state":
            stream.last, stream.max_deleted = decode_id(to_id(row[1])), decode_id(to_id(row[3]))
            stream.entries_added = to_int64(row[2])
            require(stream.last_id() >= top and stream.entries_added >= <uint64_t>stream.entries.count)
        elif tag == b"group":
            require(stream.find_group(row[1]) is None)
            group = stream.create_group(row[1], to_id(row[2]), to_int64(row[3]))
        elif tag == b"consumer":
            consumer = add_consumer(group, row[2], to_int64(row[3]), to_int64(row[4]))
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
    cdef Collection target
    cdef Stream stream
    cdef bytes text
    cursor = PayloadCursor(c, payload)
    kind = cursor.number(1)
    if kind == kinds.MODULE_VALUE and (text := documents.read_module_value(cursor)) is not None:
        text = normalize(text, Budget(c.workspace))
        c.put(key, KeyType.TYPE_JSON, borrow(text), lease)
        return require(not cursor.left_bytes)
    if kind in UNSUPPORTED:
        raise unsupported(kind)
    if kind == kinds.STRING:
        text = cursor.string()
        c.put(key, 0, borrow(text), lease)
        return require(not cursor.left_bytes)
    valkey_kind = kinds.VALKEY_EXPIRING_HASH        # the later kinds are only Redis'
    require(kind in DECODERS and (kind < valkey_kind or cursor.is_from_valkey == (kind == valkey_kind)))
    name, decode = DECODERS[kind]
    target = create_collection(c, key, KEY_TYPES[name])
    target.lease = lease
    if target.key_type == KeyType.TYPE_STREAM:
        stream = as_stream(c, target)
        add_entries(c, stream, cursor)
        add_stream_state(stream, _checked_rows(c, values.stream_state(values.STREAM_VERSIONS[kind], cursor)))
        stream.save()
    else:
        if kind in PLAIN_KINDS:
            add_plain_elements(c, target, cursor)
        else:
            for row in _checked_rows(c, decode(cursor)):
                add_row(c, target, row)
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
    if options.is_absolute:
        deadline_ms = c.workspace.from_unix(deadline_ms)
    elif deadline_ms:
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
commands.add(
    dump, 2, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output"),
    "DUMP key: return the value in Redis' format, for RESTORE.")
commands.add(
    restore, -4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "OW update", flags="denyoom", categories="keyspace dangerous"),
    "RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]: store the result of DUMP.")
commands.add(
    restore, -4, WRITES | WRITE_ONLY,
    Spec(ONE_KEY, "OW update", flags="denyoom asking", categories="keyspace dangerous"),
    "RESTORE-ASKING key ttl payload …: the same as RESTORE. MIGRATE sends it from a Redis Cluster.")
