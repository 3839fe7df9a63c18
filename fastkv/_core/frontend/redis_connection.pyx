"""One connection of a Redis client: its commands are done one after the other, as far as anybody can tell.

The plainest commands (`redis_fast_path.pyx`) go straight into the ingress, with no Python object for the command, and so into the
same batches as everybody's. All others go to the owner, one at a time, as Python calls.

Clients write `SET x`, `GET x` in one go, and expect the new value. The batches of a node have no order among each
other, but the commands of one batch do. So all plain commands of a connection that are under way are in one batch. The
next command waits in the memory that it was received into until these are answered.

Many clients send a whole pipeline before they read, and resend it if sending blocks. So the connection keeps receiving
while commands wait, up to `pipeline_limit_bytes`. If the client still reads nothing then, the connection *rejects* its
backlog: it only counts the commands, and replies with an error for each once the client reads (docs/adr/0047).

A connection that has chosen stale reads still sees its own writes. A follower may answer a write before it has applied
it, so reads behind a write are linearizable until one of them is answered.

What keeps clients from repeating a write by themselves is explained in `api/redis/errors.py`.
"""

from asyncio import get_running_loop

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport Consistency, Opcode, Status
from fastkv._core.frontend.rate_limit cimport RateLimiter
from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.redis_fast_path cimport Plain, puts_of, read_plain, write_plain
from fastkv._core.frontend.recv_buffer cimport READ_BYTES
from fastkv._core.frontend.replies cimport Outbox
from fastkv._core.frontend.resp cimport RequestReader
from fastkv._core.frontend.base_connection cimport BaseConnection
from fastkv._core.frontend.request_metrics cimport count_answer, look_at_clock
from fastkv._core.operations cimport asked_by

from fastkv._core.frontend.rate_limit import RATE_LIMITED_MESSAGE as _RATE_LIMITED_MESSAGE
from fastkv._core.frontend.resp import RespProtocolError

cdef enum:
    BYTES_AT_ONCE = 1 << 18         # of writes of a connection under way: a pipeline waits, and is not refused
    FIRST_ANSWER_BYTES = 1 << 18    # what is expected of a value before one was seen
    MAX_IN_FLIGHT = 1 << 12         # GETs and PINGs without a reply
    SLICE_BYTES = 1 << 18           # of a backlog, handled before other connections are served
    LONG_REPLY_BYTES = 1 << 20      # longer replies are not copied into `out`
    CLIENT_BUFFER_BYTES = 4096      # clients split a pipeline into several writes only next to this many bytes
    SEGMENT_BYTES = 512             # and TCP only after this many

# How long LOADING is held back, in case the rest of a pipeline follows.
cdef double HOLD_S = 0.05
cdef tuple TRANSACTION_COMMANDS = (b"watch", b"multi", b"exec", b"discard", b"reset")
cdef bytes PIPELINE_TOO_LONG = b"-NOTDONE pipeline exceeds limits.pipeline_bytes; send it in parts\r\n"
cdef bytes SHUTTING_DOWN = b"-NOTDONE the node is shutting down; try another node\r\n"


