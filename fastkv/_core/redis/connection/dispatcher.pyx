"""The *fast path* of a Redis connection: it sends commands to the engine without Python objects, and orders replies.

| Command | What happens |
|---|---|
| on keys | it joins the connection's pipeline. A read after a write goes to the leader with it |
| on the keys of another shard | the same, but on that shard's *route*. A cluster client gets MOVED |
| SELECT, PING, ECHO | this node executes it, and the reply waits for its turn |
| MULTI … EXEC | the commands are queued, and join the pipeline as one request; see `multi_queue.pyx` |
| one that may block | it is tried in the pipeline, and sent again alone if it has to wait |
| PUBLISH | this node sends the message when its turn comes. After a script, it joins that in the log |

Everything else, including most errors, is left to the owner (`api/redis/server.py`), one command at a time.

A pipeline goes to one shard at a time, so that its commands take effect in order (docs/adr/0187).

A shard checks the slot of a command when it is queued, and again at EXEC. Clients expect both checks to agree if they
send the whole transaction at once. So QUEUED is *withheld* until the result of that EXEC is known (docs/adr/0113).

A connection that uses stale reads still reads its own writes. A follower may answer a write before applying it, so
reads after a write are linearizable until one of them is answered.

With lease reads, the leader serves a single read immediately. A pipeline is cheaper as a batch, in the next iteration.
"""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport Cursor, cursor_init
from fastkv._core.decimal cimport write_decimal
from fastkv._core.frontend.base_connection cimport BaseConnection, LONG_REPLY_BYTES
from fastkv._core.frontend.request_metrics cimport STATUSES, record_reply
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport EXEC_METRIC, MULTI_METRIC, find_command
from fastkv._core.redis.connection.client_state cimport BY_LINKS, BY_LOG, QUEUEING, TRANSACTIONS
from fastkv._core.redis.connection.multi_queue cimport MultiQueue
from fastkv._core.redis.connection.pipeline cimport (
    EMPTY, JOINED, MESSAGE, MIGHT_BLOCK, ORDINARY, Pipeline, Request, RequestKind, SENT, STOPPED, STOPPING, TRANSACTION,
)
from fastkv._core.redis.connection.pop_tickets cimport Deliveries, PopTickets
from fastkv._core.redis.context cimport (
    AFTER_BLOCK, Command, LOCAL, NAMES_SCRIPT, NESTED, POPS, POPS_ELEMENTS, RUNS_SCRIPT, SCANS, WRITES,
)
from fastkv._core.redis.declarations.declared_slot cimport declared_slot
from fastkv._core.redis.engine cimport Engine
from fastkv._core.redis.helpers.arguments cimport to_timeout_ms
from fastkv._core.redis.encoding.requests cimport (
    ASSUMES_ONE_CLUSTER, CANCELLED, CommandBatch, ENCODED_REPLY, KEPT_REPLY, RECORD_COMMAND, RECORD_TRANSACTION,
    SKIPPED, SPANS_SHARDS, TRACKED, WOULD_BLOCK, borrow_arguments, write_arguments, write_borrowed, write_ticket,
)
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, is_option
from fastkv._core.state.shards.slots cimport MANY_SLOTS, NO_SLOT, Slots

from time import monotonic

from fastkv._core.frontend.rate_limit import RATE_LIMITED_MESSAGE
from fastkv._core.marks import mark
from fastkv._core.redis.commands import load
from fastkv._core.redis.errors import DISCARDED, ReplyError
from fastkv._core.redis.declarations.key_specs import ALL_BUT_LAST, ONE_KEY
from fastkv._core.redis.encoding.requests import decode_list

cdef enum:
    MAX_REQUESTS = 1 << 12          # without a reply
    MAX_TRAILER_BYTES = 1 << 18
    BLOCKED_COPIES = 5              # of a blocked command, on its node and on the leader
    AWAITED_KEY_BYTES = 300         # in the leader's index

MAX_PAUSES = 150
"""How often a request waits for its slot to have an owner, before it fails."""
NO_OWNER = b"no shard has accepted slot %d in time; nothing was done, see `fastkv shard status`"

load()
cdef Command PUBLISH = find_command(b"publish", 7), SELECT = find_command(b"select", 6), PING = find_command(b"ping", 4)
cdef Command OBJECT = find_command(b"object", 6)
cdef Arguments PLACEHOLDER = Arguments([b"ping"])
cdef bytes QUEUED = b"+QUEUED\r\n"
cdef frozenset NOTHING_POPPED = frozenset({b"$-1\r\n", b"*-1\r\n", b"_\r\n", b"*0\r\n"})
cdef object FIRST_KEY = ONE_KEY, FIRST_KEYS = ALL_BUT_LAST


