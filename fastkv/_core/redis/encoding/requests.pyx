"""The encoding of Redis requests for the engine, and of their outcomes. All numbers are little-endian.

A batch is a sequence of records, each starting with its kind:

    RECORD_CLIENT       u8 database | u8 RESP version | u8 ClientFlag | u64 client ID | u32 length | permissions |
                        if LABELLED: u8 length | label
    RECORD_TICKET       u64 holder | u64 ticket, for the next request only; see `leader/pop_copies.pyx`
    RECORD_COMMAND      list of arguments
    RECORD_TRANSACTION  list of watches | u32 number of commands | a list of arguments for each

A list is `u32 count`, and then each element with a u32 length. A watch is `u64 revision | u8 database | key`. The last
two kinds are *requests*, and each gets one reply: `u32 length | u8 Status | payload`.

| Status | Payload |
|---|---|
| OK | RESP; for a transaction, a list with the RESP of each command |
| KEPT (254) | the same; the cluster keeps a copy under the request's ticket |
| PRECONDITION_FAILED | none: a watched key has changed |
| PERMISSION_DENIED | the denial; see `context.DENIAL` |
| WOULD_BLOCK (30), SKIPPED (22) | none; see `Unexecuted` |
| any other | a RESP error; the request has changed nothing, unless it is a script that failed |

An *outcome* carries replies from the leader to the node that sent the batch, both in the log and in EXECUTE_REPLY:

    u64 origin | u64 batch ID | u32 index of the first request | u32 number of replies | u32 length | replies

An outcome without replies means that the batch's one command has blocked. It has `u64 timeout in ms` instead, and the
batch to send to the next leader.
"""

cimport cython
from libc.stdint cimport uint16_t, uint32_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport (
    Cursor, cursor_init, cursor_left, load_u32, load_u64, read_span, read_u32, read_u8, store_u32, store_u64,
)
from fastkv._core.frontend.replies cimport Sink, Waiter, Waiters
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.context cimport Command, NAMES_SCRIPT

from fastkv._core.frontend.denials import key_denied, range_denied, redis_command_denied
from fastkv._core.redis.context import DENIAL

cdef enum:
    CLIENT_BYTES = 15
    SHA_BYTES = 40
    WATCH_HEADER_BYTES = 9
    WOULD_BLOCK_BYTE = 30           # outside replies, these two numbers are TIMEOUT and OVERLOADED
    SKIPPED_BYTE = 22


cdef class Member:
    """A source of requests."""

    cdef int add_to(self, CommandBatch batch) except -1:
        raise NotImplementedError(type(self).__name__)


@cython.final
cdef class Watches(WriteBuffer):
    """An encoded list of watches without its count, which can be built in steps."""

    cdef uint32_t count

    def __init__(self, watches=()):
        for db, key, revision in watches:
            self.add(db, key, revision)

    def add(self, uint8_t db, bytes key not None, uint64_t revision):
        """Add a key that must be unchanged since a revision."""
        self.put_u32(WATCH_HEADER_BYTES + len(key))
        self.put_u64(revision)
        self.put_u8(db)
        self.put(key, len(key))
        self.count += 1


