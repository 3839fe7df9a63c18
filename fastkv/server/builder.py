"""Builds a node from its configuration and its data directory.

It opens the log, the store and the state machine, and connects them to Raft and the node. `runtime` provides the
sockets and the event loop.
"""

import logging
import math
import os
import random
import shutil
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from fastkv._core.clock import boot_time_ns
from fastkv._core.debug import IS_DEBUG_BUILD
from fastkv._core.limits import RequestLimits
from fastkv.config import OFF, NodeConfig
from fastkv.config.memory_budget import MemoryBudget, map_share_bytes
from fastkv.errors import DamagedStore
from fastkv.kv.checkpointer import IN_FLIGHT_MARGIN_BYTES, CheckpointPolicy
from fastkv.kv.state_machine import StateMachine
from fastkv.node import Addresses, Host, Listeners, Node, NodeParameters, Transport
from fastkv.node.cluster.members import initial_membership
from fastkv.node.cluster.versions import check_version_supported
from fastkv.offline import postgres
from fastkv.raft import Membership, Raft, RaftLog, RaftParameters
from fastkv.storage.backup.archive import LogArchive
from fastkv.storage.directory import DataDirectory
from fastkv.storage.history_files import HistoryFiles
from fastkv.storage.lmdb.disk_space import DiskSpace
from fastkv.storage.lmdb.snapshot import pending_install
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.storage.replay_files import ReplayFiles
from fastkv.storage.time_lag import LagFile
from fastkv.storage.wal.wal import Wal
from fastkv.storage.write_back import Throttle
from fastkv.support.fsync import is_disk_full

log = logging.getLogger(__name__)

TICKS_PER_HEARTBEAT = 5
"""Five ticks per heartbeat are fine-grained enough to randomize election timeouts."""
IDLE_MS = 500
"""The interval at which an idle node runs its maintenance."""
SPARSE_MS = 100
"""The same while requests are few and small."""
MIRROR_DELAY_MS = 500
"""How long a lightly loaded node batches changes before it writes them to PostgreSQL."""

FIRST_SEGMENT_BYTES = 4 << 20
"""The size of the log's segments while it is not busy."""
RECOVERED_LOG_BYTES = 64 << 20
"""How much of the log a starting node reads into memory."""
SEGMENT_SHARE = 8
"""A larger segment takes at most this fraction of the free disk space."""

MAX_DISK_LAG_MS = 750
"""How long a leader's disk may lag behind its followers before it transfers leadership.

Two election timeouts apply instead if they are longer. By default, a leader whose disk hangs is replaced in less than a
second, including the transfer.
"""

MAX_BUSY_MS = 1500
"""How long a stalled node may postpone its peers' timeouts with BUSY."""

CHECKPOINT_AGE_S = 30
"""The age at which changes are checkpointed if that is cheap, unless `storage.checkpoint_age_s` is set."""
SMALL_CACHE_BYTES = 64 << 20
"""By default, the record cache grows beyond this only with the data. The page cache has the same records."""
CHEAP_CHECKPOINT_BYTES = 2 << 20
"""A checkpoint is cheap if it rewrites this much per `CHECKPOINT_AGE_S`, which is 6 GB a day."""
CHECKPOINT_REPLAY_NS = 10 * 10**9
"""A checkpoint starts when replaying its changes would take this long. The log grows further while it is written."""

WATCH_PROGRESS_MS = 5000
"""The interval of progress notifications to idle watchers."""

CLOCK_DRIFT = 0.1
"""The relative clock drift between nodes up to which leader leases are safe. Real clocks drift by about 0.0001."""
MAX_LEASE_S = 0.5
"""The longest leader lease with any settings. A restarted node waits this long, so no release may change it."""


def tick_s(config: NodeConfig) -> float:
    """Return the length of a tick in seconds."""
    return config.raft.heartbeat_timeout_ms / 1000 / TICKS_PER_HEARTBEAT


