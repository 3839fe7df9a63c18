"""The batches that a node of another shard forwards (`service/cross_shard/`), and their replies.

Such a batch has the encoding of `requests.pyx`, but it comes from a client's connection, so nothing in it is trusted.
Its replies are what the sinks of the sender would get on this node, in the order in which they arise:

    u32 index of the request | u16 status | u8 flags | u32 length | body
"""

cimport cython
from libc.stdint cimport uint16_t, uint32_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport ENTRY_HEADER_BYTES, Kind, MAX_KEY_BYTES, PRIVATE_DB, Status
from fastkv._core.cursor cimport (
    Cursor, cursor_init, cursor_left, load_u16, load_u32, load_u64, read_span, store_u16, store_u32,
)
from fastkv._core.frontend.replies cimport Outbox, Sink, Waiter
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.redis.context cimport Command, NAMES_SCRIPT
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.encoding.requests cimport (
    CANCELLED, Client, CommandBatch, ENCODED_REPLY, MAY_BLOCK, NO_TOUCH, OUTCOME_HEADER_BYTES, RECORD_COMMAND, RESUMES,
    SKIPPED, SPANS_SHARDS, borrow_arguments, label_of, read_count, read_kind, skip_request, write_borrowed,
    write_ticket,
)
from fastkv._core.redis.encoding.slices cimport skip
from fastkv._core.state.effects cimport EFFECTS_HEADER_BYTES

from fastkv._core.redis.encoding.requests import count_requests
from fastkv._core.redis.leader import pop_copies

cdef enum:
    REPLY_HEADER_BYTES = 11
    SHA_BYTES = 40
    WATCH_HEADER_BYTES = 9

cdef tuple POP_COMMANDS = (pop_copies.RELEASE, pop_copies.RETURN, pop_copies.CANCEL)
cdef Arguments NOTHING = Arguments([b"ping"])
cdef Arguments UNSUPPORTED = Arguments([b"?"])


@cython.final
cdef class ReplyCollector(Sink):
    """The sink of one forwarded batch. It calls `on_complete` once the response should be sent.

    Above `limit_bytes`, the sender must ask again: it gets the replies so far, and further reads are SKIPPED.
    """

    cdef WriteBuffer replies
    cdef Py_ssize_t missing
    cdef Py_ssize_t limit_bytes
    cdef bint writes
    cdef public object on_complete
    cdef readonly uint16_t failure      # a status that is no reply, because the sender can do better; or OK

    def __init__(self, Outbox outbox not None, caller, Py_ssize_t limit_bytes, bint writes):
        Sink.__init__(self, outbox, caller)
        self.replies, self.limit_bytes, self.writes = WriteBuffer(), limit_bytes, writes

    def adopt(self, CommandBatch batch not None, bytes data not None, uint64_t holder, bint may_block, Py_ssize_t done):
        """Add forwarded requests to a batch, with the caller's permissions. Return the scripts that they name.

        Their pops are kept for `holder`, unless that is 0. The first `done` need no reply. Raises ValueError, and adds
        none, if they are invalid.
        """
        cdef Py_ssize_t index, count = count_requests(data)
        cdef Client client = Client(0, NULL, 0, 0, 0, 0, NULL)
        cdef Arguments arguments = Arguments()
        cdef set scripts = set()
        cdef Cursor cursor
        if done >= count or may_block and count > 1:
            raise ValueError(f"a batch of {count} requests cannot {'block' if may_block else f'have {done} replies'}")
        cursor_init(&cursor, data, len(data))
        for index in range(count):
            self.adopt_request(batch, index, &cursor, &client, arguments, scripts, holder, may_block)
        self.missing = count - done
        return scripts

    cdef int adopt_request(
        self, CommandBatch batch, Py_ssize_t index, Cursor* cursor, Client* sender, Arguments arguments, set scripts,
        uint64_t holder, bint may_block,
    ) except -1:
        cdef bint is_new = False
        cdef int kind = read_kind(cursor, sender, &is_new)
        cdef Cursor start = cursor[0]
        cdef Client client = sender[0]
        cdef uint32_t _, count
        client.flags = sender.flags & (RESUMES | NO_TOUCH | SPANS_SHARDS) | (<int>MAY_BLOCK if may_block else 0)
        borrow_arguments(cursor, arguments)     # the command, or the watches of a transaction
        if kind == RECORD_COMMAND and command_of(arguments) is None and key_bytes(arguments.at(0)) in POP_COMMANDS:
            return self.adopt_pop_command(batch, index, arguments, holder)
        cdef Key watch = Key(NULL, 0) if kind == RECORD_COMMAND else self.find_forbidden(arguments)
        if watch.nbytes:            # the transaction gets the error that WATCH would have got
            cursor[0] = start
            skip_request(cursor, kind)
            kind, client.db = RECORD_COMMAND, watch.at[8]
            arguments = Arguments([b"watch", key_bytes(skip(watch, WATCH_HEADER_BYTES))])
        if is_new:
            batch.sink = None
        batch.begin(self, index, label_of(sender) if is_new else None, &client, self.stats.counts.now_us)
        if holder and sender.ticket != NULL:
            write_ticket(batch.requests, holder, load_u64(sender.ticket + 8))
        batch.requests.put_u8(kind)
        if kind == RECORD_COMMAND:
            return write_public(batch.requests, arguments, scripts)
        count = read_count(cursor)
        batch.requests.put(start.at, cursor.at - start.at)
        for _ in range(count):
            borrow_arguments(cursor, arguments)
            write_public(batch.requests, arguments, scripts)
        return 0

    cdef Key find_forbidden(self, Arguments watches) except *:
        """Return a watch of a key that the caller could not read, or an empty one."""
        cdef Py_ssize_t i
        cdef Key watch, key
        for i in range(watches.count):
            watch = watches.at(i)
            if watch.nbytes > WATCH_HEADER_BYTES:
                key = skip(watch, WATCH_HEADER_BYTES)
                if key.nbytes > MAX_KEY_BYTES or watch.at[8] == PRIVATE_DB or (
                        self.grants is not None and not self.grants.reads.has_key(watch.at[8], key)):
                    return watch
        return Key(NULL, 0)

    cdef int adopt_pop_command(self, CommandBatch batch, Py_ssize_t index, Arguments given, uint64_t holder) except -1:
        """Add a command on the sender's own copies. The user may have lost the permission for their keys since."""
        cdef Client client = Client(0, NULL, 0, 0, 2, 0, NULL)
        cdef Arguments arguments = NOTHING
        cdef bint may_pop = self.grants is None or self.grants.writes.has_keys
        if holder and may_pop and given.count == 3 and given.at(2).nbytes <= pop_copies.MAX_TICKET_BYTES:
            arguments = Arguments([given[0], (<object>holder).to_bytes(8, "little"), given[2]])
        grants, self.grants, batch.sink = self.grants, None, None
        try:
            batch.begin(self, index, None, &client, self.stats.counts.now_us)
        finally:
            self.grants, batch.sink = grants, None
        batch.requests.put_u8(RECORD_COMMAND)
        return write_borrowed(batch.requests, arguments)

    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        cdef uint8_t* at
        self.missing -= 1
        if not flags & ENCODED_REPLY and status in (
                CANCELLED, Status.OUTCOME_UNKNOWN, Status.NO_LEADER, Status.NOT_LEADER, Status.SHUTTING_DOWN,
                Status.TIMEOUT, Status.CORRUPT_STATE):
            self.failure = status
        else:
            if not self.writes and self.replies.length > self.limit_bytes:
                status, flags, body_bytes = SKIPPED, 0, 0
            at = self.replies.extend(REPLY_HEADER_BYTES)
            store_u32(at, <uint32_t>request_id)
            store_u16(at + 4, status)
            at[6] = flags
            store_u32(at + 7, <uint32_t>body_bytes)
            self.replies.put(body, body_bytes)
        return self.mark_dirty() if not self.missing or self.writes and self.replies.length > self.limit_bytes else 0

    cdef int flush(self) except -1:
        if self.on_complete is not None:
            self.on_complete()
        return 0

    def take(self):
        """Return the encoded replies."""
        return self.replies.take()


