"""The commands of consumer groups, and XINFO."""

from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.stream_state cimport (
    Consumer, Group, ID_BYTES, MAX_ID, MIN_ID, NODE_ENTRIES, Pending, Span, Stream, UNKNOWN, after, limit_span,
    new_pending, open_stream, to_end, to_id, to_id_or_extreme, to_start, try_id, write_entry, write_id,
)
from fastkv._core.redis.commands.streams cimport ReadRequest, move_header, parse_read
from fastkv._core.redis.context cimport AFTER_BLOCK, Context, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport format_integer, to_integer, wrong_arity
from fastkv._core.redis.encoding.reply cimport Reply
from fastkv._core.redis.encoding.slices cimport borrow, is_option
from fastkv._core.state.changes.key_events cimport (
    EVENT_XGROUP_CREATE, EVENT_XGROUP_DELCONSUMER, EVENT_XGROUP_DESTROY, EVENT_XGROUP_SETID,
)

from fastkv._core.redis.declarations.command_spec import HELP_FLAGS, Spec, Subcommands
from fastkv._core.redis.errors import NO_SUCH_KEY, SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ONE_KEY, SECOND_ARGUMENT, StreamKeys

cdef enum:
    DEFAULT_CLAIM_COUNT = 100
    ATTEMPTS_PER_CLAIM = 10         # XAUTOCLAIM examines this many pending entries for each that it may return
    DEFAULT_INFO_COUNT = 10

# The arity and the usage of each subcommand.
cdef dict XGROUP = {
    b"create": (-5, b"CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]"),
    b"createconsumer": (5, b"CREATECONSUMER <key> <group> <consumer>"),
    b"delconsumer": (5, b"DELCONSUMER <key> <group> <consumer>"),
    b"destroy": (4, b"DESTROY <key> <group>"),
    b"setid": (-5, b"SETID <key> <group> <id|$> [ENTRIESREAD <count>]"),
    b"help": (2, b"HELP"),
}
cdef dict XINFO = {
    b"consumers": (4, b"CONSUMERS <key> <group>"),
    b"groups": (3, b"GROUPS <key>"),
    b"stream": (-3, b"STREAM <key> [FULL [COUNT <count>]]"),
    b"help": (2, b"HELP"),
}
ARITIES = {b"xgroup|" + name: arity for name, (arity, _) in XGROUP.items()}
ARITIES |= {b"xinfo|" + name: arity for name, (arity, _) in XINFO.items()}


cdef bytes find_subcommand(dict subcommands, Arguments arguments):
    """Return the name of the subcommand in lower case, after checking its number of arguments."""
    cdef bytes name = arguments[1][:128].lower()
    cdef int arity
    if name not in subcommands:
        raise ReplyError(b"ERR unknown subcommand '%b'. Try %b HELP." % (arguments[1][:128], arguments[0].upper()))
    arity = subcommands[name][0]
    if arguments.count != arity if arity > 0 else arguments.count < -arity:
        raise wrong_arity(arguments[0] + b"|" + name)
    return name


cdef object invalid_options(Arguments arguments):
    return ReplyError(
        b"ERR unknown subcommand or wrong number of arguments for '%b'. Try %b HELP." % (
            arguments[1], arguments[0].upper()))


cdef int write_help(Reply reply, dict subcommands, bytes command) except -1:
    reply.array(1 + len(subcommands))
    reply.status(command + b" <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")
    for _, usage in subcommands.values():
        reply.status(usage)
    return 0


cdef Group require_group(Stream stream, bytes name):
    """Return the group that a subcommand names."""
    cdef Group group = stream.find_group(name)
    if group is None:
        raise ReplyError(
            b"NOGROUP No such consumer group '%b' for key name '%b'" % (name, key_bytes(stream.collection.key)))
    return group


cdef Group open_group(Context c, Arguments arguments):
    """Return the group of a command whose arguments start with a key and a group."""
    cdef Stream stream = open_stream(c, arguments.at(1))
    cdef Group group = None if stream is None else stream.find_group(arguments[2])
    if group is None:
        raise ReplyError(b"NOGROUP No such key '%b' or consumer group '%b'" % (arguments[1], arguments[2]))
    return group


