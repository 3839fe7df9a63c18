"""A Redis client's connection. Its commands appear to execute strictly in order.

This module decides when the next command may start, and how the connection ends. `dispatcher.pyx` sends most commands
to the engine. The others go to the owner, once all earlier ones have their replies.

Many clients send a whole pipeline before they read, and resend it if sending blocks. So the connection keeps receiving
while commands wait, up to `pipeline_limit_bytes`. If the client still reads nothing then, the connection *rejects* its
backlog: it only counts the commands, and replies with an error for each once the client reads (docs/adr/0047).
A shutdown rejects the rest of a pipeline in the same way, and waits until the client has sent all of it.

`api/redis/errors.py` explains how clients are kept from retrying a write automatically.
"""

from asyncio import get_running_loop

cimport cython
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport uint16_t, uint32_t, uint8_t

from fastkv._core.codes cimport Status
from fastkv._core.frontend.acl cimport KeyRange
from fastkv._core.frontend.base_connection cimport BaseConnection
from fastkv._core.frontend.rate_limit cimport Pacer, RateLimiter
from fastkv._core.frontend.recv_buffer cimport READ_BYTES
from fastkv._core.frontend.replies cimport Outbox
from fastkv._core.frontend.request_metrics cimport read_clock
from fastkv._core.frontend.resp cimport Argument, RequestReader
from fastkv._core.internal_key cimport Key
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.connection.client_state cimport ClientState, OFF, TRANSACTIONS
from fastkv._core.redis.connection.command_ingress cimport CommandIngress
from fastkv._core.redis.connection.dispatcher cimport (
    AFTER_MESSAGES, DISPATCHED, Dispatcher, FOR_OWNER, NOT_YET, Verdict,
)
from fastkv._core.redis.connection.multi_queue cimport MultiQueue
from fastkv._core.redis.connection.pipeline cimport EMPTY, JOINED, Pipeline, STOPPED
from fastkv._core.redis.connection.pop_tickets cimport Deliveries
from fastkv._core.redis.context cimport Command, LOCAL, POPS, RUNS_SCRIPT
from fastkv._core.redis.encoding.reply cimport Reply
from fastkv._core.redis.encoding.slices cimport is_option

from fastkv._core.frontend.resp import RespProtocolError

cdef extern from "<sys/socket.h>" nogil:
    ssize_t c_recv "recv"(int fd, void* data, size_t nbytes, int flags)
    int MSG_DONTWAIT
    int MSG_PEEK

# During a shutdown, a pipeline is considered complete after this long without substantial input.
QUIET_S = 0.25

cdef enum:
    SLICE_BYTES = 1 << 18           # backlog bytes handled before other connections are served
    SLICE_COMMANDS = 1000           # the same for commands that this node executes itself
    SLICE_ARGUMENTS = 1 << 14       # and for the arguments of one command
    PARSED_BYTES = 1 << 16          # of such a command for each read, of which an iteration has up to 32
    MAX_PUSHED_BYTES = 1 << 16      # of pub/sub messages that wait for the end of the iteration
    MESSAGE_BYTES = 256             # the memory of a PUBLISH in a pipeline, besides its text
    COPY_BYTES = 64                 # and of an argument of a `LongCommand`
    CLIENT_BUFFER_BYTES = 4096      # clients split a pipeline only next to a write of at least this size
    SEGMENT_BYTES = 512             # TCP splits a write only after this many bytes

# How long LOADING is held back, in case the rest of a pipeline follows.
cdef double HOLD_S = 0.05
cdef tuple TRANSACTION_COMMANDS = (b"watch", b"multi", b"exec", b"discard", b"reset")
cdef frozenset CURSOR_COMMANDS = frozenset({b"scan", b"hscan", b"sscan", b"zscan"})
cdef bytes PIPELINE_TOO_LONG = b"-NOTDONE pipeline exceeds limits.pipeline_bytes; send it in parts\r\n"
cdef bytes SHUTTING_DOWN = b"-NOTDONE the node is shutting down; try another node\r\n"


#   SERVING ◄──► REJECTING
#      │             │
#      └──────┬──────┘
#             ▼
#      AWAITING_QUIET ──► DRAINING
#
# CLOSING can follow any of them, and is final.
cpdef enum Phase:
    SERVING
    REJECTING                       # the backlog was too long; its commands get errors
    AWAITING_QUIET                  # the node is closing the connection, but the client may still be sending
    DRAINING                        # the rest of the backlog gets errors
    CLOSING                         # no more commands start; it closes after the pending replies

cdef dict NEXT_PHASES = {SERVING: (REJECTING, AWAITING_QUIET), REJECTING: (SERVING, AWAITING_QUIET),
                         AWAITING_QUIET: (DRAINING,), DRAINING: (), CLOSING: ()}


# What all further commands wait for, besides the pipeline. Each begins and ends with NOTHING.
cpdef enum Wait:
    NOTHING
    OWNER                           # it is executing a command
    HELD_ERROR                      # a LOADING reply, in case the rest of a pipeline follows