class NodeBuilder:
    """Opens a node's components. `post_to_loop(callback, *arguments)` runs a thread's callback on the event loop."""

    def __init__(
        self,
        config: NodeConfig,
        directory: DataDirectory,
        *,
        post_to_loop: Callable[..., object],
        on_checkpoint: Callable[[float], None],
        on_corrupt: Callable[[DamagedStore, bool], None],
        on_disk_measured: Callable[[], object],
        on_history_gap: Callable[[], object],
        wake: Callable[[], object],
    ) -> None:
        self._config = config
        self._directory = directory
        self._tick_s = tick_s(config)
        storage, limits = config.storage, config.limits
        self.memory = memory = MemoryBudget.of(limits.memory_bytes)
        self.archive: LogArchive | None = None
        pending = pending_install(directory.store_path, storage.verify_bytes)
        if pending is not None:
            # A crash interrupted a snapshot installation. First restart the log after the snapshot, then replace the
            # store.
            log.info("completing the interrupted installation of a snapshot at index %d", pending[0])
            self._open_log(pending[0], lambda: storage.checkpoint_wal_bytes, restart_at=pending).close()
        copy = postgres.create_mirror(config, directory.disk) if storage.engine == "postgres" else None
        self.store = LmdbStore(
            directory.store_path,
            cluster=config.cluster.name,
            node_id=config.node_id,
            map_bytes=storage.lmdb_map_bytes,
            early_map_bytes=map_share_bytes(),
            resident_bytes=memory.resident_bytes,
            post_to_loop=post_to_loop,
            max_views=limits.snapshots + config.backup.max_concurrent,      # each has a read transaction
            verify_bytes=storage.verify_bytes,
            on_checkpoint=on_checkpoint,
            on_corrupt=on_corrupt,
            throttle=Throttle(lambda: self.log),
            mirror=copy,
        )
        if copy is not None:
            postgres.rebuild_store_if_lost(self.store, copy, directory)
        self.disk = DiskSpace(self.store, partial(post_to_loop, on_disk_measured))
        self.history_files = self._open_history(post_to_loop, on_history_gap)
        self.machine = StateMachine(
            self.store,
            self._checkpoint_policy(has_mirror=copy is not None),
            buffer_bytes=memory.queue_bytes,
            max_view_bytes=memory.scan_bytes,
            cache_bytes=storage.cache_bytes or memory.cache_bytes,
            small_cache_bytes=storage.cache_bytes or SMALL_CACHE_BYTES,
            max_views=limits.snapshots,
            view_ttl_ticks=self._ticks(limits.snapshot_ttl_s * 1000),
            first_view_id=int.from_bytes(os.urandom(8), "little"),
            history_bytes=config.history.bytes,
            history_files=self.history_files,
            replay_files=ReplayFiles(directory.store_path, storage.verify_bytes),
            max_prev_bytes=memory.prev_values_bytes,
            history_age_ticks=self._ticks(config.history.age_s * 1000),
            own_limits=RequestLimits(limits.request_memory_bytes, limits.request_duration_ms, limits.entry_bytes),
            wake=wake,
        )
        self.log = self._open_log(self.machine.applied_index, lambda: self.machine.checkpointer.log_limit_bytes)
        if copy is not None:
            recovered, meta = self.log.recovered, self.store.meta
            if recovered.configurations and recovered.configurations[-1][0] > meta.applied_index:
                meta = replace(meta, membership=recovered.configurations[-1][1])
            postgres.check_at_start(config, copy, directory, meta, max(recovered.last_index, meta.applied_index))
        self.archive = self._open_archive()
        self.lag_file = LagFile(directory.path)

    def _checkpoint_policy(self, *, has_mirror: bool) -> CheckpointPolicy:
        storage, memory = self._config.storage, self.memory
        policy = CheckpointPolicy(
            memtable_bytes=storage.memtable_bytes,
            max_memtable_bytes=memory.max_memtable_bytes,
            log_bytes=storage.checkpoint_wal_bytes,
            age_ticks=self._ticks((storage.checkpoint_age_s or CHECKPOINT_AGE_S) * 1000),
            retry_ticks=self._ticks(1000),
            has_mirror=has_mirror,
            mirror_delay_ticks=self._ticks(MIRROR_DELAY_MS),
            margin_bytes=min(memory.queue_bytes, IN_FLIGHT_MARGIN_BYTES),
        )
        if storage.checkpoint_age_s or has_mirror:
            return policy
        return replace(policy, cheap_bytes=CHEAP_CHECKPOINT_BYTES, replay_ns=CHECKPOINT_REPLAY_NS)

    def _open_log(
        self, keep_above: int, recycle_bytes: Callable[[], int], restart_at: tuple[int, int] | None = None
    ) -> Wal:
        return Wal(
            self._directory.wal_path,
            cluster=self._config.cluster.name,
            node_id=self._config.node_id,
            segment_bytes=self._config.storage.segment_bytes,
            min_segment_bytes=FIRST_SEGMENT_BYTES,
            room_bytes=lambda: 0 if restart_at else self.disk.usage.free_bytes // SEGMENT_SHARE,
            keep_above=keep_above,
            keep_bytes=min(RECOVERED_LOG_BYTES, self.memory.queue_bytes),
            recycle_bytes=recycle_bytes,
            first_retained_segment=lambda: sys.maxsize if self.archive is None else self.archive.next_segment,
            restart_at=restart_at,
            awaits_snapshot=self._directory.awaits_snapshot,
        )

    def _open_history(self, post_to_loop: Callable[..., object], on_gap: Callable[[], object]) -> HistoryFiles | None:
        history, path = self._config.history, self._directory.history_path
        if not history.disk_bytes:
            if path.exists():
                log.warning("removing the history in %s, because history.disk_bytes is 0", path)
                shutil.rmtree(path)
            return None
        try:
            self._directory.create_history()
        except OSError as error:
            if not is_disk_full(error):
                raise
            log.warning("keeping no history on disk until the next start: %s", error)
            return None
        return HistoryFiles(
            path, self.store.meta.revision,
            limit_bytes=history.disk_bytes, age_s=history.disk_age_s, post_to_loop=post_to_loop, on_gap=on_gap,
        )  # fmt: skip

    def _open_archive(self) -> LogArchive | None:
        backup = self._config.backup
        if backup.archive_dir == OFF:
            return None
        archive = LogArchive(
            Path(backup.archive_dir),
            cluster=self._config.cluster.name,
            node_id=self._config.node_id,
            disk=self._directory.disk,
            interval_s=backup.archive_interval_s,
        )
        archive.begin(self._directory.wal_path, self.log.first_segment)
        return archive

    def _ticks(self, milliseconds: float) -> int:
        return max(1, round(milliseconds / 1000 / self._tick_s))

    @property
    def is_fresh(self) -> bool:
        """Whether this node has never had a term, a log entry or applied state."""
        recovered = self.log.recovered
        return recovered.hard_state.term == 0 and recovered.last_index == 0 and self.machine.applied_index == 0

    # -- consensus -----------------------------------------------------------------------------------------------------

    def _raft(self) -> Raft:
        raft, recovered = self._config.raft, self.log.recovered
        return Raft(
            RaftParameters(
                node_id=self._config.node_id,
                election_ticks=self._election_ticks,
                heartbeat_ticks=TICKS_PER_HEARTBEAT,
                max_append_bytes=raft.max_append_bytes,
                max_append_entries=raft.max_append_entries,
                max_inflight_bytes=raft.max_inflight_bytes,
                max_uncommitted_bytes=raft.max_uncommitted_bytes,
                leader_lease_ns=self._leader_lease_ns,
                restart_ticks=math.ceil(MAX_LEASE_S / self._tick_s),
                busy_ticks=self._ticks(MAX_BUSY_MS),
                defers_followers=raft.spares,
            ),
            recovered.hard_state,
            RaftLog(recovered.base_index, recovered.base_term, recovered.segments, self.log),
            random.SystemRandom(),
            membership=Membership.decode(self.machine.membership) or self._initial_members(),
            applied=self.machine.applied_index,
            configurations=recovered.configurations,
            awaits_snapshot=self._directory.awaits_snapshot,
        )

    @property
    def _election_ticks(self) -> int:
        return round(self._config.raft.election_timeout_ms / 1000 / self._tick_s)

    @property
    def _leader_lease_ns(self) -> int:
        """The leader lease that this node grants: at most the shortest time in which it can reach its election timeout.

        A follower may count a tick just as the heartbeat arrives. After a pause, it counts up to a heartbeat's worth of
        ticks in one step. Its clock may also run faster than the leader's.
        """
        counted = max(0, self._election_ticks - TICKS_PER_HEARTBEAT - 1)
        return int(min(counted * self._tick_s, MAX_LEASE_S) * 1e9 * (1 - CLOCK_DRIFT))

    def _initial_members(self) -> Membership:
        """Return the members from the configuration, which apply until the log contains a membership."""
        if self._config.cluster.join or self._directory.joins:
            return Membership()         # the existing cluster will send its membership
        return initial_membership(self._config.cluster)

    # -- the node ------------------------------------------------------------------------------------------------------

    def node(
        self,
        transport: Transport,
        listeners: Listeners,
        *,
        run_soon: Callable[[], None],
        run_now: Callable[[], None],
        count_ticks: Callable[[], None],
        on_members: Callable[[Addresses], None],
        on_removed: Callable[[str], None],
        report: Callable[[], dict[str, Any]],
    ) -> Node:
        """Create the node on a transport. See `Host` for the callbacks."""
        limits = self._config.limits
        raft = self._raft()
        check_version_supported(raft.membership, self._config.cluster.protocol_version, str(self._config.data_dir))
        host = Host(
            transport=transport,
            listeners=listeners,
            run_soon=run_soon,
            run_now=run_now,
            count_ticks=count_ticks,
            clock=boot_time_ns,
            wall_ms=lambda: time.time_ns() // 1_000_000,
            lag_record=self.lag_file,
            disk=self.disk,
            on_members=on_members,
            on_removed=on_removed,
            on_bootstrap_rejected=self._directory.record_join,
            report=report,
            checks_every_event=IS_DEBUG_BUILD,
        )
        node = Node(self._parameters(), raft, self.machine, self.store, self.log, host)
        node.ingress.session_limit = limits.sessions
        return node

    def _parameters(self) -> NodeParameters:
        raft, limits = self._config.raft, self._config.limits
        own = self._config.cluster.nodes[self._config.node_id]
        command_bytes = limits.entry_bytes
        return NodeParameters(
            node_id=self._config.node_id,
            disk=self._directory.disk,
            tick_ms=self._tick_s * 1000,
            request_timeout_ticks=self._ticks(limits.request_timeout_ms),
            leader_wait_ticks=self._ticks(limits.leader_wait_ms),
            read_retry_ticks=self._ticks(raft.election_timeout_ms),
            status_ticks=self._ticks(500),
            status_expiry_ticks=self._ticks(1500),
            value_limit_bytes=limits.value_bytes,
            open_limit_bytes=raft.open_limit_bytes,
            waiting_limit_bytes=min(raft.max_uncommitted_bytes, max(2 * self.memory.queue_bytes, command_bytes)),
            recency_bytes=self.memory.recency_bytes,
            log_memory_bytes=raft.log_memory_bytes,
            snapshot_log_bytes=raft.snapshot_log_bytes,
            snapshot_chunk_bytes=raft.snapshot_chunk_bytes,
            snapshot_window_bytes=raft.snapshot_window_bytes,
            snapshot_timeout_ticks=self._ticks(raft.snapshot_timeout_ms),
            member_update_ticks=TICKS_PER_HEARTBEAT,
            loaded_ticks=TICKS_PER_HEARTBEAT - 1,
            sparse_ticks=self._ticks(SPARSE_MS),
            idle_ticks=self._ticks(IDLE_MS),
            max_disk_lag_ticks=self._ticks(max(MAX_DISK_LAG_MS, 2 * raft.election_timeout_ms)),
            watches=limits.watches,
            peer_frame_bytes=limits.peer_frame_bytes,
            command_slice_bytes=max(1, min(4 << 20, (limits.peer_frame_bytes - command_bytes) // 4)),
            client_reply_bytes=4 * limits.output_bytes,
            reserve_bytes=self._config.storage.reserve_bytes,
            databases=limits.databases,
            prompt_watches=bool(self._config.server.etcd_port),
            watch_unread_bytes=limits.watch_bytes,
            watch_progress_ticks=self._ticks(WATCH_PROGRESS_MS),
            lease_reads=raft.reads == "lease",
            redis_lease_reads="lease" in (raft.reads, self._config.server.redis_reads),
            raft_address=str(own.raft),
            http_address=str(own.http),
            configured={node_id: str(address.raft) for node_id, address in self._config.cluster.nodes.items()},
            protocol_version=self._config.cluster.protocol_version,
            site=own.site,
        )