cdef inline int save_changes(Stream stream) except -1:
    return stream.save() if stream.groups_changed else 0


cdef inline Py_ssize_t size(Span span) noexcept:
    return span.stop - span.start


cdef inline int64_t elapsed_ms(Context c, int64_t since_ms) noexcept:
    return max(c.workspace.unix_ms() - since_ms, 0)


cdef int finish_array(Reply reply, Py_ssize_t start, Py_ssize_t count) except -1:
    """Insert the header of an array whose elements begin at `start`."""
    cdef Py_ssize_t header = reply.length
    reply.array(count)
    return move_header(reply, start, header)


# -- XGROUP ------------------------------------------------------------------------------------------------------------

cdef int xgroup(Context c, Arguments arguments) except -1:
    cdef bytes action = find_subcommand(XGROUP, arguments)
    cdef int64_t entries_read = UNKNOWN
    cdef bint creates_stream = False
    cdef Py_ssize_t i = 5
    cdef Stream stream
    if action == b"help":
        return write_help(c.reply, XGROUP, b"XGROUP")
    while i < arguments.count:
        if action == b"create" and is_option(arguments.at(i), "mkstream"):
            creates_stream = True
        elif i + 1 < arguments.count and is_option(arguments.at(i), "entriesread"):
            i += 1
            entries_read = to_integer(arguments.at(i))
            if entries_read < UNKNOWN:
                raise ReplyError(b"ERR value for ENTRIESREAD must be positive or -1")
        else:
            raise invalid_options(arguments)
        i += 1
    stream = open_stream(c, arguments.at(2), creates_stream)
    if stream is None:
        raise ReplyError(
            b"ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the "
            b"MKSTREAM option to create an empty stream automatically.")
    if action == b"create":
        create_group(c, stream, arguments, entries_read)
    elif action == b"destroy":
        destroy_group(c, stream.find_group(arguments[3]))
    elif action == b"setid":
        set_group_id(c, require_group(stream, arguments[3]), arguments, entries_read)
    elif action == b"createconsumer":
        create_consumer(c, require_group(stream, arguments[3]), arguments[4])
    else:
        delete_consumer(c, require_group(stream, arguments[3]), arguments[4])
    return save_changes(stream)


cdef int create_group(Context c, Stream stream, Arguments arguments, int64_t entries_read) except -1:
    if arguments.count > 8:
        raise invalid_options(arguments)
    cdef bytes last_id = stream.last_id() if arguments[4] == b"$" else to_id(arguments[4])
    if stream.find_group(arguments[3]) is not None:
        raise ReplyError(b"BUSYGROUP Consumer Group name already exists")
    stream.create_group(arguments[3], last_id, entries_read)
    c.notify(stream.collection.key, EVENT_XGROUP_CREATE)
    return c.reply.ok()


cdef int destroy_group(Context c, Group group) except -1:
    if group is not None:
        group.destroy()
        c.notify(group.stream.collection.key, EVENT_XGROUP_DESTROY)
    return c.reply.integer(group is not None)


cdef int set_group_id(Context c, Group group, Arguments arguments, int64_t entries_read) except -1:
    if arguments.count > 7:
        raise invalid_options(arguments)
    group.last_id = group.stream.last_id() if arguments[4] == b"$" else to_id_or_extreme(arguments[4])
    group.entries_read = entries_read
    group.store()
    c.notify(group.stream.collection.key, EVENT_XGROUP_SETID)
    return c.reply.ok()


cdef int create_consumer(Context c, Group group, bytes name) except -1:
    if group.find_consumer(name) is not None:
        return c.reply.integer(0)
    group.touch_consumer(name)
    return c.reply.integer(1)


cdef int delete_consumer(Context c, Group group, bytes name) except -1:
    cdef Consumer consumer = group.find_consumer(name)
    if consumer is None:
        return c.reply.integer(0)
    c.notify(group.stream.collection.key, EVENT_XGROUP_DELCONSUMER)
    return c.reply.integer(group.delete_consumer(consumer))


# -- delivery ----------------------------------------------------------------------------------------------------------