# How the latest input has arrived. The protocol does not mark where a pipeline ends.
cdef struct Burst:
    Py_ssize_t nbytes               # received since the connection was last idle
    bint is_pipelined               # the client has sent several commands without waiting for a reply
    bint has_exec
    bint may_have_effects           # a command has started outside MULTI, here or in a burst that this may continue
    bint is_transaction             # it ends with its only EXEC, so the client waits before it sends more


@cython.final
cdef class Rejection:
    """The commands that have been discarded, and still need their replies."""

    cdef bytes reply
    cdef Py_ssize_t count
    cdef bytes last_name            # the last of TRANSACTION_COMMANDS among them
    cdef bint has_select

    def __init__(self, bytes reply):
        self.reply, self.last_name = reply, b""

    cdef int add(self, bytes name) except -1:
        self.count += 1
        if 4 <= len(name) <= 7 and name.lower() in TRANSACTION_COMMANDS:
            self.last_name = name.lower()
        self.has_select |= len(name) == 6 and name.lower() == b"select"
        return 0


@cython.final
cdef class LongCommand:
    """The arguments of a complete command that has too many to collect in one iteration."""

    cdef Arguments borrowed
    cdef const uint8_t* origin      # where the command was when they were borrowed
    cdef list copied                # None unless the command is for the owner

    cdef bint borrow(self, RequestReader reader) except -1:
        """Borrow further arguments, and return whether that was all. More input may have moved the command."""
        if self.origin != reader.data + reader.start:
            self.origin = reader.data + reader.start
            self.borrowed = Arguments()
        add_arguments(reader, self.borrowed, min(reader.count, self.borrowed.count + 4 * SLICE_ARGUMENTS))
        return self.borrowed.count == reader.count

    cdef bint copy(self, RequestReader reader) except -1:
        """Copy further arguments, and return whether that was all."""
        cdef Py_ssize_t i
        if self.copied is None:
            self.copied = []
            self.borrowed = None
        for i in range(len(self.copied), min(reader.count, len(self.copied) + SLICE_ARGUMENTS)):
            self.copied.append(reader.argument(i))
        return len(self.copied) == reader.count


cdef inline int add_arguments(RequestReader reader, Arguments arguments, Py_ssize_t count) except -1:
    """Borrow the reader's arguments until there are `count`."""
    cdef Py_ssize_t i
    for i in range(arguments.count, count):
        arguments.add(Key(reader.data + reader.start + reader.arguments[i].at, reader.arguments[i].nbytes))
    return 0


