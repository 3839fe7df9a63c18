"""One connection of a Redis client: its commands are done one after the other, as far as anybody can tell.

The plainest commands (`plain.pyx`) go straight into the ingress, with no Python object for the command, and so into the
same batches as everybody's. All others go to the owner, one at a time, as Python calls.

Clients write `SET x`, `GET x` in one go, and expect the new value. The batches of a node have no order among each
other, but the commands of one batch do. So all plain commands of a connection that are under way are in one batch. The
next command waits in the memory that it was received into until these are answered, and nothing more is read then.

A connection that has chosen stale reads still sees its own writes. A follower may answer a write before it has applied
it, so reads behind a write are linearizable until one of them is answered.

What keeps clients from repeating a write by themselves is explained in `faces/redis/refusals.py`.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport Consistency, Opcode, Status
from fastkv._core.door.allowance cimport Allowance
from fastkv._core.door.ingress cimport Ingress
from fastkv._core.door.plain cimport Plain, puts_of, read_plain, write_plain
from fastkv._core.door.replies cimport Outbox
from fastkv._core.door.resp cimport RequestReader
from fastkv._core.door.stream cimport Stream
from fastkv._core.door.tally cimport count_answer, look_at_clock
from fastkv._core.operations cimport asked_by

from fastkv._core.door.allowance import TOO_MUCH as _TOO_MUCH
from fastkv._core.door.resp import ProtocolBroken

# Short questions may have long answers. A connection has only so many under way as will fit `output_limit_bytes`, if
# the answers are like those before. If they are not, reads are refused beyond this multiple of it.
cdef Py_ssize_t UNREAD_FACTOR = 4

cdef enum:
    BYTES_AT_ONCE = 1 << 18         # of writes of a connection under way: a pipeline waits, and is not refused
    FIRST_ANSWER_BYTES = 1 << 18    # what is expected of a value before one was seen


cdef class RedisConnection(Stream):
    """A connection of a Redis client. `owner` is told of what is not plain:

    * `connection_made(connection)`, `connection_lost(connection)`;
    * `command(connection, arguments)`: the owner does it and calls `done`;
    * `refusal(status, text)`: the owner answers the bytes that say so;
    * `broken(connection, text)`: what came is no request. The owner answers the last bytes that the client gets.
    """

    cdef RequestReader reader
    cdef Ingress ingress
    cdef object owner
    cdef bint busy                      # a command is with the owner
    cdef bint full                      # the client does not read its answers
    cdef bint leaving                   # nothing more is taken
    cdef bint heard_all                 # the client has said that nothing more will come
    cdef bint plain                     # plain commands are done without the owner
    cdef bint stale                     # reads may be answered from what this node has
    cdef public bint wrote              # it has written something that this node may not have applied yet
    cdef bint pipelined                 # the client has sent several commands without waiting for an answer
    cdef uint8_t protocol               # 2 or 3
    cdef object batch                   # the node's that has the plain commands under way
    cdef Py_ssize_t batch_bytes         # how long these are, with the answers that are expected
    cdef bint batch_reads               # whether they are reads
    cdef int batch_ticks                # how often `tick` has found them unanswered
    cdef Py_ssize_t answer_bytes        # how long the next value may be, after those before
    cdef uint64_t taken                 # how many commands have been taken
    cdef uint64_t answered              # how many of them have their answers in `out`, or sent
    cdef dict early                     # answers that have to wait for others, by their commands' numbers

    def __init__(
        self, Outbox outbox not None, Ingress ingress not None, owner, *,
        Py_ssize_t request_limit_bytes, Py_ssize_t output_limit_bytes,
    ):
        Stream.__init__(self, outbox, output_limit_bytes)
        self.reader = RequestReader(request_limit_bytes)
        self.ingress = ingress
        self.owner = owner
        self.busy = self.full = self.leaving = self.heard_all = self.plain = self.stale = self.wrote = False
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
        self.pipelined = self.answered != self.taken or self.pipelined and self.reader.end > 0
        self.reader.received(nbytes)
        self.go_on()

    def eof_received(self):
        """Go on if there are answers to come: whoever says all at once, as `printf … | nc` does, waits for them."""
        self.heard_all = True
        return self.direct and (self.answered != self.taken or self.reader.whole)

    def pause_writing(self):
        """Take nothing more, because the other side does not read its answers."""
        self.full = True
        self.set_reading(False)

    def resume_writing(self):
        self.full = False
        self.go_on()

    # -- requests ----------------------------------------------------------------------------------------------------

    def hear(self, const uint8_t[::1] data not None):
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
        if not self.ingress.timed:      # once a turn: all that is asked in it counts from then
            self.ingress.timed = True
            look_at_clock(&self.tally.counts)
        try:
            while not self.leaving and self.has_next() and not self.busy and not self.full and self.take():
                continue
        except ProtocolBroken as error:
            self.taken += 1
            self.tell(self.taken - 1, self.owner.broken(self, str(error)))
            self.leaving = True
        self.reader.compact()
        if not self.heard_all:
            self.set_reading(not self.leaving and not self.full and not self.waits())
        if self.answered == self.taken:
            self.settle()
        return 0

    cdef bint has_next(self) except -1:
        """Whether a whole command is there. How long it may be is not known while the client may be signing in."""
        return not (self.busy and self.reader.stranger) and self.reader.next()

    cdef bint waits(self) noexcept:
        """Whether what has been received has to wait, so that more is of no use."""
        return self.reader.whole or self.busy and self.reader.stranger and self.reader.end > 0

    cdef bint take(self) except -1:
        """Have the next command done. False if it has to wait for those that are under way."""
        cdef bint idle = self.answered == self.taken
        cdef Plain plain
        cdef list arguments
        if self.reader.start + self.reader.seen < self.reader.end:
            self.pipelined = True
        if self.plain and read_plain(
                self.reader.data + self.reader.start, self.reader.arguments, self.reader.count,
                self.ingress.value_limit_bytes, &plain) and plain.since <= self.ingress.protocol_version:
            return self.take_plain(&plain, idle)
        if idle:
            arguments = self.reader.taken()
            self.reader.done()
            self.taken += 1
            if self.limited and not self.count_asked():
                self.refuse(self.taken - 1, 0)
                return True
            self.busy = True
            self.owner.command(self, arguments)
        return idle

    cdef bint take_plain(self, const Plain* plain, bint idle) except -1:
        cdef uint64_t number = self.taken
        cdef bint reads = plain.opcode == Opcode.GET
        cdef Py_ssize_t limit_bytes = self.output_limit_bytes if reads else BYTES_AT_ONCE
        cdef object batch
        if plain.opcode == Opcode.PING:
            self.taken += 1
            count_answer(&self.tally.counts, Opcode.PING, Status.OK, self.tally.counts.now_us)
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
        count_answer(&self.tally.counts, opcode, Status.OVERLOADED, self.tally.counts.now_us)
        self.count_answered()
        return self.tell(number, self.owner.refusal(Status.OVERLOADED, _TOO_MUCH))

    # -- answers -----------------------------------------------------------------------------------------------------

    cdef int answer(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t asked_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        """Answer a plain command; its number is the request id."""
        cdef WriteBuffer early
        if status == Status.OK and opcode == Opcode.GET and self.transport is not None and (
                self.unread_bytes() > UNREAD_FACTOR * self.output_limit_bytes):
            status, body_bytes = Status.OVERLOADED, 0
        count_answer(&self.tally.counts, opcode, status, asked_us)
        if self.in_flight:
            self.count_answered()
        if self.transport is None or request_id < self.answered:
            return 0                # whoever asked is gone, or was answered by `tick`
        if opcode == Opcode.INCR and status == Status.VALUE_TOO_LARGE:
            self.tell(request_id, b"-ERR increment or decrement would overflow\r\n")
            return self.touch()
        if status > Status.KEY_NOT_FOUND:
            self.tell(request_id, self.owner.refusal(status, (<char*>body)[:body_bytes]))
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
            self.early[request_id] = early.take()
        return self.touch()

    cdef int tell(self, uint64_t number, bytes answer) except -1:
        """Answer a command in its place."""
        if self.pipelined and answer.startswith(b"-LOADING "):
            answer = answer.replace(b"LOADING", b"TRYAGAIN", 1)
        self.early[number] = answer
        return self.tell_early()

    cdef int tell_early(self) except -1:
        """Answer what has waited for others."""
        cdef bytes answer = self.early.pop(self.answered, None)
        while answer is not None:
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
        if self.answered == self.taken and (self.leaving or self.heard_all and not self.reader.whole):
            self.close()
        return 0

    # -- the owner's side --------------------------------------------------------------------------------------------

    def become(self, caller, uint8_t protocol, Allowance address=None, *, bint plain, bint stale, bint stranger):
        """Whose commands they are, and how they are answered; whether plain ones are done without the owner."""
        self.speak_for(caller)
        self.limit(caller, address)
        self.protocol = protocol
        self.plain = plain
        self.stale = stale
        self.reader.stranger = stranger

    def done(self, bytes answer not None):
        """Answer the command that the owner was given, and go on with the next."""
        self.busy = False
        if self.transport is not None:
            self.tell(self.answered, answer)
            self.send()
            self.go_on()

    def tick(self, int patience_ticks):
        """Give up the plain commands that have been under way for so many calls of this."""
        if self.busy or self.answered == self.taken:
            return
        self.batch_ticks += 1
        if self.batch_ticks >= patience_ticks:
            answer = self.owner.refusal(Status.TIMEOUT if self.batch_reads else Status.OUTCOME_UNKNOWN, b"")
            while self.answered != self.taken:
                self.tell(self.answered, answer)
            self.flush()

    def push(self, bytes message not None):
        """Tell the client something that it has not asked for just now."""
        if self.transport is not None:
            self.out.put(<const uint8_t*><char*>message, len(message))
            self.send()

    def finish(self):
        """Take no more commands, and close once all that were taken have their answers."""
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
