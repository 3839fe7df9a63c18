"""A Redis client's connection. Its commands appear to execute strictly in order.

Commands on keys go directly into the engine's batches (`command_ingress.pyx`), without a Python object per command.
This is the *fast path*. The remaining commands are passed to the owner one at a time, as Python calls. A cluster that
cannot log effects yet takes the simplest writes as ordinary log entries (`redis_fast_path.pyx`).

Clients pipeline `SET x`, `GET x` and expect the new value. A node's batches are not ordered among each other, but the
commands within a batch are. So all in-flight fast-path commands of a connection belong to one batch, and the next
command waits in the receive buffer until they are answered. A read that follows a write joins the write's batch.

Many clients send a whole pipeline before they read, and resend it if sending blocks. So the connection keeps receiving
while commands wait, up to `pipeline_limit_bytes`. If the client still reads nothing then, the connection *rejects* its
backlog: it only counts the commands, and replies with an error for each once the client reads (docs/adr/0047).
A shutdown rejects the rest of a pipeline in the same way, and waits until the client has sent all of it.

A connection that uses stale reads still reads its own writes. A follower may answer a write before applying it, so
reads after a write are linearizable until one of them is answered.

`api/redis/errors.py` explains how clients are kept from retrying a write automatically.
"""

from asyncio import get_running_loop

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport DATABASE_MIN_VERSION, EFFECTS_MIN_VERSION, Opcode, Status
from fastkv._core.frontend.command_ingress cimport CommandIngress
from fastkv._core.frontend.rate_limit cimport RateLimiter
from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.redis_fast_path cimport FastCommand, encode_mset, parse_fast_command, write_fast_reply
from fastkv._core.frontend.recv_buffer cimport READ_BYTES
from fastkv._core.frontend.replies cimport Outbox
from fastkv._core.frontend.resp cimport RequestReader
from fastkv._core.frontend.base_connection cimport BaseConnection
from fastkv._core.frontend.request_metrics cimport record_reply, read_clock
from fastkv._core.operations cimport operation_by_opcode
from fastkv._core.redis.command_table cimport find_command
from fastkv._core.redis.context cimport BLOCKS, Command, NAMES_SCRIPT, NESTED, NO_SCRIPT, WRITES, WRITE_ONLY
from fastkv._core.redis.requests cimport Client, CommandBatch, ENCODED_REPLY

from fastkv._core.frontend.rate_limit import RATE_LIMITED_MESSAGE as _RATE_LIMITED_MESSAGE
from fastkv._core.frontend.resp import RespProtocolError
from fastkv._core.redis.kept_pops import LIST_POPS

cdef extern from "<sys/socket.h>" nogil:
    ssize_t c_recv "recv"(int fd, void* data, size_t nbytes, int flags)
    int MSG_DONTWAIT
    int MSG_PEEK

# During a shutdown, a pipeline is considered complete after this long without substantial input.
QUIET_S = 0.25

cdef enum:
    MAX_WRITE_BYTES = 1 << 18       # in flight per connection; a longer pipeline waits instead of being rejected
    MAX_IN_FLIGHT = 1 << 12         # commands without a reply
    FIRST_BATCH_COMMANDS = 8        # at least, while the size of the replies is unknown
    SLICE_BYTES = 1 << 18           # backlog bytes handled before other connections are served
    SLICE_COMMANDS = 1000           # the same for the owner's commands; one iteration can read many slices of bytes
    LONG_REPLY_BYTES = 1 << 20      # longer replies are not copied into `out`
    CLIENT_BUFFER_BYTES = 4096      # clients split a pipeline only next to a write of at least this size
    SEGMENT_BYTES = 512             # TCP splits a write only after this many bytes

