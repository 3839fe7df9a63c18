"""The hash commands of Redis 7.4 and 8.0, which name their fields after FIELDS and set or read their TTLs."""

from libc.stdint cimport int64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection, hashed, open_or_create
from fastkv._core.redis.collections.hash_fields cimport (
    count_expired, delete_field, field_deadline, is_expired, last_field_deadline_ms, live_value, put_field,
    set_field_deadline,
)
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.expiry cimport ABSOLUTE, IN_MS
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.helpers.pops cimport to_positive
from fastkv._core.redis.encoding.slices cimport is_option
from fastkv._core.state.changes.key_events cimport EVENT_HDEL, EVENT_HEXPIRE, EVENT_HPERSIST, EVENT_HSET

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ONE_KEY

# The reply for each field.
cdef enum:
    NO_FIELD = -2
    NO_TTL = -1
    SKIPPED = 0
    CHANGED = 1
    DELETED = 2

cdef struct Parsed:
    Py_ssize_t start                # of the fields among the arguments
    Py_ssize_t stop
    int64_t deadline_ms             # NO_TTL if none is given

# How each command or option gives a time.
cdef dict FORMS = {
    **dict.fromkeys((b"ex", b"hexpire", b"httl"), 0),
    **dict.fromkeys((b"px", b"hpexpire", b"hpttl"), IN_MS),
    **dict.fromkeys((b"exat", b"hexpireat", b"hexpiretime"), ABSOLUTE),
    **dict.fromkeys((b"pxat", b"hpexpireat", b"hpexpiretime"), IN_MS | ABSOLUTE),
}
# Each option, with the error for a second one of its group.
cdef tuple TIMES = (b"ex", b"px", b"exat", b"pxat")
cdef bytes ONLY_ONE = b"ERR Only one of %b arguments can be specified"
cdef dict HEXPIRE_OPTIONS = dict.fromkeys((b"nx", b"xx", b"gt", b"lt"), b"ERR Multiple condition flags specified")
cdef dict HGETEX_OPTIONS = dict.fromkeys((*TIMES, b"persist"), ONLY_ONE % b"EX, PX, EXAT, PXAT or PERSIST")
cdef dict HSETEX_OPTIONS = {
    **dict.fromkeys((*TIMES, b"keepttl"), ONLY_ONE % b"EX, PX, EXAT, PXAT or KEEPTTL"),
    **dict.fromkeys((b"fnx", b"fxx"), ONLY_ONE % b"FXX or FNX"),
    **dict.fromkeys((b"nx", b"xx"), SYNTAX),        # Valkey's conditions on the key
}


# -- arguments ---------------------------------------------------------------------------------------------------------

cdef int64_t to_deadline(Context c, Key text, int form) except -1:
    cdef int64_t time = to_integer(text), unit_ms = 1 if form & IN_MS else 1000
    cdef int64_t base_ms = 0 if form & ABSOLUTE else c.workspace.now_ms
    if time < 0:
        raise ReplyError(b"ERR invalid expire time, must be >= 0")
    if time > (last_field_deadline_ms() - base_ms) // unit_ms:
        raise ReplyError(b"ERR invalid expire time in '%b' command" % c.command.name)
    return c.workspace.from_unix(time * unit_ms) if form & ABSOLUTE else base_ms + time * unit_ms


cdef list parse_names(Arguments arguments):
    """Parse `key FIELDS count field …`, and return the hashed fields."""
    if not is_option(arguments.at(2), "fields"):
        raise ReplyError(b"ERR Mandatory argument FIELDS is missing or not at the right position")
    if to_positive(arguments.at(3), b"ERR Number of fields must be a positive integer") != arguments.count - 4:
        raise ReplyError(b"ERR The `numfields` parameter must match the number of arguments")
    return names_in(arguments, 4, arguments.count)


cdef list names_in(Arguments arguments, Py_ssize_t start, Py_ssize_t stop):
    return [hashed(field) for field in arguments[start:stop]]