cdef class Dispatcher(BaseConnection):
    """The base of `RedisConnection`, which describes the owner."""

    def resubmit(self, list arguments not None, bint is_muted):
        """Accept a command for the leader that the owner has admitted. It starts at `finish_command`."""
        note_write(self, command_of(arguments), Arguments(arguments))
        aim_at(self, declared_slot(command_of(arguments).keys, Arguments(arguments)) if spans_shards(self) else NO_SLOT)
        add_stopped(self, command_of(arguments), Arguments(arguments))
        self.is_muted = is_muted

    def take_ticket(self, list commands not None):
        """Return the holder and a ticket for a request that the owner is about to execute; None if it needs none."""
        cdef Command command
        cdef int traits = 0
        cdef bint pops_semaphore = False
        for arguments in commands:
            command = command_of(arguments)
            if command is not None and command.traits & WRITES and command.accepts(len(arguments)):
                pops_semaphore |= note_write(self, command, Arguments(arguments[:4]))
                traits |= command.traits
        if pops_semaphore or not needs_ticket(self, traits):
            return None
        self.owner_ticket = self.commands.tickets.issue()
        return self.commands.tickets.holder, self.owner_ticket

    cdef Verdict dispatch(self, Arguments arguments, Py_ssize_t nbytes, bint is_last) except *:
        cdef Key name = arguments.at(0)
        cdef Command command = find_command(name.at, name.nbytes)
        cdef int slot
        if self.pipeline.trailers.length > MAX_TRAILER_BYTES:
            return NOT_YET
        self.slot, self.route = NO_SLOT, None
        if command is None and arguments.count == 1 and is_option(name, "multi"):
            self.state.last_command = b"multi"
            return FOR_OWNER if is_checked(self, MULTI_METRIC) else open_queue(self)
        if command is None and arguments.count == 1 and is_option(name, "exec"):
            self.state.last_command = b"exec"
            return FOR_OWNER if is_checked(self, EXEC_METRIC) else send_queue(self)
        if command is None or not is_supported(self, command, arguments) or is_checked(self, command.metric):
            return FOR_OWNER
        if self.state.checked is not None and command.name in self.state.checked:
            return FOR_OWNER
        self.state.last_command = command.name
        if command.traits & POPS or self.deliveries is not None and command.traits & WRITES:
            self.queue.pops_semaphore |= note_write(self, command, arguments) and self.queue.is_open
        if self.queue.is_open:
            return add_to_queue(self, command, arguments, nbytes)
        if self.state.fast_path == QUEUEING:
            return FOR_OWNER
        if command is PUBLISH:
            self.route = None if self.pipeline.stage == EMPTY else self.pipeline.route
            return send_message(self, arguments, nbytes)
        if command.traits & LOCAL:
            return run_locally(self, command, arguments)
        if spans_shards(self):
            slot = declared_slot(command.keys, arguments)
            if slot == MANY_SLOTS:
                return FOR_OWNER
            aim_at(self, slot)
        elif current_slots(self) is not None:
            slot = declared_slot(command.keys, arguments)
            if current_slots(self).status_of(slot) == Status.MOVED:
                return redirect(self, command, slot)
        if command.timeout_at and command.find_timeout(arguments):
            return try_blocking(self, command, arguments, nbytes, is_last)
        return send_command(self, command, arguments, nbytes, ORDINARY, is_last)

    cdef int resume(self) except -1:
        cdef bint writes = self.pipeline.writes
        cdef bint may_leave = self.pipeline.has_moved or self.pipeline.client.flags & SPANS_SHARDS
        if (may_leave or self.pipeline.route is not None) and not route_again(self):
            return 0
        route = self.pipeline.route
        if self.pipeline.request(self.pipeline.head).kind == MIGHT_BLOCK and not self.finds_elements and (
                route is None or route.bitmap is not None):
            return start_blocking(self)
        cdef CommandBatch batch = self.commands.open_for_client(writes) if route is None else route.open(writes)
        if batch is not None:
            return self.pipeline.join(batch, self, self.state.client, writes)
        while self.pipeline.stage != EMPTY:
            self.fail_oldest(self.commands.refusal(writes), b"")
        return 0

    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        cdef Pipeline pipeline = self.pipeline
        if request_id < pipeline.head:      # it has timed out
            return 0
        self.mark_dirty()
        if pipeline.stage == STOPPED:
            return finish_blocking(self, status, flags, Key(body, body_bytes))
        if not flags & ENCODED_REPLY and stops_pipeline(self, request_id, status):
            return pipeline.skipped(request_id)
        if status == Status.MOVED and pipeline.client.flags & SPANS_SHARDS:
            return stop_at_move(self, request_id, Key(body, body_bytes))
        while pipeline.head < request_id:   # a stopped pipeline cannot resume if a later request may have run
            invariant(pipeline.stage == STOPPING, "a reply has overtaken that of an earlier request")
            self.fail_oldest(Status.OVERLOADED, b"")
        if flags & ENCODED_REPLY:
            return answer_oldest(self, status, flags, Key(body, body_bytes))
        return self.fail_oldest(status, key_bytes(Key(body, body_bytes)))

    cdef int fail_oldest(self, uint16_t status, bytes text) except -1:
        cdef Request request = self.pipeline.request(self.pipeline.head)[0]
        if request.kind == MESSAGE and self.grants is None:     # it has waited only for its turn
            return publish_oldest(self)
        if request.kind == MESSAGE and status == Status.OUTCOME_UNKNOWN:
            status, text = Status.TIMEOUT, b""
        self.pipeline.messages.pop(self.pipeline.head, None)
        if request.ticket and status == Status.OUTCOME_UNKNOWN:
            self.owner.pops.cancel(request.ticket, self.pipeline.route)
        if status == Status.PERMISSION_DENIED:
            self.owner.denied(self.session, text, request.metric)
        cdef bytes error = encode_error(self, status, text, request.kind == TRANSACTION or self.is_muted)
        self.reply_to_exec(request.withheld, error)
        return finish_oldest(self, status)

    cdef int confirm_queued(self) except -1:
        cdef bytes replies = QUEUED * self.withheld
        self.withheld = 0
        return self.reply_last(borrow(replies))

    cdef int reply_to_exec(self, uint32_t withheld, bytes reply) except -1:
        cdef bytes each = QUEUED
        cdef uint32_t _
        if withheld and reply.startswith(b"-MOVED "):
            each = reply
            reply = b"-%b\r\n" % DISCARDED
        for _ in range(withheld):
            self.reply_first(borrow(each))
        return self.reply_first(borrow(reply))

    cdef int reply_last(self, Key reply) except -1:
        if self.withheld:
            self.confirm_queued()
        if self.pipeline.stage == EMPTY:
            return self.reply_first(reply)
        count_if_error(self, reply)
        return self.pipeline.trailers.put(reply.at, reply.nbytes)

    cdef int reply_first(self, Key reply) except -1:
        if self.transport is None or self.is_muted:
            return 0
        count_if_error(self, reply)
        if reply.nbytes <= LONG_REPLY_BYTES:
            return self.out.put(reply.at, reply.nbytes)
        if self.transport.is_closing() or self.deliveries is not None and self.deliveries.is_lingering:
            return 0
        self.activity.output_bytes += self.out.length + reply.nbytes
        return self.send_with(reply.at, reply.nbytes)

    cdef int follow_pop(self, uint64_t ticket, route) except -1:
        cdef Deliveries deliveries = deliveries_of(self)
        if self.transport is None or deliveries.is_lingering:
            self.owner.pops.give_back(ticket, route)
            return 0
        deliveries.add(self.commands.tickets if route is None else route.tickets, ticket)
        if not deliveries.is_polled:
            deliveries.is_polled = True
            self.owner.pops.follow(self)
        return 0

    cdef bytes without_resend(self, bytes error):
        raise NotImplementedError(type(self).__name__)

    cdef bint is_gone(self) except -1:
        raise NotImplementedError(type(self).__name__)