cdef class RedisConnection(Dispatcher):
    """A Redis client's connection. `redis_connection.pyi` describes the calls to its `owner`."""

    cdef RequestReader reader
    cdef LongCommand long_command       # the reader's current command if it is one; or None
    cdef readonly Py_ssize_t command_bytes      # the encoded size of the last command that the owner was given
    cdef object reservation             # in the owner's receive budget, for much input; or None
    cdef Phase phase
    cdef Wait waits_for
    cdef Rejection rejection            # None while SERVING and CLOSING
    cdef bytes last_words               # the reply to invalid input, which follows all others; or None
    cdef Burst burst
    cdef uint32_t owner_withheld        # `withheld` for the EXEC that the owner is executing
    cdef bint is_yielding               # a slice was used up or `awaits_record`, and `_resume` will be called
    cdef bint awaits_record             # see `fetch_first`
    cdef bint has_fetched               # for the next command
    cdef int slice_commands             # that this node has executed itself since the last yield
    cdef bint is_winding_down           # see `stop_popping`
    cdef bint eof                       # the client has shut down its sending side
    cdef public object on_input         # None, or called when further commands may have been received
    cdef public object on_command       # None, or called with the arguments of each command as it starts
    cdef public object on_idle          # None, or called when all commands have their replies, before those are sent
    cdef uint32_t received_us           # when the last input arrived
    cdef Py_ssize_t stall_bytes         # the backlog at the last `on_stall`
    cdef Py_ssize_t pipeline_limit_bytes

    def __init__(self, Outbox outbox not None, CommandIngress commands not None, owner, config):
        limits = config.limits
        BaseConnection.__init__(self, outbox, limits.output_bytes, limits.output_timeout_s)
        self.reader, self.commands, self.owner = RequestReader(limits.client_frame_bytes), commands, owner
        self.pipeline_limit_bytes, self.activity = limits.pipeline_bytes, commands.engine.activity
        self.state, self.pipeline, self.keeps_pops = ClientState(), Pipeline(), config.server.redis_pop_recovery
        self.semaphores = owner.pops.semaphores
        self.queue = MultiQueue(limits.client_frame_bytes, limits.request_memory_bytes)

    cdef int move(self, Phase phase, Rejection rejection=None) except -1:
        if phase != CLOSING and phase not in NEXT_PHASES[self.phase]:
            raise AssertionError(f"a connection cannot go from {Phase(self.phase).name} to {Phase(phase).name}")
        invariant((rejection is None) == (phase in (SERVING, CLOSING)), "a rejection does not match its phase")
        self.phase, self.rejection = phase, rejection
        if self.withheld:
            self.confirm_queued()
        return 0 if self.may_wait else self.stop_waiting()

    @property
    def may_wait(self):
        """Whether a command may wait for a key, a rate limit or a pause. It may not once the connection is ending."""
        return self.phase in (SERVING, REJECTING) and not self.eof and not self.is_winding_down

    cdef int stop_waiting(self) except -1:
        if self.pacer is not None and self.pacer.cancel() and not self.is_yielding:
            self.yield_loop()
        if self.blocked is not None:
            self.blocked.cancel()
        elif self.waits_for == OWNER:
            self.session.wake_held()
        return 0

    cdef int wait(self, Wait before, Wait after) except -1:
        if self.waits_for != before:
            raise AssertionError(f"the connection waits for {Wait(self.waits_for).name}, not {Wait(before).name}")
        self.waits_for = after
        return 0

    cdef bint is_idle(self) noexcept:
        """Return whether every command that has started has its reply."""
        return self.pipeline.stage == EMPTY and self.waits_for == NOTHING

    @property
    def is_busy(self):
        """Whether a command has started, and has no reply yet."""
        return not self.is_idle()

    @property
    def oversized_bytes(self):
        """The size at which the latest oversized request exceeded a limit."""
        return self.reader.oversized_bytes

    @property
    def io_state(self):
        """The fields of CLIENT LIST that describe the socket and the buffers."""
        return {
            "fd": self.fd, "qbuf": self._input_bytes(), "qbuf-free": self.reader.spare_bytes, "rbs": self.out.capacity,
            "obl": self.out.length, "oll": <int>self.queued, "events": "r" * self.reading + "w" * self.queued,
        }

    # -- asyncio callbacks ---------------------------------------------------------------------------------------------

    def connection_made(self, transport):
        self.open(transport)
        self.owner.connection_made(self)

    def _input_bytes(self):
        return self.reader.end - self.reader.start

    def _other_bytes(self):
        cdef Pipeline pipeline = self.pipeline
        return (
            self.reader.spare_bytes + self.reader.slots * <Py_ssize_t>sizeof(Argument)
            + (0 if self.long_command is None else self.reader.parsed_bytes + COPY_BYTES * self.reader.count)
            + self.queue.memory_bytes + (0 if self.blocked is None else self.blocked.memory_bytes)
            + pipeline.requests.capacity + pipeline.records.capacity + pipeline.trailers.capacity
            + sum([MESSAGE_BYTES + len(channel) + len(text)
                   for messages in pipeline.messages.values() for _, channel, text in messages])
        )

    def trim_buffers(self):
        """Free the buffers that are kept only for later requests."""
        cdef Pipeline pipeline = self.pipeline
        for each in (self.out, self.queue, pipeline.requests, pipeline.records, pipeline.trailers):
            each.trim()

    def connection_lost(self, exc):
        self.move(CLOSING)
        self.forget_transport()
        if self.deliveries is not None:
            self.deliveries.end()
        self.drop_commands()
        self.release_memory()
        self.owner.connection_lost(self)

    cdef int drop_commands(self) except -1:
        """Free what will never be executed. The connection itself is freed only by a full garbage collection."""
        self.reader = RequestReader(self.reader.limit_bytes)
        self.long_command = None
        if self.pipeline.stage == STOPPED and self.blocked is None:
            self.pipeline.records.clear()
            self.pipeline.messages.clear()
        self.trim_buffers()
        return 0

    def get_buffer(self, Py_ssize_t sizehint):
        room = self.reader.get_buffer(sizehint)
        return room[:PARSED_BYTES] if self.reader.expected_count > SLICE_ARGUMENTS else room

    def buffer_updated(self, Py_ssize_t nbytes):
        if not self.is_idle() or self.has_backlog():
            self.burst.is_pipelined = True
        elif self.reader.end == 0 and not self.reader.expected_count:
            self.burst.is_pipelined = self.is_long_burst()
            self.burst.may_have_effects &= self.burst.is_pipelined and not self.burst.is_transaction
            self.burst.nbytes, self.burst.has_exec = 0, False
            if self.deliveries is not None:
                self.deliveries.received = self.deliveries.written
        if self.deliveries is not None:
            self.deliveries.has_input = True
        self.burst.is_transaction = False
        self.burst.nbytes += nbytes
        self.activity.input_bytes += nbytes
        if nbytes >= CLIENT_BUFFER_BYTES:
            self.commands.ingress.wake()        # a sleeping node does not check its memory budget
        self.reader.received(nbytes)
        self.process_commands()
        self.received_us, self.active_s = self.stats.counts.now_us, self.stats.counts.now_s

    cdef bint is_long_burst(self) noexcept:
        """Return whether the latest input is long enough to be only the first part of a pipeline."""
        return self.burst.nbytes >= (SEGMENT_BYTES if self.burst.is_pipelined else CLIENT_BUFFER_BYTES)

    def eof_received(self):
        """Stay open while replies are pending: a client such as `printf … | nc` half-closes and then reads them."""
        self.eof = True
        self.stop_waiting()
        if self.direct and self.is_idle() and not self.has_backlog():
            self.close()
        return self.direct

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
        if self.phase != SERVING:
            return True
        if self.is_backlog_full() and not self.reader.unauthenticated:
            self.move(REJECTING, Rejection(PIPELINE_TOO_LONG))
            self.process_commands()
        return not sending          # a client that is still sending its pipeline reads afterwards

    # -- requests ----------------------------------------------------------------------------------------------------

    def feed(self, const uint8_t[::1] data not None):
        """Process bytes that were received before the connection was identified as a Redis client."""
        cdef Py_ssize_t at = 0, part
        while at < data.shape[0] and self.phase != CLOSING:
            room = self.reader.get_buffer()
            part = min(len(room), data.shape[0] - at)
            room[:part] = data[at:at + part]
            self.buffer_updated(part)
            at += part

    cdef int process_commands(self) except -1:
        """Dispatch the commands that can run now."""
        read_clock(&self.stats.counts)
        if self.reservation is not None and self.reservation.is_complete and self.is_idle():
            self.release_memory()
        while self.pipeline.stage == STOPPED and self.can_resume() and not self.output_full:
            self.continue_stopped()
        try:
            if self.rejection is not None:
                self.reject_backlog()
            self.dispatch_backlog()
        except RespProtocolError as error:
            self.move(CLOSING)
            self.last_words = self.owner.protocol_error(self, str(error))
        if self.withheld and not self.reader.complete:
            self.confirm_queued()
        if self.reader.end - self.reader.start <= READ_BYTES:
            self.reader.compact()
        if not self.eof:
            self.set_reading(self.reserve_memory() and self.phase != CLOSING and not self.is_backlog_full())
        if self.is_idle():
            self.send_and_maybe_close()
        elif self.on_input is not None:
            self.on_input()
        return 0

    cdef bint reserve_memory(self) except -1:
        """Return whether there is memory for more input. A reservation lasts until the commands have their replies."""
        cdef Py_ssize_t nbytes = self.reader.end - self.reader.start
        if self.reservation is None and nbytes < READ_BYTES:
            return True
        # A client that does not read yet must be able to send its whole pipeline.
        if self.output_full or self.phase != SERVING or self.reader.unauthenticated or (
                nbytes < READ_BYTES and self.is_idle()):
            self.release_memory()
            return True
        self.reservation = self.reservation or self.owner.receive_budget.reserve(self._on_granted)
        self.reservation.is_complete = not self.is_idle()
        if self.reservation.has_turn and self.blocked is None and self.has_requests_in_flight:
            return False            # the turn is not for the commands after them
        return self.reservation.update(nbytes)

    cdef int release_memory(self) except -1:
        if self.reservation is not None:
            self.reservation.release()
            self.reservation = None
        return 0

    def _on_granted(self):
        if self.reservation is not None and not self.transport.is_closing():
            self.process_commands()

    cdef bint can_resume(self) except -1:
        if self.pipeline.stage != STOPPED or self.blocked is not None or self.waits_for != NOTHING:
            return False
        return self.transport is not None and not self.is_shut()

    cdef int continue_stopped(self) except -1:
        if self.state.fast_path != OFF or not self.pipeline.writes:
            return self.resume()
        self.wait(NOTHING, OWNER)
        self.owner.hold_writes(self)
        return 0

    cdef int dispatch_backlog(self) except -1:
        """Dispatch commands until one has to wait, or the slice is used up."""
        cdef Py_ssize_t left = SLICE_BYTES
        while self.phase == SERVING and self.has_next():
            if self.waits_for != NOTHING or self.output_full or self.is_yielding:
                break
            if left <= 0 or self.slice_commands >= SLICE_COMMANDS:
                return self.yield_loop()
            left -= min(self.reader.parsed_bytes, <Py_ssize_t>CLIENT_BUFFER_BYTES)      # long values are only copied
            if not self.dispatch_next():
                break
            if self.out.length > self.output_limit_bytes:
                self.send()         # the transport calls `pause_writing` if too much is unread
        return 0

    cdef bint dispatch_next(self) except -1:
        """Start the next command. Return False if it has to wait."""
        cdef RequestReader reader = self.reader
        cdef Arguments arguments = self.commands.arguments
        cdef bint is_last = reader.start + reader.parsed_bytes == reader.end
        cdef bint is_exec = not reader.oversized and reader.count == 1 and is_option(
            Key(reader.data + reader.start + reader.arguments[0].at, reader.arguments[0].nbytes), b"exec")
        cdef Verdict verdict = FOR_OWNER
        self.burst.is_pipelined |= not is_last
        if self.pipeline.stage > JOINED or self.limited and self.waits_for_limits():
            return False
        if self.is_winding_down and self.is_next_pop():
            get_running_loop().call_soon(self._finish_before_pop)
            return False
        if reader.count > SLICE_ARGUMENTS and not reader.oversized:
            verdict = self.dispatch_long(is_last)
        elif self.state.fast_path != OFF and not reader.oversized:
            arguments.clear()
            add_arguments(reader, arguments, reader.count)
            if self.commands.key_checks_left and is_last and self.fetch_first(arguments):
                return False
            verdict = self.dispatch(arguments, reader.parsed_bytes, is_last)
        if verdict == DISPATCHED:
            if self.on_command is not None:
                self.on_command(reader.argument_list())
            self.advance()
        elif verdict == NOT_YET or not self.is_idle():
            return False
        elif verdict == AFTER_MESSAGES:
            self.wait(NOTHING, OWNER)
            self.owner.order_script(self)
            return False
        else:
            self.pass_to_owner(is_exec)
        self.burst.may_have_effects |= is_exec or not self.queue.is_open
        if is_exec:
            self.burst.is_transaction, self.burst.has_exec = is_last and not self.burst.has_exec, True
        # Closing the connection after an oversized request would make the client resend the commands before it.
        reader.skips = not reader.unauthenticated
        self.slice_commands += self.pipeline.stage == EMPTY
        return True

    cdef bint fetch_first(self, Arguments arguments) except -1:
        """Return whether a single write waits here for its cold key. In a batch, it would delay other clients."""
        if self.has_fetched or self.pipeline.stage != EMPTY or self.queue.is_open:
            return False
        cdef bytes key = self.commands.find_cold_key(self.state.client.db, arguments)
        if key is None:
            return False
        self.is_yielding = self.awaits_record = self.has_fetched = True
        self.commands.ingress.table.defer(key, self._end_fetch, self._skip_fetch)
        return True

    def _end_fetch(self):
        if self.awaits_record:
            self.awaits_record = False
            self._resume()

    def _skip_fetch(self, status):
        get_running_loop().call_soon(self._end_fetch)

    cdef bint is_next_pop(self) except -1:
        """Return whether the next command may pop or block."""
        cdef bytes name = self.reader.oversized_name if self.reader.oversized else self.reader.argument(0)
        cdef Command command = find_command(name, len(name))
        return command is not None and (command.traits & (POPS | RUNS_SCRIPT) or command.timeout_at)

    cdef Verdict dispatch_long(self, bint is_last) except *:
        """Collect a slice of a long command's arguments. Dispatch it once they are complete."""
        cdef Verdict verdict
        if self.long_command is None:
            self.long_command = LongCommand()
        cdef LongCommand command = self.long_command
        if command.copied is None and self.state.fast_path != OFF:
            if not command.borrow(self.reader):
                self.yield_loop()
                return NOT_YET
            verdict = self.dispatch(command.borrowed, self.reader.parsed_bytes, is_last)
            if verdict != FOR_OWNER:
                return verdict
        if command.copy(self.reader):
            return FOR_OWNER
        self.yield_loop()
        return NOT_YET

    cdef int advance(self) except -1:
        """Consume the current command."""
        self.reader.advance()
        self.long_command, self.has_fetched = None, False
        return 0

    cdef bint waits_for_limits(self) except -1:
        """Return whether the next command waits for the rate limits. If not, `begin_request` may refuse it."""
        cdef RequestReader reader = self.reader
        if self.eof or reader.oversized:
            return False
        cdef Key name = Key(reader.data + reader.start + reader.arguments[0].at, reader.arguments[0].nbytes)
        if reader.count == 1 and is_option(name, b"ping") and self.state.fast_path != OFF and not self.queue.is_open:
            return False            # health checks are not limited
        self.pacer = self.pacer or Pacer(self._on_paced)
        if self.pacer.timer is None and not self.pacer.is_paid and self.stands_alone(name):
            return False
        return not (
            self.pacer.pay(self.user_limiter, self.address_limiter)
            and self.pacer.find_place(self.user_limiter, self.address_limiter, self.in_flight > 0))

    cdef bint stands_alone(self, Key name) except -1:
        """Return whether a client could repeat a command without repeating others, such as MULTI or its login."""
        cdef bytes previous = self.state.last_command
        if self.burst.is_pipelined or self.queue.is_open or self.state.fast_path != TRANSACTIONS:
            return False
        return is_plain(find_command(name.at, name.nbytes)) and is_plain(find_command(previous, len(previous)))

    def _on_paced(self):
        self.process_commands()

    cdef int pass_to_owner(self, bint is_exec) except -1:
        """Only the owner knows what a refusal means for its transaction, so it also gets the commands to refuse."""
        cdef uint16_t status = Status.OK
        if self.limited and not self.begin_request():
            status = Status.OVERLOADED
        if self.reader.oversized:
            status = Status.FRAME_TOO_LARGE
        if is_exec:
            self.owner_withheld = self.withheld
            self.withheld = 0
        elif self.withheld:
            self.confirm_queued()
        arguments = self.reader.argument_list() if self.long_command is None else self.long_command.copied
        self.command_bytes = len(arguments[0]) if self.reader.oversized else self.reader.parsed_bytes
        self.advance()
        self.wait(NOTHING, OWNER)
        self.active_s = self.stats.counts.now_s
        if self.on_command is not None and status == Status.OK:
            self.on_command(arguments)
        self.owner.command(self, arguments, status)
        return 0

    cdef int reject_backlog(self) except -1:
        """Count and discard commands, and send their errors as the client reads. Stop rejecting when both are done."""
        cdef Rejection rejection = self.rejection
        cdef Py_ssize_t left = SLICE_BYTES, count
        while not self.is_yielding and self.has_next():
            if left <= 0:
                return self.yield_loop()
            left -= self.reader.parsed_bytes
            rejection.add(self.reader.oversized_name if self.reader.oversized else self.reader.argument(0))
            self.advance()
        if self.is_yielding or self.output_full or self.phase == AWAITING_QUIET or not self.is_idle():
            return 0
        count = min(rejection.count, SLICE_BYTES // len(rejection.reply))
        rejection.count -= count
        self.out.write(rejection.reply * count)
        if rejection.count:
            return self.yield_loop()
        self.move(SERVING if self.phase == REJECTING else CLOSING)
        if rejection.has_select:
            self.owner.rejected(self, b"select")
        self.owner.rejected(self, rejection.last_name)
        return 0

    cdef int yield_loop(self) except -1:
        """Continue in the next iteration of the event loop, so that a long backlog does not block it."""
        self.is_yielding = True
        get_running_loop().call_soon(self._resume)
        return 0

    def _resume(self):
        self.is_yielding, self.slice_commands = False, 0
        self.process_commands()

    cdef bint has_next(self) except -1:
        """Return whether a complete command is buffered.

        Nothing is parsed while the client may be authenticating, because the size limit depends on the result.
        """
        return not (self.waits_for == OWNER and self.reader.unauthenticated) and self.reader.next()

    cdef bint has_backlog(self) noexcept:
        """Return whether a command has been received that is neither dispatched nor answered."""
        return self.reader.complete or self.rejection is not None

    cdef bint is_backlog_full(self) noexcept:
        """Return whether to stop receiving. A client that has not authenticated gets no backlog."""
        if self.reader.unauthenticated:
            return self.reader.complete or self.waits_for == OWNER and self.reader.end > 0
        return self.reader.complete and self.reader.end - self.reader.start > self.pipeline_limit_bytes

    # -- replies -------------------------------------------------------------------------------------------------------

    cdef bytes without_resend(self, bytes error):
        """Hold a LOADING error back, or make it NOTDONE in a pipeline."""
        if not error.startswith(b"-LOADING ") or self.transport is None:
            return error
        if self.may_be_pipelined():
            return as_not_done(error)
        self.wait(NOTHING, HELD_ERROR)
        get_running_loop().call_later(HOLD_S, self._release, error)
        return b""

    cdef bint may_be_pipelined(self) noexcept:
        """Return whether a client that retries the current command might resend other commands with it."""
        return self.burst.is_pipelined or self.burst.nbytes >= CLIENT_BUFFER_BYTES

    def _release(self, bytes error):
        self.wait(HELD_ERROR, NOTHING)
        self.push(as_not_done(error) if self.may_be_pipelined() else error)
        self.flush()

    cdef bint is_gone(self) except -1:
        return self.eof or self.transport is None or self.phase == CLOSING and self.is_shut()

    cdef bint is_shut(self) except -1:
        """Return whether the open transport takes no further replies."""
        return self.transport.is_closing() or self.deliveries is not None and self.deliveries.is_lingering

    cdef int flush(self) except -1:
        """Send the buffered replies, then dispatch the commands that waited for them."""
        if self.on_idle is not None and self.is_idle():
            self.on_idle()
        self.send()
        if self.transport is not None and self.waits_for == NOTHING and self.pipeline.stage in (EMPTY, STOPPED):
            self.process_commands()
        elif self.transport is None and self.pipeline.stage == STOPPED:
            self.drop_commands()
        return 0

    cdef int send(self) except -1:
        if self.phase == CLOSING and self.transport is not None and self.is_shut():
            self.out.clear()        # a reply before these may be missing
        self.activity.output_bytes += self.out.length
        BaseConnection.send(self)
        if self.deliveries is not None and self.deliveries.written < self.deliveries.count:
            self.check_written()
        return 0

    cdef int check_written(self) except -1:
        """Note if the kernel has accepted all replies. A closing transport may have dropped some."""
        if self.transport is not None and not self.transport.is_closing() and not self.unread_bytes():
            self.deliveries.note_written()
        return 0

    cdef int send_and_maybe_close(self) except -1:
        """Send the buffered replies, and close if no more will follow."""
        if self.is_idle() and (self.phase == CLOSING or self.eof and not self.has_backlog()):
            self.push(self.last_words or b"")
            self.close()
        return self.send()

    cdef bint offer(self, KeyRange channel, bytes message, Py_ssize_t limit_bytes) except -1:
        """Send a pub/sub message at the end of the iteration. Return False to leave it to the session."""
        if self.out.length > min(limit_bytes, <Py_ssize_t>MAX_PUSHED_BYTES):
            self.send()
        if self.phase != SERVING or self.waits_for == OWNER or self.queued:
            return False
        if self.grants is not None and not self.grants.reads.has_channels(
                Key(channel.start, channel.start_len), Key(channel.end, channel.end_len)):
            return False
        self.out.put(message, len(message))
        if not self.marked:
            self.mark_dirty()
            self.commands.ingress.wake()
        return True

    # -- called by the owner -------------------------------------------------------------------------------------------

    def set_caller(self, caller, RateLimiter address, *, bint is_anonymous):
        """Execute later commands as `caller`, within its rate limits and those of the client's address."""
        self.pipeline.route = None      # it is the previous user's
        self.set_principal(caller)
        self.set_limiters(caller, address)
        self.reader.unauthenticated = is_anonymous
        self.reader.skips = self.waits_for == OWNER and not is_anonymous

    @property
    def has_requests_in_flight(self):
        """Whether the pipeline has requests, unless the owner holds them or the oldest is blocked."""
        if self.blocked is not None:
            return not self.blocked.is_blocked
        return self.pipeline.stage != EMPTY and self.waits_for != OWNER

    def finish_command(self, bytes data not None, bint last=False):
        """Reply to the command that the owner was given. Continue with the next, or close if this was the `last`."""
        if last:
            self.push(data)
            self.close()
        self.wait(OWNER, NOTHING)
        if self.can_resume():       # the owner has only let a stopped pipeline continue
            self.resume()
        else:
            self.end_request()
            is_unknown = data.startswith(b"-UNCERTAIN ")
            data = self.without_resend(b"" if last else data)
            self.reply_to_exec(self.owner_withheld, data)
            self.owner_withheld = 0
            if self.owner_ticket:
                self.follow_owner_pop(is_unknown)
        self.flush()

    cdef int follow_owner_pop(self, bint is_unknown) except -1:
        ticket, self.owner_ticket = self.owner_ticket, 0
        if is_unknown:
            self.owner.pops.cancel(ticket, self.route)
        else:
            self.follow_pop(ticket, self.route)
        return 0

    def poll_pops(self, uint32_t max_stalled_polls):
        """Advance the time of the kept pops by `pop_tickets.POLL_S`. Return whether any are left.

        Abort the connection if the client's machine has vanished. TCP sends no keepalive while it retransmits.
        """
        cdef Deliveries deliveries = self.deliveries
        if self.transport is not None and not self.transport.is_closing():
            self.check_written()
            deliveries.poll(self.fd)
            if 0 < max_stalled_polls <= deliveries.stalled_polls:
                self.abort()
            elif deliveries.is_lingering and not deliveries.must_linger(self.fd, self.output_timeout_s):
                self.transport.close()
        deliveries.is_polled = deliveries.count > 0
        return deliveries.is_polled

    @property
    def next_command(self):
        """The name of the command that `finish_command` would dispatch immediately, or None."""
        if not self.reader.complete or self.reader.oversized or self.phase != SERVING:
            return None
        if self.reader.count > SLICE_ARGUMENTS:
            return None
        return None if self.output_full or self.is_yielding else self.reader.argument(0)

    def tick(self, int timeout_ticks):
        """Advance the timeout by one tick. Fast-path commands in flight for `timeout_ticks` ticks get an error."""
        cdef Pipeline pipeline = self.pipeline
        if self.awaits_record:      # if the disk hangs, the command can time out only in a batch
            self._end_fetch()
        if pipeline.stage in (EMPTY, STOPPED):
            return
        pipeline.ticks += 1
        if pipeline.ticks >= timeout_ticks:
            read_clock(&self.stats.counts)
            while pipeline.stage != EMPTY:
                self.fail_oldest(Status.OUTCOME_UNKNOWN if pipeline.writes else Status.TIMEOUT, b"")
            self.flush()

    def push(self, bytes message not None):
        """Send an out-of-band message, such as a pub/sub push."""
        if self.transport is not None:
            self.out.put(<const uint8_t*><char*>message, len(message))
            self.send()

    @property
    def has_kept_pops(self):
        """Whether the client has just popped, or may be doing so."""
        return self.keeps_pops and self.deliveries is not None and (self.deliveries.count > 0 or not self.is_idle())

    def stop_popping(self):
        """Cancel a blocked command, and finish at the next one that may pop or block."""
        self.is_winding_down = True
        self.stop_waiting()

    def _finish_before_pop(self):
        """A single pop gets no error, on which many workers would exit. They reconnect if the connection closes."""
        if self.phase == SERVING and self.is_idle() and not self.burst.is_pipelined and not self.queue.is_open:
            self.close()
        else:
            self.finish()

    def finish(self, bytes rejection=None):
        """Stop dispatching commands, and close once all that have started have their replies.

        `rejection` is the reply to the rest of a pipeline; by default, that the node is shutting down.
        """
        if self.phase in (AWAITING_QUIET, DRAINING):
            return
        if self.phase != CLOSING and self.needs_rejections():
            # Without these replies, a client would resend the part of its pipeline that was executed. They are held
            # back while it sends, or a client that sends one pipeline after another would never be quiet.
            self.move(AWAITING_QUIET, self.rejection or Rejection(rejection or SHUTTING_DOWN))
            get_running_loop().call_later(QUIET_S, self._check_quiet, self.burst.nbytes)
            self.process_commands()
            return
        self.move(CLOSING)
        if self.transport is not None:
            self.set_reading(False)
            self.send_and_maybe_close()

    cdef bint needs_rejections(self) except -1:
        """Return whether to reject commands before closing. Some clients only recover from a closed connection."""
        if self.phase == SERVING and self.queue.is_open and not self.burst.may_have_effects:
            return False            # resending the transaction repeats nothing
        return self.has_backlog() or self.may_be_sending()

    cdef bint may_be_sending(self) except -1:
        """Return whether the client may be in the middle of a pipeline, although the backlog is empty."""
        cdef uint32_t silent_us
        if self.burst.is_pipelined and self.has_partial_command():
            return True
        if self.burst.is_transaction and self.is_idle():
            return False            # any further input is a new request
        read_clock(&self.stats.counts)
        silent_us = self.stats.counts.now_us - self.received_us
        cdef bint may_continue = silent_us < QUIET_S * 1e6 and not self.burst.is_transaction
        return self.is_long_burst() and (may_continue or self.has_unreceived_input())

    cdef bint has_partial_command(self) noexcept:
        return not self.eof and (self.reader.end > self.reader.start or self.reader.expected_count > 0)

    cdef bint has_unreceived_input(self) noexcept:
        """Return whether input may be waiting below, because reading is paused or the event loop was busy."""
        cdef char first
        return not self.eof and (not self.reading or c_recv(self.fd, &first, 1, MSG_PEEK | MSG_DONTWAIT) > 0)

    def _check_quiet(self, Py_ssize_t before_bytes):
        """Start sending the rejections if the client has stopped sending, or sends only an occasional command."""
        if self.phase == CLOSING:
            return
        if (self.burst.nbytes - before_bytes >= CLIENT_BUFFER_BYTES
                or self.has_partial_command() or self.has_unreceived_input()):
            get_running_loop().call_later(QUIET_S, self._check_quiet, self.burst.nbytes)
        else:
            self.move(DRAINING, self.rejection)
            self.process_commands()

    @property
    def finished(self):
        """Whether the connection is closing and the kernel has accepted all of its replies."""
        return self.transport is None or self.transport.is_closing() and not self.held_bytes()

    def close(self):
        """Send the buffered replies, then close."""
        self.move(CLOSING)
        if self.transport is not None:
            self.send()
        if self.transport is None or self.is_shut():
            return
        if self.direct and self.deliveries is not None and self.deliveries.must_linger(self.fd, self.output_timeout_s):
            self.deliveries.is_lingering = True     # `poll_pops` closes the transport
            self.transport.write_eof()
        else:
            self.transport.close()

    def abort(self):
        """Close immediately."""
        self.move(CLOSING)
        if self.transport is not None:
            self.transport.abort()


def fan_out(dict connections not None, tuple fields not None, Py_ssize_t limit_bytes):
    """Offer a message, whose last two fields are its channel and its text, to the connection of each subscriber.

    Return the subscribers that have not taken it. `limit_bytes` is what a subscriber may leave unread.
    """
    cdef bytes field, channel = fields[len(fields) - 2], end = channel + b"\0"
    cdef KeyRange names = KeyRange(channel, end, len(channel), len(end))
    cdef Reply encoder = Reply()
    cdef RedisConnection connection
    cdef list rest = []
    encoder.limit_bytes = PY_SSIZE_T_MAX
    encoder.array(len(fields))
    for field in fields:
        encoder.bulk(field)
    cdef bytes array = encoder.take(), push = b">" + array[1:]
    for subscriber, connection in connections.items():
        if not connection.offer(names, push if connection.state.client.protocol == 3 else array, limit_bytes):
            rest.append(subscriber)
    return rest


cdef inline bint is_plain(Command command) except -1:
    """Return whether this is a command on keys, and not one page of a scan."""
    return command is not None and not command.traits & LOCAL and command.name not in CURSOR_COMMANDS


cdef bytes as_not_done(bytes loading):
    """Replace the code of a LOADING error with one that no client retries."""
    return loading.replace(b"LOADING", b"NOTDONE", 1)
