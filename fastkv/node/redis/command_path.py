"""The write path for Redis commands. Their entry carries their replies, so every node learns them from the log.

This module adds what only Redis has: blocking commands, scripts, messages, tracked keys, and *guests*, which are the
batches of other shards' nodes. `command_leader` is the leader's side.
"""

import heapq
from collections.abc import Callable
from functools import partial
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.marks import mark
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.encoding.requests import CommandBatch, Unexecuted, split_outcomes
from fastkv._core.redis.leader.executor import Job
from fastkv.kv.state_machine import StateMachine
from fastkv.node.interfaces import Listeners, NodeParameters, Transport
from fastkv.node.redis.change_feed import ChangeFeed, Listener
from fastkv.node.redis.command_leader import CommandLeader
from fastkv.node.redis.pending_commands import BlockedCommand, GuestAttempt, PendingCommands
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.requests.pending_batch import BLOCKED, DONE, NEVER, SENT, Attempt, BatchState
from fastkv.node.requests.write_path import BY_AGE, WritePath
from fastkv.raft import Raft
from fastkv.support.invariants import require
from fastkv.wire.commands import Execute, decode_refusal, encode_execute

_MS: Final = 1_000_000
RETRY_MS: Final = 20
GUEST_COPIES: Final = 20
"""The memory of a blocked command from another shard, as a multiple of its size."""
TOO_MANY_KEYS: Final = b"too many keys to wait for on this node; pass fewer, or raise limits.memory_bytes"