cdef list parse_options(Context c, Arguments arguments, dict known, Parsed* parsed):
    """Parse the options and the FIELDS, which may be in any order. Return the options."""
    cdef Py_ssize_t at = 3 if known is HEXPIRE_OPTIONS else 2, width = 2 if known is HSETEX_OPTIONS else 1
    cdef int64_t count
    cdef list given = []
    parsed[0] = Parsed(0, 0, NO_TTL)
    while at < arguments.count:
        word, at = arguments[at].lower(), at + 1
        if word == b"fields" and not parsed.start and at < arguments.count:
            count = to_positive(
                arguments.at(at), b"ERR Parameter `numFields` should be greater than 0" if known is HEXPIRE_OPTIONS
                else b"ERR invalid number of fields")
            if count > (arguments.count - at - 1) // width:
                raise ReplyError(b"ERR wrong number of arguments")
            parsed.start = at + 1
            parsed.stop = at = at + 1 + count * width
        elif word not in known:
            raise ReplyError(b"ERR unknown argument: " + arguments[at - 1][:128])
        elif known is not HEXPIRE_OPTIONS and known[word] in [known[each] for each in given]:
            raise ReplyError(known[word])
        else:
            given.append(word)
        if word in TIMES:
            if at == arguments.count:
                raise ReplyError(b"ERR missing expire time")
            parsed.deadline_ms, at = to_deadline(c, arguments.at(at), FORMS[word]), at + 1
    if not parsed.start:
        raise ReplyError(b"ERR missing FIELDS argument")
    if known is HEXPIRE_OPTIONS and len(given) > 1:     # Redis checks this last
        raise ReplyError(known[given[0]])
    return given


# -- one field ---------------------------------------------------------------------------------------------------------

cdef inline Collection open_hash(Context c, Arguments arguments):
    return open_or_create(c, arguments.at(1), KeyType.TYPE_HASH)


cdef int64_t deadline_of(Collection fields, bytes name) except 0:
    """Return a field's deadline, NO_TTL or NO_FIELD."""
    if fields.items.find(name) < 0 or is_expired(fields, name):
        return NO_FIELD
    return <int64_t>field_deadline(fields, name) or NO_TTL


cdef int expire_field(Context c, Collection fields, bytes name, int64_t deadline_ms) except -1:
    """Give a field a deadline, or delete it if that has passed. Return the event."""
    if deadline_ms <= <int64_t>c.workspace.now_ms:
        delete_field(fields, name)
        return EVENT_HDEL
    set_field_deadline(fields, name, deadline_ms)
    return EVENT_HEXPIRE


cdef int save(Context c, Collection fields, int event) except -1:
    """Save a hash, unless there is no event because it is unchanged."""
    if event:
        c.notify(fields.key, event)
        fields.save()
    return 0


cdef bint meets(list options, int64_t old_ms, int64_t new_ms) except -1:
    if old_ms == NO_TTL:
        return b"xx" not in options and b"gt" not in options
    return not (b"nx" in options or b"gt" in options and new_ms <= old_ms or b"lt" in options and new_ms >= old_ms)


# -- commands ----------------------------------------------------------------------------------------------------------

cdef int hexpire(Context c, Arguments arguments) except -1:
    cdef Collection fields = open_hash(c, arguments)
    cdef int64_t old_ms, deadline_ms = to_deadline(c, arguments.at(2), FORMS[c.command.name])
    cdef int event = 0
    cdef Parsed parsed
    cdef list options = parse_options(c, arguments, HEXPIRE_OPTIONS, &parsed)
    c.reply.array(parsed.stop - parsed.start)
    for name in names_in(arguments, parsed.start, parsed.stop):
        old_ms = deadline_of(fields, name)
        if old_ms == NO_FIELD:
            c.reply.integer(NO_FIELD)
        elif not meets(options, old_ms, deadline_ms):
            c.reply.integer(SKIPPED)
        else:
            event = expire_field(c, fields, name, deadline_ms)
            c.reply.integer(DELETED if event == EVENT_HDEL else CHANGED)
    return save(c, fields, event)