cdef Group open_for_reading(Context c, ReadRequest request, Key key):
    cdef Stream stream = open_stream(c, key)
    cdef Group group = None if stream is None else stream.find_group(request.group)
    if group is None:
        raise ReplyError(
            b"NOGROUP No such key '%b' or consumer group '%b' in XREADGROUP with GROUP option"
            % (key_bytes(key), request.group))
    c.writable(key)                 # refuse now, not when an entry arrives
    return group


cdef int deliver_new(Context c, ReadRequest request, Group group) except -1:
    """Deliver the entries after the group's last ID."""
    cdef Span span = group.stream.span_after(group.last_id, request.count)
    cdef Py_ssize_t position
    cdef Consumer consumer
    cdef Pending pending
    cdef list item
    if request.is_retry and not size(span):     # otherwise each new entry would rewrite all waiting consumers
        return 0
    consumer = group.touch_consumer(request.consumer)
    if not size(span):
        return 0
    if not request.no_ack:
        group.mark_active(consumer)
    request.begin_stream(c.reply, group.stream.collection.key)
    c.reply.array(size(span))
    for position in range(span.start, span.stop):
        item = group.stream.entries.items(position, position + 1)
        write_entry(c.reply, item[0], item[1])
        group.advance(item[0])
        if not request.no_ack:
            pending = new_pending(item[0])
            pending.delivered_ms = c.workspace.unix_ms()
            group.assign(pending, consumer)
    return group.store()


cdef int deliver_again(Context c, ReadRequest request, Group group, bytes entry_id) except -1:
    """Deliver the consumer's pending entries after an ID."""
    cdef Consumer consumer = group.touch_consumer(request.consumer)
    cdef Span span = limit_span(group.pending_span(consumer, after(entry_id)), request.count)
    cdef Py_ssize_t position
    cdef Pending pending
    cdef bytes fields
    request.begin_stream(c.reply, group.stream.collection.key)
    c.reply.array(size(span))
    for position in range(span.start, span.stop):
        pending = group.pending_at(consumer, position)
        fields = group.stream.entries.get(pending.entry_id)
        write_entry(c.reply, pending.entry_id, fields)
        if fields is not None:
            pending.delivered_ms, pending.deliveries = c.workspace.unix_ms(), incremented(pending.deliveries)
            group.assign(pending, consumer)
    return 0


cdef inline int64_t incremented(int64_t count) noexcept:
    return <int64_t>(<uint64_t>count + 1)       # RETRYCOUNT can set the highest number


cdef int xreadgroup(Context c, Arguments arguments) except -1:
    cdef ReadRequest request = parse_read(c, arguments, True)
    cdef dict groups = {}           # by key, which may be repeated
    cdef Py_ssize_t i
    cdef bytes key, text, entry_id
    cdef Group group
    if request.group is None:
        raise ReplyError(b"ERR Missing GROUP option for XREADGROUP")
    for i in range(len(request.keys)):
        key, text = request.keys[i], request.ids[i]
        group = groups.get(key)
        if group is None:
            group = groups[key] = open_for_reading(c, request, borrow(key))
        if text in (b"$", b"+"):
            raise ReplyError(
                b"ERR The %b ID is meaningless in the context of XREADGROUP: you want to read the history of this "
                b"consumer by specifying a proper ID, or use the > ID to get new messages. The %b ID would just return "
                b"an empty result set." % (text, text))
        entry_id = MAX_ID if text == b">" else to_id(text)
        c.workspace.spend(6)
        if entry_id == MAX_ID:
            deliver_new(c, request, group)
        else:
            deliver_again(c, request, group, entry_id)
    for group in groups.values():
        save_changes(group.stream)
    return request.finish(c, 0)


cdef int xack(Context c, Arguments arguments) except -1:
    cdef Stream stream = open_stream(c, arguments.at(1))
    cdef Group group = None if stream is None else stream.find_group(arguments[2])
    cdef Py_ssize_t i, count = 0
    if group is not None:
        for i in range(3, arguments.count):
            c.workspace.spend(2)
            count += group.acknowledge(to_id(arguments[i]))
        save_changes(stream)
    return c.reply.integer(count)


# -- pending entries ---------------------------------------------------------------------------------------------------

