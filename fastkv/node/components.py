"""The wiring of a node: creates its components, and passes each change of the applied state to those that follow it."""

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.read_batch import ReadBatch
from fastkv._core.frontend.replies import Outbox
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.engine import Engine
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import SnapshotInfo, Store
from fastkv.model.capabilities import capabilities_of
from fastkv.model.sites import timeline_of
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.clocks.idle import IdleTracker
from fastkv.node.clocks.ticks import Ticks
from fastkv.node.cluster.address_updates import AddressUpdater
from fastkv.node.cluster.admin import Admin
from fastkv.node.cluster.eligibility import LeaderEligibility
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.cluster.hash_check import HashChecker
from fastkv.node.cluster.members import Members
from fastkv.node.cluster.one_way_links import OneWayLinks
from fastkv.node.cluster.sites import Sites
from fastkv.node.cluster.versions import VersionTracker
from fastkv.node.interfaces import Host, NodeParameters
from fastkv.node.readiness import ReadinessTracker
from fastkv.node.redis.command_leader import CommandLeader
from fastkv.node.redis.command_path import CommandPath
from fastkv.node.redis.pop_recovery import PopRecovery
from fastkv.node.replication.applier import Applier
from fastkv.node.replication.catch_up import CatchUpTracker
from fastkv.node.replication.disk_budget import DiskBudget
from fastkv.node.replication.feeders import Feeders, FitnessReporter
from fastkv.node.replication.persistence import Persistence
from fastkv.node.replication.raft_io import RaftReceiver, RaftSender
from fastkv.node.replication.relay import Relay
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.node.replication.snapshots import SnapshotFetcher, SnapshotServer
from fastkv.node.requests.admission import AdmissionControl
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.requests.backpressure import Backpressure
from fastkv.node.requests.batching import WriteBatcher
from fastkv.node.requests.long_work import LongWork
from fastkv.node.requests.native_path import NativePath
from fastkv.node.requests.proposer import Proposer
from fastkv.node.requests.reads import ReadPath
from fastkv.node.requests.recent_reads import RecentReads
from fastkv.node.requests.sequencer import Sequencer
from fastkv.node.requests.staleness import StalenessTracker
from fastkv.node.requests.watches import WatchRegistry
from fastkv.node.shard_log import ShardLog
from fastkv.raft import Membership, Raft
from fastkv.storage.interfaces import LogStore
from fastkv.support.invariants import require


