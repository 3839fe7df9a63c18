"""Builds a simulated node: production components on simulated disks, instrumented for the oracle."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from fastkv.api.redis.dispatch import CATALOG
from fastkv.api.redis.server import RedisServer
from fastkv.api.redis.topology.shard import list_endpoints
from fastkv.config import HostPort, NodeAddress, NodeConfig
from fastkv.config.settings import ClusterSettings, Limits, ServerSettings
from fastkv.kv.checkpointer import CheckpointPolicy
from fastkv.kv.state_machine import StateMachine
from fastkv.model.raft_log_types import HardState, Segment
from fastkv.node import Host, Node, NodeParameters
from fastkv.raft import Membership, Raft, RaftLog, RaftParameters
from fastkv.server.listeners import create_listeners
from fastkv.service.listeners import ServiceListeners
from fastkv.service.node_service import NodeService
from fastkv.service.reports.status_reports import StatusSources
from fastkv.version import PROTOCOL_VERSION
from tests.node.listeners import ALONE
from tests.sim.events import MS
from tests.sim.memory_log import MemoryDisk, MemoryLogStore
from tests.sim.memory_store import MemoryStore
from tests.sim.oracle import Oracle
from tests.sim.plan import Feature
from tests.sim.shard_forwarder import ShardForwarder
from tests.sim.shard_link import ShardLink

if TYPE_CHECKING:
    from tests.sim.process import Process
    from tests.sim.real_store import RealStore


class ObservedLog(MemoryLogStore):
    """The in-memory log store, which also reports every append to the oracle."""

    def __init__(self, disk: MemoryDisk, node: str, oracle: Oracle, *, keep_above: int) -> None:
        super().__init__(disk, keep_above=keep_above)
        self._node, self._oracle = node, oracle

    def append(self, hard_state: HardState | None, segments: Sequence[Segment]) -> int:
        held, index, term = self._held, self._held.last_index, self._held.last_term
        for segment in segments:
            if segment.first_index != index + 1:
                term = held.term_at(segment.first_index - 1)
            self._oracle.on_propose(self._node, segment)
            self._oracle.on_append(self._node, segment, term)
            index, term = segment.last_index, segment.term
        return super().append(hard_state, segments)


@dataclass(slots=True)
class NodeParts:
    """The components of one process of a node."""

    store: MemoryStore | RealStore
    state: StateMachine
    log: ObservedLog
    raft: Raft
    node: Node


def cold_key_predicate(disk: int) -> Callable[[bytes], bool]:
    """Return a predicate for keys that need a disk fetch: none, all or a random share, depending on the disk."""
    rng = random.Random(disk)       # a separate generator leaves the run's other random choices unchanged
    share = rng.choice((0.0, 0.0, 0.1, 1.0))
    return lambda key: rng.random() < share


def build_node(process: Process, *, on_removed: Callable[[str], None]) -> NodeParts:
    """Build a node from the contents of its machine's disk."""
    machine, world = process.machine, process.world
    plan, rng = world.plan, world.events.rng
    real, disk = world.real_stores, machine.disk_number
    pending = real.pending_install(disk) if real else machine.stored.pending_install()
    if pending is not None:             # like the server, complete an interrupted installation, the log first
        MemoryLogStore(machine.disk, keep_above=pending[0], restart_at=pending)
    is_cold = cold_key_predicate(disk)
    store = real.open(machine.node_id, disk, is_cold) if real else MemoryStore(machine.stored, is_cold=is_cold)
    state = StateMachine(
        store,
        CheckpointPolicy(
            memtable_bytes=1 << 19,         # two arena chunks; the log's length triggers the checkpoints
            log_bytes=plan.checkpoint_log_bytes,
            age_ticks=plan.checkpoint_age_ticks,
            retry_ticks=plan.ticks(1),
        ),
        view_ttl_ticks=1000,
        first_view_id=rng.getrandbits(64),
        history_bytes=plan.history_bytes,
        cache_bytes=machine.disk_number % 2 << 15,      # no cache, or a few slabs that soon fill up
        slice_work=20_000 if Feature.LONG_REQUESTS in plan.features or disk % 3 == 1 else 1 << 25,
        wake=lambda: process.node.ingress.request_wake(),
    )
    if disk % 4 == 2:
        state.table.max_prev_bytes = 1      # the history omits all previous values of an entry but the first
    state.on_applied = partial(world.oracle.on_apply, machine.node_id)
    log = ObservedLog(machine.disk, machine.node_id, world.oracle, keep_above=state.applied_index)
    recovered = log.recovered
    election_ticks = plan.ticks(rng.choice(plan.timeout_factors) if plan.timeout_factors else 1)
    chunk_bytes = plan.snapshot_chunk_bytes * election_ticks // plan.election_ticks
    raft = Raft(
        RaftParameters(
            node_id=machine.node_id,
            election_ticks=election_ticks,
            heartbeat_ticks=plan.heartbeat_ticks,
            max_append_bytes=plan.max_append_bytes,
            max_append_entries=plan.max_append_entries,
            max_inflight_bytes=plan.max_inflight_bytes,
            max_uncommitted_bytes=plan.max_uncommitted_bytes,
            leader_lease_ns=plan.leader_lease_ns(election_ticks),
            restart_ticks=plan.ticks(max(plan.timeout_factors, default=0)),
            defers_followers=plan.defers_followers,
        ),
        recovered.hard_state,
        RaftLog(recovered.base_index, recovered.base_term, recovered.segments, log),
        rng,
        membership=Membership.decode(state.membership) or machine.first_membership,
        applied=state.applied_index,
        configurations=recovered.configurations,
    )
    node = Node(
        NodeParameters(
            node_id=machine.node_id,
            disk=machine.disk_number,
            tick_ms=plan.tick_us / MS,
            request_timeout_ticks=plan.ticks(4 * plan.patience),
            leader_wait_ticks=plan.ticks(2 * plan.patience),
            command_slice_bytes=plan.command_slice_bytes,
            read_retry_ticks=plan.ticks(1),
            status_ticks=plan.ticks(5),
            status_expiry_ticks=plan.ticks(15),
            value_limit_bytes=1 << 20,
            open_limit_bytes=1 << 16,
            waiting_limit_bytes=plan.waiting_limit_bytes,
            log_memory_bytes=plan.log_memory_bytes,
            snapshot_log_bytes=plan.snapshot_log_bytes,
            snapshot_chunk_bytes=chunk_bytes,
            snapshot_window_bytes=2 * chunk_bytes,
            snapshot_timeout_ticks=plan.ticks(1),
            member_update_ticks=5,
            loaded_ticks=2,
            sparse_ticks=4,
            idle_ticks=8,
            max_disk_lag_ticks=plan.max_disk_lag_ticks,
            lease_reads=plan.lease_reads,
            redis_lease_reads=plan.lease_reads or disk % 2 > 0,
            raft_address=machine.address,
            http_address=machine.address,
            clock_drift=plan.clock_drift,
            watch_unread_bytes=plan.watch_unread_bytes,
            watch_progress_ticks=plan.ticks(4),
            protocol_version=PROTOCOL_VERSION,
        ),
        raft,
        state,
        store,
        log,
        Host(
            transport=process.links,
            listeners=create_listeners(process, process.channels, ALONE.admit_reply) if plan.applications else ALONE,
            run_soon=process.run_soon,
            run_now=process.run_now,
            count_ticks=process.ticker.count,
            clock=machine.now_ns,
            wall_ms=machine.wall_ms,
            lag_record=machine.lag_record,
            disk=None,
            on_members=process.links.reach,
            on_removed=on_removed,
            on_bootstrap_rejected=machine.reject_bootstrap,
            report=lambda: process.redis.report() if Feature.SENTINELS in plan.features else {},
            checks_every_event=False,       # the process does, also after events that do not reach the node
        ),
    )
    node.raft.is_contended = disk % 3 > 0
    return NodeParts(store, state, log, raft, node)


