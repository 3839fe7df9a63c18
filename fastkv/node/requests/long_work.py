"""Keeps a long request from costing the others more than latency (docs/adr/0074).

A request is long while a follower forwards many bytes of it, while the leader executes it, while its large entry is
replicated, while a node applies it, and while other writes then wait for its checkpoint. Meanwhile, the clock that
times out requests is paused, and leases get a grace period. The nodes tell each other in their statuses, which overtake
large frames.
"""

from collections.abc import Callable
from typing import Final

from fastkv._core.frontend.ingress import Ingress
from fastkv.kv.state_machine import StateMachine
from fastkv.model.raft_log_types import Segment
from fastkv.node.clocks.cluster_time import MAX_GRACE_MS, MAX_GRACE_PERIOD_MS, ClusterTime
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import PeerStatus
from fastkv.raft import LEADER, Raft

_MS: Final = 1_000_000
LONG_MS: Final = 50
"""Shorter work changes no timeout and no lease."""
PEER_STALL_MS: Final = 500
"""A follower's shorter stalls change no lease, because a busy machine has many."""
PATIENCE_MS: Final = 2000
"""Work that makes no progress for this long is stuck, as on a hung disk, so requests time out as usual."""
LARGE_ENTRY_BYTES: Final = 16 << 20
SLOWEST_BYTES_PER_MS: Final = 10_000
"""Forwarding, replicating and storing a large entry count as progress for as long as they take at this rate."""


class LongWork:
    """What this node knows about long requests."""

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        ingress: Ingress,
        gossip: Gossip,
        time: ClusterTime,
        clock: Callable[[], int],
    ) -> None:
        self._raft, self._machine, self._ingress = raft, machine, ingress
        self._gossip, self._time, self._clock = gossip, time, clock
        self._is_working = False
        self._working_peers: set[str] = set()
        self._ticked_ns = self._began_ns = self._stuck_at_ns = self._pauses = 0
        self._large_index = self._forwarded_bytes = 0
        self.is_own = False
        """Whether this node is making progress with a long request."""
        self.delays_requests = False
        """Whether this node or its leader is."""
        self.delayed_ns = self._delayed_at_ns = 0
        """For how long requests may have waited for a long one, including a long read."""

    def appended(self, segments: list[Segment]) -> bool:
        """Look for a large entry among those that this node writes to its log. Return whether there is one."""
        found = False
        for segment in segments:
            if segment.nbytes > LARGE_ENTRY_BYTES:
                self._large_index = segment.last_index
                self._expect_progress(segment.nbytes)
                self.update()
                found = True
        return found

    def follow_forwards(self, nbytes: int) -> None:
        """Record the size of the largest batch that awaits the leader's reply. Later frames wait for its transfer."""
        large_bytes = nbytes if nbytes > LARGE_ENTRY_BYTES and self._raft.role != LEADER else 0
        if large_bytes > self._forwarded_bytes:
            self._expect_progress(large_bytes)
        self._forwarded_bytes = large_bytes

    def _expect_progress(self, nbytes: int) -> None:
        patience_ms = PATIENCE_MS + nbytes // SLOWEST_BYTES_PER_MS
        self._stuck_at_ns = max(self._stuck_at_ns, self._clock() + patience_ms * _MS)

    def check_stall(self, counted_ms: float = 0) -> None:
        """Give leases grace if this node has not ticked in time, because keep-alives may be waiting in its sockets.

        A tick passes the time that it stands for, which excludes a stall.
        """
        now_ns = self._clock()
        stalled_ms = (now_ns - self._ticked_ns) // _MS - int(counted_ms)
        if stalled_ms >= LONG_MS and self._ticked_ns:
            self._time.extend_grace(stalled_ms)
        if stalled_ms >= LONG_MS or counted_ms:
            self._ticked_ns = now_ns

    def update(self) -> None:
        """Follow this node's own work. Call it after any that may have paused, and before proposing the time."""
        machine = self._machine
        if self._large_index and not self._is_in_transit(self._large_index):
            self._large_index = 0
        is_working = self._forwarded_bytes > 0 or self._large_index > 0 or machine.is_pinned or machine.is_applying
        if not (is_working or self._is_working):
            return
        now_ns = self._clock()
        if not self._is_working:
            self._began_ns = now_ns
        if machine.table.pauses != self._pauses:
            self._pauses = machine.table.pauses
            self._expect_progress(machine.checkpointer.unstored_bytes if machine.checkpointer.is_behind else 0)
        is_working = is_working or (machine.checkpointer.is_behind and now_ns < self._stuck_at_ns)
        lasted_ms, self._is_working = (now_ns - self._began_ns) // _MS, is_working
        # A large entry is announced immediately, because applying it can stall this node.
        is_long = (lasted_ms >= LONG_MS or self._large_index > 0) and now_ns < self._stuck_at_ns
        if is_long:
            self._time.extend_grace(lasted_ms)
        if self.is_own != (is_working and is_long):
            self.is_own = not self.is_own
            self._gossip.broadcast_soon()
        self._ingress.separates_keep_alives = self.delays_requests or machine.is_pinned

    def _is_in_transit(self, index: int) -> bool:
        """Return whether a large entry delays requests. The replies to a slower follower's clients wait behind it."""
        if self._machine.applied_index < index:
            return True
        is_recent = self._clock() - self._began_ns < MAX_GRACE_PERIOD_MS * _MS      # it may never catch up
        return is_recent and self._clock() < self._stuck_at_ns and self._raft.is_replicating(index)

    def handle_busy(self, node_id: str, tick_ms: float) -> None:
        """Give leases grace while a follower has stalled, because it can neither read keep-alives nor send a status."""
        progress = self._raft.progress.get(node_id)
        if progress is not None:
            stalled_ms = int((self._raft.ticks - progress.last_active_tick) * tick_ms)
            if PEER_STALL_MS <= stalled_ms < PATIENCE_MS:
                self._time.extend_grace(stalled_ms)

    def handle_status(self, node_id: str, status: PeerStatus, now: int) -> None:
        """Record whether a peer has long work."""
        if status.has_long_work:
            self._working_peers.add(node_id)
        else:
            self._working_peers.discard(node_id)
        self.follow_peers(now)

    def follow_peers(self, now: int) -> None:
        """Update `delays_requests`, and give leases grace while a peer's clients wait. Call it on each tick."""
        self.update()
        if self._working_peers:
            self._working_peers = {peer for peer in self._working_peers if self._gossip.status_of(peer, now)}
            self._time.extend_grace(MAX_GRACE_MS)
        if self.delays_requests or self.is_own or self._working_peers:      # otherwise `update` has set it
            self.delays_requests = self.is_own or self._raft.leader in self._working_peers
            self._ingress.separates_keep_alives = self.delays_requests or self._machine.is_pinned
        now_ns = self._clock() if self.delays_requests or len(self._machine.long_reads) else 0
        self.delayed_ns += now_ns - self._delayed_at_ns if now_ns and self._delayed_at_ns else 0
        self._delayed_at_ns = now_ns