# -- commands ----------------------------------------------------------------------------------------------------------

cdef inline bint is_supported(Dispatcher self, Command command, Arguments arguments) except -1:
    if not command.accepts(arguments.count):
        return False
    if command is PUBLISH:          # the nodes' own channels start with a zero byte
        return not arguments.at(1).nbytes or arguments.at(1).at[0] != 0
    if command.traits & NAMES_SCRIPT:       # the owner fetches it from another node
        return self.commands.engine.scripts.source(key_bytes(arguments.at(1))) is not None
    return not command.traits & NESTED


cdef inline bint is_checked(Dispatcher self, uint16_t metric) noexcept:
    """Return whether the user's rules may deny a command."""
    return self.grants is not None and self.grants.commands is not None and self.grants.commands.is_checked[metric]


cdef inline Slots current_slots(Dispatcher self):
    return self.commands.engine.workspace.table.slots


cdef Verdict redirect(Dispatcher self, Command command, int slot) except *:
    """Reply MOVED to a command for another shard. That needs no leader."""
    cdef bytes error = b"-%b\r\n" % self.commands.engine.context.shared.redirect(slot)
    if is_within_rate(self):
        count_reply(self, command.metric, Status.MOVED, self.stats.counts.now_us)
        self.reply_last(borrow(error))
    else:
        refuse(self, command.metric, Status.OVERLOADED, RATE_LIMITED_MESSAGE)
    return DISPATCHED


cdef inline bint may_publish(int traits) noexcept:
    return traits & (RUNS_SCRIPT | WRITES) == RUNS_SCRIPT | WRITES


cdef inline bint has_room(Dispatcher self, bint writes, Py_ssize_t nbytes) noexcept:
    """Return whether a request can go to the engine before the earlier ones have their replies."""
    cdef Pipeline pipeline = self.pipeline
    if pipeline.stage != JOINED:
        return pipeline.stage == EMPTY
    if writes and not pipeline.writes or pipeline.end - pipeline.first >= MAX_REQUESTS:
        return False
    if pipeline.route is not self.route or pipeline.client.flags != self.state.client.flags:
        return False
    return (self.route is not None or self.commands.is_open(pipeline.batch)) and (
        self.commands.can_extend(pipeline.batch, nbytes))