cdef inline Command command_of(Arguments arguments):
    cdef Command command = find_command(arguments.at(0).at, arguments.at(0).nbytes)
    return command if command is not None and command.accepts(arguments.count) else None


cdef int write_public(WriteBuffer out, Arguments arguments, set scripts) except -1:
    """Copy a command, unless the engine could take it for one of those that only its own nodes may send."""
    cdef Command command = command_of(arguments)
    if command is not None and command.traits & NAMES_SCRIPT:
        scripts.add(arguments[1][:SHA_BYTES].lower())
    return write_borrowed(out, UNSUPPORTED if command is None else arguments)


def deliver_replies(CommandBatch batch not None, bytes replies not None):
    """Pass the replies to a forwarded batch to its waiters, and count them. Raises ValueError if they are invalid."""
    cdef const uint8_t* at = NULL
    cdef const uint8_t* body = NULL
    cdef Py_ssize_t count = 0
    cdef Waiter waiter
    cdef Cursor cursor
    cursor_init(&cursor, replies, len(replies))
    batch.waiters.update_clock()
    while cursor_left(&cursor):
        if read_span(&cursor, REPLY_HEADER_BYTES, &at) < 0 or read_span(&cursor, load_u32(at + 7), &body) < 0 or (
                load_u32(at) >= batch.waiters.count):
            raise ValueError(f"reply {count} to a forwarded batch is truncated, or has no request")
        waiter = batch.waiters.items[load_u32(at)]
        (<Sink>waiter.sink).write_reply(
            waiter.request_id, waiter.opcode, load_u16(at + 4), at[6], waiter.received_us, NULL, 0, body,
            load_u32(at + 7))
        count += 1
    return count


def find_outcomes(EntryBatch entries not None, uint64_t origin, uint64_t batch_id):
    """Return the encoded outcomes of one batch that applied entries have."""
    cdef const uint8_t* entry = entries.data
    cdef const uint8_t* end = entry + len(entries.data)
    cdef const uint8_t* at
    cdef Py_ssize_t nbytes
    cdef list found = []
    while entry < end:
        at = entry + ENTRY_HEADER_BYTES
        is_effects, entry = entry[4] == Kind.ENTRY_EFFECTS, at + load_u32(entry)
        if not is_effects or entry - at < EFFECTS_HEADER_BYTES:
            continue
        at += <Py_ssize_t>EFFECTS_HEADER_BYTES + load_u32(at + 16)
        while entry - at >= OUTCOME_HEADER_BYTES:
            nbytes = min(<Py_ssize_t>OUTCOME_HEADER_BYTES + load_u32(at + 24), entry - at)
            if load_u64(at) == origin and load_u64(at + 8) == batch_id:
                found.append(key_bytes(Key(at, nbytes)))
            at += nbytes
    return found