def _cannot_rejoin() -> None:
    raise AssertionError("the simulator empties a node's disk itself")


def build_redis_server(process: Process) -> tuple[NodeService, RedisServer]:
    """Build the layers above a node. Call it on the process's event loop."""
    plan, node = process.world.plan, process.node
    limits = Limits(request_timeout_ms=4 * plan.patience * plan.election_us // MS, memory_bytes=1 << 30)
    address = NodeAddress(HostPort(process.node_id, 9001), HostPort(process.node_id, 8081))
    cluster = ClusterSettings(name=process.world.name, nodes={process.node_id: address})
    settings = ServerSettings(redis_pop_recovery=plan.recovers_pops)
    config = NodeConfig(process.node_id, cluster, server=settings, limits=limits)
    channels = process.channels
    listeners = ServiceListeners(
        on_published=channels.deliver_received, on_gap=channels.close_listeners, on_auth_switched=lambda: None,
        on_tracked_forwarded=lambda requests: process.redis.track_forwarded(requests),
        on_rejoin=_cannot_rejoin, admit_reply=lambda nbytes: True,
        list_nodes=lambda: list_endpoints(process.redis.clients), list_clients=tuple, client_problems=tuple,
        catalog=CATALOG,
    )  # fmt: skip
    service = NodeService(
        config, node, StatusSources(), process.links, listeners, connect=partial(ShardLink, process),
        forwarder=ShardForwarder(process),
    )  # fmt: skip
    server = RedisServer(
        config, service, channels, node=node, outbox=node.outbox, ingress=node.commands.ingress, path=node.commands,
        cursors=node.commands.engine.cursors, pop_recovery=node.pop_recovery, peers=node.peers,
    )  # fmt: skip
    if Feature.SENTINELS in plan.features:
        server.failover.start()
    return service, server
