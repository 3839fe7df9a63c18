"""The JSON objects that describe members and their nodes, with one type for those who write and those who read them.

Consensus has a type of its own for a member, `raft.Member`, because it knows nothing of the layers above it.
"""

from __future__ import annotations

from typing import Literal, TypedDict

Role = Literal["voter", "leaving", "learner"]


class MemberInfo(TypedDict):
    """A member of the cluster."""

    id: str
    raft: str
    """host:port of the raw-TCP port."""
    http: str
    role: Role


class MemberStatus(MemberInfo):
    """A member as the leader sees it: what `GET /cluster/members` answers."""

    promote: bool
    """Whether it gets a vote once it has caught up."""
    match: int | None
    """The last entry that the leader knows to be on the member's disk; None if the answering node does not lead."""
    is_leader: bool


class MemberOnDisk(MemberInfo):
    """A member, as the data of a stopped node describes it."""

    disk: int


class NodeInfo(TypedDict):
    """The node of a member, as it last described itself: what `GET /cluster/leader` answers."""

    id: str
    address: str
    """host:port of the raw-TCP port."""
    is_leader: bool
    state: str
    """Leader, Follower, Candidate, Learner, or Unknown (with term 0) for a node that was not heard from."""
    term: int
    release: str | None
    protocol_version: int | None


class ClusterStatus(TypedDict):
    """One node's view of its cluster: what `GET /cluster/status` answers."""

    cluster_size: int
    is_leader: bool
    local_node_id: str
    protocol_version: int
    """The version that the cluster speaks."""
    nodes: dict[str, NodeInfo]
    timestamp: int
    """In seconds since 1970."""