@cython.final
cdef class CommandBatch:
    """Requests that travel and are executed together, with a waiter for each."""

    def __cinit__(self):
        self.requests, self.waiters, self.scripts, self.members = WriteBuffer(), Waiters(), set(), []

    def __len__(self):
        return self.waiters.count

    @property
    def data(self):
        """The encoded requests."""
        return bytes(self.requests)

    @property
    def nbytes(self):
        """About the size of the requests, including those of the members."""
        return self.requests.length + (self.member_bytes if self.members else 0)

    cdef int begin(
        self, Sink sink, uint64_t request_id, bytes label, const Client* client, uint32_t received_us,
    ) except -1:
        cdef bytes grants
        cdef uint8_t* at
        if sink is not self.sink or client.db != self.client.db or client.protocol != self.client.protocol or (
                client.client_id != self.client.client_id):
            self.sink, self.client = sink, client[0]
            self.is_tracked |= client.flags & TRACKED != 0
            grants = b"" if sink.grants is None else sink.grants.encoded
            at = self.requests.extend(1 + CLIENT_BYTES)
            at[0], at[1], at[2], at[3] = RECORD_CLIENT, client.db, client.protocol, client.flags & ~<int>LABELLED
            at[3] |= <int>LABELLED if label else 0
            store_u64(at + 4, client.client_id)
            store_u32(at + 12, len(grants))
            self.requests.put(grants, len(grants))
            if label:
                self.requests.put_u8(min(len(label), 255))
                self.requests.put(label, min(len(label), 255))
        return self.waiters.add(sink, request_id, 0, received_us)

    cpdef int close(self) except -1:
        """Add the requests of the members."""
        cdef Member member
        cdef Py_ssize_t length = self.requests.length
        self.requests.extend(self.member_bytes)     # about as much as they add, so that it grows only once
        self.requests.length = length
        for member in self.members:
            member.add_to(self)
        self.members.clear()
        return 0

    def split(self, bytes data=None):
        """Return a batch for each request, with its user's current permissions. `data` replaces the requests."""
        cdef Client client = Client(0, NULL, 0, 0, 0, 0, NULL)
        cdef bint new_client = False
        cdef list parts = []
        cdef const uint8_t* start
        cdef CommandBatch part
        cdef Waiter waiter
        cdef Cursor cursor
        data = data or self.data
        cursor_init(&cursor, data, len(data))
        for waiter in self.waiters.items[:self.waiters.count]:
            part, kind = CommandBatch(), read_kind(&cursor, &client, &new_client)
            start = (cursor.at if client.ticket == NULL else client.ticket) - 1
            skip_request(&cursor, kind)
            part.begin(<Sink>waiter.sink, waiter.request_id, label_of(&client), &client, waiter.received_us)
            part.requests.put(start, cursor.at - start)
            part.scripts = self.scripts
            parts.append(part)
        return parts

    def fail(self, uint16_t status, bytes text not None, Py_ssize_t start=0):
        """Reply to the requests from `start` on with an error."""
        cdef Waiter waiter
        for waiter in self.waiters.items[max(0, start):self.waiters.count]:
            (<Sink>waiter.sink).reply(waiter.request_id, waiter.opcode, status, 0, text, waiter.received_us)

    def add(
        self, Sink sink not None, uint64_t request_id, list commands not None, *, uint8_t db=0, uint8_t protocol=2,
        uint8_t flags=0, uint64_t client_id=0, bytes label=None, watches=None, tuple ticket=None,
    ):
        """Add a request from Python: one command, or a transaction if `watches` is given.

        Each command is a list of bytes. `watches` is a `Watches`, or has the arguments of its `add` for each key.
        `ticket` has the fields of a RECORD_TICKET.
        """
        cdef list arguments
        cdef Command command
        cdef Watches encoded
        cdef Client client = Client(client_id, NULL, 0, db, protocol, flags, NULL)
        self.sink = None
        self.begin(sink, request_id, label, &client, sink.stats.counts.now_us)
        self.sink = None
        if ticket is not None:
            write_ticket(self.requests, ticket[0], ticket[1])
        self.requests.put_u8(RECORD_COMMAND if watches is None else RECORD_TRANSACTION)
        if watches is not None:
            encoded = watches if isinstance(watches, Watches) else Watches(watches)
            self.requests.put_u32(encoded.count)
            if encoded.count:
                self.requests.put(encoded.data, encoded.length)
            self.requests.put_u32(len(commands))
        for arguments in commands:
            write_arguments(self.requests, arguments)
            command = find_command(arguments[0], len(arguments[0]))
            if command is not None and command.traits & NAMES_SCRIPT and len(arguments) > 1:
                self.scripts.add(arguments[1][:SHA_BYTES].lower())

    def deliver(self, bytes replies not None, Py_ssize_t start, Py_ssize_t count):
        """Send replies to the waiters from `start` on. Raises ValueError if they do not fit."""
        cdef const uint8_t* reply
        cdef Cursor cursor
        cdef Py_ssize_t index
        if start < 0 or start + count > self.waiters.count:
            raise ValueError(f"{count} replies starting at {start} do not fit {self.waiters.count} requests")
        self.waiters.update_clock()
        cursor_init(&cursor, replies, len(replies))
        for index in range(start, start + count):
            reply = read_bytes(&cursor, REPLY_HEADER_BYTES)
            read_bytes(&cursor, load_u32(reply))
            deliver_reply(self.waiters, index, reply)


cdef uint8_t encode_status(uint16_t status) except? 0xFF:
    invariant(status != WOULD_BLOCK_BYTE and status != SKIPPED_BYTE, "a command has failed with a reserved status")
    return WOULD_BLOCK_BYTE if status == WOULD_BLOCK else SKIPPED_BYTE if status == SKIPPED else status


cdef inline uint16_t decode_status(uint8_t byte) noexcept:
    if byte == WOULD_BLOCK_BYTE:
        return WOULD_BLOCK
    return SKIPPED if byte == SKIPPED_BYTE else <uint16_t>byte