cdef Request* add_request(
    Dispatcher self, RequestKind kind, uint16_t metric, bint writes, Py_ssize_t nbytes, CommandBatch batch,
) except? NULL:
    """Add a request for which there is room, by default to the open batch. Or reply with an error, and return NULL."""
    cdef Pipeline pipeline = self.pipeline
    if not is_within_rate(self):
        refuse(self, metric, Status.OVERLOADED, RATE_LIMITED_MESSAGE)
        return NULL
    if pipeline.stage == EMPTY:
        if batch is None:
            batch = self.commands.open_for_client(writes) if self.route is None else self.route.open(writes)
        if batch is None:
            refuse(self, metric, self.commands.refusal(writes), b"")
            return NULL
        pipeline.join(batch, self, self.state.client, writes)
        pipeline.label, pipeline.route = self.state.label, self.route
    pipeline.batch.member_bytes += nbytes
    self.state.wrote |= writes
    return pipeline.add(kind, metric, self.state.client.db, self.slot, self.stats.counts.now_us)


cdef Verdict send_command(
    Dispatcher self, Command command, Arguments arguments, Py_ssize_t nbytes, RequestKind kind, bint is_last=False,
) except *:
    cdef bint writes = command.traits & WRITES != 0 or kind == MIGHT_BLOCK
    cdef CommandBatch local = None
    if command is OBJECT and is_option(arguments.at(1), "idletime"):    # only the leader knows the reads of all nodes
        writes = self.commands.engine.workspace.table.recency.is_tracked[self.state.client.db] or self.route is not None
    if may_publish(command.traits) and self.state.route == BY_LINKS:
        return AFTER_MESSAGES
    if not has_room(self, writes, nbytes):
        return NOT_YET
    if command.traits & SCANS and self.pipeline.stage != EMPTY and self.pipeline.writes:
        return NOT_YET              # on the leader, it would delay all writes
    if self.pipeline.stage == EMPTY and not writes and not command.traits & SCANS and self.route is None:
        if not self.state.wrote if self.state.stale else is_last and may_use_lease(self):
            local = CommandBatch()
    self.state.used_db = True
    cdef Request* request = add_request(self, kind, command.metric, writes, nbytes, local)
    if request == NULL:
        return DISPATCHED
    if command.traits & RUNS_SCRIPT:
        note_script(self, command, arguments)
    write_request(self, request, command, arguments)
    if local is not None and self.state.stale:
        self.commands.serve_stale(local)
    elif local is not None:
        serve_by_lease(self, local)
    return DISPATCHED


cdef inline int serve_by_lease(Dispatcher self, CommandBatch batch) except -1:
    """Serve a read now. The connection sends the reply itself, so the sleeping node must not find it in its outbox."""
    cdef bint was_marked = self.marked
    self.marked = True
    try:
        return self.commands.serve_by_lease(batch)
    finally:
        self.marked = was_marked


cdef inline bint may_use_lease(Dispatcher self) except -1:
    """Return whether a read needs no iteration. A tracked one does, because an iteration sends the invalidations."""
    if self.commands.has_lease is None or self.state.client.flags & TRACKED or self.commands.ingress.refuse_reads:
        return False
    return self.commands.has_lease()


cdef inline int write_request(Dispatcher self, Request* request, Command command, Arguments arguments) except -1:
    if not command.traits & (POPS | RUNS_SCRIPT) or command.traits & POPS and self.deliveries.is_semaphore:
        return write_command(self.pipeline.records, arguments)
    if needs_ticket(self, command.traits):
        add_ticket(self, request)
    elif self.keeps_pops and command.traits & POPS_ELEMENTS and self.route is None:
        request.ticket, prefix = self.owner.pops.issue_old_ticket()
        arguments = Arguments(prefix + arguments[:])
    return write_command(self.pipeline.records, arguments)


cdef inline int write_command(WriteBuffer out, Arguments arguments) except -1:
    out.extend(1)[0] = RECORD_COMMAND
    return write_borrowed(out, arguments)


cdef int note_script(Dispatcher self, Command command, arguments) except -1:
    if may_publish(command.traits):
        self.state.route = BY_LOG
    if command.traits & NAMES_SCRIPT:
        self.pipeline.scripts = self.pipeline.scripts or set()
        self.pipeline.scripts.add(arguments[1].lower())
    elif self.route is not None and command.name.startswith(b"eval"):      # EVALSHA may follow, for any shard
        self.commands.engine.scripts.add(arguments[1])
    return 0


cdef Verdict run_locally(Dispatcher self, Command command, Arguments arguments) except *:
    cdef Engine engine = self.commands.reader
    if not self.activity.slow.threshold_us and self.pipeline.stage == EMPTY:
        return FOR_OWNER            # it times the command for the slow log
    if not engine.execute_local(&self.state.client, command, arguments):
        return FOR_OWNER
    if command is SELECT:
        self.state.used_db = True
    if command is PING and arguments.count == 1:        # health checks are not limited
        record_reply(&self.stats.counts, command.metric, Status.OK, self.stats.counts.now_us)
        self.reply_last(Key(engine.reply.data, engine.reply.length))
    elif is_within_rate(self) or command is SELECT:
        answer(self, command.metric, Key(engine.reply.data, engine.reply.length))
    else:
        refuse(self, command.metric, Status.OVERLOADED, RATE_LIMITED_MESSAGE)
    engine.reply.clear()
    return DISPATCHED