class Components:
    """The parts of one node. Each receives only its dependencies, which are created before it."""

    def __init__(
        self, parameters: NodeParameters, raft: Raft, machine: StateMachine, store: Store, log: LogStore, host: Host
    ) -> None:
        self.parameters = parameters
        self.raft = raft
        self.machine = machine
        self.log = log
        self.ticks = Ticks()
        self.host = host
        self._timeline = 0
        self._was_superseded = False
        self._applied_timeline = timeline_of(machine.applied_term)
        self._create_front_end(parameters)
        self._create_cluster_view(parameters, raft, machine, host)
        self._create_request_paths(parameters, raft, machine, host)
        self._create_replication(parameters, raft, machine, store, host)
        self._create_redis_paths(parameters, raft, machine, host)
        self._create_supervisors(parameters, raft, machine, host)
        self._follow_version()
        self.follow_timeline()
        if raft.restoring:
            self.hash_checker.raise_alarm("the store was corrupt; waiting for a snapshot")
        self.admission.update(self.ticks.now)

    # -- creation ------------------------------------------------------------------------------------------------------

    def _create_front_end(self, parameters: NodeParameters) -> None:
        self.outbox = Outbox()
        self.ingress = Ingress(
            self.machine.table, self.host.run_soon,
            value_limit_bytes=parameters.value_limit_bytes, open_limit_bytes=parameters.open_limit_bytes,
            queue_limit_bytes=parameters.waiting_limit_bytes // 2,
            clock=self.host.clock, random_bits=self.raft.rng.getrandbits, postpone=self._postpone_read,
        )  # fmt: skip
        self.ingress.databases = parameters.databases
        self.watches = WatchRegistry(
            self.machine, limit=parameters.watches, unread_limit=parameters.watch_unread_bytes,
            progress_ticks=parameters.watch_progress_ticks, leader_wait_ticks=parameters.leader_wait_ticks,
        )  # fmt: skip

    def _create_cluster_view(self, parameters: NodeParameters, raft: Raft, machine: StateMachine, host: Host) -> None:
        self.hash_checker = HashChecker(parameters.node_id, timeout_ticks=parameters.status_expiry_ticks)
        self.gossip = Gossip(
            parameters, raft, host.transport, self.hash_checker, machine.table.hash_points, host.report
        )
        self.members = Members(
            parameters, raft, self.gossip, Membership.decode(machine.membership),
            on_members=host.on_members, on_removed=self._removed, on_bootstrap_rejected=host.on_bootstrap_rejected,
        )  # fmt: skip
        self.address_updater = AddressUpdater(parameters, raft, self.gossip, host.transport)
        self.one_way_links = OneWayLinks(host.transport, parameters.status_expiry_ticks)
        self.time = ClusterTime(
            raft, machine, self.gossip, host.clock, host.wall_ms, host.lag_record, drift=parameters.clock_drift,
            before_expiry=self._check_stall,
        )  # fmt: skip
        self.staleness = StalenessTracker(raft, self.ingress, self.time, host.clock, parameters.tick_ms)
        self.long_work = LongWork(raft, machine, self.ingress, self.gossip, self.time, host.clock)

    def _create_request_paths(self, parameters: NodeParameters, raft: Raft, machine: StateMachine, host: Host) -> None:
        self.reads = ReadPath(
            parameters, raft, machine, self.ingress, host.clock, self.time, host.listeners.admit_reply
        )
        self.guard = AuthGuard(raft, machine, host.listeners.on_auth_change)
        self.batcher = WriteBatcher(raft, self.ingress, self.guard)
        self.backpressure = Backpressure(parameters, raft, machine)
        self.sequencer = Sequencer(parameters, raft, machine, self.ingress, on_release=self._writes_released)
        self.proposer = Proposer(
            parameters, raft, machine, host.transport,
            time=self.time, guard=self.guard, sequencer=self.sequencer, backpressure=self.backpressure,
        )  # fmt: skip
        self._origin = raft.rng.getrandbits(62)
        self.writes = NativePath(
            parameters, raft, machine, host.transport, self.ingress, self.proposer,
            guard=self.guard, backpressure=self.backpressure, origin=self._origin,
        )  # fmt: skip
        self.admin = Admin(parameters, raft, machine, host.transport, self.guard)
        self.shard = ShardLog(
            raft, machine, self.time, self.guard, self.proposer, self.backpressure, self.ingress, self.ticks
        )
        self.versions = VersionTracker(
            parameters, raft, self.gossip, self.members, tuple(machine.own_limits), host.wall_ms,
            self.shard.is_splitting,
        )  # fmt: skip

    def _create_replication(
        self, parameters: NodeParameters, raft: Raft, machine: StateMachine, store: Store, host: Host
    ) -> None:
        self.installer = SnapshotInstaller(
            raft, machine, store, self.log, keep_bytes=parameters.snapshot_log_bytes, on_installed=self._installed
        )
        self.applier = Applier(
            raft, machine, self.writes, self.time, self.installer,
            on_membership=self._membership_committed, on_auth_change=self.auth_changed,
            on_shard_change=self._shard_changed,
        )  # fmt: skip
        self.snapshots = SnapshotServer(
            store, host.transport.send, parameters, machine.checkpointer.flush, lambda: machine.applied_index
        )
        self.snapshots.timeline = self._applied_timeline
        self.fetch = SnapshotFetcher(store, host.transport.send, parameters, self._fetched)
        self.receiver = RaftReceiver(raft, self.log, self.members, self.installer, self.staleness, self.fetch)
        self.relay = Relay(raft, host.transport)
        self.feeders = Feeders(parameters, raft, host.transport, self.gossip)
        fitness = FitnessReporter(raft, self.log, self.fetch, self.installer, self.snapshots)
        self.sender = RaftSender(raft, host.transport, self.staleness, self.relay, fitness)
        self.persistence = Persistence(raft, self.log, self.sender)
        self.catch_up = CatchUpTracker(parameters, raft, self.log)

    def _create_redis_paths(self, parameters: NodeParameters, raft: Raft, machine: StateMachine, host: Host) -> None:
        engine = Engine(
            machine.table, value_limit_bytes=parameters.value_limit_bytes,
            client_limit_bytes=parameters.client_reply_bytes, databases=parameters.databases,
            seed=(parameters.disk ^ host.clock()) % (1 << 64),
        )  # fmt: skip
        listeners = host.listeners
        engine.count_subscribers, engine.cursors.on_issue = listeners.count_subscribers, listeners.on_cursor
        engine.scripts.server_commands = listeners.server_commands
        engine.set_redirect(listeners.redirect)
        has_lease = self.reads.has_lease if parameters.redis_lease_reads else None
        ingress = CommandIngress(self.ingress, engine, self.reads.read_time, has_lease)
        self.command_leader = CommandLeader(
            parameters, raft, machine, host.transport, ingress,
            time=self.time, guard=self.guard, backpressure=self.backpressure, gossip=self.gossip,
            sequencer=self.sequencer, batcher=self.batcher, origin=self._origin,
            on_local_refusal=self._commands_refused, on_local_outcomes=self._commands_answered,
        )  # fmt: skip
        self.commands = CommandPath(
            parameters, raft, machine, host.transport, ingress, self.command_leader,
            listeners=listeners, guard=self.guard, origin=self._origin, clock=host.clock,
        )  # fmt: skip
        self.pop_recovery = PopRecovery(
            parameters, raft, machine, ingress, self.outbox, gossip=self.gossip, run=self.time.read_clocks().run,
            is_guest_running=self.command_leader.has_heard_from,
        )  # fmt: skip
        self.recent_reads = RecentReads(raft, machine, host.transport, parameters)
        engine.set_revision_clock(self.recent_reads.seconds_since)

    def _create_supervisors(self, parameters: NodeParameters, raft: Raft, machine: StateMachine, host: Host) -> None:
        self.sites = Sites(
            parameters, raft, machine, gossip=self.gossip, staleness=self.staleness, persistence=self.persistence,
            time=self.time, ticks=self.ticks,
        )  # fmt: skip
        self.eligibility = LeaderEligibility(raft, max_lag_ticks=parameters.max_disk_lag_ticks)
        self.disk_budget = DiskBudget(
            host.disk, machine, self.log, reserve_bytes=parameters.reserve_bytes, interval_ticks=parameters.status_ticks
        )
        self.admission = AdmissionControl(
            raft, self.ingress, self.commands.engine.limiter, machine, self.log,
            budget=self.disk_budget, writes=self.writes, backpressure=self.backpressure,
            hash_checker=self.hash_checker, gossip=self.gossip,
        )  # fmt: skip
        self.readiness = ReadinessTracker(
            raft, machine, host.transport,
            staleness=self.staleness, long_work=self.long_work, fetch=self.fetch, tick_ms=parameters.tick_ms,
        )  # fmt: skip
        self.idle = IdleTracker(
            parameters, raft, machine, self.time, self.writes, self.reads, self.fetch, self.installer,
            self.eligibility, self.commands, self.batcher,
        )  # fmt: skip

    # -- changes that concern several components -----------------------------------------------------------------------

    def _postpone_read(self, nbytes: int) -> ReadBatch | None:
        return self.reads.postpone(nbytes)

    def _writes_released(self) -> None:
        self.proposer.route_waiting()

    def _commands_refused(self, origin: int, batch_id: int, executed: int, status: int) -> None:
        self.commands.handle_refusal(origin, batch_id, executed, status)

    def _commands_answered(self, outcomes: bytes) -> None:
        self.commands.deliver(outcomes)

    def _membership_committed(self) -> None:
        self.members.committed(Membership.decode(self.machine.membership))
        self._follow_version()
        if timeline_of(self.machine.applied_term) != self._applied_timeline:
            self._applied_timeline = self.snapshots.timeline = timeline_of(self.machine.applied_term)
            self.watches.restart()

    def follow_timeline(self) -> None:
        """Stop serving while this node is superseded, and drop what it has received from an earlier timeline."""
        timeline, is_superseded = timeline_of(self.raft.term), self.raft.is_superseded
        if timeline != self._timeline:
            self._timeline = self.fetch.timeline = timeline
            self.fetch.cancel()
            self.hash_checker.clear()
            self.staleness.discard_marks()
            self.readiness.discard_round()
            self.reads.refuse_all(Status.NO_LEADER)     # a read index may be beyond the end of the new log
            self.writes.promoted()
            self.commands.promoted()
        if is_superseded != self._was_superseded:
            self._was_superseded = is_superseded
            self.admission.update(self.ticks.now)
            self.gossip.broadcast_soon()
            if is_superseded:
                self.reads.refuse_all(Status.NO_LEADER)
                self.watches.close()

    def _follow_version(self) -> None:
        version = self.versions.cluster
        self.machine.capabilities = capabilities_of(version)
        self.ingress.protocol_version = version

    def _check_stall(self) -> None:
        self.long_work.check_stall()

    def _removed(self, text: str) -> None:
        self.admin.removed()
        self.host.on_removed(text)

    def _shard_changed(self) -> None:
        was_standby = self.time.is_standby
        self.shard.changed()
        if self.time.is_standby and not was_standby:        # a new member has admitted reads before its snapshot
            self.reads.refuse_all(Status.NO_LEADER)
        self.watches.end_moved()
        self.command_leader.slots_changed()
        self.ingress.request_wake()

    def auth_changed(self) -> None:
        """Reject the requests that were authorized under the previous permissions; see `auth_guard`."""
        if not self.guard.load_change():        # first: a refused client may send its next request immediately
            return
        self.writes.auth_changed()
        self.commands.auth_changed()
        if self.guard.auth_required:
            self.reads.refuse_all(Status.OVERLOADED)
            self.watches.close()

    def _fetched(self, snapshot: SnapshotInfo) -> None:
        self.installer.fetched(snapshot)
        self.ingress.request_wake()

    def _installed(self) -> None:
        """Reset the components after the log, the store and Raft have moved to a snapshot."""
        self.hash_checker.reset()
        self.follow_timeline()
        self.time.applied(self.machine.applied_term)
        self.watches.restart()
        self._membership_committed()
        self.writes.installed()
        self.commands.installed()
        self.auth_changed()
        self._shard_changed()

    def mark_corrupt(self, reason: str) -> None:
        """Mark the store as corrupt, and serve nothing more."""
        self.hash_checker.raise_alarm(reason)
        self.ingress.request_wake()

    # -- invariants ----------------------------------------------------------------------------------------------------

    def check_invariants(self, *, thorough: bool) -> None:
        """Check what is true between any two events. Unless `thorough`, skip the checks that visit every item."""
        raft = self.raft
        stored_index = self.machine.checkpointer.stored_index
        require(self.machine.applied_index == raft.applied_index, "Raft knows the applied index")
        require(stored_index <= raft.log.durable_index, "the store is not ahead of the durable log")
        require(raft.log.base_index <= stored_index or raft.restoring > 0, "only stored entries are compacted")
        require(self.ticks.request_now <= self.ticks.now, "requests age at most as fast as the node")
        if self.applier.committed:
            require(raft.apply_paused, "Raft withholds entries while earlier ones wait")
            require(self.applier.committed[0].first_index <= raft.applied_index + 1, "no entry is skipped")
        raft.check_invariants(thorough=thorough)
        self.log.check_invariants()
        self.machine.checkpointer.check_invariants()
        self.time.check_invariants()
        self.writes.check_invariants(thorough=thorough)
        self.commands.check_invariants(thorough=thorough)
        if thorough:        # in production, a committed record would stop every node, and again after each restart
            self.shard.check_invariants()
