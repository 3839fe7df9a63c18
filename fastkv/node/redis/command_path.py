"""A node's own Redis commands, from its clients to the leader and back. Each is executed exactly once.

A batch is sent to the leader of one term, which alone may execute it. The log carries the replies, so this node learns
the outcome even if that leader dies:

* It applies an entry with the replies, and delivers them. Usually the leader has already sent a copy.
* It applies an entry of a later term first, or the leader refuses the batch. The requests without a reply were then not
  executed and never will be, so it sends them again as a new batch.

Within a term, a batch may be repeated freely, because the leader ignores duplicates (`command_leader`). The outcome is
unknown only if none of this happens in time, or if a snapshot has replaced entries that may have had the replies.
"""

import heapq
from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.marks import mark
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.leader.executor import Job
from fastkv._core.redis.requests import CommandBatch, Unexecuted, split_outcomes
from fastkv.kv.state_machine import StateMachine
from fastkv.node.interfaces import Listeners, NodeParameters, Transport
from fastkv.node.redis.change_feed import ChangeFeed, Listener
from fastkv.node.redis.command_leader import CommandLeader
from fastkv.node.redis.pending_batch import (
    BLOCKED,
    DONE,
    SENT,
    UNSENT,
    Attempt,
    BatchState,
    BlockedCommand,
    PendingBatch,
)
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.requests.write_path import WritePath
from fastkv.raft import Raft
from fastkv.support.invariants import require
from fastkv.wire.commands import Execute, decode_refusal, encode_execute

_MS: Final = 1_000_000
_NEVER: Final = 1 << 62
_STARTED: Final = attrgetter("started_ns")
RETRY_MS: Final = 20
SHORT_COMMAND_BYTES: Final = 6 << 10
"""The memory that every client may use for a blocked command: enough for about ten keys."""
TOO_MANY_KEYS: Final = b"too many keys to wait for on this node; pass fewer, or raise limits.memory_bytes"


def _excess_bytes(pending: PendingBatch) -> int:
    """Return what a batch takes from the budget for long blocked commands."""
    return max(0, pending.memory_bytes - SHORT_COMMAND_BYTES) if isinstance(pending, BlockedCommand) else 0