cdef int httl(Context c, Arguments arguments) except -1:
    cdef Collection fields = open_hash(c, arguments)
    cdef list names = parse_names(arguments)
    cdef int form = FORMS[c.command.name]
    cdef int64_t time_ms
    c.reply.array(len(names))
    for name in names:
        time_ms = deadline_of(fields, name)
        if form & ABSOLUTE:
            time_ms = c.workspace.to_unix(time_ms)
        elif time_ms > 0:
            time_ms = max(0, time_ms - <int64_t>c.workspace.now_ms)
        c.reply.integer(time_ms if time_ms < 0 or form & IN_MS else (time_ms + 999) // 1000)
    return 0


cdef int hpersist(Context c, Arguments arguments) except -1:
    cdef Collection fields = open_hash(c, arguments)
    cdef list names = parse_names(arguments)
    cdef int64_t old_ms
    cdef int event = 0
    c.reply.array(len(names))
    for name in names:
        old_ms = deadline_of(fields, name)
        if old_ms > 0:
            set_field_deadline(fields, name, 0)
            event = EVENT_HPERSIST
        c.reply.integer(CHANGED if old_ms > 0 else old_ms)
    return save(c, fields, event)


cdef int hgetdel(Context c, Arguments arguments) except -1:
    cdef Collection fields = open_hash(c, arguments)
    cdef list names = parse_names(arguments)
    cdef int event = 0
    c.reply.array(len(names))
    for name in names:
        value = live_value(fields, name)
        c.reply.bulk(value)
        if value is not None:
            delete_field(fields, name)
            event = EVENT_HDEL
    return save(c, fields, event)


cdef int hgetex(Context c, Arguments arguments) except -1:
    cdef Collection fields = open_hash(c, arguments)
    cdef int event = 0
    cdef Parsed parsed
    cdef bint persists = b"persist" in parse_options(c, arguments, HGETEX_OPTIONS, &parsed)
    c.reply.array(parsed.stop - parsed.start)
    for name in names_in(arguments, parsed.start, parsed.stop):
        value = live_value(fields, name)
        c.reply.bulk(value)
        if value is not None and parsed.deadline_ms != NO_TTL:
            event = expire_field(c, fields, name, parsed.deadline_ms)
        elif value is not None and persists and field_deadline(fields, name):
            set_field_deadline(fields, name, 0)
            event = EVENT_HPERSIST
    return save(c, fields, event)


cdef int hsetex(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t i
    cdef int event = 0
    cdef Parsed parsed
    cdef list options = parse_options(c, arguments, HSETEX_OPTIONS, &parsed)
    cdef Collection fields = open_hash(c, arguments)
    if (b"nx" in options or b"xx" in options) and (fields.items.count > count_expired(fields)) == (b"nx" in options):
        return c.reply.integer(0)
    if b"fnx" in options or b"fxx" in options:
        for i in range(parsed.start, parsed.stop, 2):
            if (deadline_of(fields, hashed(arguments[i])) == NO_FIELD) == (b"fxx" in options):
                return c.reply.integer(0)
    for i in range(parsed.start, parsed.stop, 2):
        put_field(c, fields, arguments.at(i), arguments.at(i + 1), b"keepttl" in options)
    save(c, fields, EVENT_HSET)
    if parsed.deadline_ms != NO_TTL:
        for i in range(parsed.start, parsed.stop, 2):
            event = expire_field(c, fields, hashed(arguments[i]), parsed.deadline_ms)
    save(c, fields, event)
    return c.reply.integer(1)


cdef CommandGroup commands = CommandGroup("hash")
commands.add(
    hexpire, -6, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "HEXPIRE key seconds [NX|XX|GT|LT] FIELDS count field ….")
commands.add(
    hexpire, -6, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "HPEXPIRE key ms [NX|XX|GT|LT] FIELDS count field ….")
commands.add(
    hexpire, -6, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "HEXPIREAT key unix-time [NX|XX|GT|LT] FIELDS count field ….")
commands.add(
    hexpire, -6, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "HPEXPIREAT key unix-ms [NX|XX|GT|LT] FIELDS count field ….")
commands.add(httl, -5, 0, Spec(ONE_KEY, "RO access", flags="fast"), "HTTL key FIELDS count field ….")
commands.add(httl, -5, 0, Spec(ONE_KEY, "RO access", flags="fast"), "HPTTL key FIELDS count field ….")
commands.add(httl, -5, 0, Spec(ONE_KEY, "RO access", flags="fast"), "HEXPIRETIME key FIELDS count field ….")
commands.add(httl, -5, 0, Spec(ONE_KEY, "RO access", flags="fast"), "HPEXPIRETIME key FIELDS count field ….")
commands.add(
    hpersist, -5, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="fast"),
    "HPERSIST key FIELDS count field ….")
commands.add(hgetdel, -5, WRITES, Spec(ONE_KEY, "RW access delete", flags="fast"), "HGETDEL key FIELDS count field ….")
commands.add(
    hgetex, -5, WRITES, Spec(ONE_KEY, "RW access update", flags="fast"),
    "HGETEX key [EX|PX|EXAT|PXAT time | PERSIST] FIELDS count field ….")
commands.add(
    hsetex, -6, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "HSETEX key [NX|XX] [FNX|FXX] [EX|PX|EXAT|PXAT time | KEEPTTL] FIELDS count field value ….")
