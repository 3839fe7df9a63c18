"""`Node` decides when a member of the cluster works, and in which order. It is synchronous, and has no sockets.

An *event* is a tick, a durable write, a peer's frame or a client's request. It only updates the state. If `has_work`
then finds anything to do, one *iteration* does it for all events so far; see `run_iteration`. Code that has changed
something outside of an event calls `ingress.request_wake`, which is the only way to request an iteration.

A Raft message that arrives alone has nothing to be batched with, so it takes a shorter way through the same steps
(docs/adr/0102).
"""

from collections.abc import Callable
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.redis.connection.command_ingress import Pending
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import Store
from fastkv.node.cluster.admin import AdminCallback, Request
from fastkv.node.components import Components
from fastkv.node.interfaces import Host, NodeParameters
from fastkv.node.maintenance import Maintenance
from fastkv.node.peers import Peers
from fastkv.node.ready_handler import ReadyHandler
from fastkv.node.replication.lazy_apply import LazyApply
from fastkv.node.state import NodeState
from fastkv.raft import Leadership, Message, Raft
from fastkv.raft.messages import BUSY
from fastkv.storage.interfaces import LogStore

_MAX_READIES: Final = 8
"""The number of Raft's `Ready` objects that one iteration handles."""

# What waits in the ingress.
_WRITES: Final = int(Pending.PENDING_WRITES)
_READS: Final = int(Pending.PENDING_READS)
_COMMANDS: Final = int(Pending.PENDING_COMMANDS)
_WAKE_REQUEST: Final = int(Pending.PENDING_BACKGROUND)