# How long LOADING is held back, in case the rest of a pipeline follows.
cdef double HOLD_S = 0.05
cdef tuple TRANSACTION_COMMANDS = (b"watch", b"multi", b"exec", b"discard", b"reset")
cdef bytes PIPELINE_TOO_LONG = b"-NOTDONE pipeline exceeds limits.pipeline_bytes; send it in parts\r\n"
cdef bytes SHUTTING_DOWN = b"-NOTDONE the node is shutting down; try another node\r\n"


cdef class RedisConnection(BaseConnection):
    """A Redis client's connection. Everything off the fast path is passed to `owner`:

    * `connection_made(connection)`, `connection_lost(connection)`;
    * `command(connection, arguments)`: the owner returns the reply, or None and calls `finish_command` later;
    * `command(connection, arguments, status)`: the same for a command that exceeds a limit, which the owner rejects;
    * `rejected(connection, name)`: commands were rejected; `name` is the last of TRANSACTION_COMMANDS among them;
      if one of them was SELECT, a call with that name comes first;
    * `input_closed(connection)`: the client has stopped sending while the owner is executing a command;
    * `encode_error(status, text)`: the owner returns the encoded error reply;
    * `protocol_error(connection, text)`: the input is invalid; the owner returns the last bytes to send.
    """

    cdef RequestReader reader
    cdef Ingress ingress
    cdef CommandIngress commands
    cdef public uint64_t client_id      # identifies the connection to the leader
    cdef object owner
    cdef bint busy                      # the owner is executing a command
    cdef bint closing                   # no more commands are dispatched
    cdef bint draining                  # the connection is closed once the backlog is rejected
    cdef bint awaiting_quiet            # draining, and the client may still be sending its pipeline
    cdef int owner_commands             # that the owner has executed since the last yield
    cdef bint yielded                   # a slice was used up, and `_resume` is scheduled
    cdef bint holding                   # a LOADING reply is held back, and `_release` is scheduled
    cdef bint eof                       # the client has shut down its sending side
    cdef bint fast_path                 # fast-path commands bypass the owner
    cdef bint stale                     # reads may be served from this node's local state
    cdef public bint wrote              # the client made a write that this node may not have applied yet
    cdef public bint used_db            # the client has selected a database or accessed a key
    cdef public bint ran_script         # since the last PUBLISH; see `Session.order_publish`
    cdef public bint published          # since the last script, so the next one goes to the owner
    cdef public bint keeps_pops         # list pops go to the owner, which follows their delivery
    cdef public object on_input         # None, or called when further commands may have been received
    cdef uint8_t db                     # the selected database
    cdef bint pipelined                 # the client has sent several commands without waiting for a reply
    cdef Py_ssize_t burst_bytes         # received since the connection was last idle
    cdef readonly uint32_t received_us  # when the last input arrived
    cdef Py_ssize_t stall_bytes         # the backlog at the last `on_stall`
    cdef Py_ssize_t pipeline_limit_bytes
    cdef bytes rejection                # the reply to each command while the backlog is rejected; otherwise None
    cdef uint64_t rejected              # how many such replies are still to be sent
    cdef bytes rejected_name            # see `owner.rejected`
    cdef bint rejected_select           # likewise
    cdef uint8_t protocol               # RESP version: 2 or 3
    cdef object batch                   # the ingress batch that holds the in-flight fast-path commands
    cdef Py_ssize_t batch_bytes         # their size
    cdef Py_ssize_t expected_bytes      # the estimated size of their replies
    cdef bint batch_reads               # whether they are reads
    cdef int batch_ticks                # how often `tick` has found them unanswered
    cdef Py_ssize_t value_bytes         # estimated size of the next reply, from recent ones
    cdef uint64_t dispatched            # number of commands dispatched
    cdef uint64_t replied               # how many of them have their replies in `out`, or sent
    cdef dict out_of_order              # replies that wait for earlier ones, by command number
    cdef Py_ssize_t out_of_order_bytes  # their total length

    def __init__(
        self, Outbox outbox not None, Ingress ingress not None, owner, *, CommandIngress commands not None,
        Py_ssize_t request_limit_bytes, Py_ssize_t output_limit_bytes, Py_ssize_t pipeline_limit_bytes=64 << 20,
    ):
        BaseConnection.__init__(self, outbox, output_limit_bytes)
        self.reader = RequestReader(request_limit_bytes)
        self.ingress, self.commands = ingress, commands
        self.owner = owner
        self.pipeline_limit_bytes = pipeline_limit_bytes
        self.busy = self.closing = self.eof = self.fast_path = self.stale = self.wrote = False
        self.protocol = 2
        self.dispatched = self.replied = 0
        self.out_of_order = {}
        self.batch, self.batch_bytes = None, 0
        self.value_bytes = min(ingress.value_limit_bytes // 4, output_limit_bytes // FIRST_BATCH_COMMANDS)

    @property
    def oversized_bytes(self):
        """The size at which the latest oversized request exceeded a limit."""
        return self.reader.oversized_bytes

    # -- asyncio callbacks ---------------------------------------------------------------------------------------------

    def connection_made(self, transport):
        self.open(transport)
        self.owner.connection_made(self)

    def _input_bytes(self):
        return self.reader.end - self.reader.start

    def connection_lost(self, exc):
        self.closing, self.batch = True, None       # the batch's waiters refer to this connection
        self.forget_transport()
        self.owner.connection_lost(self)

    def get_buffer(self, Py_ssize_t sizehint):
        return self.reader.get_buffer(sizehint)

    def buffer_updated(self, Py_ssize_t nbytes):
        if self.replied != self.dispatched or self.has_backlog():
            self.pipelined = True
        elif self.reader.end == 0 and not self.reader.expected_count:
            self.pipelined = self.is_long_burst()
            self.burst_bytes = 0
        self.burst_bytes += nbytes
        self.reader.received(nbytes)
        self.process_commands()
        self.received_us = self.stats.counts.now_us

    cdef bint is_long_burst(self) noexcept:
        """Return whether the latest input is long enough to be only the first part of a pipeline."""
        return self.burst_bytes >= (SEGMENT_BYTES if self.pipelined else CLIENT_BUFFER_BYTES)

    def eof_received(self):
        """Stay open while replies are pending: a client such as `printf … | nc` half-closes and then reads them."""
        self.eof = True
        if self.busy:
            self.owner.input_closed(self)
        return self.direct and (self.replied != self.dispatched or self.has_backlog())

    def pause_writing(self):
        """Stop dispatching commands, because the client is not reading its replies."""
        self.output_full = True

    def resume_writing(self):
        self.output_full = False
        self.process_commands()

    cdef bint on_stall(self) except -1:
        cdef Py_ssize_t backlog_bytes = self.reader.end - self.reader.start
        cdef bint sending = backlog_bytes >= self.stall_bytes + READ_BYTES
        self.stall_bytes = backlog_bytes
        if self.rejection is not None:
            return True
        if self.is_backlog_full() and not self.reader.unauthenticated:
            self.rejection = PIPELINE_TOO_LONG
            self.process_commands()
        return not sending          # a client that is still sending its pipeline reads afterwards

    # -- requests ----------------------------------------------------------------------------------------------------

    def feed(self, const uint8_t[::1] data not None):
        """Process bytes that were received before the connection was identified as a Redis client."""
        cdef Py_ssize_t at = 0, part
        while at < data.shape[0] and not self.closing:
            room = self.reader.get_buffer()
            part = min(len(room), data.shape[0] - at)
            room[:part] = data[at:at + part]
            self.buffer_updated(part)
            at += part

    cdef int process_commands(self) except -1:
        """Dispatch the commands that can run now."""
        if not self.ingress.clock_read:      # once per loop iteration: its requests share one timestamp
            self.ingress.clock_read = True
            read_clock(&self.stats.counts)
        try:
            if self.rejection is not None and not self.closing:
                self.reject_backlog()
            if self.rejection is None:
                self.dispatch_backlog()
        except RespProtocolError as error:
            self.dispatched += 1
            self.queue_reply(self.dispatched - 1, self.owner.protocol_error(self, str(error)))
            self.closing = True
        if self.reader.end - self.reader.start <= READ_BYTES:
            self.reader.compact()
        if not self.eof:
            self.set_reading(not self.closing and not self.is_backlog_full())
        if self.replied == self.dispatched:
            self.send_and_maybe_close()
        elif self.on_input is not None:
            self.on_input()
        return 0

    cdef int dispatch_backlog(self) except -1:
        """Dispatch commands until one has to wait, or the slice is used up."""
        cdef Py_ssize_t left = SLICE_BYTES
        while not self.closing and self.has_next() and not (self.busy or self.output_full or self.yielded):
            if left <= 0 or self.owner_commands >= SLICE_COMMANDS:
                return self.yield_loop()
            left -= self.reader.parsed_bytes
            if not self.dispatch():
                break
        return 0

    cdef int reject_backlog(self) except -1:
        """Count and discard commands, and send their errors as the client reads. Stop rejecting when both are done."""
        cdef Py_ssize_t left = SLICE_BYTES, count
        while not self.yielded and self.has_next():
            if left <= 0:
                return self.yield_loop()
            left -= self.reader.parsed_bytes
            self.count_rejected()
            self.reader.advance()
        if self.yielded or self.output_full or self.awaiting_quiet or self.replied != self.dispatched:
            return 0
        count = min(self.rejected, <uint64_t>(SLICE_BYTES // len(self.rejection)))
        self.rejected -= count
        self.out.write(self.rejection * count)
        if self.rejected:
            return self.yield_loop()
        self.rejection, self.closing = None, self.draining
        if self.rejected_select:
            self.owner.rejected(self, b"select")
        self.owner.rejected(self, self.rejected_name or b"")
        self.rejected_name, self.rejected_select = None, False
        return 0

    cdef int count_rejected(self) except -1:
        """Count the next command as rejected, and remember it if it changes what later commands mean."""
        cdef bytes name = self.reader.oversized_name if self.reader.oversized else self.reader.argument(0)
        self.rejected += 1
        if 4 <= len(name) <= 7 and name.lower() in TRANSACTION_COMMANDS:
            self.rejected_name = name.lower()
        elif len(name) == 6 and name.lower() == b"select":
            self.rejected_select = True
        return 0

    cdef int yield_loop(self) except -1:
        """Continue in the next iteration of the event loop, so that a long backlog does not block it."""
        self.yielded = True
        get_running_loop().call_soon(self._resume)
        return 0

    def _resume(self):
        self.yielded, self.owner_commands = False, 0
        self.process_commands()

    cdef bint has_next(self) except -1:
        """Return whether a complete command is buffered.

        Nothing is parsed while the client may be authenticating, because the size limit depends on the result.
        """
        # Closing the connection after an oversized request would make the client resend the commands before it.
        self.reader.skips = self.dispatched > 0 and not self.reader.unauthenticated
        return not (self.busy and self.reader.unauthenticated) and self.reader.next()

    cdef bint has_backlog(self) noexcept:
        """Return whether a command has been received that is neither dispatched nor answered."""
        return self.reader.complete or self.rejection is not None

    cdef bint is_backlog_full(self) noexcept:
        """Return whether to stop receiving. A client that has not authenticated gets no backlog."""
        if self.reader.unauthenticated:
            return self.reader.complete or self.busy and self.reader.end > 0
        return self.reader.complete and self.reader.end - self.reader.start > self.pipeline_limit_bytes

    cdef bint dispatch(self) except -1:
        """Dispatch the next command. Returns False if it must wait for the commands in flight."""
        cdef bint idle = self.replied == self.dispatched
        cdef FastCommand fast
        cdef Command command
        cdef list arguments
        cdef uint16_t status = Status.OK
        if self.reader.start + self.reader.parsed_bytes < self.reader.end:
            self.pipelined = True
        if self.fast_path and not self.reader.oversized:
            command = self.fast_command()
            if command is not None:
                return self.dispatch_to_engine(command, idle)
            if parse_fast_command(
                    self.reader.data + self.reader.start, self.reader.arguments, self.reader.count,
                    self.ingress.value_limit_bytes, &fast) and fast.since <= self.ingress.protocol_version:
                fast.command.db = self.db
                return self.dispatch_fast(&fast, idle)
        if not idle:
            return False
        if self.limited and not self.begin_request():
            status = Status.OVERLOADED
        if self.reader.oversized:
            status = Status.FRAME_TOO_LARGE
        arguments = self.reader.argument_list()
        self.reader.advance()
        self.dispatched += 1
        self.owner_commands += 1
        self.busy = True
        if status == Status.OK:
            reply = self.owner.command(self, arguments)
        else:       # only the owner knows what a refusal means for a transaction
            reply = self.owner.command(self, arguments, status)
        if reply is not None:
            self.busy = False
            self.end_request()
            self.queue_reply(self.replied, reply)
        if self.eof and self.busy:
            self.owner.input_closed(self)
        return True

    cdef Command fast_command(self):
        """Return the next command if it can go to the engine without the owner. Otherwise return None."""
        cdef Command command = find_command(
            self.reader.data + self.reader.start + self.reader.arguments[0].at, self.reader.arguments[0].nbytes)
        if command is None or command.traits & (BLOCKS | NESTED) or not command.accepts(self.reader.count):
            return None
        if command.traits & WRITES and self.ingress.protocol_version < EFFECTS_MIN_VERSION:
            return None
        if self.published and may_publish(command):
            return None
        if self.keeps_pops and command.name in LIST_POPS:
            return None
        if command.traits & NAMES_SCRIPT and self.commands.engine.scripts.source(self.reader.argument(1)) is None:
            return None             # the owner fetches the script from another node
        return command

    cdef bint dispatch_to_engine(self, Command command, bint idle) except -1:
        cdef uint64_t number = self.dispatched
        cdef bint writes = command.traits & WRITES, stale = False
        cdef CommandBatch batch
        if idle:
            self.batch, self.batch_reads = None, not writes
            self.batch_bytes = self.expected_bytes = self.batch_ticks = 0
            stale = self.stale and not writes and not self.wrote
        elif not self.can_join_batch(writes):
            return False
        self.dispatched += 1
        self.used_db = True
        self.wrote = self.wrote or writes
        self.ran_script = self.ran_script or may_publish(command)
        if self.limited and not self.begin_request():
            self.reply_rate_limited(number, command.metric)
            self.reader.advance()
            return True
        if stale:
            batch = CommandBatch()
        else:
            batch = self.commands.open_reads() if self.batch_reads else self.commands.open_writes()
        if batch is None:
            self.ingress.reject(self, number, command.metric, self.commands.refusal(not self.batch_reads))
        else:
            batch.begin(self, number, command.metric, Client(self.client_id, NULL, 0, self.db, self.protocol, 0))
            batch.append_parsed(self.reader.data + self.reader.start, self.reader.arguments, self.reader.count)
            if command.traits & NAMES_SCRIPT:
                batch.scripts.add(self.reader.argument(1).lower())
            self.batch = batch
            self.batch_bytes += self.reader.parsed_bytes
            self.expected_bytes += 0 if command.traits & WRITE_ONLY else self.value_bytes
        self.reader.advance()
        if stale:
            self.commands.serve_stale(batch)
            if self.out.length > self.output_limit_bytes:
                self.send()         # the transport calls `pause_writing` if too much is unread
        return True

    cdef bint can_join_batch(self, bint writes) noexcept:
        """Return whether the next command may join the commands in flight."""
        return (
            type(self.batch) is CommandBatch and self.commands.is_open(<CommandBatch>self.batch)
            and not (writes and self.batch_reads) and self.dispatched - self.replied < MAX_IN_FLIGHT
            and self.batch_bytes <= MAX_WRITE_BYTES and self.expected_bytes < self.output_limit_bytes)

    cdef bint dispatch_fast(self, const FastCommand* fast, bint idle) except -1:
        """Dispatch PING, or a write to a cluster that cannot log effects."""
        cdef uint64_t number = self.dispatched
        if fast.opcode == Opcode.PING:
            if self.dispatched - self.replied >= MAX_IN_FLIGHT:
                return False
            self.dispatched += 1
            record_reply(&self.stats.counts, Opcode.PING, Status.OK, self.stats.counts.now_us)
            self.queue_reply(number, b"+PONG\r\n")
            self.reader.advance()
            return True
        if idle:
            self.batch, self.batch_bytes, self.batch_reads, self.batch_ticks = self.ingress.writes, 0, False, 0
        elif self.ingress.writes is not self.batch or self.batch_bytes > MAX_WRITE_BYTES:
            return False
        self.batch_bytes += self.reader.parsed_bytes
        self.dispatched += 1
        self.used_db = True
        if self.limited and not self.begin_request():
            self.reply_rate_limited(number, fast.opcode)
        else:
            self.write(number, fast)
        self.reader.advance()
        return True

    cdef int write(self, uint64_t number, const FastCommand* fast) except -1:
        cdef WriteBuffer puts
        self.wrote = True
        if fast.opcode != Opcode.TXN:
            return self.ingress.write_parsed(self, number, operation_by_opcode(fast.opcode), &fast.command)
        puts = encode_mset(self.reader.data + self.reader.start, self.reader.arguments, self.reader.count)
        return self.ingress.write(self, number, operation_by_opcode(Opcode.TXN), self.db, puts.data, puts.length)

    cdef int reply_rate_limited(self, uint64_t number, uint8_t opcode) except -1:
        """Reply that the user or address has exceeded its rate limit."""
        record_reply(&self.stats.counts, opcode, Status.OVERLOADED, self.stats.counts.now_us)
        self.end_request()
        return self.queue_reply(number, self.owner.encode_error(Status.OVERLOADED, _RATE_LIMITED_MESSAGE))

    # -- replies -------------------------------------------------------------------------------------------------------

    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        """Reply to a fast-path command. `request_id` is the command's number."""
        cdef WriteBuffer buffer
        if status == Status.OK and self.batch_reads and self.is_congested(self.out_of_order_bytes):
            status, flags, body_bytes = Status.OVERLOADED, 0, 0     # the replies are far longer than predicted
        record_reply(&self.stats.counts, opcode, status, received_us)
        if self.in_flight:
            self.end_request()
        if self.transport is None or request_id < self.replied:
            return 0                # the client has disconnected, or `tick` has already replied
        if flags & ENCODED_REPLY:
            return self.write_encoded(request_id, body, body_bytes)
        if opcode == Opcode.INCR and status == Status.VALUE_TOO_LARGE:
            self.queue_reply(request_id, b"-ERR increment or decrement would overflow\r\n")
            return self.mark_dirty()
        if status > Status.KEY_NOT_FOUND:
            self.queue_reply(request_id, self.owner.encode_error(status, (<char*>body)[:body_bytes]))
            return self.mark_dirty()
        if request_id == self.replied:
            write_fast_reply(self.out, opcode, status, body)
            self.replied += 1
            if self.out_of_order:
                self.write_ready_replies()
        else:
            buffer = WriteBuffer()
            write_fast_reply(buffer, opcode, status, body)
            self.put_in_order(request_id, buffer.take())
        return self.mark_dirty()

    cdef int write_encoded(self, uint64_t number, const uint8_t* reply, Py_ssize_t nbytes) except -1:
        """Pass on a reply of the engine."""
        self.wrote = self.wrote and not self.batch_reads
        if self.dispatched - self.replied > 1:      # single commands say little about the next pipeline
            self.value_bytes -= self.value_bytes >> 3
        self.value_bytes = max(nbytes, self.value_bytes)
        if number != self.replied or nbytes > LONG_REPLY_BYTES:
            self.put_in_order(number, (<const char*>reply)[:nbytes])
        else:
            self.out.put(reply, nbytes)
            self.replied += 1
            if self.out_of_order:
                self.write_ready_replies()
        return self.mark_dirty()

    cdef int queue_reply(self, uint64_t number, bytes data) except -1:
        """Queue the reply to command `number`. A LOADING error is held back, or becomes NOTDONE in a pipeline."""
        if data.startswith(b"-LOADING "):
            if self.may_be_pipelined():
                data = as_not_done(data)
            else:
                self.holding = True
                get_running_loop().call_later(HOLD_S, self._release, number, data)
                return 0
        return self.put_in_order(number, data)

    cdef bint may_be_pipelined(self) noexcept:
        """Return whether a client that retries the current command might resend other commands with it."""
        return self.pipelined or self.burst_bytes >= CLIENT_BUFFER_BYTES or self.dispatched - self.replied > 1

    def _release(self, uint64_t number, bytes data):
        """Send the LOADING reply that was held back, unless the real reply has come meanwhile."""
        self.holding = False
        if self.transport is not None and number == self.replied:
            self.put_in_order(number, as_not_done(data) if self.may_be_pipelined() else data)
            self.flush()

    cdef int put_in_order(self, uint64_t number, bytes data) except -1:
        """Append a reply to the output, or keep it until the earlier replies are ready."""
        self.out_of_order_bytes += len(data) - len(self.out_of_order.get(number, b""))
        self.out_of_order[number] = data
        return self.write_ready_replies()

    cdef int write_ready_replies(self) except -1:
        """Move the replies that are next in order to the output."""
        cdef bytes data = self.out_of_order.pop(self.replied, None)
        while data is not None:
            self.out_of_order_bytes -= len(data)
            if len(data) > LONG_REPLY_BYTES:
                self.send()
                self.enqueue(data)
            else:
                self.out.put(<const uint8_t*><char*>data, len(data))
            self.replied += 1
            data = self.out_of_order.pop(self.replied, None)
        return 0

    cdef int flush(self) except -1:
        """Send the buffered replies, then dispatch the commands that waited for them."""
        self.send()
        if self.replied == self.dispatched:
            self.batch = None
            self.process_commands()
        return 0

    cdef int send_and_maybe_close(self) except -1:
        """Send the buffered replies, and close if no more will follow."""
        self.send()
        if self.replied == self.dispatched and (self.closing or self.eof and not self.has_backlog()):
            self.close()
        return 0

    # -- called by the owner -------------------------------------------------------------------------------------------

    def configure(
        self, caller, uint8_t protocol, RateLimiter address=None, *, bint fast_path, bint stale, bint unauthenticated,
        uint8_t db=0,
    ):
        """Set the principal, the RESP version, the rate limiters, the database and how commands are executed."""
        self.set_principal(caller)
        self.set_limiters(caller, address)
        self.protocol = protocol
        self.db = db
        # A write that waits for a protocol version leaves its batch, so later commands could overtake it.
        self.fast_path = fast_path and (not db or self.ingress.protocol_version >= DATABASE_MIN_VERSION)
        self.stale = stale
        self.reader.unauthenticated = unauthenticated

    def finish_command(self, bytes data not None, bint last=False):
        """Reply to the command that the owner was given. Continue with the next, or close if this was the `last`."""
        self.busy = False
        self.closing = self.closing or last
        if self.transport is not None:
            self.queue_reply(self.replied, data)
            self.send()
            self.process_commands()

    @property
    def next_command(self):
        """The name of the command that `finish_command` would dispatch immediately, or None."""
        if not self.reader.complete or self.reader.oversized or self.rejection is not None:
            return None
        return None if self.closing or self.output_full or self.yielded else self.reader.argument(0)

    def tick(self, int timeout_ticks):
        """Advance the timeout by one tick. Fast-path commands in flight for `timeout_ticks` ticks get an error."""
        if self.busy or self.holding or self.replied == self.dispatched:
            return
        self.batch_ticks += 1
        if self.batch_ticks >= timeout_ticks:
            data = self.owner.encode_error(Status.TIMEOUT if self.batch_reads else Status.OUTCOME_UNKNOWN, b"")
            while self.replied != self.dispatched and not self.holding:
                self.queue_reply(self.replied, data)
            self.flush()

    def push(self, bytes message not None):
        """Send an out-of-band message, such as a pub/sub push."""
        if self.transport is not None:
            self.out.put(<const uint8_t*><char*>message, len(message))
            self.send()

    def finish(self, bytes rejection=None):
        """Stop dispatching commands, and close once all that were received have their replies.

        `rejection` is the reply to the commands that have not started; by default, that the node is shutting down.
        """
        if self.draining:
            return
        if not self.closing and (self.has_backlog() or self.may_be_sending()):
            # Without these replies, a client would resend the part of its pipeline that was executed. They are held
            # back while it sends, or a client that sends one pipeline after another would never be quiet.
            self.rejection = self.rejection or rejection or SHUTTING_DOWN
            self.draining = self.awaiting_quiet = True
            get_running_loop().call_later(QUIET_S, self._check_quiet, self.burst_bytes)
            self.process_commands()
            return
        self.closing = True
        if self.transport is not None:
            self.set_reading(False)
            self.send_and_maybe_close()

    cdef bint may_be_sending(self) except -1:
        """Return whether the client may be in the middle of a pipeline, although the backlog is empty."""
        cdef uint32_t silent_us
        if self.pipelined and self.has_partial_command():
            return True
        read_clock(&self.stats.counts)
        silent_us = self.stats.counts.now_us - self.received_us
        return self.is_long_burst() and (silent_us < QUIET_S * 1e6 or self.has_unreceived_input())

    cdef bint has_partial_command(self) noexcept:
        return not self.eof and (self.reader.end > self.reader.start or self.reader.expected_count > 0)

    cdef bint has_unreceived_input(self) noexcept:
        """Return whether input may be waiting below, because reading is paused or the event loop was busy."""
        cdef char first
        return not self.eof and (not self.reading or c_recv(self.fd, &first, 1, MSG_PEEK | MSG_DONTWAIT) > 0)

    def _check_quiet(self, Py_ssize_t before_bytes):
        """Start sending the rejections if the client has stopped sending, or sends only an occasional command."""
        if self.closing:
            return
        if (self.burst_bytes - before_bytes >= CLIENT_BUFFER_BYTES
                or self.has_partial_command() or self.has_unreceived_input()):
            get_running_loop().call_later(QUIET_S, self._check_quiet, self.burst_bytes)
        else:
            self.awaiting_quiet = False
            self.process_commands()

    @property
    def finished(self):
        """Whether the connection is closing and the kernel has accepted all of its replies."""
        return self.transport is None or self.transport.is_closing() and not self.held_bytes()

    def close(self):
        """Send the buffered replies, then close."""
        self.closing = True
        if self.transport is not None:
            self.send()
        if self.transport is not None and not self.transport.is_closing():
            self.transport.close()

    def abort(self):
        """Close immediately."""
        self.closing = True
        if self.transport is not None:
            self.transport.abort()


cdef inline bint may_publish(Command command) noexcept:
    """Return whether a command runs a script that may publish: it writes, cannot be nested, and does not block."""
    return command.traits & (WRITES | NO_SCRIPT | BLOCKS) == WRITES | NO_SCRIPT


cdef bytes as_not_done(bytes loading):
    """Replace the code of a LOADING error with one that no client retries."""
    return loading.replace(b"LOADING", b"NOTDONE", 1)
