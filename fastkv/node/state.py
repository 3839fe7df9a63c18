"""`NodeState`: what the layers above may ask a node. It changes nothing, and leads to none of the node's parts."""

import sys

from fastkv._core.limits import RequestLimits
from fastkv._core.state.leases import Leases
from fastkv.model.capabilities import Capabilities
from fastkv.model.raft_log_types import Segment
from fastkv.node.components import Components
from fastkv.node.replication.log_inspect import read_page
from fastkv.node.status import NodeStatus, build_status, measure_lags
from fastkv.raft import Member


class NodeState:
    """The read-only interface of `Node`. A service takes this, and the parts that it uses."""

    def __init__(self, parts: Components) -> None:
        self._parts = parts
        self._raft = parts.raft
        self._machine = parts.machine

    def status(self) -> NodeStatus:
        """Build the node's status. It is meant for operators and monitoring, and too costly for each request."""
        return build_status(self._parts)

    def lags(self) -> dict[str, int]:
        """Return the number of committed entries that each member lacks, if this node leads."""
        return measure_lags(self._raft)

    def member(self, node_id: str) -> Member | None:
        """Return the member with this ID in the current membership, or None."""
        return self._raft.membership.get(node_id)

    def entries(self, first: int, limit_bytes: int, limit: int) -> list[Segment]:
        """Return log entries from index `first` on."""
        return read_page(self._raft.log, first, limit_bytes, limit)

    def commit_index_bound(self) -> int:
        """Return an upper bound of the commit index, as far as this node knows. Only a leader knows one."""
        return sys.maxsize if self._raft.leader_state is None else self._raft.commit_index

    @property
    def capabilities(self) -> Capabilities:
        """What the cluster's committed protocol version can do; nothing until this node knows that version."""
        return self._machine.capabilities

    @property
    def leader(self) -> str:
        """The ID of the known leader; empty if there is none."""
        return self._raft.leader

    @property
    def term(self) -> int:
        """The current term."""
        return self._raft.term

    @property
    def commit_index(self) -> int:
        """The highest index known to be committed."""
        return self._raft.commit_index

    @property
    def applied_index(self) -> int:
        """The index of the last entry that is visible in the state machine."""
        return self._machine.applied_index

    @property
    def state_hash(self) -> int:
        """The hash of the applied state. `status` omits it, because it must first digest any edited long strings."""
        return self._machine.state_hash

    @property
    def leases(self) -> Leases:
        """Leases and key deadlines at the applied index."""
        return self._machine.table.leases

    @property
    def request_limits(self) -> RequestLimits:
        """The limits on one request: the cluster's, or this node's until it has agreed on any."""
        return self._machine.limits

    @property
    def alarm(self) -> str:
        """Why this node serves nothing, such as diverged or corrupt state; empty if it is healthy."""
        return self._parts.hash_checker.alarm

    @property
    def disk_full(self) -> bool:
        """Whether this node's disk has no room for more data."""
        return self._parts.admission.disk_full

    @property
    def delayed_s(self) -> float:
        """For how long requests have had to wait for long ones. That time does not count towards a timeout."""
        return self._parts.long_work.delayed_ns / 1e9