class CommandPath(WritePath[PendingCommands]):
    """The Redis batches of this node's clients. `ingress` and `engine` serve the Redis API."""

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        transport: Transport,
        ingress: CommandIngress,
        leader: CommandLeader,
        *,
        listeners: Listeners,
        guard: AuthGuard,
        origin: int,
        clock: Callable[[], int],
    ) -> None:
        super().__init__(parameters, raft, machine, ingress.ingress, guard, origin)
        self._transport = transport
        self._leader = leader
        self._clock = clock
        self.ingress = ingress
        self.engine = ingress.engine
        self._on_message, self._relay = listeners.on_message, listeners.relay
        self._on_entries_skipped, self.has_subscribers = listeners.on_entries_skipped, listeners.has_subscribers
        self._feed: ChangeFeed | None = None
        self._effects = machine.table.effects
        self._effects.collecting = True
        self.is_delaying = False
        """Whether the open batch waits for entries, so that further requests need not wake the node."""
        self._blocked: dict[int, BlockedCommand] = {}
        self._guests: dict[int, dict[int, PendingCommands]] = {origin: {}}
        """By their origin and its ID for them. This node's own origin is listed too, but has none."""
        self.blocked_limit_bytes = 0
        """For long blocked commands. The leader keeps them too, and cannot disconnect the clients of another node."""
        self._blocked_bytes = 0
        self._timers: list[tuple[int, int]] = []
        """A heap of (tick, batch ID), at which to look at a blocked batch."""
        self._known_scripts: set[bytes] = set()
        """The scripts that the leader has received recently."""
        self._scripts_term = 0
        """The term of the leader that has `_known_scripts`."""
        self._scripts_until = 0
        """The tick at which that leader may have evicted them."""

    @property
    def busy(self) -> bool:
        """Whether any request waits for its reply, other than a blocked one."""
        return super().busy or self.ingress.has_writes or self._leader.busy

    @property
    def is_retrying(self) -> bool:
        """Whether any work waits for the next `tick`."""
        return super().is_retrying or self.is_delaying or self._leader.busy

    @property
    def awaits_entries(self) -> bool:
        """Whether a client may be waiting for something that an entry brings: a reply, a message or an invalidation."""
        return self.has_batches or self._feed is not None or self.has_subscribers()

    @property
    def pending(self) -> int:
        """The number of requests that wait for their replies, other than blocked ones."""
        batches = [*self._unsent, *self._active.values()]
        waiting = [each for each in batches if isinstance(each, BlockedCommand) and each.has_blocked]
        return super().pending - len(waiting)

    @property
    def has_batches(self) -> bool:
        """Whether any accepted request waits for its reply, even a blocked one."""
        return len(self._unsent) + len(self._active) + len(self._blocked) > 0

    @property
    def has_cached_keys(self) -> bool:
        """Whether a client may have cached a key, and should learn of its change without delay."""
        return self._feed is not None and self._feed.is_awaited

    def follow_changes(self, listener: Listener | None) -> None:
        """Start to report changes and tracked requests to a listener, or stop."""
        feed = self._feed = None if listener is None else ChangeFeed(self._machine, listener)
        self._effects.footprints = None if feed is None else []
        self.engine.report_footprints(None if feed is None else feed.add_unlogged)

    def ticks_until_timer(self) -> int:
        """Return the number of ticks until a blocked command needs attention."""
        return self._timers[0][0] - self._now if self._timers else NEVER

    def ms_until_field_expiry(self) -> float:
        """Return the time until this node must delete expired fields of a hash, or infinity."""
        return self._leader.ms_until_field_expiry()

    def block(self, batch: CommandBatch, timeout_ms: int, memory_bytes: int = 0) -> BlockedCommand:
        """Submit a batch of one command with MAY_BLOCK. A timeout of 0 is infinite."""
        blocked = BlockedCommand(batch, self._withdraw)
        blocked.timeout_ns = self._clock() + timeout_ms * _MS if timeout_ms else 0
        blocked.memory_bytes = memory_bytes
        self._blocked_bytes += blocked.excess_bytes
        self._ingress.request_wake()
        if self._blocked_bytes > self.blocked_limit_bytes:
            batch.fail(Status.INVALID_REQUEST, TOO_MANY_KEYS)
            self._finish(blocked, Status.INVALID_REQUEST)
        else:
            self._queue(blocked)
        return blocked

    def create_guest(self, batch: CommandBatch, guest: GuestAttempt, *, may_block: bool) -> PendingCommands:
        """Return a guest for `add_guest`."""
        pending = BlockedCommand(batch, self._withdraw) if may_block else PendingCommands(batch)
        if isinstance(pending, BlockedCommand):
            pending.memory_bytes = GUEST_COPIES * len(pending.data)
        pending.guest = guest
        return pending

    def add_guest(self, pending: PendingCommands, outcomes: list[bytes], *, is_first: bool) -> int:
        """Continue a guest after its `outcomes` in the applied entries. Return the status if this node cannot."""
        guest, raft = pending.guest, self._raft
        assert guest is not None
        if self._ingress.refuse_writes:
            return int(self._ingress.refuse_writes)
        if not raft.leader or guest.term > raft.term or not self._machine.capabilities.is_known:
            return Status.NO_LEADER
        is_full = self._nbytes > 0 and self._nbytes + pending.nbytes > self._parameters.waiting_limit_bytes
        if is_full or self._blocked_bytes + pending.excess_bytes > self.blocked_limit_bytes:
            return Status.OVERLOADED
        self._count(pending)
        self._blocked_bytes += pending.excess_bytes
        self._guests.setdefault(guest.origin, {})[guest.batch_id] = pending
        self._last_id += 1
        pending.attempt = Attempt(self._last_id, guest.term, raft.leader, pending.answered)
        pending.attempt.has_gap, pending.deadline = guest.has_gap, NEVER        # its node decides how long to wait
        self._move(pending, SENT)
        self._ingress.request_wake()
        if isinstance(pending, BlockedCommand) and pending.has_blocked:
            pending.attempt.repeat_at = self._now + self._parameters.request_timeout_ticks
            self._wait(pending)
        for each in outcomes:
            self.deliver(each)
        if pending.state is not DONE and guest.term < self._applied_term:
            self._settle(pending)
        elif pending.state is not DONE:
            self._send(pending, is_first=is_first)
        return 0

    def drop_guest(self, pending: PendingCommands) -> None:
        """Stop following a guest, which the leader may still execute."""
        if pending.state is not DONE:
            self._finish(pending)

    @property
    def settled_index(self) -> int:
        """An entry up to which all outcomes have been delivered, or 0."""
        return 0 if self._effects.outcomes else self._machine.applied_index

    def _withdraw(self, pending: PendingCommands) -> None:
        """Send the cancellation when the node next runs."""
        self._ingress.request_wake()
        if pending.state is BLOCKED:
            heapq.heappush(self._timers, (self._now, pending.attempt.batch_id))
        elif pending.state is SENT:
            pending.attempt.repeat_at = self._now

    def _move(self, pending: PendingCommands, state: BatchState) -> None:
        if pending.state is BLOCKED:
            del self._blocked[pending.attempt.batch_id]
        super()._move(pending, state)
        if state is SENT:
            pending.revision, pending.refusal, pending.scripts = self._machine.revision, None, None
        elif state is BLOCKED and isinstance(pending, BlockedCommand):
            self._blocked[pending.attempt.batch_id] = pending

    def _finish(self, pending: PendingCommands, status: int = 0) -> None:
        super()._finish(pending, status)
        if (guest := pending.guest) is not None:
            del self._guests[guest.origin][guest.batch_id]
            if not self._guests[guest.origin]:
                del self._guests[guest.origin]
        if isinstance(pending, BlockedCommand):
            self._blocked_bytes -= pending.excess_bytes
            if pending.on_end is not None:
                pending.on_end(status)

    def _attempts(self) -> list[PendingCommands]:
        """Return the batches that have been sent, including the blocked ones, oldest first."""
        return sorted([*self._blocked.values(), *self._active.values()], key=BY_AGE)

    # -- sending -------------------------------------------------------------------------------------------------------

    def committed(self, now: int) -> None:
        """Continue after entries were applied, or the leader has changed."""
        if not self.ingress.has_writes or self._leader.is_draining:
            self.advance(now)
            return
        # The open batch waits for the next iteration. It is then larger, which saves more than the wait costs.
        self._follow_log(now)
        self._ingress.request_wake()

    def _follow_log(self, now: int) -> None:
        self._now = now
        self._leader.follow_raft()
        if self._feed is not None:
            self._feed.advance()
        if self._effects.outcomes or self._effects.messages or self._machine.applied_term != self._applied_term:
            self._handle_applied()
        self._leader.follow_applied()

    def advance(self, now: int) -> None:
        """Deliver the applied outcomes, send the new batches and, on the leader, execute them."""
        leader = self._leader
        self._follow_log(now)
        # On the leader, the batch stays open until it can be executed.
        has_open_batch = self.ingress.has_writes
        if has_open_batch and not leader.must_wait(now):
            self._queue(PendingCommands(self.ingress.take_writes()))
            has_open_batch = False
        if self._timers and self._timers[0][0] <= now:
            self._run_timers()
        if self._unsent:
            self._send_unsent()
        leader.run(now, has_open_batch)
        if has_open_batch != self.is_delaying:
            self.is_delaying = has_open_batch
            self.ingress.wakes = not has_open_batch

    def _queue(self, pending: PendingCommands) -> None:
        if self._accept(pending):
            self._unsent.append(pending)

    def _route(self, pending: PendingCommands) -> None:
        if isinstance(pending, BlockedCommand):
            if pending.is_cancelled:
                self._fail(pending, Unexecuted.CANCELLED)
                return
            if not self._guard.is_current(pending.stamp):
                mark("blocked command gets new permissions")
                pending.data, pending.stamp = pending.batch.split(pending.data)[0].data, self._guard.stamp
        super()._route(pending)

    def _submit_locally(self, pending: PendingCommands) -> None:
        if isinstance(pending, BlockedCommand):     # it is repeated and cancelled like another node's
            self._send(pending, is_first=True)
        else:
            job = Job(self._origin, pending.attempt.batch_id, pending.data, pending.answered, pending.stamp)
            self._leader.submit(job, self._now)

    def _transmit(self, pending: PendingCommands, floor: int, is_first: bool) -> bool:
        attempt, skip, cancel = pending.attempt, pending.answered, pending.attempt.has_gap
        if isinstance(pending, BlockedCommand):
            skip, cancel = 0, cancel or pending.is_cancelled
        message = Execute(
            self._origin, attempt.batch_id, attempt.term, floor, skip, pending.stamp, cancel, pending.data
        )
        if (guest := pending.guest) is not None:
            message.origin, message.batch_id, message.floor = guest.origin, guest.batch_id, guest.floor
        if pending.attempt.leader == self._raft.node_id:
            self._leader.receive(pending.attempt.leader, message, self._now)
            return True
        if pending.batch.scripts:
            message.scripts = self._missing_scripts(pending)
        frame = encode_execute(message)
        if len(frame) > self._parameters.peer_frame_bytes:
            if is_first:        # a repetition may have more scripts than the frame that the leader has received
                self._fail(pending, Status.TRANSACTION_TOO_LARGE)
            return True
        return self._transport.send(pending.attempt.leader, frame)

    def _missing_scripts(self, pending: PendingCommands) -> list[bytes]:
        """Return the sources that the leader may lack, because it has restarted or evicted them."""
        if self._scripts_term != pending.attempt.term or self._now >= self._scripts_until:
            self._known_scripts.clear()
            self._scripts_term, self._scripts_until = pending.attempt.term, self._now + self._parameters.status_ticks
        missing = sorted(pending.batch.scripts - self._known_scripts)
        sources = {name: source for name in missing if (source := self.engine.scripts.source(name)) is not None}
        if pending.scripts is None:
            pending.scripts = list(sources)
        return list(sources.values())

    # -- outcomes ------------------------------------------------------------------------------------------------------

    def handle_reply(self, batch_id: int, status: int, body: bytes) -> None:
        """Handle an EXECUTE_REPLY. Raises ValueError if it is invalid."""
        if status == Status.OK:
            pending = self._find(self._origin, batch_id)
            if pending is not None and pending.batch.is_tracked:
                # A client's cache must reflect its own write, so this node has to apply that before it replies.
                deliver = partial(self._deliver_copy, body)
                self._ingress.add_read_task(deliver, deliver)
            else:
                self.deliver(body)
            return
        origin, executed, status = decode_refusal(status, body)
        self.handle_refusal(origin, batch_id, executed, status)

    def _deliver_copy(self, outcomes: bytes, status: int = 0) -> None:
        """Deliver outcomes after a read round. They are final even if that has failed."""
        self.deliver(outcomes)

    def _handle_applied(self) -> None:
        effects = self._effects
        outcomes, messages, effects.outcomes, effects.messages = effects.outcomes, effects.messages, [], []
        for applied in outcomes:
            self._leader.applied(applied)
            if self._active or self._blocked:
                self.deliver(applied)
        for channel, message, sharded, index in messages:
            self._on_message(channel, message, sharded, index)
            if self._raft.leader_state is not None and self._applied_term == self._raft.term:
                self._relay(channel, message, sharded)
        if self._machine.applied_term != self._applied_term:
            self._follow_term()

    def _find(self, origin: int, batch_id: int) -> PendingCommands | None:
        if origin != self._origin:
            return self._guests[origin].get(batch_id) if origin in self._guests else None
        pending = self._active.get(batch_id)
        return self._blocked.get(batch_id) if pending is None else pending

    def deliver(self, outcomes: bytes) -> None:
        """Pass the replies in encoded outcomes to this node's waiters."""
        for origin, batch_id, first, count, payload in split_outcomes(outcomes, self._guests):
            pending = self._find(origin, batch_id)
            if pending is None or first != pending.answered:
                continue        # a copy, or the log has yet to deliver the replies before these
            if pending.guest is not None and first + count > pending.count:
                continue        # its node has given two batches the same ID
            if pending.scripts and pending.attempt.term == self._scripts_term:
                self._known_scripts.update(pending.scripts)
            if not count:
                self._block(pending, payload)
                continue
            if pending.batch.is_tracked:
                self._track(pending, first, count)
            pending.batch.deliver(payload, first, count)
            self._answered(pending, count)
            if pending.refusal is not None:
                self.handle_refusal(origin, batch_id, pending.refusal[0], pending.refusal[1])

    def _track(self, pending: PendingCommands, first: int, count: int) -> None:
        """Track the declared keys of requests, if a snapshot may have left no footprints."""
        feed, attempt = self._feed, pending.attempt
        if feed is not None and attempt.leader != self._raft.node_id:
            feed.advance()
            if attempt.has_gap:
                feed.add_declared(pending.revision, pending.data, first, first + count)

    def _block(self, pending: PendingCommands, payload: bytes) -> None:
        if pending.state is BLOCKED or not isinstance(pending, BlockedCommand):
            return
        pending.data, pending.has_blocked = payload[8:], True
        pending.attempt.repeat_at = self._now + self._parameters.request_timeout_ticks
        if pending.on_block is not None:
            pending.on_block()
        self._wait(pending)

    def _wait(self, pending: BlockedCommand) -> None:
        pending.deadline = 0
        self._move(pending, BLOCKED)
        self._check_blocked(pending)

    def handle_refusal(self, origin: int, batch_id: int, executed: int, status: int) -> None:
        """Handle the leader's refusal of the requests after the first `executed`."""
        pending = self._find(origin, batch_id)
        if pending is None:
            return
        if executed > pending.answered:
            pending.refusal = (executed, status)
        elif status == Unexecuted.CANCELLED:        # by the client, or after a gap
            self._retry(pending, 0)
        elif status == Status.OVERLOADED and isinstance(pending, BlockedCommand):   # as after a change of permissions
            self._check_timeout(pending)
            self._retry(pending, self._now + 1 + int(RETRY_MS / self._parameters.tick_ms))
            pending.deadline = 0
        else:
            self.refused(pending, status)

    def _retry(self, pending: PendingCommands, not_before: int) -> None:
        if pending.guest is not None:       # its own node makes the next attempt
            self._fail(pending, Unexecuted.CANCELLED)
            return
        if pending.state is BLOCKED:
            pending.deadline = 0
        super()._retry(pending, not_before)

    # -- timeouts and failures -----------------------------------------------------------------------------------------

    def tick(self, now: int, node_now: int) -> None:
        """Repeat or fail the batches that have waited too long."""
        self._now = now
        self._leader.follow_raft()
        self._leader.tick(now, node_now)
        if self.ingress.has_writes:
            self._queue(PendingCommands(self.ingress.take_writes()))
        self._expire(now)
        self._run_timers()
        if self._leader.busy and not self._leader.must_wait(now):       # try again
            self._ingress.request_wake()

    def _give_up(self, pending: PendingCommands) -> None:
        """Report an unknown outcome. A blocking command is also cancelled, so that it pops no element later."""
        super()._give_up(pending)
        if isinstance(pending, BlockedCommand):
            pending.is_cancelled = True
            self._send(pending)

    def _run_timers(self) -> None:
        while self._timers and self._timers[0][0] <= self._now:
            blocked = self._blocked.get(heapq.heappop(self._timers)[1])
            if blocked is not None:
                self._check_blocked(blocked)

    def _check_timeout(self, pending: BlockedCommand) -> int:
        """Mark a command as cancelled if its time is over. Return the nanoseconds that remain."""
        left_ns = pending.timeout_ns - self._clock() if pending.timeout_ns else NEVER
        pending.is_cancelled = pending.is_cancelled or left_ns <= 0
        return left_ns

    def _check_blocked(self, pending: BlockedCommand) -> None:
        """End the wait of a blocked command if that is due, repeat it now and then, and set its next timer."""
        now, parameters = self._now, self._parameters
        left_ns = self._check_timeout(pending)
        if pending.is_cancelled or pending.attempt.has_gap:
            if not pending.deadline:
                pending.deadline, pending.attempt.repeat_at = now + parameters.request_timeout_ticks, now
            elif now >= pending.deadline:
                self._fail(pending, Status.OUTCOME_UNKNOWN)
                return
        if now >= pending.attempt.repeat_at:
            self._send(pending)
            if not pending.deadline:
                pending.attempt.repeat_at = now + parameters.request_timeout_ticks
        if pending.state is BLOCKED:        # a local leader answers immediately
            due = pending.deadline or now + 1 + int(min(left_ns, NEVER) / _MS / parameters.tick_ms)
            due = max(now + 1, min(due, pending.attempt.repeat_at))
            heapq.heappush(self._timers, (due, pending.attempt.batch_id))

    def peer_linked(self, node_id: str) -> None:
        self._leader.peer_linked(node_id)
        super().peer_linked(node_id)

    def installed(self) -> None:
        self._on_entries_skipped()
        if self._feed is not None:
            self._feed.restart()
        super().installed()
        for pending in self._blocked.values():
            self._withdraw(pending)

    def _refuse_open(self, status: int) -> None:
        self.ingress.refuse_open_writes(status)

    def stop(self) -> None:
        self._handle_applied()
        self._leader.stop()
        self.ingress.fail_paused_reads(Status.SHUTTING_DOWN)
        super().stop()

    def check_invariants(self, *, thorough: bool) -> None:
        super().check_invariants(thorough=thorough)
        self._leader.check_invariants(thorough=thorough)
        require(0 <= self._blocked_bytes <= self.blocked_limit_bytes, "blocked commands are within their budget")
        require(self.has_batches or self._blocked_bytes == 0, "finished commands have freed their budget")
        require(len(self._timers) >= len(self._blocked), "each blocked command has a timer")
        if not thorough:
            return
        self.ingress.queue.check_invariants()
        batches = [*self._unsent, *self._attempts()]
        require(self._blocked_bytes == sum([each.excess_bytes for each in batches]), "blocked commands add up")
        for pending in batches:
            is_listed = self._blocked.get(pending.attempt.batch_id) is pending
            require((pending.state is BLOCKED) == is_listed, "blocked ones are listed")