cdef Verdict send_message(Dispatcher self, Arguments arguments, Py_ssize_t nbytes) except *:
    """With a user, the reply to the placeholder also proves that this node has the current permissions."""
    cdef Pipeline pipeline = self.pipeline
    cdef bytes reply
    if self.state.route == BY_LOG:
        return FOR_OWNER if pipeline.stage == EMPTY else send_command(self, PUBLISH, arguments, nbytes, ORDINARY)
    if self.owner.should_delay_publish():
        return FOR_OWNER
    if not has_room(self, False, nbytes):
        return NOT_YET
    self.state.route = BY_LINKS
    if pipeline.stage != EMPTY or self.grants is not None:
        if add_request(self, MESSAGE, PUBLISH.metric, False, nbytes, None) != NULL:
            pipeline.messages[pipeline.end - 1] = [(0, arguments[1], arguments[2])]
            write_command(pipeline.records, PLACEHOLDER)
    elif is_within_rate(self):
        reply = self.owner.publish(self.session, arguments[1], arguments[2])
        answer(self, PUBLISH.metric, borrow(reply))
    else:
        refuse(self, PUBLISH.metric, Status.OVERLOADED, RATE_LIMITED_MESSAGE)
    return DISPATCHED


# -- other shards ------------------------------------------------------------------------------------------------------

cdef inline bint spans_shards(Dispatcher self) except -1:
    """Return whether this node forwards the client's requests to other shards, and flag the next ones."""
    cdef int flag = 0
    if not self.state.is_for_one_shard:
        flag = ASSUMES_ONE_CLUSTER if current_slots(self) is None else SPANS_SHARDS
    self.state.client.flags = self.state.client.flags & ~<int>(ASSUMES_ONE_CLUSTER | SPANS_SHARDS) | flag
    return flag == SPANS_SHARDS


cdef inline int aim_at(Dispatcher self, int slot) except -1:
    """Set the slot and the route of the request that is being dispatched."""
    cdef bytes bitmap
    self.slot, self.route = slot, None
    if slot == NO_SLOT or current_slots(self).status_of(slot) != Status.MOVED:
        return 0
    if self.pipeline.route is not None:     # the previous request's
        bitmap = self.pipeline.route.bitmap
        if bitmap and (<const uint8_t*>bitmap)[slot >> 3] >> (slot & 7) & 1:
            self.route = self.pipeline.route
            return 0
    self.route = self.owner.find_route(self.session, slot, None, False)
    return 0


cpdef int moved_slot(bytes reply, int default) except? -1:
    """Return the slot that a reply with the status MOVED names. A script may not have declared it."""
    return int(reply.split(b" ", 2)[1]) if reply.startswith(b"-MOVED ") else default


cdef int stop_at_move(Dispatcher self, uint64_t number, Key reply) except -1:
    cdef Request* request = self.pipeline.request(number)
    request.slot = moved_slot(key_bytes(reply), request.slot)
    self.pipeline.has_moved |= number == self.pipeline.head
    return self.pipeline.skipped(number) if self.pipeline.stage != STOPPED else 0


cdef bint route_again(Dispatcher self) except -1:
    """Aim a stopped pipeline at the shard of its oldest request. Fail it, and return False, if none accepts that."""
    cdef Pipeline pipeline = self.pipeline
    cdef int slot = pipeline.request(pipeline.head).slot
    pipeline.route = self.owner.find_route(self.session, slot, pipeline.route, pipeline.has_moved)
    pipeline.has_moved = False
    pipeline.pauses += pipeline.route is not None and pipeline.route.bitmap is None
    if pipeline.pauses <= MAX_PAUSES:
        return True
    self.interrupted = None
    while pipeline.stage != EMPTY:
        self.fail_oldest(Status.NO_LEADER, NO_OWNER % slot)
    return False


# -- pop recovery ------------------------------------------------------------------------------------------------------

cdef inline Deliveries deliveries_of(Dispatcher self):
    if self.deliveries is None:
        self.deliveries = Deliveries()
    return self.deliveries


cdef bint note_write(Dispatcher self, Command command, Arguments arguments) except -1:
    """Release the earlier pops that a command shows to be finished. Return whether it pops from a semaphore."""
    cdef Deliveries deliveries = self.deliveries
    cdef Py_ssize_t at = 1
    if not command.traits & POPS:
        if deliveries is not None and deliveries.received and arguments.count > 1 and are_equal(
                arguments.at(1), borrow(deliveries.key)):
            deliveries.release(deliveries.received)
        return False
    deliveries = deliveries_of(self)
    if self.keeps_pops:
        deliveries.release(deliveries.received)
        if command.keys is not FIRST_KEY and command.keys is not FIRST_KEYS:
            at = command.keys.at + 1
        deliveries.set_key(arguments.at(at), self.semaphores)
    return deliveries.is_semaphore


cdef inline bint needs_ticket(Dispatcher self, int traits) noexcept:
    """Return whether a request with commands of these traits may pop. The leader decides whether to keep a copy."""
    return self.keeps_pops and (traits & POPS or may_publish(traits)) and self.commands.has_tickets()


