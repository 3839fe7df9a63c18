"""`Node`: receive → Raft → persist → send → apply → reply. Synchronous, non-blocking and without sockets.

Each event (a peer's frame, a client's request, a tick, a durable write) updates the state and requests a pump. One
`pump` per event-loop iteration then does the resulting work:

1. The iteration's requests become one proposal, one forwarded batch or one read index request.
2. Raft's `Ready` is processed in the order that safety requires. Hard state and entries go to the log store.
   Messages that do not depend on that write are sent immediately; the others are *held* until it is durable.
3. Committed entries are applied, and their results are routed to the waiting clients.
4. Confirmed reads are served, and all responses and messages are flushed.
5. Background work runs: checkpoints, watch notifications and status gossip.

A pump runs only the steps for which work is *pending*. A Raft message that arrives alone has nothing to be batched
with, so it takes a shorter way through the same steps; see `_handle_append` and `_handle_raft`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import Outbox
from fastkv._core.limits import RequestLimits
from fastkv._core.redis.command_ingress import CommandIngress, Pending
from fastkv._core.redis.engine import Engine
from fastkv._core.state.leases import Leases
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import SnapshotInfo, Store
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.clocks.idle import IdleTracker
from fastkv.node.cluster.address_updates import AddressUpdater
from fastkv.node.cluster.admin import Admin, AdminCallback, Request
from fastkv.node.cluster.eligibility import LeaderEligibility
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.cluster.hash_check import HashChecker
from fastkv.node.cluster.members import Members
from fastkv.node.cluster.one_way_links import OneWayLinks
from fastkv.node.cluster.versions import VersionTracker
from fastkv.node.interfaces import Addresses, LagRecord, MemoryLagRecord, NodeParameters, Transport
from fastkv.node.readiness import ReadinessTracker
from fastkv.node.redis.command_leader import CommandLeader
from fastkv.node.redis.command_path import CommandPath
from fastkv.node.redis.pop_recovery import PopRecovery
from fastkv.node.replication.applier import Applier
from fastkv.node.replication.catch_up import CatchUpTracker
from fastkv.node.replication.disk_budget import DiskBudget
from fastkv.node.replication.persistence import Persistence
from fastkv.node.replication.raft_io import RaftReceiver, RaftSender
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.node.replication.snapshots import SnapshotFetcher, SnapshotServer
from fastkv.node.requests.admission import AdmissionControl
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.requests.batching import WriteBatcher
from fastkv.node.requests.long_work import LongWork
from fastkv.node.requests.reads import ReadPath
from fastkv.node.requests.recent_reads import RecentReads
from fastkv.node.requests.sequencer import Sequencer
from fastkv.node.requests.staleness import StalenessTracker
from fastkv.node.requests.watches import WatchRegistry
from fastkv.node.requests.write_path import WritePath
from fastkv.node.shard_log import ShardLog
from fastkv.node.status import NodeStatus, StatusBuilder
from fastkv.raft import Leadership, Member, Membership, Message, Raft, Ready
from fastkv.raft.messages import BUSY
from fastkv.raft_log_types import Segment
from fastkv.storage.interfaces import Disk, LogStore
from fastkv.wire.commands import decode_execute
from fastkv.wire.peer import decode_append, decode_forward, decode_raft

_APPEND: Final = int(Opcode.APPEND)
_RAFT: Final = int(Opcode.RAFT)
_MAX_READIES: Final = 8
"""The number of Raft's `Ready` objects that one pump processes."""
MAX_UNAPPLIED_BYTES: Final = 32 << 10
"""A follower persists this much without a pump."""

# The kinds of pending work. Raft reports its own through `has_ready`.
_WRITES: Final = int(Pending.PENDING_WRITES)
_READS: Final = int(Pending.PENDING_READS)
_COMMANDS: Final = int(Pending.PENDING_COMMANDS)
_BACKGROUND: Final = int(Pending.PENDING_BACKGROUND)