cdef class RedisConnection(BaseConnection):
    """A connection of a Redis client. `owner` is told of what is not plain:

    * `connection_made(connection)`, `connection_lost(connection)`;
    * `command(connection, arguments)`: the owner does it and calls `finish_command`;
    * `command(connection, arguments, status)`: the same for a command that exceeds a limit, which the owner refuses;
    * `rejected(connection, name)`: commands were rejected; `name` is the last of TRANSACTION_COMMANDS among them;
    * `encode_error(status, text)`: the owner answers the bytes that say so;
    * `protocol_error(connection, text)`: what came is no request. The owner answers the last bytes that the client gets.
    """

    cdef RequestReader reader
    cdef Ingress ingress
    cdef object owner
    cdef bint busy                      # a command is with the owner
    cdef bint leaving                   # nothing more is taken
    cdef bint finishing                 # the connection is closed once the backlog is rejected
    cdef bint yielded                   # a slice was used up, and `_resume` is scheduled
    cdef bint holding                   # a LOADING reply is held back, and `_release` is scheduled
    cdef bint heard_all                 # the client has said that nothing more will come
    cdef bint plain                     # plain commands are done without the owner
    cdef bint stale                     # reads may be answered from what this node has
    cdef public bint wrote              # it has written something that this node may not have applied yet
    cdef bint pipelined                 # the client has sent several commands without waiting for an answer
    cdef Py_ssize_t burst_bytes         # received since the connection was last idle
    cdef Py_ssize_t stall_bytes         # the backlog at the last `on_stall`
    cdef Py_ssize_t pipeline_limit_bytes
    cdef bytes rejection                # the reply to each command while the backlog is rejected; otherwise None
    cdef uint64_t rejected              # how many such replies are still to be sent
    cdef bytes rejected_name            # see `owner.rejected`
    cdef uint8_t protocol               # 2 or 3
    cdef object batch                   # the node's that has the plain commands under way
    cdef Py_ssize_t batch_bytes         # how long these are, with the answers that are expected
    cdef bint batch_reads               # whether they are reads
    cdef int batch_ticks                # how often `tick` has found them unanswered
    cdef Py_ssize_t answer_bytes        # how long the next value may be, after those before
    cdef uint64_t taken                 # how many commands have been taken
    cdef uint64_t answered              # how many of them have their answers in `out`, or sent
    cdef dict early                     # answers that have to wait for others, by their commands' numbers
    cdef Py_ssize_t early_bytes         # their total length

    def __init__(
        self, Outbox outbox not None, Ingress ingress not None, owner, *,
        Py_ssize_t request_limit_bytes, Py_ssize_t output_limit_bytes, Py_ssize_t pipeline_limit_bytes=64 << 20,
    ):
        BaseConnection.__init__(self, outbox, output_limit_bytes)
        self.reader = RequestReader(request_limit_bytes)
        self.ingress = ingress
        self.owner = owner
        self.pipeline_limit_bytes = pipeline_limit_bytes
        self.busy = self.leaving = self.heard_all = self.plain = self.stale = self.wrote = False
        self.protocol = 2
        self.taken = self.answered = 0
        self.early = {}
        self.batch, self.batch_bytes = None, 0
        self.answer_bytes = FIRST_ANSWER_BYTES

    # -- what asyncio calls ------------------------------------------------------------------------------------------

    def connection_made(self, transport):
        self.open(transport)
        self.owner.connection_made(self)

    def connection_lost(self, exc):
        self.leaving = True
        self.lose()
        self.owner.connection_lost(self)

    def get_buffer(self, Py_ssize_t sizehint):
        return self.reader.get_buffer(sizehint)

    def buffer_updated(self, Py_ssize_t nbytes):
        if self.answered != self.taken or self.has_backlog():
            self.pipelined = True
        elif self.reader.end == 0 and not self.reader.announced:
            # A long burst may have been only the first part of a pipeline.
            self.pipelined = self.burst_bytes >= (SEGMENT_BYTES if self.pipelined else CLIENT_BUFFER_BYTES)
            self.burst_bytes = 0
        self.burst_bytes += nbytes
        self.reader.received(nbytes)
        self.go_on()

    def eof_received(self):
        """Go on if there are answers to come: whoever says all at once, as `printf … | nc` does, waits for them."""
        self.heard_all = True
        return self.direct and (self.answered != self.taken or self.has_backlog())

    def pause_writing(self):
        """Take nothing more, because the other side does not read its answers."""
        self.full = True

    def resume_writing(self):
        self.full = False
        self.go_on()

    cdef bint on_stall(self) except -1:
        cdef Py_ssize_t backlog_bytes = self.reader.end - self.reader.start
        cdef bint sending = backlog_bytes >= self.stall_bytes + READ_BYTES
        self.stall_bytes = backlog_bytes
        if self.rejection is not None:
            return True
        if self.is_backlog_full() and not self.reader.unauthenticated:
            self.rejection = PIPELINE_TOO_LONG
            self.go_on()
        return not sending          # a client that is still sending its pipeline reads afterwards

    # -- requests ----------------------------------------------------------------------------------------------------

    def feed(self, const uint8_t[::1] data not None):
        """Take what was received before the connection was known to be a Redis client's."""
        cdef Py_ssize_t at = 0, part
        while at < data.shape[0] and not self.leaving:
            room = self.reader.get_buffer()
            part = min(len(room), data.shape[0] - at)
            room[:part] = data[at:at + part]
            self.buffer_updated(part)
            at += part

    cdef int go_on(self) except -1:
        """Take the commands that may be done now."""
        if not self.ingress.clock_read:      # once a turn: all that is asked in it counts from then
            self.ingress.clock_read = True
            look_at_clock(&self.stats.counts)
        try:
            if self.rejection is not None and not self.leaving:
                self.reject_backlog()
            if self.rejection is None:
                self.take_backlog()
        except RespProtocolError as error:
            self.taken += 1
            self.tell(self.taken - 1, self.owner.protocol_error(self, str(error)))
            self.leaving = True
        if self.reader.end - self.reader.start <= READ_BYTES:
            self.reader.compact()
        if not self.heard_all:
            self.set_reading(not self.leaving and not self.is_backlog_full())
        if self.answered == self.taken:
            self.settle()
        return 0

    cdef int take_backlog(self) except -1:
        """Take commands until one has to wait, or the slice is used up."""
        cdef Py_ssize_t left = SLICE_BYTES
        while not self.leaving and self.has_next() and not (self.busy or self.full or self.yielded):
            if left <= 0:
                return self.yield_loop()
            left -= self.reader.seen
            if not self.take():
                break
        return 0

    cdef int reject_backlog(self) except -1:
        """Count and discard commands, and send their errors as the client reads. Stop rejecting when both are done."""
        cdef Py_ssize_t left = SLICE_BYTES, count
        while not self.yielded and self.has_next():
            if left <= 0:
                return self.yield_loop()
            left -= self.reader.seen
            self.note_rejected()
            self.reader.done()
        if self.yielded or self.full or self.answered != self.taken:
            return 0
        count = min(self.rejected, <uint64_t>(SLICE_BYTES // len(self.rejection)))
        self.rejected -= count
        self.out.write(self.rejection * count)
        if self.rejected:
            return self.yield_loop()
        self.rejection, self.leaving = None, self.finishing
        self.owner.rejected(self, self.rejected_name or b"")
        self.rejected_name = None
        return 0

    cdef int note_rejected(self) except -1:
        """Count the next command as rejected, and remember it if it begins or ends a transaction."""
        cdef bytes name = self.reader.oversized_name if self.reader.oversized else self.reader.argument(0)
        self.rejected += 1
        if 4 <= len(name) <= 7 and name.lower() in TRANSACTION_COMMANDS:
            self.rejected_name = name.lower()
        return 0

    cdef int yield_loop(self) except -1:
        """Continue in the next iteration of the event loop, so that a long backlog does not block it."""
        self.yielded = True
        get_running_loop().call_soon(self._resume)
        return 0

    def _resume(self):
        self.yielded = False
        self.go_on()

    cdef bint has_next(self) except -1:
        """Whether a whole command is there. How long it may be is not known while the client may be signing in."""
        # Closing the connection after an oversized request would make the client resend the commands before it.
        self.reader.skips = self.taken > 0 and not self.reader.unauthenticated
        return not (self.busy and self.reader.unauthenticated) and self.reader.next()

    cdef bint has_backlog(self) noexcept:
        """Return whether a command has been received that is neither taken nor answered."""
        return self.reader.whole or self.rejection is not None

    cdef bint is_backlog_full(self) noexcept:
        """Return whether to stop receiving. A client that has not authenticated gets no backlog."""
        if self.reader.unauthenticated:
            return self.reader.whole or self.busy and self.reader.end > 0
        return self.reader.whole and self.reader.end - self.reader.start > self.pipeline_limit_bytes

    cdef bint take(self) except -1:
        """Have the next command done. False if it has to wait for those that are under way."""
        cdef bint idle = self.answered == self.taken
        cdef Plain plain
        cdef list arguments
        cdef uint16_t status = Status.OK
        if self.reader.start + self.reader.seen < self.reader.end:
            self.pipelined = True
        if self.plain and not self.reader.oversized and read_plain(
                self.reader.data + self.reader.start, self.reader.arguments, self.reader.count,
                self.ingress.value_limit_bytes, &plain) and plain.since <= self.ingress.protocol_version:
            return self.take_plain(&plain, idle)
        if not idle:
            return False
        if self.limited and not self.count_asked():
            status = Status.OVERLOADED
        if self.reader.oversized:
            status = Status.FRAME_TOO_LARGE
        arguments = self.reader.taken()
        self.reader.done()
        self.taken += 1
        self.busy = True
        if status == Status.OK:
            self.owner.command(self, arguments)
        else:
            self.owner.command(self, arguments, status)     # only the owner knows what it means for a transaction
        return True

    cdef bint take_plain(self, const Plain* plain, bint idle) except -1:
        cdef uint64_t number = self.taken
        cdef bint reads = plain.opcode == Opcode.GET
        cdef Py_ssize_t limit_bytes = self.output_limit_bytes if reads else BYTES_AT_ONCE
        cdef object batch
        if (reads or plain.opcode == Opcode.PING) and self.taken - self.answered >= MAX_IN_FLIGHT:
            return False
        if plain.opcode == Opcode.PING:
            self.taken += 1
            count_answer(&self.stats.counts, Opcode.PING, Status.OK, self.stats.counts.now_us)
            self.tell(number, b"+PONG\r\n")
            self.reader.done()
            return True
        batch = self.ingress.reads if reads else self.ingress.writes
        if idle:
            self.batch, self.batch_bytes, self.batch_reads, self.batch_ticks = batch, 0, reads, 0
        elif batch is not self.batch or self.batch_bytes > limit_bytes:
            return False
        self.batch_bytes += self.reader.seen + (self.answer_bytes if reads else 0)
        self.taken += 1
        if self.limited and not self.count_asked():
            self.refuse(number, plain.opcode)
        elif reads and self.stale and idle and not self.wrote:
            self.ingress.read_key(self, number, Consistency.STALE_READ, plain.command.key, plain.command.key_len)
            if self.out.length > self.output_limit_bytes:
                self.send()         # the transport says if that is too much
        elif reads:
            self.ingress.read_key(self, number, Consistency.LINEARIZABLE, plain.command.key, plain.command.key_len)
        else:
            self.write(number, plain)
        self.reader.done()
        return True

    cdef int write(self, uint64_t number, const Plain* plain) except -1:
        cdef WriteBuffer puts
        self.wrote = True
        if plain.opcode != Opcode.TXN:
            return self.ingress.write_described(self, number, asked_by(plain.opcode), &plain.command)
        puts = puts_of(self.reader.data + self.reader.start, self.reader.arguments, self.reader.count)
        return self.ingress.write(self, number, asked_by(Opcode.TXN), puts.data, puts.length)

    cdef int refuse(self, uint64_t number, uint8_t opcode) except -1:
        """Answer that the user or the address asks for too much."""
        count_answer(&self.stats.counts, opcode, Status.OVERLOADED, self.stats.counts.now_us)
        self.count_answered()
        return self.tell(number, self.owner.encode_error(Status.OVERLOADED, _RATE_LIMITED_MESSAGE))

    # -- answers -----------------------------------------------------------------------------------------------------

    cdef int answer(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        """Answer a plain command; its number is the request id."""
        cdef WriteBuffer early
        if status == Status.OK and opcode == Opcode.GET and self.is_congested(self.early_bytes):
            status, body_bytes = Status.OVERLOADED, 0       # the values are far longer than `answer_bytes` predicted
        count_answer(&self.stats.counts, opcode, status, received_us)
        if self.in_flight:
            self.count_answered()
        if self.transport is None or request_id < self.answered:
            return 0                # whoever asked is gone, or was answered by `tick`
        if opcode == Opcode.INCR and status == Status.VALUE_TOO_LARGE:
            self.tell(request_id, b"-ERR increment or decrement would overflow\r\n")
            return self.touch()
        if status > Status.KEY_NOT_FOUND:
            self.tell(request_id, self.owner.encode_error(status, (<char*>body)[:body_bytes]))
            return self.touch()
        if opcode == Opcode.GET:
            self.wrote = False
            self.answer_bytes = max(body_bytes, self.answer_bytes - (self.answer_bytes >> 3))
        if request_id == self.answered:
            write_plain(self.out, self.protocol, opcode, status, body, body_bytes)
            self.answered += 1
            if self.early:
                self.tell_early()
        else:
            early = WriteBuffer()
            write_plain(early, self.protocol, opcode, status, body, body_bytes)
            self.put_in_order(request_id, early.take())
        return self.touch()

    cdef int tell(self, uint64_t number, bytes answer) except -1:
        """Answer a command in its place."""
        if answer.startswith(b"-LOADING "):
            if self.may_be_pipelined():
                answer = as_not_done(answer)
            else:
                self.holding = True
                get_running_loop().call_later(HOLD_S, self._release, number, answer)
                return 0
        return self.put_in_order(number, answer)

    cdef bint may_be_pipelined(self) noexcept:
        """Return whether a client that retries the current command might resend other commands with it."""
        return self.pipelined or self.burst_bytes >= CLIENT_BUFFER_BYTES or self.taken - self.answered > 1

    def _release(self, uint64_t number, bytes answer):
        """Send the LOADING reply that was held back, unless the real reply has come meanwhile."""
        self.holding = False
        if self.transport is not None and number == self.answered:
            self.put_in_order(number, as_not_done(answer) if self.may_be_pipelined() else answer)
            self.flush()

    cdef int put_in_order(self, uint64_t number, bytes answer) except -1:
        """Append a reply to the output, or keep it until the replies before it are there."""
        self.early_bytes += len(answer) - len(self.early.get(number, b""))
        self.early[number] = answer
        return self.tell_early()

    cdef int tell_early(self) except -1:
        """Answer what has waited for others."""
        cdef bytes answer = self.early.pop(self.answered, None)
        while answer is not None:
            self.early_bytes -= len(answer)
            if len(answer) > LONG_REPLY_BYTES:
                self.send()
                self.enqueue(answer)
            else:
                self.out.put(<const uint8_t*><char*>answer, len(answer))
            self.answered += 1
            answer = self.early.pop(self.answered, None)
        return 0

    cdef int flush(self) except -1:
        """Send, and go on with what has waited for these answers."""
        self.send()
        if self.answered == self.taken:
            self.batch = None
            self.go_on()
        return 0

    cdef int settle(self) except -1:
        """Send what is answered, and close if that was the last."""
        self.send()
        if self.answered == self.taken and (self.leaving or self.heard_all and not self.has_backlog()):
            self.close()
        return 0

    # -- the owner's side --------------------------------------------------------------------------------------------

    def configure(self, caller, uint8_t protocol, RateLimiter address=None, *, bint plain, bint stale, bint unauthenticated):
        """Whose commands they are, and how they are answered; whether plain ones are done without the owner."""
        self.speak_for(caller)
        self.limit(caller, address)
        self.protocol = protocol
        self.plain = plain
        self.stale = stale
        self.reader.unauthenticated = unauthenticated

    def finish_command(self, bytes answer not None, bint last=False):
        """Reply to the command that the owner was given. Continue with the next, or close if this was the `last`."""
        self.busy = False
        self.leaving = self.leaving or last
        if self.transport is not None:
            self.tell(self.answered, answer)
            self.send()
            self.go_on()

    def tick(self, int patience_ticks):
        """Give up the plain commands that have been under way for so many calls of this."""
        if self.busy or self.holding or self.answered == self.taken:
            return
        self.batch_ticks += 1
        if self.batch_ticks >= patience_ticks:
            answer = self.owner.encode_error(Status.TIMEOUT if self.batch_reads else Status.OUTCOME_UNKNOWN, b"")
            while self.answered != self.taken and not self.holding:
                self.tell(self.answered, answer)
            self.flush()

    def push(self, bytes message not None):
        """Tell the client something that it has not asked for just now."""
        if self.transport is not None:
            self.out.put(<const uint8_t*><char*>message, len(message))
            self.send()

    def finish(self):
        """Take no more commands, and close once all that were received have their replies."""
        if self.has_backlog() and not self.leaving:
            # Without these replies, a client would resend the part of its pipeline that was executed.
            self.rejection, self.finishing = self.rejection or SHUTTING_DOWN, True
            self.go_on()
            return
        self.leaving = True
        if self.transport is not None:
            self.set_reading(False)
            self.settle()

    def close(self):
        """Send what is answered, then close."""
        self.leaving = True
        if self.transport is not None:
            self.send()
        if self.transport is not None and not self.transport.is_closing():
            self.transport.close()

    def abort(self):
        """Close at once."""
        self.leaving = True
        if self.transport is not None:
            self.transport.abort()


cdef bytes as_not_done(bytes loading):
    """Replace the code of a LOADING error with one that no client retries."""
    return loading.replace(b"LOADING", b"NOTDONE", 1)