cdef inline int add_ticket(Dispatcher self, Request* request) except -1:
    cdef PopTickets tickets = self.commands.tickets
    request.ticket = tickets.issue()
    return write_ticket(self.pipeline.records, tickets.holder, request.ticket)


cdef inline bint is_kept(Dispatcher self, uint64_t ticket, uint16_t status, uint8_t flags, Key reply) except -1:
    if not self.commands.tickets.is_old(ticket):
        return flags & KEPT_REPLY != 0
    return status == Status.OK and (reply.nbytes > 5 or key_bytes(reply) not in NOTHING_POPPED)


cdef bint undo_pop(Dispatcher self, Request request, Key reply) except -1:
    """Put back what a blocking command has popped for a client that has gone. Return whether there is anything."""
    if request.ticket:
        self.owner.pops.give_back(request.ticket, self.pipeline.route)
        return True
    return self.owner.pops.undo(request.db, self.pipeline.oldest_command()[:], key_bytes(reply), self.pipeline.route)


# -- blocking commands -------------------------------------------------------------------------------------------------

cdef Verdict try_blocking(
    Dispatcher self, Command command, Arguments arguments, Py_ssize_t nbytes, bint is_last,
) except *:
    # If it will probably wait again, to try it first would only delay that.
    cdef bint is_alone = self.pipeline.stage == EMPTY and is_last and not self.finds_elements
    if not is_alone and not self.commands.refusal(True) and not self.is_gone():
        return send_command(self, command, arguments, nbytes, MIGHT_BLOCK)
    if self.pipeline.stage != EMPTY:
        return NOT_YET
    if is_within_rate(self):
        add_stopped(self, command, arguments)
        self.resume()
    else:
        refuse(self, command.metric, Status.OVERLOADED, RATE_LIMITED_MESSAGE)
    return DISPATCHED


cdef int add_stopped(Dispatcher self, Command command, Arguments arguments) except -1:
    """Add a command to the empty pipeline, as if the engine had stopped at it."""
    cdef Pipeline pipeline = self.pipeline
    pipeline.move(STOPPED)
    pipeline.client, pipeline.writes = self.state.client, True
    pipeline.label, pipeline.route = self.state.label, self.route
    self.state.wrote, self.state.used_db, self.finds_elements = True, True, False
    cdef RequestKind kind = MIGHT_BLOCK if command.find_timeout(arguments) else ORDINARY
    cdef Request* request = pipeline.add(
        kind, command.metric, self.state.client.db, self.slot, self.stats.counts.now_us)
    return write_request(self, request, command, arguments)


cdef int start_blocking(Dispatcher self) except -1:
    """Send the oldest request alone, so that it can wait on the leader."""
    interrupted, self.interrupted = self.interrupted, None
    if not self.may_wait:
        return finish_blocking(self, CANCELLED, 0, borrow(b""))
    cdef Pipeline pipeline = self.pipeline
    cdef uint64_t number = pipeline.head
    cdef Arguments arguments = pipeline.oldest_command()
    cdef Py_ssize_t nbytes = BLOCKED_COPIES * pipeline.record(number).nbytes + AWAITED_KEY_BYTES * arguments.count
    cdef int64_t timeout_ms = read_timeout_ms(self, arguments)
    if interrupted is None:
        batch = pipeline.blocking_batch(self)
        self.blocked_at_s = monotonic()
    else:                           # the first leader may have rewritten it, as for the `$` of XREAD
        batch = interrupted.batch.split(interrupted.data)[0]
        timeout_ms = timeout_ms and max(1, timeout_ms - int(1000 * (monotonic() - self.blocked_at_s)))
    blocked = (self.owner if pipeline.route is None else pipeline.route).block(batch, timeout_ms, nbytes)
    if pipeline.head == number:     # it was not refused
        self.blocked = blocked
    return self.send()


cdef int64_t read_timeout_ms(Dispatcher self, Arguments arguments) except -1:
    cdef Command command = find_command(arguments.at(0).at, arguments.at(0).nbytes)
    cdef Key text = arguments.at(command.find_timeout(arguments))
    try:
        return to_timeout_ms(self.commands.reader.context, text, command.timeout_at != AFTER_BLOCK)
    except ReplyError:
        return 0                    # the leader reports it


cdef int finish_blocking(Dispatcher self, uint16_t status, uint8_t flags, Key body) except -1:
    """Reply to the request that was sent alone. Cancelling races with a push, so even a closed connection gets here."""
    cdef uint64_t number
    cdef bint has_moved = status == Status.MOVED and not self.state.is_for_one_shard
    blocked = self.blocked
    if has_moved and not blocked.is_cancelled:
        self.blocked, self.interrupted, self.finds_elements = None, blocked, False
        return stop_at_move(self, self.pipeline.head, body)
    if status == CANCELLED or has_moved:
        reply_cancelled(self, b"" if blocked is None else blocked.error)
    elif flags & ENCODED_REPLY:
        answer_oldest(self, status, flags, body)
    else:
        self.fail_oldest(status, key_bytes(body))
    self.blocked, self.finds_elements = None, blocked is not None and not blocked.has_blocked
    for number in range(self.pipeline.head, self.pipeline.end):     # the wait is no part of their latency
        self.pipeline.request(number).received_us = self.stats.counts.now_us
    return 0


