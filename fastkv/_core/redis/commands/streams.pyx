"""The commands that add, delete and read the entries of a stream. See also stream_groups.pyx."""

cimport cython
from libc.stdint cimport UINT64_MAX, int64_t, uint64_t, uint8_t
from libc.string cimport memcpy, memmove

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.stream_state cimport (
    Group, ID_BYTES, Id, MIN_ID, NODE_ENTRIES, References, Span, Stream, after, decode_id, encode_id, find_span,
    format_id, open_stream, pack_fields, store_id, to_end, to_id, to_start, write_numbers,
)
from fastkv._core.redis.context cimport AFTER_BLOCK, Context, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport to_integer, to_timeout_ms, wrong_arity
from fastkv._core.redis.helpers.pops cimport to_positive
from fastkv._core.redis.encoding.reply cimport Reply
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, is_option, is_word
from fastkv._core.state.changes.key_events cimport EVENT_XADD, EVENT_XDEL, EVENT_XSETID, EVENT_XTRIM

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import NO_SUCH_KEY, SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ONE_KEY, StreamKeys

cdef enum:
    DEFAULT_TRIM_LIMIT = 100 * NODE_ENTRIES

# What a deletion does about the groups that have not acknowledged an entry.
cdef enum Policy:
    NO_POLICY
    KEEPREF                         # it stays pending; this is the default
    DELREF                          # it stops being pending
    ACKED                           # it is not deleted

# The reply of XDELEX and XACKDEL for each ID.
cdef enum:
    NOT_FOUND = -1
    DELETED = 1
    STILL_NEEDED = 2

# An option that is added to a read when it blocks. A client that sends it only keeps its consumer from being seen.
cdef bytes RETRY = b"\0retry"


# -- adding and deleting -----------------------------------------------------------------------------------------------

@cython.final
@cython.freelist(2)
@cython.no_gc
cdef class AddOptions:
    """The options of XADD or XTRIM."""

    cdef bint trims
    cdef bint approximate
    cdef int64_t max_length
    cdef bytes min_id               # None for MAXLEN
    cdef int64_t limit              # 0 is unlimited
    cdef Policy policy
    cdef bint must_exist
    cdef bytes entry_id             # None for `*`
    cdef bint any_sequence          # the ID ends with `-*`
    cdef Py_ssize_t first_field


cdef Policy to_policy(Key word) noexcept:
    if is_option(word, "keepref"):
        return KEEPREF
    return DELREF if is_option(word, "delref") else ACKED if is_option(word, "acked") else NO_POLICY