class Node(NodeState):
    """One member of the cluster. Its host reports events, and calls `run_iteration` when the node asks for that."""

    def __init__(
        self, parameters: NodeParameters, raft: Raft, machine: StateMachine, store: Store, log: LogStore, host: Host
    ) -> None:
        parts = Components(parameters, raft, machine, store, log, host)
        super().__init__(parts)
        self.parts = parts
        self.raft = raft
        self.machine = machine
        self.peers = Peers(parts)
        self._readies = ReadyHandler(parts, self.peers)
        self._maintenance = Maintenance(parts, self.peers)
        self._lazy_apply = LazyApply()
        self._run_soon = host.run_soon
        self._run_now = host.run_now
        self._find_pending: Callable[[], int] = parts.commands.ingress.pending      # saves a lookup by name
        self._checks_every_event = host.checks_every_event

        # The components that the wiring of the layers above may pass on.
        self.ingress = parts.ingress
        self.outbox = parts.outbox
        self.reads = parts.reads
        self.commands = parts.commands
        self.pop_recovery = parts.pop_recovery
        self.watches = parts.watches
        self.guard = parts.guard
        self.shard = parts.shard
        self.time = parts.time
        self.versions = parts.versions
        self.disk_budget = parts.disk_budget
        self.idle = parts.idle
        self.sites = parts.sites

    # -- scheduling ----------------------------------------------------------------------------------------------------

    def has_work(self) -> bool:
        """Return whether an iteration would make progress. This lists every reason to run one."""
        parts = self.parts
        if self.raft.has_ready(applies=not self._lazy_apply.is_active):
            return True
        pending = self._find_pending()
        return (
            pending & _WAKE_REQUEST != 0
            or (pending & _WRITES != 0 and not parts.batcher.should_delay(parts.ticks.now))
            or (pending & _READS != 0 and parts.reads.can_start)
            or (pending & _COMMANDS != 0 and not self.commands.is_delaying)
            or (self.raft.leader_state is not None and (parts.command_leader.can_run or self.time.is_entry_due))
            or (self.raft.apply_paused and parts.applier.can_apply)
            or parts.reads.can_serve
            or self.machine.long_reads.can_advance
            or (self.watches.has_backlog and not self.machine.is_applying)
            or self._maintenance.can_start_checkpoint
            or len(self.outbox) > 0
        )

    def _schedule(self, *, is_alone: bool = False) -> None:
        """End an event. One that `is_alone` has nothing to be batched with, unless many clients are writing."""
        if self._checks_every_event:
            self.parts.check_invariants(thorough=True)
        if not self.has_work() and self.parts.persistence.request_signal():
            return
        if is_alone and not self.parts.batcher.has_many_writers:
            self._run_now()
        else:
            self._run_soon()

    # -- an iteration --------------------------------------------------------------------------------------------------

    def run_iteration(self) -> None:
        """Do the work that has accumulated since the last iteration. A large backlog takes several."""
        applied_before = self.machine.applied_index
        pending = self._begin_iteration()
        self._start_requests(pending)       # they become one proposal, one forwarded batch or one read round
        self._run_raft()                    # persist, send, apply, and deliver the results
        if pending & _READS:
            self.parts.reads.serve_by_lease(self.parts.ticks.request_now)
        self._poll_commit()
        self._continue_long_work()
        self.parts.staleness.publish()
        self._flush()                       # what others wait for goes before the background work
        if pending & _WAKE_REQUEST or self.machine.applied_index != applied_before or self._has_background_work:
            self._run_background()          # checkpoints, watches and this node's status
            self._flush()
        self._end_iteration()
        self._schedule()

    def _begin_iteration(self) -> int:
        """Bring the clocks and Raft up to date, and return what waits in the ingress."""
        parts = self.parts
        pending: int = self.commands.ingress.begin_iteration()
        self._lazy_apply.end()
        parts.idle.note_iteration()
        parts.staleness.read_clock()
        parts.persistence.release()
        parts.admission.check_alarm(parts.ticks.now)
        return pending

    def _start_requests(self, pending: int) -> None:
        """Pass the new requests to Raft, and resume those that have paused."""
        parts = self.parts
        may_resume = pending & _WAKE_REQUEST != 0 or self.raft.apply_paused
        if pending & _WRITES and not parts.batcher.should_delay(parts.ticks.now):
            self._take_writes()
        if may_resume:
            parts.applier.apply_pending()
            parts.writes.advance(parts.ticks.request_now)
            self.commands.ingress.resume_reads()
        if may_resume or pending & _COMMANDS or parts.command_leader.can_run:
            self.commands.advance(parts.ticks.request_now)
        parts.reads.serve()         # a fetch may have unblocked them, which yields no Ready
        if may_resume or pending:
            parts.reads.start(parts.ticks.request_now)

    def _take_writes(self) -> None:
        parts = self.parts
        if (taken := self.ingress.take_writes()) is not None:
            batch, waiters = taken
            count = parts.writes.submit(batch, waiters, parts.ticks.request_now)
            parts.batcher.proposed(count, parts.ticks.now)
        if (taken := self.ingress.take_keep_alives()) is not None:
            batch, waiters = taken
            parts.writes.submit(batch, waiters, parts.ticks.request_now)

    def _run_raft(self) -> None:
        """Handle Raft's work, and continue the requests that have waited for it."""
        parts = self.parts
        for _ in range(_MAX_READIES):       # in a cluster of one, a postponed read starts another round immediately
            if not self.raft.has_ready():
                return
            ready = self.raft.take_ready()
            self._readies.handle(ready)
            if ready.committed or ready.leadership is not None:
                self.commands.committed(parts.ticks.request_now)
            parts.reads.serve()
            parts.reads.start(parts.ticks.request_now)
            if ready.has_more:      # let heartbeats and expiry be handled in between
                return

    def _poll_commit(self) -> None:
        """Ask the leader for its commit index, if clients wait for changes that this follower has persisted."""
        if self.raft.leader_state is not None or self.raft.log.durable_index <= self.raft.commit_index:
            return
        is_watched = len(self.watches) > 0 or self.commands.has_subscribers()
        if (is_watched and self.parts.parameters.prompt_watches) or self.commands.has_cached_keys:
            self.parts.reads.poll_commit()

    def _continue_long_work(self) -> None:
        """Run a step of a long read, and of a snapshot's installation."""
        parts = self.parts
        parts.long_work.update()
        self.machine.long_reads.advance()
        if parts.installer.busy:
            parts.installer.advance()
            parts.applier.update_pause()

    @property
    def _has_background_work(self) -> bool:
        """Whether `_run_background` may have work although no entry was applied."""
        has_readers = len(self.watches) > 0 or self.watches.has_backlog or self.machine.history.is_busy
        return has_readers or self._maintenance.can_start_checkpoint or self.parts.gossip.is_due(self.parts.ticks.now)

    def _run_background(self) -> None:
        if self.parts.admin.busy:
            self.parts.admin.poll()
        if self._maintenance.can_start_checkpoint:
            self._maintenance.start_checkpoint()
        if not self.machine.is_applying:
            self.watches.advance()
            self.machine.history.advance()
        self.peers.broadcast_status()

    def _flush(self) -> None:
        """Send the queued frames and replies."""
        self.parts.recent_reads.send(self.parts.ticks.now)
        self.parts.sender.flush()
        self.outbox.flush()

    def _end_iteration(self) -> None:
        if self.machine.end_iteration():        # whatever has used up the slice continues in the next one
            self.ingress.request_wake()
        self.time.expire_due()
        self.parts.batcher.update_wakeup(self.parts.ticks.now)

    # -- events --------------------------------------------------------------------------------------------------------

    def tick(self, passed: int = 1) -> None:
        """Advance the logical clock by `passed` ticks."""
        self._advance_clocks(passed)
        if self._maintenance.is_due():
            self._maintenance.run()
            self._lazy_apply.end()
        else:
            self.parts.sender.send_early()
        self._schedule()

    def _advance_clocks(self, passed: int) -> None:
        parts = self.parts
        parts.ticks.now += passed
        parts.long_work.check_stall(passed * parts.parameters.tick_ms)
        parts.long_work.follow_peers(parts.ticks.now)
        if not parts.long_work.delays_requests:
            parts.ticks.request_now += passed
        parts.staleness.read_clock()
        if self.machine.table.leases.pausable_count:
            self.time.note_availability(parts.staleness.silence_ms())
        if not parts.installer.restarting:
            for _ in range(passed):
                self.raft.tick()

    def durable(self) -> None:
        """Send the messages that have waited for newly durable log writes."""
        parts = self.parts
        parts.persistence.release()
        parts.sender.flush()
        if not self._lazy_apply.is_active:
            self._poll_commit()
        if parts.installer.busy:
            self.ingress.request_wake()
        self._schedule(is_alone=True)

    def disk_measured(self) -> None:
        """Act on a new measurement of the disk without waiting for the next maintenance, if the disk is filling."""
        if self.disk_budget.has_news:
            self.parts.admission.update(self.parts.ticks.now)
            self.ingress.request_wake()

    def handle_message(self, message: Message, *, is_alone: bool) -> None:
        """Pass a message to Raft. Most heartbeats, and the replies that a quorum did not need, leave no work."""
        parts = self.parts
        if message.kind == BUSY:
            parts.long_work.handle_busy(message.frm, parts.parameters.tick_ms)
            parts.catch_up.handle_busy(message.frm, parts.ticks.now)
        parts.receiver.receive(message)
        parts.sender.send_early()
        self._lazy_apply.end()
        self._schedule(is_alone=is_alone)

    def handle_append(self, message: Message, nbytes: int, *, is_alone: bool) -> None:
        """Pass entries to Raft. Unless a client waits for them, only persist them; see `lazy_apply`."""
        self.parts.receiver.receive(message)
        lazy_apply = self._lazy_apply
        is_simple = is_alone and lazy_apply.has_room(nbytes) and self.raft.only_replicates
        if is_simple and (lazy_apply.is_active or not self._awaits_entries):    # a new client would have ended it
            lazy_apply.add(nbytes)
            self._persist_lazily()
            self._schedule()
        else:
            lazy_apply.end()
            self._schedule(is_alone=is_simple)

    @property
    def _awaits_entries(self) -> bool:
        parts = self.parts
        return parts.reads.waiting or len(self.watches) > 0 or self.commands.awaits_entries or parts.admin.busy

    def _persist_lazily(self) -> None:
        ready = self.raft.take_ready(applies=False)
        try:
            self._readies.handle(ready)
        except ValueError as error:     # the caller would blame the frame, and continue
            raise AssertionError(f"cannot persist entries: {error}") from error
        if not ready.segments:      # the reply waits for no write
            self.parts.sender.flush()

    def admin(self, request: Request, deliver: AdminCallback) -> None:
        """Submit an admin request, which any node accepts; see `node.cluster.admin`."""
        self.parts.admin.submit(request, deliver, self.parts.ticks.request_now)
        self.ingress.request_wake()

    def drain(self, done: Callable[[], None]) -> None:
        """Transfer leadership before a clean shutdown, to save an election timeout. `done` is called once."""
        self.parts.eligibility.drain(done, self.parts.ticks.now)
        self.ingress.request_wake()

    def stop(self) -> None:
        """Fail all pending requests at shutdown."""
        parts = self.parts
        self.ingress.refuse_writes = Status.SHUTTING_DOWN
        self.ingress.refuse_reads = Status.SHUTTING_DOWN
        self.commands.stop()
        parts.writes.stop()
        parts.admin.stop()
        parts.reads.refuse_all(Status.SHUTTING_DOWN)
        self.watches.stop()
        while self.outbox.flush():
            continue
        self.pop_recovery.stop()
        parts.sender.flush()

    # -- for the layers above ------------------------------------------------------------------------------------------

    def add_admin_handler(self, name: str, handler: Callable[[Request, AdminCallback], object]) -> None:
        """Let `handler` execute the admin requests of this name on the leader."""
        self.parts.admin.handlers[name] = handler

    def set_contended(self, is_contended: bool) -> None:
        """Record whether this process has had to wait for a CPU, in which case a leader sends fewer messages."""
        self.raft.is_contended = is_contended

    def mark_corrupt(self, reason: str) -> None:
        """Mark the store as corrupt, and serve nothing more."""
        self.parts.mark_corrupt(reason)

    @property
    def leadership(self) -> Leadership:
        """As of the last iteration. Each change creates a new object, so an identity check detects it."""
        return self._readies.leadership