cdef int reply_cancelled(Dispatcher self, bytes error) except -1:
    cdef bytes reply = error or (b"_\r\n" if self.state.client.protocol == 3 else b"*-1\r\n")
    if self.is_gone():
        self.close()
    self.reply_first(borrow(reply))
    return finish_oldest(self, Status.INVALID_REQUEST if error else Status.OK)


# -- transactions ------------------------------------------------------------------------------------------------------

cdef Verdict open_queue(Dispatcher self) except *:
    if self.queue.is_open:
        return FOR_OWNER
    self.queue.is_open = True
    self.queue.needs_session = self.state.fast_path != TRANSACTIONS
    is_within_rate(self)            # to refuse it would change what the following commands mean
    answer(self, MULTI_METRIC, borrow(b"+OK\r\n"))
    return DISPATCHED


cdef Verdict add_to_queue(Dispatcher self, Command command, Arguments arguments, Py_ssize_t nbytes) except *:
    cdef Slots slots = current_slots(self)
    cdef int slot = NO_SLOT if slots is None else declared_slot(command.keys, arguments)
    cdef uint16_t status = Status.OK if slot == NO_SLOT else slots.status_of(slot)
    if command is SELECT or status != Status.OK and not (status == Status.MOVED and spans_shards(self)):
        return FOR_OWNER
    if self.queue.length + nbytes > self.queue.short_bytes:
        self.queue.needs_session = True
        if self.queue.exceeded_limit(nbytes, arguments.count) is not None:
            return FOR_OWNER        # it counts the text without the framing
    if not is_within_rate(self):
        self.queue.open(has_failed=True)
        refuse(self, command.metric, Status.OVERLOADED, RATE_LIMITED_MESSAGE)
        return DISPATCHED
    if not self.queue.has_failed:
        write_borrowed(self.queue, arguments)
        self.queue.count += 1
        self.queue.argument_count += arguments.count
        self.queue.add_slot(slot)
    self.queue.message_count += command is PUBLISH
    if command is PUBLISH or command.traits & LOCAL:
        self.queue.local_count += 1
    else:
        self.queue.traits, self.state.used_db = self.queue.traits | command.traits, True
    count_untimed(self, command.metric, Status.OK)      # EXEC has its latency
    if slot == NO_SLOT or self.queue.has_failed:
        self.reply_last(borrow(QUEUED))
    else:
        self.withheld += 1
    return DISPATCHED


cdef Verdict send_queue(Dispatcher self) except *:
    cdef MultiQueue queue = self.queue
    cdef bint has_script = may_publish(queue.traits)
    cdef bint logs_messages = queue.message_count and (has_script or self.state.route == BY_LOG)
    cdef bint writes = queue.traits & WRITES != 0 or logs_messages
    if not queue.is_open or queue.needs_session or queue.slot == MANY_SLOTS:
        return FOR_OWNER
    if queue.local_count == queue.count and self.pipeline.stage == EMPTY:
        return FOR_OWNER            # it needs no leader
    if has_script and self.state.route == BY_LINKS:
        return AFTER_MESSAGES
    if spans_shards(self):
        aim_at(self, queue.slot)
    if not has_room(self, writes, queue.length):
        return NOT_YET
    cdef Request* request = add_request(self, TRANSACTION, EXEC_METRIC, writes, queue.length, None)
    if request != NULL:
        request.withheld = self.withheld
        self.withheld = 0
        if queue.traits & RUNS_SCRIPT:
            for arguments in queue.commands():
                note_script(self, command_of(arguments), arguments)
        if logs_messages:
            self.state.route = BY_LOG
        elif queue.message_count:
            hold_messages(self)
        if needs_ticket(self, queue.traits) and not queue.pops_semaphore:
            add_ticket(self, request)
        self.pipeline.records.put_u8(RECORD_TRANSACTION)
        self.pipeline.records.put_u32(0)        # no watches
        self.pipeline.records.put_u32(<uint32_t>queue.count)
        self.pipeline.records.put(queue.data, queue.length)
    queue.reset()
    return DISPATCHED


cdef int hold_messages(Dispatcher self) except -1:
    """Replace each queued PUBLISH with a placeholder, and keep its message until the transaction has committed."""
    cdef list commands = self.queue.commands(), messages = []
    self.queue.length = 0
    for position, arguments in enumerate(commands):
        if command_of(arguments) is PUBLISH:
            messages.append((position, arguments[1], arguments[2]))
            write_borrowed(self.queue, PLACEHOLDER)
        else:
            write_arguments(self.queue, arguments)
    self.pipeline.messages[self.pipeline.end - 1], self.state.route = messages, BY_LINKS
    return 0


cdef inline Command command_of(list arguments):
    return find_command(<bytes>arguments[0], len(<bytes>arguments[0]))


# -- this node's replies -----------------------------------------------------------------------------------------------

cdef inline bint is_within_rate(Dispatcher self) except -1:
    """Count a command against the rate limits. It must be answered either way."""
    return not self.limited or self.begin_request()