cdef const uint8_t* deliver_reply(Waiters waiters, Py_ssize_t index, const uint8_t* reply) except NULL:
    cdef Waiter* waiter = &waiters.items[index]
    cdef const uint8_t* body = reply + REPLY_HEADER_BYTES
    cdef Py_ssize_t nbytes = load_u32(reply)
    cdef uint16_t status = decode_status(reply[4])
    cdef uint8_t flags = 0 if status in (WOULD_BLOCK, SKIPPED, Status.PRECONDITION_FAILED) else ENCODED_REPLY
    cdef bytes text
    if status == KEPT:
        status, flags = Status.OK, ENCODED_REPLY | KEPT_REPLY
    elif status == Status.PERMISSION_DENIED:
        text = describe_denial((<Sink>waiter.sink).caller, (<const char*>body)[:nbytes])
        body, nbytes, flags = text, len(text), 0
    (<Sink>waiter.sink).write_reply(
        waiter.request_id, waiter.opcode, status, flags, waiter.received_us, NULL, 0, body, nbytes)
    return reply + REPLY_HEADER_BYTES + load_u32(reply)


cdef bytes describe_denial(caller, bytes denial):
    if len(denial) < DENIAL.size:
        raise ValueError(f"a denial of {len(denial)} bytes is truncated")
    access, db, is_range, key_len = DENIAL.unpack_from(denial)
    start, end = denial[DENIAL.size:DENIAL.size + key_len], denial[DENIAL.size + key_len:]
    if not access:
        return redis_command_denied(caller.name, start)
    return range_denied(caller, access, start, end, db=db) if is_range else key_denied(caller, access, start, db=db)


# -- requests ----------------------------------------------------------------------------------------------------------


cdef int write_ticket(WriteBuffer out, uint64_t holder, uint64_t ticket) except -1:
    cdef uint8_t* at = out.extend(1 + TICKET_BYTES)
    at[0] = RECORD_TICKET
    store_u64(at + 1, holder)
    store_u64(at + 9, ticket)
    return 0


cdef int write_borrowed(WriteBuffer out, Arguments arguments) except -1:
    cdef Py_ssize_t nbytes = 4
    cdef Key* first = <Key*>arguments.slices.data
    cdef Key argument
    for argument in first[:arguments.count]:
        nbytes += 4 + argument.nbytes
    cdef uint8_t* at = out.extend(nbytes)
    store_u32(at, <uint32_t>arguments.count)
    for argument in first[:arguments.count]:
        store_u32(at + 4, <uint32_t>argument.nbytes)
        memcpy(at + 8, argument.at, argument.nbytes)
        at += 4 + argument.nbytes
    return 0


cdef int write_arguments(WriteBuffer out, list arguments) except -1:
    cdef bytes argument
    out.put_u32(len(arguments))
    for argument in arguments:
        out.put_u32(len(argument))
        out.put(argument, len(argument))
    return 0


cdef int raise_truncated() except -1:
    raise ValueError("invalid Redis requests or outcomes: they are truncated")


cdef inline const uint8_t* read_bytes(Cursor* cursor, size_t nbytes) except NULL:
    cdef const uint8_t* at = NULL
    if read_span(cursor, nbytes, &at) < 0:
        raise_truncated()
    return at


cdef uint32_t read_count(Cursor* cursor) except? 0:
    return load_u32(read_bytes(cursor, 4))


cdef inline int read_argument(Cursor* cursor, Key* argument) except -1:
    cdef uint32_t nbytes = 0
    if read_u32(cursor, &nbytes) < 0 or read_span(cursor, nbytes, &argument.at) < 0:
        return raise_truncated()
    argument.nbytes = nbytes
    return 0


cdef list read_arguments(Cursor* cursor):
    cdef uint32_t i, count = read_count(cursor)
    cdef Key argument
    if count > cursor_left(cursor):
        raise ValueError(f"invalid Redis requests or outcomes: {count} elements do not fit")
    cdef list arguments = [None] * count
    for i in range(count):
        read_argument(cursor, &argument)
        arguments[i] = key_bytes(argument)
    return arguments


cdef int borrow_arguments(Cursor* cursor, Arguments arguments) except -1:
    cdef uint32_t _, count = read_count(cursor)
    cdef Key argument
    arguments.clear()
    for _ in range(count):
        read_argument(cursor, &argument)
        arguments.add(argument)
    return 0


cdef uint32_t skip_arguments(Cursor* cursor) except? 0:
    cdef uint32_t _, count = read_count(cursor)
    cdef Key argument
    for _ in range(count):
        read_argument(cursor, &argument)
    return count