cdef Py_ssize_t parse_threshold(AddOptions options, Arguments arguments, Py_ssize_t i) except -1:
    """Parse MAXLEN or MINID at `i`, and return the index of its last argument."""
    cdef bint by_length = is_option(arguments.at(i), "maxlen")
    cdef Key mode = arguments.at(i + 1)
    if options.trims:
        raise ReplyError(b"ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
    options.trims = True
    if i + 2 < arguments.count and (is_word(mode, "~") or is_word(mode, "=")):
        options.approximate = is_word(mode, "~")
        i += 1
    if not by_length:
        options.min_id = to_id(arguments[i + 1])
        return i + 1
    options.max_length = to_integer(arguments.at(i + 1))
    if options.max_length < 0:
        raise ReplyError(b"ERR The MAXLEN argument must be >= 0.")
    return i + 1


cdef AddOptions parse_add(Arguments arguments, bint adds):
    cdef AddOptions options = AddOptions.__new__(AddOptions)
    cdef Py_ssize_t i = 2
    cdef bint has_limit = False, has_value
    cdef Key word
    while i < arguments.count:
        word, has_value = arguments.at(i), i + 1 < arguments.count
        if adds and is_word(word, "*"):
            break
        if has_value and (is_option(word, "maxlen") or is_option(word, "minid")):
            i = parse_threshold(options, arguments, i)
        elif has_value and is_option(word, "limit"):
            i += 1
            options.limit, has_limit = to_integer(arguments.at(i)), True
            if options.limit < 0:
                raise ReplyError(b"ERR The LIMIT argument must be >= 0.")
        elif options.policy == NO_POLICY and to_policy(word) != NO_POLICY:
            options.policy = to_policy(word)
        elif not adds:
            raise ReplyError(SYNTAX)
        elif is_option(word, "nomkstream"):
            options.must_exist = True
        else:
            text = key_bytes(word)
            options.any_sequence = text.endswith(b"-*")
            options.entry_id = to_id(text[:len(text) - 1] + b"0" if options.any_sequence else text)
            break
        i += 1
    if options.limit and not options.trims:
        raise ReplyError(b"ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
    if not adds and not options.trims:
        raise ReplyError(b"ERR syntax error, XTRIM must be called with a trimming strategy")
    if has_limit and not options.approximate:
        raise ReplyError(b"ERR syntax error, LIMIT cannot be used without the special ~ option")
    if options.approximate and not has_limit:
        options.limit = DEFAULT_TRIM_LIMIT
    options.first_field = i + 1
    return options


cdef Py_ssize_t trim_acknowledged(Stream stream, Py_ssize_t stop, Py_ssize_t count) except -1:
    """Delete the first `count` entries before a position that all groups have acknowledged, and return their number."""
    cdef References references = References(stream)
    cdef Py_ssize_t kept = 0, run, deleted = 0
    stop = min(stop, stream.entries.lower_bound(after(references.delivered_id)))
    while deleted < count and kept + deleted < stop:
        run = 0
        while deleted + run < min(count, stop - kept) and references.is_acknowledged(stream.entries.key_at(kept + run)):
            run += 1
        if run:
            stream.entries.delete_range(kept, kept + run)
        kept, deleted = kept + 1, deleted + run
    return deleted


cdef int delete_references(Stream stream, Py_ssize_t count) except -1:
    """Delete the first `count` entries from the pending entries of all groups."""
    cdef References references = References(stream)
    cdef Py_ssize_t position
    for position in range(count):
        references.delete(stream.entries.key_at(position))
    return 0


cdef Py_ssize_t trim(Context c, Stream stream, AddOptions options) except -1:
    """Delete the oldest entries, and return their number. With `~` and KEEPREF, stop where a node of Redis ends."""
    cdef Py_ssize_t length = stream.entries.count
    cdef Py_ssize_t stop = length if options.min_id is None else stream.entries.lower_bound(options.min_id)
    cdef Py_ssize_t count = stop - options.max_length
    if options.limit:
        count = min(count, options.limit)
    if options.approximate and options.policy <= KEEPREF and 0 < count < length:
        count -= <Py_ssize_t>((stream.entries_added - length + count) % NODE_ENTRIES)
    if count <= 0:
        return 0
    if options.policy == DELREF:
        delete_references(stream, count)
    if options.policy == ACKED:
        count = trim_acknowledged(stream, stop, count)
    else:
        stream.entries.delete_range(0, count)
    if count:
        c.notify(stream.collection.key, EVENT_XTRIM)
    return count


cdef Id choose_id(Context c, Id last, AddOptions options) except *:
    cdef uint64_t ms = last.ms, sequence = last.sequence
    if ms == UINT64_MAX and sequence == UINT64_MAX:
        raise ReplyError(b"ERR The stream has exhausted the last possible ID, unable to add more items")
    if options.entry_id is None:
        if <uint64_t>c.workspace.unix_ms() > ms:
            return Id(c.workspace.unix_ms(), 0)
        return Id(ms + (sequence == UINT64_MAX), sequence + 1)
    if options.any_sequence and decode_id(options.entry_id).ms == ms and sequence < UINT64_MAX:
        return Id(ms, sequence + 1)
    if options.entry_id <= encode_id(last):
        raise ReplyError(b"ERR The ID specified in XADD is equal or smaller than the target stream top item")
    return decode_id(options.entry_id)


cdef int xadd(Context c, Arguments arguments) except -1:
    cdef AddOptions options = parse_add(arguments, True)
    cdef Py_ssize_t count = arguments.count - options.first_field
    cdef uint8_t[ID_BYTES] key
    cdef Stream stream
    if count < 2 or count % 2:
        raise wrong_arity(b"xadd")
    if options.entry_id is not None and options.entry_id == MIN_ID and not options.any_sequence:
        raise ReplyError(b"ERR The ID specified in XADD must be greater than 0-0")
    stream = open_stream(c, arguments.at(1), not options.must_exist)
    if stream is None:
        return c.reply.null()
    stream.last = choose_id(c, stream.last, options)
    stream.entries.insert(
        stream.entries.count, store_id(key, stream.last), pack_fields(c, arguments, options.first_field))
    stream.entries_added += 1
    c.notify(arguments.at(1), EVENT_XADD)
    if options.trims:
        trim(c, stream, options)
    stream.save()
    return write_numbers(c.reply, stream.last)


cdef int xtrim(Context c, Arguments arguments) except -1:
    cdef AddOptions options = parse_add(arguments, False)
    cdef Stream stream = open_stream(c, arguments.at(1))
    cdef Py_ssize_t deleted = 0 if stream is None else trim(c, stream, options)
    if deleted:
        stream.save()
    return c.reply.integer(deleted)


cdef int xdel(Context c, Arguments arguments) except -1:
    cdef Stream stream = open_stream(c, arguments.at(1))
    cdef Py_ssize_t i, deleted = 0
    if stream is None:
        return c.reply.integer(0)
    for i in range(2, arguments.count):
        c.workspace.spend(2)
        deleted += stream.delete_entry(to_id(arguments[i]))
    if deleted:
        c.notify(arguments.at(1), EVENT_XDEL)
        stream.save()
    return c.reply.integer(deleted)


cdef Span parse_deletion(Arguments arguments, Py_ssize_t i, Policy* policy) except *:
    """Parse the options of XDELEX or XACKDEL, which start at `i`, and return the indexes of the IDs."""
    cdef Span ids = Span(0, 0)
    cdef int64_t count
    while i < arguments.count:
        if policy[0] == NO_POLICY and to_policy(arguments.at(i)) != NO_POLICY:
            policy[0] = to_policy(arguments.at(i))
            i += 1
        elif i + 1 < arguments.count and is_option(arguments.at(i), "ids"):
            count = to_positive(arguments.at(i + 1), b"ERR Number of IDs must be a positive integer")
            if count > arguments.count - i - 2:
                raise ReplyError(b"ERR The `numids` parameter must match the number of arguments")
            ids = Span(i + 2, i + 2 + count)
            i = ids.stop
        else:
            raise ReplyError(SYNTAX)
    return ids


cdef int delete_by_policy(Context c, Arguments arguments, bint acknowledges) except -1:
    """Execute XDELEX or XACKDEL. The latter finds exactly the entries that are pending, even if they are deleted."""
    cdef Stream stream = open_stream(c, arguments.at(1))
    cdef Policy policy = NO_POLICY
    cdef Span ids = parse_deletion(arguments, 2 + acknowledges, &policy)
    cdef Group group = stream.find_group(arguments[2]) if acknowledges and stream is not None else None
    cdef Py_ssize_t _, i
    cdef bytes entry_id
    c.reply.array(ids.stop - ids.start)
    if stream is None or acknowledges and group is None:
        for _ in range(ids.start, ids.stop):
            c.reply.integer(NOT_FOUND)
        return 0
    cdef References references = References(stream) if policy > KEEPREF else None
    cdef Py_ssize_t length = stream.entries.count
    for i in range(ids.start, ids.stop):
        entry_id = to_id(arguments[i])
        c.workspace.spend(2)
        if acknowledges and not group.acknowledge(entry_id):
            c.reply.integer(NOT_FOUND)
        elif policy == ACKED and not references.is_acknowledged(entry_id):
            c.reply.integer(STILL_NEEDED)
        else:
            if policy == DELREF:
                references.delete(entry_id)
            c.reply.integer(DELETED if stream.delete_entry(entry_id) or acknowledges else NOT_FOUND)
    if stream.entries.count < length:
        c.notify(arguments.at(1), EVENT_XDEL)
    return stream.save() if stream.entries.count < length or stream.groups_changed else 0


cdef int xdelex(Context c, Arguments arguments) except -1:
    return delete_by_policy(c, arguments, False)


cdef int xackdel(Context c, Arguments arguments) except -1:
    return delete_by_policy(c, arguments, True)


cdef int xsetid(Context c, Arguments arguments) except -1:
    cdef bytes last_id = to_id(arguments[2]), max_deleted_id = MIN_ID
    cdef int64_t entries_added = -1
    cdef Py_ssize_t i
    cdef Stream stream
    for i in range(3, arguments.count, 2):
        if i + 1 < arguments.count and is_option(arguments.at(i), "entriesadded"):
            entries_added = to_integer(arguments.at(i + 1))
            if entries_added < 0:
                raise ReplyError(b"ERR entries_added must be positive")
        elif i + 1 < arguments.count and is_option(arguments.at(i), "maxdeletedid"):
            max_deleted_id = to_id(arguments[i + 1])
            if last_id < max_deleted_id:
                raise ReplyError(b"ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
        else:
            raise ReplyError(SYNTAX)
    stream = open_stream(c, arguments.at(1))
    if stream is None:
        raise ReplyError(NO_SUCH_KEY)
    if last_id < stream.max_deleted_id():
        raise ReplyError(b"ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if stream.entries.count and last_id < stream.entries.key_at(stream.entries.count - 1):
        raise ReplyError(b"ERR The ID specified in XSETID is smaller than the target stream top item")
    if 0 <= entries_added < stream.entries.count:
        raise ReplyError(b"ERR The entries_added specified in XSETID is smaller than the target stream length")
    stream.last = decode_id(last_id)
    if entries_added >= 0:
        stream.entries_added = entries_added
    if max_deleted_id != MIN_ID:
        stream.max_deleted = decode_id(max_deleted_id)
    c.notify(arguments.at(1), EVENT_XSETID)
    stream.save()
    return c.reply.ok()


# -- ranges ------------------------------------------------------------------------------------------------------------

cdef int xlen(Context c, Arguments arguments) except -1:
    cdef Stream stream = open_stream(c, arguments.at(1))
    return c.reply.integer(0 if stream is None else stream.entries.count)


cdef int reply_range(Context c, Arguments arguments, bint reverse) except -1:
    cdef bytes start = to_start(arguments[2 + reverse]), end = to_end(arguments[3 - reverse])
    cdef int64_t count = -1
    cdef Py_ssize_t i
    cdef Stream stream
    cdef Span span
    for i in range(4, arguments.count, 2):
        if i + 1 == arguments.count or not is_option(arguments.at(i), "count"):
            raise ReplyError(SYNTAX)
        count = max(to_integer(arguments.at(i + 1)), 0)
    stream = open_stream(c, arguments.at(1))
    if stream is None:
        return c.reply.array(0)
    if not count:
        return c.reply.null_array()
    span = find_span(stream.entries, start, end)
    if 0 < count < span.stop - span.start:
        span = Span(span.stop - count, span.stop) if reverse else Span(span.start, span.start + count)
    return stream.write_entries(span, reverse)


cdef int forward_range(Context c, Arguments arguments) except -1:
    return reply_range(c, arguments, False)


cdef int reverse_range(Context c, Arguments arguments) except -1:
    return reply_range(c, arguments, True)


# -- reading new entries -----------------------------------------------------------------------------------------------

cdef int move_header(Reply reply, Py_ssize_t start, Py_ssize_t header) except -1:
    cdef bytes moved = (<const char*>reply.data)[header:reply.length]
    memmove(reply.data + start + len(moved), reply.data + start, header - start)
    memcpy(reply.data + start, <const char*>moved, len(moved))
    return 0


@cython.final
@cython.no_gc
cdef class ReadRequest:
    """An XREAD or XREADGROUP command, and the progress of its reply."""

    cdef int begin_stream(self, Reply reply, Key key) except -1:
        self.served += 1
        if reply.protocol == 2:
            reply.array(2)
        return reply.string(key)

    cdef int finish(self, Context c, uint8_t key_type) except -1:
        cdef Py_ssize_t header = c.reply.length
        cdef list retry
        if self.served:
            c.reply.line(b"*" if c.reply.protocol == 2 else b"%", self.served)
            return move_header(c.reply, self.reply_start, header)
        if self.timeout_ms < 0 or not c.may_block:
            return c.reply.null_array()
        retry = self.arguments[:self.arguments.count - len(self.ids)] + self.ids
        if not self.is_retry:
            retry.insert(1, RETRY)
        return c.block(self.keys, key_type, self.timeout_ms, retry)


cdef object group_option(bytes name):
    return ReplyError(b"ERR The %b option is only supported by XREADGROUP. You called XREAD instead." % name)


cdef ReadRequest parse_read(Context c, Arguments arguments, bint for_group):
    cdef ReadRequest request = ReadRequest.__new__(ReadRequest)
    cdef Py_ssize_t i = 1, left
    cdef Key word
    request.arguments, request.timeout_ms, request.reply_start = arguments, -1, c.reply.length
    while True:
        if i == arguments.count:
            raise ReplyError(SYNTAX)
        word, left = arguments.at(i), arguments.count - i - 1
        i += 1
        if left and is_option(word, "streams"):
            break
        if left and is_option(word, "block"):
            request.timeout_ms = to_timeout_ms(c, arguments.at(i), False)
            i += 1
        elif left and is_option(word, "count"):
            request.count = max(to_integer(arguments.at(i)), 0)
            i += 1
        elif left >= 2 and is_option(word, "group"):
            if not for_group:
                raise group_option(b"GROUP")
            request.group, request.consumer = arguments[i], arguments[i + 1]
            i += 2
        elif is_option(word, "noack"):
            if not for_group:
                raise group_option(b"NOACK")
            request.no_ack = True
        elif are_equal(word, borrow(RETRY)):
            request.is_retry = True
        else:
            raise ReplyError(SYNTAX)
    if left % 2:
        raise ReplyError(
            b"ERR Unbalanced '%b' list of streams: for each stream key an ID or '%b' must be specified."
            % (c.command.name, b">" if for_group else b"$"))
    request.keys, request.ids = arguments[i:i + left // 2], arguments[i + left // 2:]
    return request


cdef int xread(Context c, Arguments arguments) except -1:
    cdef ReadRequest request = parse_read(c, arguments, False)
    cdef Py_ssize_t i
    cdef Stream stream
    cdef bytes key, text, entry_id
    cdef Span span
    for i in range(len(request.keys)):
        key, text = request.keys[i], request.ids[i]
        c.workspace.spend(4)
        stream = open_stream(c, borrow(key))
        if text == b"$":            # a retry must wait for the same entries
            request.ids[i] = format_id(MIN_ID if stream is None else stream.last_id())
            continue
        if text == b">":
            raise ReplyError(
                b"ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> "
                b"option.")
        entry_id = None if text == b"+" else to_id(text)
        if stream is None:
            continue
        if entry_id is None:
            span = Span(max(stream.entries.count - 1, 0), stream.entries.count)
        else:
            span = stream.span_after(entry_id, request.count)
        if span.start < span.stop:
            request.begin_stream(c.reply, borrow(key))
            stream.write_entries(span)
    return request.finish(c, KeyType.TYPE_STREAM)


cdef CommandGroup commands = CommandGroup("stream")
commands.add(
    xadd, -5, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast", tips="nondeterministic_output"),
    "XADD key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value "
    "[field value ...].")
commands.add(
    xtrim, -4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW delete", flags="", tips="nondeterministic_output"),
    "XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED].")
commands.add(xdel, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW delete", flags="fast"), "XDEL key id [id ...].")
commands.add(
    xdelex, -5, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW delete", flags="fast"),
    "XDELEX key [KEEPREF|DELREF|ACKED] IDS numids id [id ...].")
commands.add(
    xackdel, -6, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update delete", flags="fast"),
    "XACKDEL key group [KEEPREF|DELREF|ACKED] IDS numids id [id ...].")
commands.add(
    xsetid, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "XSETID key id [ENTRIESADDED count] [MAXDELETEDID id].")
commands.add(xlen, 2, 0, Spec(ONE_KEY, "RO", flags="fast"), "XLEN key.")
commands.add(forward_range, -4, 0, Spec(ONE_KEY, "RO access", flags=""), "XRANGE key start end [COUNT count].")
commands.add(reverse_range, -4, 0, Spec(ONE_KEY, "RO access", flags=""), "XREVRANGE key end start [COUNT count].")
commands.add(
    xread, -4, 0, Spec(StreamKeys(), "RO access", flags=""),
    "XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...].", timeout_at=AFTER_BLOCK)