class CommandPath:
    """The batches that this node has accepted for the leader. `ingress` and `engine` serve the Redis API."""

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
        writes: WritePath,
        clock: Callable[[], int],
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._transport = transport
        self._leader = leader
        self._guard = guard
        self._writes = writes
        self._clock = clock
        self.ingress = ingress
        self.engine = ingress.engine
        self._on_message, self._relay = listeners.on_message, listeners.relay
        self._on_entries_skipped, self.has_subscribers = listeners.on_entries_skipped, listeners.has_subscribers
        self._feed: ChangeFeed | None = None
        self._effects = machine.table.effects
        self._effects.collecting = True
        leader.on_local_refusal = self._refused
        leader.on_local_outcomes = self._deliver
        self._origin = 0
        """The random ID under which leaders know this process; 0 until it sends its first batch."""
        self._last_id = 0
        """The ID of the latest attempt."""
        self._now = 0
        """The requests' tick, as of the latest call that has passed it."""
        self._nbytes = 0
        """The size of the unfinished batches, without the blocking commands."""
        self._applied_term = machine.applied_term
        self.is_delaying = False
        """Whether the open batch waits for entries, so that further requests need not wake the node."""
        self._unsent: list[PendingBatch] = []
        self._active: dict[int, PendingBatch] = {}
        """The batches that have been sent, in the order of their IDs."""
        self._blocked: dict[int, BlockedCommand] = {}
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
        return bool(self._unsent or self._active) or self.ingress.has_writes or self._leader.busy

    @property
    def is_retrying(self) -> bool:
        """Whether any work waits for the next `tick`."""
        return self.is_delaying or bool(self._unsent) or self._leader.busy

    @property
    def awaits_entries(self) -> bool:
        """Whether a client may be waiting for something that an entry brings: a reply, a message or an invalidation."""
        return self.has_batches or self._feed is not None or self.has_subscribers()

    @property
    def pending(self) -> int:
        """The number of requests that wait for their replies, other than blocked ones."""
        batches = [*self._unsent, *self._active.values()]
        waiting = [each for each in batches if isinstance(each, BlockedCommand) and each.has_blocked]
        return sum(each.count - each.answered for each in batches) - len(waiting)

    @property
    def has_batches(self) -> bool:
        """Whether any accepted request waits for its reply, even a blocked one."""
        return len(self._unsent) + len(self._active) + len(self._blocked) > 0

    @property
    def largest_sent_bytes(self) -> int:
        """The size of the largest batch that the leader has not answered."""
        return max([len(each.data) for each in self._active.values()]) if self._active else 0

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
        return self._timers[0][0] - self._now if self._timers else _NEVER

    def ms_until_field_expiry(self) -> float:
        """Return the time until this node must delete expired fields of a hash, or infinity."""
        return self._leader.ms_until_field_expiry()

    def submit(self, batch: CommandBatch) -> None:
        """Submit a closed batch."""
        self.ingress.ingress.request_wake()
        self._accept(batch)

    def block(self, batch: CommandBatch, timeout_ms: int, memory_bytes: int = 0) -> BlockedCommand:
        """Submit a batch of one command with MAY_BLOCK. A timeout of 0 is infinite."""
        blocked = BlockedCommand(batch, self._guard.stamp, self._clock(), self._withdraw)
        blocked.timeout_ns = blocked.started_ns + timeout_ms * _MS if timeout_ms else 0
        blocked.memory_bytes = memory_bytes
        self._blocked_bytes += _excess_bytes(blocked)
        self.ingress.ingress.request_wake()
        if self._blocked_bytes > self.blocked_limit_bytes:
            batch.fail(Status.INVALID_REQUEST, TOO_MANY_KEYS)
            self._finish(blocked, Status.INVALID_REQUEST)
        else:
            self._queue(blocked)
        return blocked

    def _withdraw(self, pending: PendingBatch) -> None:
        """Send the cancellation when the node next runs."""
        self.ingress.ingress.request_wake()
        if pending.state is BLOCKED:
            heapq.heappush(self._timers, (self._now, pending.attempt.batch_id))
        elif pending.state is SENT:
            pending.attempt.repeat_at = self._now

    def _move(self, pending: PendingBatch, state: BatchState) -> None:
        """Change a batch's state, and the table that holds it. The caller adds to and takes from `_unsent`."""
        before, batch_id = pending.state, pending.attempt.batch_id
        pending.move(state)
        if before is SENT:
            del self._active[batch_id]
        elif before is BLOCKED:
            del self._blocked[batch_id]
        if state is SENT:
            self._active[batch_id] = pending
        elif state is BLOCKED and isinstance(pending, BlockedCommand):
            self._blocked[batch_id] = pending

    def _finish(self, pending: PendingBatch, status: int = 0) -> None:
        """Forget a batch whose waiters need nothing more from this class."""
        pending.answered = pending.count
        self._move(pending, DONE)
        self._nbytes -= pending.nbytes
        self._blocked_bytes -= _excess_bytes(pending)
        if isinstance(pending, BlockedCommand) and pending.on_end is not None:
            pending.on_end(status)

    # -- sending -------------------------------------------------------------------------------------------------------

    def committed(self, now: int) -> None:
        """Continue after entries were applied, or the leader has changed."""
        if not self.ingress.has_writes or self._leader.is_draining:
            self.advance(now)
            return
        # The open batch waits for the next iteration. It is then larger, which saves more than the wait costs.
        self._follow_log(now)
        self.ingress.ingress.request_wake()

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
            self._accept(self.ingress.take_writes())
            has_open_batch = False
        if self._timers and self._timers[0][0] <= now:
            self._run_timers()
        if self._unsent:
            self._send_unsent()
        leader.run(now, has_open_batch)
        if has_open_batch != self.is_delaying:
            self.is_delaying = has_open_batch
            self.ingress.wakes = not has_open_batch

    def _accept(self, batch: CommandBatch) -> None:
        self._queue(PendingBatch(batch, self._guard.stamp, self._clock()))

    def _queue(self, pending: PendingBatch) -> None:
        self._nbytes += pending.nbytes
        status = self.ingress.ingress.refuse_writes
        if not status and 0 < pending.nbytes < self._nbytes and self._nbytes > self._parameters.waiting_limit_bytes:
            status = Status.OVERLOADED
        if status or not pending.count:        # its members may have timed out
            self._fail(pending, status)
        else:
            self._unsent.append(pending)

    def _send_unsent(self) -> None:
        unsent, self._unsent = self._unsent, []
        now, parameters = self._now, self._parameters
        if len(unsent) > 1:     # a retried batch goes before the newer ones
            unsent.sort(key=_STARTED)
        for pending in unsent:
            if not pending.deadline:
                pending.deadline = now + parameters.request_timeout_ticks
                pending.leader_deadline = now + parameters.leader_wait_ticks
            if isinstance(pending, BlockedCommand) and not self._guard.is_current(pending.stamp):
                mark("blocked command gets new permissions")
                pending.data, pending.stamp = pending.batch.split(pending.data)[0].data, self._guard.stamp
            if isinstance(pending, BlockedCommand) and pending.is_cancelled:
                self._fail(pending, Unexecuted.CANCELLED)
            elif not self._guard.is_current(pending.stamp):
                self._fail(pending, Status.OVERLOADED)
            elif now >= pending.deadline or not self._start_attempt(pending):
                if now >= pending.deadline or (now >= pending.leader_deadline and not self._is_backing_off(pending)):
                    self._fail(pending, Status.NO_LEADER)
                else:
                    self._unsent.append(pending)

    def _is_backing_off(self, pending: PendingBatch) -> bool:
        """Return whether the current leader has just refused a batch, as it does when this node has been silent."""
        return self._raft.leader == pending.attempt.leader and self._now < pending.attempt.repeat_at

    def _start_attempt(self, pending: PendingBatch) -> bool:
        """Send a batch with a new ID. Return False if it has to wait for a leader."""
        raft = self._raft
        if not raft.leader or self._is_backing_off(pending) or not self._machine.capabilities.is_known:
            return False
        self._origin = self._leader.own_origin = self._origin or raft.rng.getrandbits(62) + 1
        self._last_id += 1
        pending.attempt = Attempt(self._last_id, raft.term, raft.leader, self._machine.revision)
        self._move(pending, SENT)
        if raft.leader == raft.node_id and not isinstance(pending, BlockedCommand):
            pending.attempt.repeat_at = _NEVER      # it cannot be lost, and is never cancelled
            job = Job(self._origin, self._last_id, pending.data, pending.answered, pending.stamp)
            self._leader.submit(job, self._now)
            return True
        if self._send(pending, is_first=True):
            return True
        self._move(pending, UNSENT)
        pending.attempt.repeat_at = 0
        return False

    def _send(self, pending: PendingBatch, *, is_first: bool = False) -> bool:
        """Send or repeat the current attempt. Return False if there is no link."""
        parameters = self._parameters
        interval = min(parameters.status_expiry_ticks, parameters.request_timeout_ticks // 2)
        pending.attempt.repeat_at = self._now + interval
        floor = next(iter(self._active), self._last_id + 1)
        attempt, skip, cancel = pending.attempt, pending.answered, pending.attempt.has_gap
        if isinstance(pending, BlockedCommand):
            skip, cancel = 0, cancel or pending.is_cancelled
        message = Execute(
            self._origin, attempt.batch_id, attempt.term, floor, skip, pending.stamp, cancel, pending.data
        )
        if pending.attempt.leader == self._raft.node_id:
            self._leader.receive(pending.attempt.leader, message, self._now)
            return True
        if pending.batch.scripts:
            message.scripts = self._missing_scripts(pending)
        frame = encode_execute(message)
        if len(frame) > parameters.peer_frame_bytes:
            if is_first:        # a repetition may have more scripts than the frame that the leader has received
                self._fail(pending, Status.TRANSACTION_TOO_LARGE)
            return True
        return self._transport.send(pending.attempt.leader, frame)

    def _missing_scripts(self, pending: PendingBatch) -> list[bytes]:
        """Return the sources that the leader may lack, because it has restarted or evicted them."""
        if self._scripts_term != pending.attempt.term or self._now >= self._scripts_until:
            self._known_scripts.clear()
            self._scripts_term, self._scripts_until = pending.attempt.term, self._now + self._parameters.status_ticks
        missing = sorted(pending.batch.scripts - self._known_scripts)
        sources = {name: source for name in missing if (source := self.engine.scripts.source(name)) is not None}
        if pending.attempt.scripts is None:
            pending.attempt.scripts = list(sources)
        return list(sources.values())

    # -- outcomes ------------------------------------------------------------------------------------------------------

    def handle_reply(self, batch_id: int, status: int, body: bytes) -> None:
        """Handle an EXECUTE_REPLY. Raises ValueError if it is invalid."""
        if status == Status.OK:
            pending = self._find(batch_id)
            if pending is not None and pending.batch.is_tracked:
                # A client's cache must reflect its own write, so this node has to apply that before it replies.
                deliver = partial(self._deliver_copy, body)
                self.ingress.ingress.add_read_task(deliver, deliver)
            else:
                self._deliver(body)
            return
        origin, executed, status = decode_refusal(status, body)
        if origin == self._origin:
            self._refused(batch_id, executed, status)

    def _deliver_copy(self, outcomes: bytes, status: int = 0) -> None:
        """Deliver outcomes after a read round. They are final even if that has failed."""
        self._deliver(outcomes)

    def _handle_applied(self) -> None:
        effects = self._effects
        outcomes, messages, effects.outcomes, effects.messages = effects.outcomes, effects.messages, [], []
        for applied in outcomes:
            self._leader.applied(applied)
            if self._active or self._blocked:
                self._deliver(applied)
        for channel, message, sharded, index in messages:
            self._on_message(channel, message, sharded, index)
            if not sharded and self._raft.leader_state is not None and self._applied_term == self._raft.term:
                self._relay(channel, message)
        if self._machine.applied_term != self._applied_term:
            self._applied_term = self._machine.applied_term
            for pending in self._attempts():
                if pending.attempt.term < self._applied_term and pending.attempt.has_gap:
                    self._fail(pending, Status.OUTCOME_UNKNOWN)
                elif pending.attempt.term < self._applied_term:
                    self._retry(pending, 0)

    def _attempts(self) -> list[PendingBatch]:
        """Return the batches that have been sent, oldest first."""
        return sorted([*self._blocked.values(), *self._active.values()], key=_STARTED)

    def _find(self, batch_id: int) -> PendingBatch | None:
        pending = self._active.get(batch_id)
        return self._blocked.get(batch_id) if pending is None else pending

    def _deliver(self, outcomes: bytes) -> None:
        for _, batch_id, first, count, payload in split_outcomes(outcomes, (self._origin,)):
            pending = self._find(batch_id)
            if pending is None or first != pending.answered:
                continue        # a copy, or the log has yet to deliver the replies before these
            if pending.attempt.scripts and pending.attempt.term == self._scripts_term:
                self._known_scripts.update(pending.attempt.scripts)
            if not count:
                self._block(pending, payload)
                continue
            if pending.batch.is_tracked:
                self._track(pending, first, count)
            pending.batch.deliver(payload, first, count)
            pending.answered += count
            if pending.answered == pending.count:
                self._finish(pending)
            elif pending.attempt.refusal is not None:
                self._refused(batch_id, pending.attempt.refusal[0], pending.attempt.refusal[1])

    def _track(self, pending: PendingBatch, first: int, count: int) -> None:
        """Track the declared keys of requests, if an older leader or a snapshot may have left no footprints."""
        feed, attempt = self._feed, pending.attempt
        if feed is not None and attempt.leader != self._raft.node_id:
            feed.advance()
            if attempt.has_gap or attempt.term != feed.footprint_term:
                feed.add_declared(attempt.revision, pending.data, first, first + count)

    def _block(self, pending: PendingBatch, payload: bytes) -> None:
        if pending.state is BLOCKED or not isinstance(pending, BlockedCommand):
            return
        pending.data, pending.has_blocked = payload[8:], True
        pending.attempt.repeat_at = self._now + self._parameters.request_timeout_ticks
        pending.deadline = 0
        self._move(pending, BLOCKED)
        self._check_blocked(pending)

    def _refused(self, batch_id: int, executed: int, status: int) -> None:
        pending = self._find(batch_id)
        if pending is None:
            return
        if executed > pending.answered:
            pending.attempt.refusal = (executed, status)
        elif status == Unexecuted.CANCELLED:        # by the client, or after a gap
            self._retry(pending, 0)
        elif status == Status.OVERLOADED and isinstance(pending, BlockedCommand):   # as after a change of permissions
            self._check_timeout(pending)
            self._retry(pending, self._now + 1 + int(RETRY_MS / self._parameters.tick_ms))
            pending.deadline = 0
        elif status in (Status.NOT_LEADER, Status.SHUTTING_DOWN):
            parameters = self._parameters
            self._retry(pending, self._now + min(parameters.read_retry_ticks, parameters.leader_wait_ticks // 2))
        else:
            self._fail(pending, status)

    def _retry(self, pending: PendingBatch, not_before: int) -> None:
        """Queue the requests that provably were not executed. `not_before` applies to the same leader only."""
        if pending.state is BLOCKED:
            pending.deadline = 0
        self._move(pending, UNSENT)
        pending.attempt.repeat_at = not_before
        self._unsent.append(pending)
        self.ingress.ingress.request_wake()

    def _fail(self, pending: PendingBatch, status: int) -> None:
        if status != Unexecuted.CANCELLED:
            self._writes.failed += pending.count - pending.answered
        pending.batch.waiters.fail(status, pending.answered)
        self._finish(pending, status)

    # -- timeouts and failures -----------------------------------------------------------------------------------------

    def tick(self, now: int, node_now: int) -> None:
        """Repeat or fail the batches that have waited too long."""
        self._now = now
        self._leader.follow_raft()
        self._leader.tick(now, node_now)
        if self.ingress.has_writes:
            self._accept(self.ingress.take_writes())
        for pending in list(self._active.values()):
            if pending.state is not SENT:       # a local leader answers immediately
                continue
            if now >= pending.deadline:
                self._give_up(pending)
            elif now >= pending.attempt.repeat_at:
                self._send(pending)
        self._run_timers()
        if self._unsent or (self._leader.busy and not self._leader.must_wait(now)):     # try again
            self.ingress.ingress.request_wake()

    def _give_up(self, pending: PendingBatch) -> None:
        """Report an unknown outcome. A blocking command is also cancelled, so that it pops no element later."""
        self._fail(pending, Status.OUTCOME_UNKNOWN)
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
        left_ns = pending.timeout_ns - self._clock() if pending.timeout_ns else _NEVER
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
            due = pending.deadline or now + 1 + int(min(left_ns, _NEVER) / _MS / parameters.tick_ms)
            due = max(now + 1, min(due, pending.attempt.repeat_at))
            heapq.heappush(self._timers, (due, pending.attempt.batch_id))

    def peer_linked(self, node_id: str) -> None:
        """Repeat what may have been lost with the previous link to a node."""
        self._leader.peer_linked(node_id)
        for pending in self._attempts():
            if pending.attempt.leader == node_id:
                self._send(pending)

    def auth_changed(self) -> None:
        """Refuse the batches in the ingress, which would get the stamp of the new permissions."""
        if self._guard.auth_required:
            self.ingress.refuse_open_writes(Status.OVERLOADED)

    def installed(self) -> None:
        """Handle a snapshot, which may have replaced entries with replies. Only the leader can still send these."""
        self._on_entries_skipped()
        if self._feed is not None:
            self._feed.restart()
        for pending in self._attempts():
            pending.attempt.has_gap = True
            if pending.state is BLOCKED:
                self._withdraw(pending)

    def stop(self) -> None:
        """Fail all pending requests at shutdown."""
        self._handle_applied()
        self._leader.stop()
        self.ingress.fail_paused_reads(Status.SHUTTING_DOWN)
        self.ingress.refuse_open_writes(Status.SHUTTING_DOWN)
        unsent, self._unsent = self._unsent, []
        for pending in unsent:
            self._fail(pending, Status.SHUTTING_DOWN)
        for pending in self._attempts():
            self._give_up(pending)

    def check_invariants(self, *, thorough: bool) -> None:
        """Check what is true between any two events. Unless `thorough`, skip the checks that visit every batch."""
        require(0 <= self._blocked_bytes <= self.blocked_limit_bytes, "blocked commands are within their budget")
        if not self.has_batches:
            require(self._nbytes == self._blocked_bytes == 0, "finished batches have freed their memory")
        require(len(self._timers) >= len(self._blocked), "each blocked command has a timer")
        self._leader.check_invariants(thorough=thorough)
        if not thorough:
            return
        self.ingress.queue.check_invariants()
        self.ingress.ingress.queue.check_invariants()
        batches = [*self._unsent, *self._attempts()]
        require(self._nbytes == sum([each.nbytes for each in batches]), "the size of the batches is their sum")
        require(self._blocked_bytes == sum(map(_excess_bytes, batches)), "the size of blocked commands is their sum")
        for pending in batches:
            batch_id = pending.attempt.batch_id
            require(pending.answered < pending.count, "a batch is kept only while a waiter lacks its reply")
            require((pending.state is SENT) == (self._active.get(batch_id) is pending), "sent batches are active")
            require((pending.state is BLOCKED) == (self._blocked.get(batch_id) is pending), "blocked ones are listed")