cdef int read_kind(Cursor* cursor, Client* client, bint* new_client) except -1:
    cdef uint8_t kind = 0
    cdef uint32_t nbytes
    cdef const uint8_t* at
    read_u8(cursor, &kind)
    if kind == RECORD_CLIENT:
        at = read_bytes(cursor, CLIENT_BYTES)
        nbytes = load_u32(at + 11)
        new_client[0] |= not client.client_id or client.client_id != load_u64(at + 3)
        client[0] = Client(load_u64(at + 3), read_bytes(cursor, nbytes), nbytes, at[0], at[1], at[2], NULL)
        if client.flags & LABELLED:
            read_bytes(cursor, read_bytes(cursor, 1)[0])
        read_u8(cursor, &kind)
    client.ticket = NULL
    if kind == RECORD_TICKET:
        client.ticket = read_bytes(cursor, TICKET_BYTES)
        read_u8(cursor, &kind)
    if kind != RECORD_COMMAND and kind != RECORD_TRANSACTION:
        raise ValueError(f"invalid Redis requests: unexpected record of kind {kind}")
    return kind


cdef bytes label_of(const Client* client):
    cdef const uint8_t* at = client.grants + client.grants_len
    return key_bytes(Key(at + 1, at[0])) if client.flags & LABELLED else b""


cdef int skip_request(Cursor* cursor, int kind) except -1:
    cdef uint32_t _, commands = 1
    if kind == RECORD_TRANSACTION:
        skip_arguments(cursor)
        commands = read_count(cursor)
    for _ in range(commands):
        if not skip_arguments(cursor):
            raise ValueError("invalid Redis requests: a command has no name")
    return 0


cdef const uint8_t* peek_argument(Cursor cursor, uint32_t* nbytes) noexcept:
    cdef uint32_t count = 0
    cdef const uint8_t* at = NULL
    if read_u32(&cursor, &count) < 0 or count < 2 or read_u32(&cursor, nbytes) < 0:
        return NULL
    if read_span(&cursor, nbytes[0], &at) < 0 or read_u32(&cursor, nbytes) < 0:
        return NULL
    return at if read_span(&cursor, nbytes[0], &at) == 0 else NULL


def count_requests(bytes data not None):
    """Return the number of requests in a batch. Raises ValueError if it is invalid."""
    cdef Cursor cursor
    cdef Client client = Client(0, NULL, 0, 0, 0, 0, NULL)
    cdef bint has_client = False
    cdef Py_ssize_t count = 0
    cursor_init(&cursor, data, len(data))
    while cursor_left(&cursor):
        skip_request(&cursor, read_kind(&cursor, &client, &has_client))
        if not has_client or client.protocol not in (2, 3):
            raise ValueError("invalid Redis requests: they do not name a valid client")
        if client.flags & MAY_BLOCK and (count or cursor_left(&cursor)):
            raise ValueError("invalid Redis requests: one that may block is not alone in its batch")
        count += 1
    return count


def tracked_commands(bytes data not None, Py_ssize_t start, Py_ssize_t stop):
    """Return (client ID, flags, database, commands) for the TRACKED requests of a batch, from `start` to `stop`."""
    cdef Cursor cursor
    cdef Client client = Client(0, NULL, 0, 0, 0, 0, NULL)
    cdef bint has_client = False
    cdef list found = []
    cursor_init(&cursor, data, len(data))
    for index in range(stop):
        kind, count = read_kind(&cursor, &client, &has_client), 1
        if index < start or not client.flags & TRACKED:
            skip_request(&cursor, kind)
            continue
        if kind == RECORD_TRANSACTION:
            skip_arguments(&cursor)
            count = read_count(&cursor)
        found.append((client.client_id, client.flags, client.db, [read_arguments(&cursor) for _ in range(count)]))
    return found


def decode_list(bytes data not None):
    """Return the elements of an encoded list, such as the replies of a transaction."""
    cdef Cursor cursor
    cursor_init(&cursor, data, len(data))
    return read_arguments(&cursor)


def encode_list(list elements not None):
    """Encode a list of bytes."""
    cdef WriteBuffer out = WriteBuffer()
    write_arguments(out, elements)
    return out.take()


# -- outcomes ----------------------------------------------------------------------------------------------------------


def split_outcomes(bytes outcomes not None, origins):
    """Return (origin, batch ID, first request, number of replies, payload) for each outcome of one of `origins`.

    Raises ValueError if they are truncated.
    """
    cdef Cursor cursor
    cdef const uint8_t* at
    cdef const uint8_t* payload
    cdef list found = []
    cursor_init(&cursor, outcomes, len(outcomes))
    while cursor_left(&cursor):
        at = read_bytes(&cursor, OUTCOME_HEADER_BYTES)
        payload = read_bytes(&cursor, load_u32(at + 24))
        origin = load_u64(at)
        if origin in origins:
            found.append(
                (origin, load_u64(at + 8), load_u32(at + 16), load_u32(at + 20),
                 (<const char*>payload)[:load_u32(at + 24)]))
    return found
