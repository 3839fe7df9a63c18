"""For how long a node may sleep: it saves the processor what ticks cost where there is nothing to do."""

from __future__ import annotations

from fastkv.kv.state_machine import StateMachine
from fastkv.node.cluster_time import ClusterTime
from fastkv.node.eligibility import LeaderEligibility
from fastkv.node.interfaces import NodeParameters
from fastkv.node.reads import Reads
from fastkv.node.snapshot_install import Installation
from fastkv.node.snapshots import SnapshotFetch
from fastkv.node.write_path import WritePath
from fastkv.raft import Raft


class Resting:
    """Knows of every part of a node whose work must not wait."""

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        time: ClusterTime,
        writes: WritePath,
        reads: Reads,
        fetch: SnapshotFetch,
        installation: Installation,
        eligibility: LeaderEligibility,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._time = time
        self._writes = writes
        self._reads = reads
        self._fetch = fetch
        self._installation = installation
        self._eligibility = eligibility
        self._state = (0, 0)
        self._settled = False

    def tended(self) -> None:
        """The node has looked after itself: if nothing has changed since the last time, that is over for a while."""
        state = self._raft.commit_index, self._machine.durable_applied_index
        knows_all = self._raft.membership.version >= self._parameters.protocol_version   # else members are to be noted
        self._settled = state == self._state and knows_all and not self._machine.writing
        self._state = state

    @property
    def busy(self) -> bool:
        """Whether anybody waits for this node's answer."""
        return bool(len(self._writes) or self._reads.waiting)

    def ticks(self) -> int:
        """How many ticks may pass at once if nothing happens meanwhile. 1 while there is something to do."""
        return max(1, min(self.pause_ticks(), self._raft.silent_ticks()))

    def pause_ticks(self) -> int:
        """How many ticks may pass before the node has to look after itself."""
        if self.busy or self._fetch.active or self._installation.busy or self._eligibility.draining:
            return 1
        if not self._settled or self._machine.table.is_flushing:
            return 1        # checkpoints, the log and the cache go on in each tick
        until_an_end = self._time.ms_until_an_end() / self._parameters.tick_ms
        return max(1, int(min(self._parameters.idle_ticks, until_an_end)))