cdef inline int count_if_error(Dispatcher self, Key reply) except -1:
    return self.activity.count_error(reply) if reply.nbytes and reply.at[0] == c"-" else 0


cdef inline int count_reply(Dispatcher self, uint16_t metric, uint16_t status, uint32_t received_us) except -1:
    record_reply(&self.stats.counts, metric, status, received_us)
    return self.end_request() if self.in_flight else 0


cdef inline int count_untimed(Dispatcher self, uint16_t metric, uint16_t status) except -1:
    self.stats.counts.replies[metric][min(status, STATUSES - 1)] += 1
    return self.end_request() if self.in_flight else 0


cdef inline int answer(Dispatcher self, uint16_t metric, Key reply) except -1:
    count_reply(self, metric, Status.OK, self.stats.counts.now_us)
    return self.reply_last(reply)


cdef int refuse(Dispatcher self, uint16_t metric, uint16_t status, bytes text) except -1:
    cdef bytes error = encode_error(self, status, text, self.queue.is_open)
    if metric == EXEC_METRIC and text:
        error = self.owner.abort_transaction(error)
    count_reply(self, metric, status, self.stats.counts.now_us)
    return self.reply_last(borrow(error))


cdef bytes encode_error(Dispatcher self, uint16_t status, bytes text, bint in_transaction):
    """A client would resend a part of a transaction on its own."""
    return self.without_resend(self.owner.encode_error(status, text, may_retry=not in_transaction))


# -- the engine's replies ----------------------------------------------------------------------------------------------

cdef bint stops_pipeline(Dispatcher self, uint64_t number, uint16_t status) noexcept:
    """Return whether a request without a reply will be sent again."""
    cdef Pipeline pipeline = self.pipeline
    cdef bint is_refused = status == Status.OVERLOADED      # as after a change of permissions
    if status == WOULD_BLOCK or is_refused and pipeline.stage == SENT and pipeline.request(number).kind == MIGHT_BLOCK:
        self.finds_elements = False
        return True
    return status == SKIPPED or is_refused and pipeline.stage == STOPPING


cdef inline int finish_oldest(Dispatcher self, uint16_t status) except -1:
    cdef Request* request = self.pipeline.request(self.pipeline.head)
    if self.blocked is not None and self.blocked.has_blocked:
        count_untimed(self, request.metric, status)
    else:
        count_reply(self, request.metric, status, request.received_us)
    self.is_muted = False
    return self.pipeline.finish_oldest(self.out)


cdef int answer_oldest(Dispatcher self, uint16_t status, uint8_t flags, Key reply) except -1:
    cdef Request request = self.pipeline.request(self.pipeline.head)[0]
    self.state.wrote &= self.pipeline.writes or self.pipeline.route is not None
    if request.kind == MESSAGE:
        return publish_oldest(self)
    if request.ticket and not is_kept(self, request.ticket, status, flags, reply):
        request.ticket = 0
    self.finds_elements |= request.kind == MIGHT_BLOCK and status == Status.OK
    if request.kind == TRANSACTION:
        write_transaction(self, request.withheld, status, reply)
    elif request.kind == MIGHT_BLOCK and status == Status.OK and self.is_gone() and undo_pop(self, request, reply):
        mark("pop returned after disconnect")
        request.ticket = 0
        self.close()
    else:
        self.reply_first(reply)
    if request.ticket:
        self.follow_pop(request.ticket, self.pipeline.route)
    return finish_oldest(self, status)


cdef int publish_oldest(Dispatcher self) except -1:
    _, channel, message = self.pipeline.messages.pop(self.pipeline.head)[0]
    cdef bytes reply = self.owner.publish(self.session, channel, message)
    self.reply_first(borrow(reply))
    return finish_oldest(self, Status.PERMISSION_DENIED if reply.startswith(b"-") else Status.OK)


cdef int write_transaction(Dispatcher self, uint32_t withheld, uint16_t status, Key payload) except -1:
    cdef list messages = self.pipeline.messages.pop(self.pipeline.head, None) if self.pipeline.messages else None
    cdef list replies
    cdef bytes whole
    if status != Status.OK:
        whole = self.owner.abort_transaction(key_bytes(payload))
    elif messages is not None:
        replies = decode_list(key_bytes(payload))
        for position, channel, message in messages:
            replies[position] = self.owner.publish(self.session, channel, message)
        whole = b"".join([b"*%d\r\n" % len(replies), *replies])
    else:
        if withheld:
            self.reply_to_exec(withheld, b"")
        return write_array(self, payload)
    return self.reply_to_exec(withheld, whole)


cdef int write_array(Dispatcher self, Key encoded_list) except -1:
    cdef Arguments replies = self.commands.replies
    cdef uint8_t[24] header
    cdef Py_ssize_t i
    cdef Cursor cursor
    cursor_init(&cursor, encoded_list.at, encoded_list.nbytes)
    borrow_arguments(&cursor, replies)
    header[0] = b"*"
    self.reply_first(Key(&header[0], 1 + write_decimal(replies.count, header + 1)))
    self.reply_first(borrow(b"\r\n"))
    for i in range(replies.count):
        self.reply_first(replies.at(i))
    return 0