cdef int summarize_pending(Context c, Group group) except -1:
    cdef Span span = group.pending_span(None)
    cdef Py_ssize_t position, start, count, listed = 0
    cdef Reply reply = c.reply
    cdef Consumer consumer
    reply.array(4)
    reply.integer(size(span))
    if not size(span):
        reply.null()
        reply.null()
        return reply.null_array()
    write_id(reply, group.pending.key_at(span.start))
    write_id(reply, group.pending.key_at(span.stop - 1))
    span, start = group.consumer_span(), reply.length
    for position in range(span.start, span.stop):
        consumer = group.consumer_at(position)
        count = size(group.pending_span(consumer))
        if count:
            reply.array(2)
            reply.bulk(consumer.name)
            reply.bulk(format_integer(count))
            listed += 1
    return finish_array(reply, start, listed)


cdef int xpending(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t position, at = 3, listed = 0, reply_start = c.reply.length
    cdef int64_t count, min_idle_ms = 0
    cdef Consumer consumer = None
    cdef bytes start, end
    cdef Pending pending
    cdef Group group
    cdef Span span
    if arguments.count == 3:
        return summarize_pending(c, open_group(c, arguments))
    if not 6 <= arguments.count <= 9:
        raise ReplyError(SYNTAX)
    if is_option(arguments.at(3), "idle"):
        min_idle_ms, at = to_integer(arguments.at(4)), 5
        if arguments.count < 8:
            raise ReplyError(SYNTAX)
    count = to_integer(arguments.at(at + 2))
    start = to_start(arguments[at])
    end = to_end(arguments[at + 1])
    group = open_group(c, arguments)
    if at + 3 < arguments.count:
        consumer = group.find_consumer(arguments[at + 3])
        if consumer is None:
            return c.reply.array(0)
    span = group.pending_span(consumer, start, end)
    for position in range(span.start, span.stop):
        if listed >= count:
            break
        pending = group.pending_at(consumer, position)
        if elapsed_ms(c, pending.delivered_ms) >= min_idle_ms:
            c.reply.array(4)
            write_id(c.reply, pending.entry_id)
            c.reply.bulk(pending.consumer_name)
            c.reply.integer(elapsed_ms(c, pending.delivered_ms))
            c.reply.integer(pending.deliveries)
            listed += 1
    return finish_array(c.reply, reply_start, listed)


cdef struct Claim:
    int64_t min_idle_ms
    int64_t delivered_ms
    int64_t deliveries              # negative to count this delivery
    bint force
    bint only_ids


cdef int transfer(Context c, Claim claim, Group group, Pending pending, Consumer consumer) except -1:
    """Give a pending entry, which is still in the stream, to a consumer, and write it."""
    pending.delivered_ms = claim.delivered_ms
    if claim.deliveries >= 0:
        pending.deliveries = claim.deliveries
    elif not claim.only_ids:
        pending.deliveries = incremented(pending.deliveries)
    group.assign(pending, consumer)
    if claim.only_ids:
        return write_id(c.reply, pending.entry_id)
    return write_entry(c.reply, pending.entry_id, group.stream.entries.get(pending.entry_id))


cdef bytes parse_claim(Context c, Arguments arguments, Py_ssize_t i, Claim* claim):
    """Parse the options of XCLAIM, which start at `i`, and return its LASTID."""
    cdef int64_t idle_ms, now_ms = c.workspace.unix_ms()
    cdef bytes last_id = MIN_ID
    cdef Key word
    cdef bint has_value
    while i < arguments.count:
        word, has_value = arguments.at(i), i + 1 < arguments.count
        i += 2
        if has_value and is_option(word, "idle"):
            idle_ms = to_integer(arguments.at(i - 1), b"ERR Invalid IDLE option argument for XCLAIM")
            claim.delivered_ms = now_ms - max(idle_ms, 0)
        elif has_value and is_option(word, "time"):
            claim.delivered_ms = to_integer(arguments.at(i - 1), b"ERR Invalid TIME option argument for XCLAIM")
        elif has_value and is_option(word, "retrycount"):
            claim.deliveries = to_integer(arguments.at(i - 1), b"ERR Invalid RETRYCOUNT option argument for XCLAIM")
        elif has_value and is_option(word, "lastid"):
            last_id = to_id(arguments[i - 1])
        elif is_option(word, "force"):
            claim.force, i = True, i - 1
        elif is_option(word, "justid"):
            claim.only_ids, i = True, i - 1
        else:
            raise ReplyError(b"ERR Unrecognized XCLAIM option '%b'" % key_bytes(word))
    if not 0 <= claim.delivered_ms <= now_ms:
        claim.delivered_ms = now_ms
    return last_id


cdef int xclaim(Context c, Arguments arguments) except -1:
    cdef Group group = open_group(c, arguments)
    cdef Claim claim = Claim(0, c.workspace.unix_ms(), -1, False, False)
    cdef Py_ssize_t i, claimed = 0, reply_start = c.reply.length
    cdef Consumer consumer
    cdef bytes entry_id, last_id
    cdef Pending pending
    cdef list ids = []
    claim.min_idle_ms = to_integer(arguments.at(4), b"ERR Invalid min-idle-time argument for XCLAIM")
    for i in range(5, arguments.count):
        c.workspace.spend(1)
        entry_id = try_id(arguments[i])
        if entry_id is None:
            break
        ids.append(entry_id)
    last_id = parse_claim(c, arguments, 5 + len(ids), &claim)
    if last_id > group.last_id:
        group.last_id = last_id
        group.store()
    consumer = group.touch_consumer(arguments[3])
    for entry_id in ids:
        c.workspace.spend(2)
        if group.stream.entries.find(entry_id) < 0:
            group.acknowledge(entry_id)
            continue
        pending = group.find_pending(entry_id)
        if pending is None and claim.force:
            pending = new_pending(entry_id)
        elif pending is None or elapsed_ms(c, pending.delivered_ms) < claim.min_idle_ms:
            continue
        transfer(c, claim, group, pending, consumer)
        claimed += 1
    if claimed:
        group.mark_active(consumer)
    save_changes(group.stream)
    return finish_array(c.reply, reply_start, claimed)


cdef int64_t parse_autoclaim(Arguments arguments, Claim* claim) except -1:
    """Parse the options of XAUTOCLAIM, and return its COUNT."""
    cdef int64_t count = DEFAULT_CLAIM_COUNT
    cdef Py_ssize_t i = 6
    while i < arguments.count:
        if i + 1 < arguments.count and is_option(arguments.at(i), "count"):
            i += 1
            count = to_integer(arguments.at(i), b"ERR COUNT must be > 0")
            if not 0 < count <= INT64_MAX // ID_BYTES:
                raise ReplyError(b"ERR COUNT must be > 0")
        elif is_option(arguments.at(i), "justid"):
            claim.only_ids = True
        else:
            raise ReplyError(SYNTAX)
        i += 1
    return count


cdef int xautoclaim(Context c, Arguments arguments) except -1:
    cdef Claim claim = Claim(0, c.workspace.unix_ms(), -1, False, False)
    claim.min_idle_ms = to_integer(arguments.at(4), b"ERR Invalid min-idle-time argument for XAUTOCLAIM")
    cdef bytes entry_id, start = to_start(arguments[5])
    cdef int64_t count = parse_autoclaim(arguments, &claim), attempts = count * ATTEMPTS_PER_CLAIM
    cdef Group group = open_group(c, arguments)
    cdef Span span = group.pending_span(None, start)
    cdef Py_ssize_t header, claimed = 0, reply_start = c.reply.length
    cdef Consumer consumer = group.touch_consumer(arguments[3])
    cdef Pending pending
    cdef list deleted = []
    while size(span) and attempts and claimed + len(deleted) < count:
        pending = group.pending_at(None, span.start)
        span.start, attempts = span.start + 1, attempts - 1
        if group.stream.entries.find(pending.entry_id) < 0:
            deleted.append(pending.entry_id)
        elif elapsed_ms(c, pending.delivered_ms) >= claim.min_idle_ms:
            transfer(c, claim, group, pending, consumer)
            claimed += 1
    if claimed:
        group.mark_active(consumer)
    header = c.reply.length
    c.reply.array(3)
    write_id(c.reply, group.pending.key_at(span.start) if size(span) else MIN_ID)
    c.reply.array(claimed)
    move_header(c.reply, reply_start, header)
    c.reply.array(len(deleted))
    for entry_id in deleted:
        group.acknowledge(entry_id)
        write_id(c.reply, entry_id)
    return save_changes(group.stream)


# -- XINFO -------------------------------------------------------------------------------------------------------------

cdef int write_integer_field(Reply reply, bytes name, int64_t number, bint is_known=True) except -1:
    reply.bulk(name)
    return reply.integer(number) if is_known else reply.null()


cdef int write_id_field(Reply reply, bytes name, bytes entry_id) except -1:
    reply.bulk(name)
    return write_id(reply, entry_id)


cdef int begin_named_map(Reply reply, Py_ssize_t pairs, bytes name) except -1:
    reply.map(pairs)
    reply.bulk(b"name")
    return reply.bulk(name)


cdef int write_progress(Reply reply, Group group) except -1:
    cdef int64_t lag = 0
    cdef bint has_lag = group.count_lag(&lag)
    write_id_field(reply, b"last-delivered-id", group.last_id)
    write_integer_field(reply, b"entries-read", group.entries_read, group.entries_read != UNKNOWN)
    return write_integer_field(reply, b"lag", lag, has_lag)


cdef int list_consumers(Context c, Group group) except -1:
    cdef Span span = group.consumer_span()
    cdef Py_ssize_t position
    cdef Consumer consumer
    c.reply.array(size(span))
    for position in range(span.start, span.stop):
        consumer = group.consumer_at(position)
        begin_named_map(c.reply, 4, consumer.name)
        write_integer_field(c.reply, b"pending", size(group.pending_span(consumer)))
        write_integer_field(c.reply, b"idle", elapsed_ms(c, consumer.seen_ms))
        write_integer_field(c.reply, b"inactive", -1 if consumer.active_ms < 0 else elapsed_ms(c, consumer.active_ms))
    return 0


cdef int list_groups(Reply reply, Stream stream) except -1:
    cdef Span span = stream.group_span()
    cdef Py_ssize_t position
    cdef Group group
    reply.array(size(span))
    for position in range(span.start, span.stop):
        group = stream.group_at(position)
        begin_named_map(reply, 6, group.name)
        write_integer_field(reply, b"consumers", size(group.consumer_span()))
        write_integer_field(reply, b"pending", size(group.pending_span(None)))
        write_progress(reply, group)
    return 0


cdef int write_pending_fields(Reply reply, Group group, Consumer consumer, int64_t count) except -1:
    """Write the number of pending entries of a consumer, or of the group for None, and the first `count` of them."""
    cdef Span span = group.pending_span(consumer)
    cdef Py_ssize_t position
    cdef Pending pending
    write_integer_field(reply, b"pel-count", size(span))
    span = limit_span(span, count)
    reply.bulk(b"pending")
    reply.array(size(span))
    for position in range(span.start, span.stop):
        pending = group.pending_at(consumer, position)
        reply.array(4 if consumer is None else 3)
        write_id(reply, pending.entry_id)
        if consumer is None:
            reply.bulk(pending.consumer_name)
        reply.integer(pending.delivered_ms)
        reply.integer(pending.deliveries)
    return 0


cdef int write_full_group(Reply reply, Group group, int64_t count) except -1:
    cdef Span span = group.consumer_span()
    cdef Py_ssize_t position
    cdef Consumer consumer
    begin_named_map(reply, 7, group.name)
    write_progress(reply, group)
    write_pending_fields(reply, group, None, count)
    reply.bulk(b"consumers")
    reply.array(size(span))
    for position in range(span.start, span.stop):
        consumer = group.consumer_at(position)
        begin_named_map(reply, 5, consumer.name)
        write_integer_field(reply, b"seen-time", consumer.seen_ms)
        write_integer_field(reply, b"active-time", consumer.active_ms)
        write_pending_fields(reply, group, consumer, count)
    return 0


cdef int write_entry_field(Reply reply, bytes name, Stream stream, Py_ssize_t position) except -1:
    reply.bulk(name)
    if not stream.entries.count:
        return reply.null()
    return write_entry(reply, stream.entries.key_at(position), stream.entries.value_at(position))


cdef int describe(Reply reply, Stream stream, Arguments arguments) except -1:
    cdef Py_ssize_t position, length = stream.entries.count, nodes = (length + NODE_ENTRIES - 1) // NODE_ENTRIES
    cdef Span groups = stream.group_span()
    cdef bint is_full = arguments.count > 3
    cdef int64_t count = -1
    if is_full and (arguments.count not in (4, 6) or not is_option(arguments.at(3), "full")):
        raise invalid_options(arguments)
    if arguments.count == 6:
        if not is_option(arguments.at(4), "count"):
            raise invalid_options(arguments)
        count = to_integer(arguments.at(5))
    if count < 0:
        count = DEFAULT_INFO_COUNT
    reply.map(9 if is_full else 10)
    write_integer_field(reply, b"length", length)
    write_integer_field(reply, b"radix-tree-keys", nodes)       # estimates, for clients that require these fields
    write_integer_field(reply, b"radix-tree-nodes", nodes + 1)
    write_id_field(reply, b"last-generated-id", stream.last_id())
    write_id_field(reply, b"max-deleted-entry-id", stream.max_deleted_id())
    write_integer_field(reply, b"entries-added", <int64_t>stream.entries_added)
    write_id_field(reply, b"recorded-first-entry-id", stream.first_id())
    if not is_full:
        write_integer_field(reply, b"groups", size(groups))
        write_entry_field(reply, b"first-entry", stream, 0)
        return write_entry_field(reply, b"last-entry", stream, length - 1)
    reply.bulk(b"entries")
    stream.write_entries(limit_span(Span(0, length), count))
    reply.bulk(b"groups")
    reply.array(size(groups))
    for position in range(groups.start, groups.stop):
        write_full_group(reply, stream.group_at(position), count)
    return 0


cdef int xinfo(Context c, Arguments arguments) except -1:
    cdef bytes subject = find_subcommand(XINFO, arguments)
    if subject == b"help":
        return write_help(c.reply, XINFO, b"XINFO")
    cdef Stream stream = open_stream(c, arguments.at(2))
    if stream is None:
        raise ReplyError(NO_SUCH_KEY)
    if subject == b"consumers":
        return list_consumers(c, require_group(stream, arguments[3]))
    return list_groups(c.reply, stream) if subject == b"groups" else describe(c.reply, stream, arguments)


cdef CommandGroup commands = CommandGroup("stream")
commands.add(
    xgroup, -2, WRITES | WRITE_ONLY,
    Subcommands(
        create=Spec(SECOND_ARGUMENT, "RW insert", flags="denyoom"),
        createconsumer=Spec(SECOND_ARGUMENT, "RW insert", flags="denyoom"),
        delconsumer=Spec(SECOND_ARGUMENT, "RW delete", flags=""),
        destroy=Spec(SECOND_ARGUMENT, "RW delete", flags=""),
        setid=Spec(SECOND_ARGUMENT, "RW update", flags=""),
        help=Spec(flags=HELP_FLAGS),
    ),
    "XGROUP CREATE|SETID|DESTROY|CREATECONSUMER|DELCONSUMER key group [argument ...].")
commands.add(
    xreadgroup, -7, WRITES, Spec(StreamKeys(), "RO access", flags=""),
    "XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key ...] id [id ...].",
    timeout_at=AFTER_BLOCK)
commands.add(xack, -4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="fast"), "XACK key group id [id ...].")
commands.add(
    xpending, -3, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output"),
    "XPENDING key group [[IDLE milliseconds] start end count [consumer]].")
commands.add(
    xclaim, -6, WRITES, Spec(ONE_KEY, "RW update", flags="fast", tips="nondeterministic_output"),
    "XCLAIM key group consumer min-idle-time id [id ...] [IDLE milliseconds] [TIME unix-milliseconds] "
    "[RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id].")
commands.add(
    xautoclaim, -6, WRITES, Spec(ONE_KEY, "RW delete", flags="fast", tips="nondeterministic_output"),
    "XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID].")
commands.add(
    xinfo, -2, 0,
    Subcommands(
        consumers=Spec(SECOND_ARGUMENT, "RO access", flags="", tips="nondeterministic_output"),
        groups=Spec(SECOND_ARGUMENT, "RO access", flags=""),
        stream=Spec(SECOND_ARGUMENT, "RO access", flags=""),
        help=Spec(flags=HELP_FLAGS),
    ),
    "XINFO STREAM|GROUPS|CONSUMERS key [argument ...].")