class Node:
    """One member of the cluster.

    The node calls `wake` to request a pump, and the caller must then call `pump` once, soon. `pump_now` allows the
    caller to do that before it returns. Times are in ticks, counted by `tick`. Only leases and ages use `clock`, which
    returns monotonic nanoseconds and keeps running while the process is paused or the machine is suspended.

    `on_members` receives the peers and their addresses. `on_removed` is called when this node is removed from the
    cluster. `on_bootstrap_rejected` is called if the cluster rejects this node as an initial member, although its
    configuration lists it as one; the callback must persist that. `report` returns extra data for status gossip.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        store: Store,
        log: LogStore,
        transport: Transport,
        wake: Callable[[], None],
        *,
        clock: Callable[[], int],
        wall_ms: Callable[[], int] = lambda: 1,
        lag_record: LagRecord | None = None,
        disk: Disk | None = None,
        pump_now: Callable[[], None] | None = None,
        count_time: Callable[[], None] = lambda: None,
        on_members: Callable[[Addresses], None] = lambda addresses: None,
        on_removed: Callable[[str], None] = lambda text: None,
        on_bootstrap_rejected: Callable[[], None] = lambda: None,
        report: Callable[[], dict[str, Any]] = dict,
        value_limit_bytes: int,
        open_limit_bytes: int,
    ) -> None:
        self.parameters, self.raft, self.machine, self.log, self.transport = parameters, raft, machine, log, transport
        self.now = self._maintained_at = 0
        self._request_now = 0
        """The ticks that count towards the timeouts of requests: those without a long request."""
        self.leadership = Leadership(raft.role, raft.leader, raft.term)
        """As of the last pump. Each change creates a new object, so an identity check detects it."""
        self._on_removed, self._count_time = on_removed, count_time
        self._pump_soon, self._pump_now = wake, pump_now or wake
        self._pending = _BACKGROUND
        self._unapplied_bytes = 0
        """What this follower has appended since its last pump. Meanwhile, committed entries do not cause one."""

        # Each component receives its dependencies, which are created before it. Other events go through the node.

        # Client requests and responses.
        self.outbox = Outbox()
        self.ingress = Ingress(
            machine.table, wake, value_limit_bytes=value_limit_bytes, open_limit_bytes=open_limit_bytes
        )
        self._prompt_watches = parameters.prompt_watches
        self.ingress.databases = parameters.databases
        self.ingress.clock, self.ingress.random_bits = clock, raft.rng.getrandbits
        self.watches = WatchRegistry(
            machine, limit=parameters.watches, unread_limit=parameters.watch_unread_bytes,
            progress_ticks=parameters.watch_progress_ticks, leader_wait_ticks=parameters.leader_wait_ticks,
        )  # fmt: skip

        # Peers: their status, membership, addresses and protocol versions.
        self._hash_checker = HashChecker(parameters.node_id, timeout_ticks=parameters.status_expiry_ticks)
        self._gossip = Gossip(parameters, raft, transport, self._hash_checker, machine.table.hash_points, report)
        self.time = ClusterTime(
            raft, machine, self._gossip, clock, wall_ms, lag_record or MemoryLagRecord(), drift=parameters.clock_drift
        )
        self._staleness = StalenessTracker(raft, self.ingress, self.time, clock, parameters.tick_ms)
        self._long_work = LongWork(raft, machine, self.ingress, self._gossip, self.time, clock)
        self._reads = ReadPath(parameters, raft, machine, self.ingress, clock, self.time)
        self.guard = guard = AuthGuard(raft, machine)
        self.batcher = WriteBatcher(raft, self.ingress, guard)
        sequencer = Sequencer(parameters, raft, machine, self.ingress)
        self._writes = WritePath(parameters, raft, machine, transport, self.time, guard, sequencer)
        self.shard = ShardLog(
            raft, machine, self.time, guard, self._writes, self.entries, self._wake, lambda: self._request_now
        )
        self._applier = Applier(
            raft, machine, self._writes, self.time, self._membership_committed, self._auth_changed,
            self._shard_changed, lambda: self._installer.restarting,
        )  # fmt: skip
        engine = Engine(
            machine.table, value_limit_bytes=value_limit_bytes, client_limit_bytes=parameters.client_reply_bytes,
            databases=parameters.databases, seed=(parameters.disk ^ clock()) % (1 << 64),
        )  # fmt: skip
        command_ingress = CommandIngress(self.ingress, engine, self._reads.read_time)
        command_ingress.has_lease = self._reads.has_lease if parameters.redis_lease_reads else None
        self._command_leader = CommandLeader(
            parameters, raft, machine, transport, command_ingress,
            time=self.time, guard=guard, writes=self._writes, gossip=self._gossip, sequencer=sequencer,
            batcher=self.batcher,
        )  # fmt: skip
        self.commands = CommandPath(
            parameters, raft, machine, transport, command_ingress, self._command_leader,
            guard=guard, writes=self._writes, clock=clock,
        )  # fmt: skip
        self.pop_recovery = PopRecovery(
            parameters, raft, machine, self.commands.ingress, self.outbox,
            gossip=self._gossip, run=self.time.read_clocks().run,
        )  # fmt: skip
        self._admin = Admin(parameters, raft, machine, transport, guard)
        self.admin_handlers, self.confirm = self._admin.handlers, self._reads.confirm
        machine.disk_reader.on_done = machine.history.wake = self._wake
        self._members = Members(
            parameters, raft, self._gossip, Membership.decode(machine.membership),
            on_members=on_members, on_removed=self._removed, on_bootstrap_rejected=on_bootstrap_rejected,
        )  # fmt: skip
        self.versions = VersionTracker(
            parameters, raft, self._gossip, self._members, tuple(machine.own_limits), self.shard.is_splitting
        )
        self._address_updater = AddressUpdater(parameters, raft, self._gossip, transport)
        self.ingress.newest_version = self.versions.newest
        self._writes.version = self.time.version = self.ingress.protocol_version = self.versions.cluster
        # The local disk: pending writes, leader eligibility, snapshots and admission control.
        self._sender = RaftSender(raft, transport, self._staleness)
        self._persistence = Persistence(raft, log, self._sender)
        self._last_ticket = log.durable_ticket
        self._checkpoint_due = self._campaigns_first = False
        self._eligibility = LeaderEligibility(raft, max_lag_ticks=parameters.max_disk_lag_ticks)
        self._snapshots = SnapshotServer(
            store, transport.send, parameters, self.mark_corrupt, machine.checkpointer.flush
        )
        self._catch_up = CatchUpTracker(parameters, raft)
        self._fetch = SnapshotFetcher(store, transport.send, parameters, self._fetched)
        self._installer = SnapshotInstaller(
            raft, machine, store, log, keep_bytes=parameters.snapshot_log_bytes, on_installed=self._installed
        )
        self._receiver = RaftReceiver(raft, log, self._members, self._installer, self._staleness)
        self.disk_budget = DiskBudget(
            disk, machine, log, reserve_bytes=parameters.reserve_bytes, interval_ticks=parameters.status_ticks
        )
        self._admission = AdmissionControl(
            raft, self.ingress, engine.limiter, machine, log,
            budget=self.disk_budget, writes=self._writes, hash_checker=self._hash_checker, gossip=self._gossip,
        )  # fmt: skip
        self._recent_reads = RecentReads(raft, machine, transport, parameters)
        engine.set_revision_clock(self._recent_reads.seconds_since)
        self.idle = IdleTracker(
            parameters, raft, machine, self.time, self._writes, self._reads, self._fetch, self._installer,
            self._eligibility, self.commands, self.batcher,
        )  # fmt: skip
        self._one_way_links = OneWayLinks(transport, parameters.status_expiry_ticks)
        self._readiness = ReadinessTracker(
            raft, machine, transport,
            staleness=self._staleness, long_work=self._long_work, fetch=self._fetch, tick_ms=parameters.tick_ms,
        )  # fmt: skip
        self._status = StatusBuilder(
            parameters, raft, machine, log, self.ingress,
            gossip=self._gossip, members=self._members, versions=self.versions, writes=self._writes,
            hash_checker=self._hash_checker, snapshots=self._snapshots, fetch=self._fetch, installer=self._installer,
            time=self.time, watches=self.watches, commands=self.commands, admission=self._admission,
            readiness=self._readiness, one_way_links=self._one_way_links,
        )  # fmt: skip
        if raft.restoring:
            self._hash_checker.raise_alarm("a repair quarantined the store; waiting for a snapshot")
        self._admission.update(self.now)

    # -- events --------------------------------------------------------------------------------------------------------

    def _wake(self) -> None:
        """Request a pump that includes the background work."""
        self._pending |= _BACKGROUND
        self._pump_soon()

    def tick(self, passed: int = 1) -> None:
        """Advance the logical clock by `passed` ticks. Maintenance runs less often when idle or under load."""
        self.now += passed
        self._long_work.check_stall(passed * self.parameters.tick_ms)
        self._long_work.follow_peers(self.now)
        if not self._long_work.delays_requests:
            self._request_now += passed
        raft = self.raft
        self._staleness.read_clock()
        if self.machine.table.leases.pausable_count:
            self.time.note_availability(self._staleness.silence_ms())
        if not self._installer.restarting:
            for _ in range(passed):
                raft.tick()
        if self.idle.is_maintenance_due(self.now - self._maintained_at):
            self._run_maintenance(self.now - self._maintained_at)
            self._maintained_at = self.now
            return
        self._sender.send_early()
        if raft.has_ready(not self._unapplied_bytes):
            self._pump_soon()

    def _run_maintenance(self, passed: int) -> None:
        """Run the periodic work. `passed` is the number of ticks since the previous run."""
        raft, before = self.raft, self.now - passed
        self._pending |= _BACKGROUND
        self.log.poll(passed)
        self._persistence.release()
        self.machine.tick(passed)
        self._checkpoint_due = self.machine.checkpointer.is_due
        self._applier.update_pause()
        self.time.tick(self.now)
        self.watches.tick(passed, has_leader=bool(raft.leader))
        self._long_work.follow_forwards(max(self._writes.largest_sent_bytes, self.commands.largest_sent_bytes))
        self._writes.expire(self._request_now)
        self._reads.expire(self._request_now)
        has_commands = self.commands.tick(self._request_now, self.now)
        self.pop_recovery.tick(self.now)
        if self._admin.busy:
            self._admin.expire(self._request_now)
        self._snapshots.tick(passed)
        self._fetch.tick(passed)
        self._readiness.update()
        if self._fetch.attempts.count and self._readiness.check().is_caught_up:
            self._fetch.attempts.caught_up()
        self._advance_bootstrap()
        self._eligibility.evaluate(self.now, self._persistence.oldest_write_ticks(self.now), alarm=bool(self.alarm))
        self._trim_log()
        if raft.log.nbytes_in_memory > self.parameters.log_memory_bytes:
            raft.log.evict(raft.commit_index if raft.apply_paused else raft.applied_index)
        self._admission.update(self.now)
        self._recent_reads.send(self.now)
        if self._admission.disk_full and self._admission.others_have_room:
            self._eligibility.on_disk_full(self.now, self._gossip.peers_with_space(raft.peers, self.now))
        self._broadcast_status()
        self.idle.maintenance_done(is_awaited=self._admission.needs_pause, is_disk_short=self._admission.disk_state > 0)
        if self.now // self.parameters.member_update_ticks != before // self.parameters.member_update_ticks:
            self._members.record_disks()
            if not self._admin.has_scheduled_change:        # these would make the scheduled change fail
                self._address_updater.propose_update(self.now)
                self.versions.propose_update(self.now)
            self._wake()
        elif (
            self.batcher.update_wakeup(self.now) or raft.has_ready() or len(self.outbox) or self.time.has_due_expiry
            or self.time.ms_until_expiry() <= 0 or self.watches.has_backlog or has_commands or self._applier.can_apply
        ):  # fmt: skip
            self._wake()
        self._sender.flush()

    def _trim_log(self) -> None:
        if self._catch_up.update(self.now):
            self._gossip.broadcast_soon()
        catch_up_bytes = self._admission.catch_up_limit_bytes(self.now, keeps_log=self._catch_up.keeps_log)
        self._installer.trim(self.disk_budget.limit_bytes, catch_up_bytes)

    def durable(self) -> None:
        """Send the messages that waited for newly durable log writes. On a follower, that usually needs no pump."""
        self._persistence.release()
        self._sender.flush()
        if not self._unapplied_bytes:
            self._poll_commit()
        if self._checkpoint_due or self._installer.busy:
            self._wake()
        elif self._needs_pump():
            self._continue_raft(True)

    def disk_measured(self) -> None:
        """Act on a new measurement of the disk without waiting for the next maintenance, if the disk is filling."""
        if self.disk_budget.has_news:
            self._admission.update(self.now)
            self._wake()

    def set_contended(self, is_contended: bool) -> None:
        """Record whether this process has had to wait for a CPU, in which case a leader sends fewer messages."""
        self.raft.is_contended = is_contended

    def _poll_commit(self) -> None:
        if self.raft.leader_state is not None or self.raft.log.durable_index <= self.raft.commit_index:
            return
        is_watched = self._prompt_watches and (len(self.watches) > 0 or self.commands.has_subscribers())
        if is_watched or self.commands.has_cached_keys:
            self._reads.poll_commit()

    def _needs_pump(self) -> bool:
        return self.raft.has_ready(not self._unapplied_bytes) or self._persistence.request_notification()

    def peer_frame(
        self, node_id: str, opcode: int, code: int, request_id: int, body: bytes, is_alone: bool = False
    ) -> None:
        """Handle a frame from a peer. Raise ValueError on a protocol violation; the caller must close the link."""
        if node_id in self._members.wrong_disk_ids:
            return
        self._count_time()
        if opcode == _APPEND:
            self._handle_append(decode_append(node_id, self.raft.node_id, body), len(body), is_alone)
        elif opcode == _RAFT:
            self._handle_raft(decode_raft(node_id, self.raft.node_id, body), is_alone)
        else:
            self._handle_other_frame(node_id, opcode, code, request_id, body)
            self._wake()

    def _handle_append(self, message: Message, nbytes: int, is_alone: bool) -> None:
        """Pass entries to Raft. Unless a client waits for them, only persist them until the next heartbeat."""
        self._receiver.receive(message)
        self._unapplied_bytes += nbytes
        if not is_alone or self._unapplied_bytes > MAX_UNAPPLIED_BYTES or not self.raft.only_replicates:
            self._pump_soon()
        elif self._unapplied_bytes == nbytes and self._awaits_entries:      # a new client would have caused a pump
            self._pump_now()
        else:
            self._persist_without_pump()

    @property
    def _awaits_entries(self) -> bool:
        return self._reads.waiting or len(self.watches) > 0 or self.commands.awaits_entries or self._admin.busy

    def _persist_without_pump(self) -> None:
        ready = self.raft.take_ready(False)
        try:
            self._process_ready(ready)
        except ValueError as error:     # the caller would blame the frame, and continue
            raise AssertionError(f"cannot persist entries: {error}") from error
        if not ready.segments:      # the reply waits for no write
            self._sender.flush()
        if self._needs_pump():
            self._pump_soon()

    def _handle_raft(self, message: Message, is_alone: bool) -> None:
        """Pass a message to Raft. Most heartbeats, and the replies that a quorum did not need, cause no pump."""
        if message.kind == BUSY:
            self._long_work.handle_busy(message.frm, self.parameters.tick_ms)
            self._catch_up.handle_busy(message.frm, self.now)
        self._receiver.receive(message)
        self._sender.send_early()
        self._unapplied_bytes = 0
        if self._needs_pump():
            self._continue_raft(is_alone)

    def _continue_raft(self, is_alone: bool) -> None:
        """Pump immediately, unless reading the other sockets first would make the next batch larger."""
        if is_alone and not self.batcher.has_many_writers:
            self._pump_now()
        else:
            self._pump_soon()

    def _handle_other_frame(self, node_id: str, opcode: int, code: int, request_id: int, body: bytes) -> None:
        if opcode == Opcode.FORWARD:
            batch, refuse = decode_forward(body), self.ingress.refuse_writes
            self._writes.handle_forward(node_id, request_id, batch, self._request_now, refuse, stamp=code)
        elif opcode == Opcode.FORWARD_REPLY:
            self._writes.handle_forward_reply(node_id, request_id, code, body)
        elif opcode == Opcode.EXECUTE:
            self._command_leader.receive(node_id, decode_execute(request_id, code, body), self._request_now)
        elif opcode == Opcode.EXECUTE_REPLY:
            self.commands.handle_reply(request_id, code, body)
        elif opcode == Opcode.PEER_STATUS:
            status = self._gossip.handle_status(node_id, body, self.now)
            self._one_way_links.handle_status(node_id, self.now)
            self._catch_up.handle_status(status, self.now)
            if status.time is not None:
                self.time.handle_status(node_id, status.time, status.clocks)
            self._long_work.handle_status(node_id, status, self.now)
            self._advance_bootstrap()
            if status.disk_state or self._writes.refuses_growth or self._writes.is_paused:
                self._admission.update(self.now)
        elif opcode == Opcode.RECENT_READS:
            self._recent_reads.receive(body)
        elif opcode == Opcode.SNAPSHOT_ASK:
            if not self.alarm:
                self._snapshots.handle_request(node_id, body)
        elif opcode == Opcode.SNAPSHOT_CHUNK:
            self._fetch.handle_chunk(node_id, code, body)
        elif opcode == Opcode.ADMIN:
            self._admin.handle_forward(node_id, request_id, body, self._request_now, stamp=code)
        elif opcode == Opcode.ADMIN_REPLY:
            self._admin.handle_forward_reply(node_id, request_id, code, body)
        else:
            raise ValueError(f"unexpected opcode {opcode:#x} from a peer")

    def handle_hello(self, node_id: str, disk: int, address: str) -> tuple[int, str]:
        """Accept or reject a peer's connection. Return a `Status` and a message for the peer's operator."""
        return self._members.handle_hello(node_id, disk, address)

    def meet_restored(self, node_id: str, disk: int) -> bool:
        """Handle a restored peer, if this node was not restored. Return whether they are known to share a log."""
        return self._members.meet_restored(node_id, disk)

    def refused_by(self, node_id: str, status: int, text: str) -> None:
        """Handle a peer's rejection of this node's connection."""
        self._members.refused_by(node_id, status, text)
        self._one_way_links.refused_by(node_id, text)
        self._wake()

    def _removed(self, text: str) -> None:
        self._admin.removed()
        self._on_removed(text)

    def peer_lost(self, node_id: str) -> None:
        """Handle a broken link to a peer. Frames sent on it may or may not have arrived."""
        self.raft.unreachable(node_id)
        self._writes.peer_lost(node_id)
        self._command_leader.peer_lost(node_id)
        self._admin.peer_lost(node_id)
        self._fetch.peer_lost(node_id)
        self._wake()

    def peer_down(self, node_id: str) -> None:
        """Handle a connection that a peer's address has refused or closed, so that its process has probably ended."""
        if self._fetch.active and self.transport.reached:       # otherwise the fault may be on this side
            self._fetch.peer_down(node_id)
            self._wake()

    def peer_linked(self, node_id: str, disk: int) -> bool:
        """Handle a new link and schedule a status. Return False if the peer is not that member: drop the link."""
        if not self._members.linked(node_id, disk):
            return False
        self._gossip.broadcast_soon()
        self.commands.peer_linked(node_id)
        self._wake()
        return True

    def admin(self, request: Request, deliver: AdminCallback) -> None:
        """Submit an admin request, which any node accepts; see `node.cluster.admin`."""
        self._admin.submit(request, deliver, self._request_now)
        self._wake()

    def broadcast_status_soon(self) -> None:
        """Send the next status without waiting for the interval, because its report has changed."""
        self._gossip.broadcast_soon()
        self._wake()

    def watch_reports(self, field: str, on_change: Callable[[], None]) -> None:
        """Call `on_change` whenever this field of a peer's report has changed."""
        self._gossip.report_watchers[field] = on_change

    def campaign(self) -> None:
        """Start the first election without waiting for the election timeout, as soon as the members have met."""
        self._campaigns_first = True
        self._advance_bootstrap()

    def _advance_bootstrap(self) -> None:
        self.versions.prepare_bootstrap(self.now)
        if self._campaigns_first and self.raft.term == 0 and not self.raft.awaits_members:
            self._campaigns_first = False
            self.raft.campaign()
            self._wake()

    @property
    def addresses(self) -> Addresses:
        """The peers to connect to, each with its candidate addresses."""
        return self._members.addresses

    def removed_disks(self) -> tuple[int, ...]:
        """Return the disk IDs of permanently removed nodes, whose links must be closed."""
        return self._members.applied.removed

    def drain(self, done: Callable[[], None]) -> None:
        """Transfer leadership before a clean shutdown, to save an election timeout. `done` is called once."""
        self._eligibility.drain(done, self.now)

    def stop(self) -> None:
        """Fail all pending requests at shutdown."""
        self.ingress.refuse_writes = self.ingress.refuse_reads = Status.SHUTTING_DOWN
        self._take_requests()
        self.commands.stop()
        self._writes.stop()
        self._admin.stop()
        self._reads.refuse_all(Status.SHUTTING_DOWN)
        self.watches.stop()
        while self.outbox.flush():
            continue
        self.pop_recovery.stop()
        self._sender.flush()

    # -- the pump ------------------------------------------------------------------------------------------------------

    def pace_large_reads(self, admit_reply: Callable[[int], bool]) -> None:
        """Postpone the read of a large value while `admit_reply(nbytes)` is false."""
        self._reads.admit_reply = admit_reply

    def pump(self) -> None:
        """Process the requests and Raft work accumulated since the last pump. A large backlog takes several pumps."""
        pending, applied_index = self._pending | self.commands.ingress.begin_iteration(), self.machine.applied_index
        self._pending = self._unapplied_bytes = 0
        self.idle.note_pump()
        self._staleness.read_clock()
        self._persistence.release()
        self._start_requests(pending | (_BACKGROUND if self.raft.apply_paused else 0))
        self._run_raft()
        if pending & _READS:
            self._reads.serve_by_lease(self._request_now)
        self._poll_commit()
        self._long_work.update()
        has_background = (pending | self._pending) & _BACKGROUND != 0 or self._gossip.is_due(self.now)
        more_work = has_background and self._continue_long_work()
        self._staleness.publish()
        more_work |= self._flush()      # send what others are waiting for before the background work
        if has_background or self.machine.applied_index != applied_index or self._has_readers:
            more_work |= self._run_background()
        more_work |= self.machine.end_iteration()
        more_work |= self.time.expire_due()
        if more_work:
            self._wake()
        if self.batcher.update_wakeup(self.now) or self._needs_pump():
            self._pump_soon()

    @property
    def _has_readers(self) -> bool:
        """Whether a watch or a historical read may have started, and needs earlier changes."""
        return len(self.watches) > 0 or self.machine.history.is_busy

    def _start_requests(self, pending: int) -> None:
        """Pass the new requests to Raft, and resume those that have paused."""
        self._admission.check_alarm(self.now)
        if pending & _WRITES and not self.batcher.should_delay(self.now):
            self._take_requests()
        if pending & _BACKGROUND:
            self._applier.apply_pending()
            self.commands.ingress.resume_reads()
        if pending & (_COMMANDS | _BACKGROUND):
            self.commands.advance(self._request_now)
        if pending:
            self._reads.serve()         # a fetch may have unblocked them, which yields no Ready
            self._reads.start(self._request_now)

    def _run_raft(self) -> None:
        """Process Raft's work, and continue the requests that have waited for it."""
        turns = 0       # in a cluster of one, a postponed read starts another round immediately
        while self.raft.has_ready():
            turns += 1
            ready = self.raft.take_ready()
            self._process_ready(ready)
            if ready.committed or ready.leadership is not None:
                self.commands.committed(self._request_now)
            self._reads.serve()
            self._reads.start(self._request_now)
            if ready.has_more or turns == _MAX_READIES:     # let heartbeats and expiry be handled in between
                self._wake()
                return

    def _continue_long_work(self) -> bool:
        """Run a step of a long read, and of a snapshot's installation. Return whether the next can follow."""
        has_more = self.machine.long_reads.advance()
        if self._installer.busy:
            self._checkpoint_due = False
            self._installer.advance()
            self._applier.update_pause()
        return has_more

    def _run_background(self) -> bool:
        """Run the work that follows a change of the state. Return whether some is left."""
        machine, has_more = self.machine, False
        if self._admin.busy:
            self._admin.poll()
        if not machine.is_applying:
            # The store must never be ahead of this node's durable log.
            is_durable = self.raft.log.durable_index >= self.raft.applied_index
            if self._checkpoint_due and is_durable and not self._installer.busy:
                self._checkpoint_due = False
                machine.checkpointer.start()
            self.watches.advance()
            has_more = (machine.history.is_busy and machine.history.advance()) or self.watches.has_backlog
        self._broadcast_status()
        return self._flush() or has_more

    def _flush(self) -> bool:
        """Send the queued frames and replies. Return whether some are left."""
        self._recent_reads.send(self.now)
        self._sender.flush()
        return self.outbox.flush()

    def _process_ready(self, ready: Ready) -> None:
        """Process a Ready. The order is essential for safety; `raft.ready` explains why."""
        segments = ready.segments
        if ready.membership is not None:
            self._members.changed()
        if self._long_work.appended(segments):      # a slow follower applies it in this same pump
            self._broadcast_status()
            self._sender.flush()
        self._sender.send(ready.send_now)
        if ready.hard_state is not None or segments:
            if ready.send_now:
                self._sender.flush()      # the followers' copies have further to go
            self._last_ticket = self.log.append(ready.hard_state, segments)
        if ready.send_after_persist or segments:
            self._persistence.hold(self._last_ticket, ready.send_after_persist, segments, self.now)
            if not segments:
                self._persistence.release()
        if ready.committed:
            self._applier.enqueue(ready.committed)
        for state in ready.reads:
            self._reads.confirmed(state.context, state.index)
        for context in ready.reads_failed:
            self._reads.failed(context)
        if ready.leadership is not None:
            self.leadership, self._pending = ready.leadership, _BACKGROUND
            self._writes.leadership_changed()
        if ready.snapshot_wanted and not self._installer.busy:
            others = [peer for peer in self.raft.peers if peer != self.raft.leader]
            self._fetch.start(ready.snapshot_wanted, self.raft.leader, others)

    def _take_requests(self) -> None:
        if (taken := self.ingress.take_writes()) is not None:
            batch, waiters = taken
            self._writes.submit(batch, waiters, self._request_now)
            self.batcher.proposed(batch.count, self.now)
        if (early := self.ingress.take_deferred_writes()) is not None:
            batch, waiters, version = early
            self._writes.submit(batch, waiters, self._request_now, version)

    # -- snapshots ---------------------------------------------------------------------------------------------------

    def _fetched(self, snapshot: SnapshotInfo) -> None:
        self._installer.fetched(snapshot)
        self._wake()

    def _membership_committed(self) -> None:
        self._members.committed(Membership.decode(self.machine.membership))
        self._writes.version = self.time.version = self.ingress.protocol_version = self.versions.cluster

    def _installed(self) -> None:
        """Reset the components after the log, the store and Raft have moved to a snapshot."""
        self._hash_checker.reset()
        self.time.applied(self.machine.applied_term)
        self.watches.restart()
        self._membership_committed()
        self.commands.installed()
        self._auth_changed()
        self._shard_changed()

    def _shard_changed(self) -> None:
        was_standby = self.time.is_standby
        self.shard.changed()
        if self.time.is_standby and not was_standby:        # a new member has admitted reads before its snapshot
            self._reads.refuse_all(Status.NO_LEADER)
        self.watches.end_moved()
        self._command_leader.slots_changed()
        self._wake()

    def _auth_changed(self) -> None:
        """Reject the requests that were authorized under the previous permissions; see `auth_guard`."""
        if not self.guard.load_change():        # first: a refused client may send its next request immediately
            return
        self.commands.auth_changed()
        if self.guard.auth_required:
            self.ingress.refuse_open_writes(Status.OVERLOADED)      # they would get the new version's stamp
            self._writes.refuse_waiting(Status.OVERLOADED)
            self._reads.refuse_all(Status.OVERLOADED)
            self.watches.close()

    def mark_corrupt(self, reason: str) -> None:
        """Mark the store as corrupt, and serve nothing until a snapshot replaces it."""
        self._hash_checker.raise_alarm(reason)
        self._wake()

    # -- status and accessors ------------------------------------------------------------------------------------------

    def status(self) -> NodeStatus:
        """Build the node's status. It is meant for operators and monitoring, and too costly for each request."""
        return self._status.build(self.now)

    def lags(self) -> dict[str, int]:
        """Return the number of committed entries that each member lacks, if this node leads."""
        return self._status.lags()

    @property
    def alarm(self) -> str:
        """Why this node serves nothing, such as diverged or corrupt state; empty if it is healthy."""
        return self._hash_checker.alarm

    @property
    def request_limits(self) -> RequestLimits:
        """The limits on one request: the cluster's, or this node's until it has agreed on any."""
        return self.machine.limits

    @property
    def applied_index(self) -> int:
        """The index of the last entry that is visible in the state machine."""
        return self.machine.applied_index

    @property
    def delayed_s(self) -> float:
        """For how long requests have had to wait for long ones. That time does not count towards a timeout."""
        return self._long_work.delayed_ns / 1e9

    @property
    def disk_full(self) -> bool:
        """Whether this node's disk has no room for more data."""
        return self._admission.disk_full

    @property
    def leader(self) -> str:
        """The ID of the known leader; empty if there is none."""
        return self.raft.leader

    @property
    def commit_index(self) -> int:
        """The highest index known to be committed."""
        return self.raft.commit_index

    @property
    def leases(self) -> Leases:
        """Leases and key deadlines at the applied index."""
        return self.machine.table.leases

    def member(self, node_id: str) -> Member | None:
        """Return the member with this ID in the current membership, or None."""
        return self.raft.membership.get(node_id)

    def entries(self, first: int, limit_bytes: int, limit: int) -> list[Segment]:
        """Return log entries from index `first` on."""
        found: list[Segment] = []
        # A slice is either on disk or in memory, so a page may need several.
        while limit > 0 and limit_bytes > 0 and (segments := self.raft.log.slice(first, limit_bytes, limit)):
            found += segments
            limit -= segments[-1].last_index + 1 - first
            limit_bytes -= sum([segment.nbytes for segment in segments])
            first = segments[-1].last_index + 1
        return found

    def _broadcast_status(self) -> None:
        if self._gossip.is_due(self.now):
            alarm = self.alarm
            state, time, clocks = self._admission.disk_state, self.time.time_and_term(), self.time.read_clocks()
            self._gossip.broadcast(
                self.now, disks=self._members.disks, disk_state=state, time=time, clocks=clocks,
                is_mostly_store=self.disk_budget.is_mostly_store, needs_pause=self._admission.needs_pause,
                has_long_work=self._long_work.is_own, limits=tuple(self.machine.own_limits),
                catching_up=self._catch_up.remaining_ms(self.now), snapshot_attempts=self._fetch.attempts.count,
            )  # fmt: skip
            if self.alarm != alarm:     # the state hashes differ
                self._admission.update(self.now)
                self._wake()
