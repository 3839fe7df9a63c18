"""The types of the JSON objects that describe members and nodes, shared by their producers and consumers.

Raft has its own member type, `raft.Member`, because it does not depend on the layers above it.
"""

from typing import Literal, NotRequired, TypedDict

Role = Literal["voter", "leaving", "learner"]


class MemberInfo(TypedDict):
    """A member of the cluster."""

    id: str
    raft: str
    """The host:port of the binary protocol."""
    http: str
    role: Role
    site: NotRequired[str]
    """Only in a cluster with sites."""


class MemberStatus(MemberInfo):
    """A member as the leader sees it, returned by `GET /cluster/members`."""

    promote: bool
    """Whether it becomes a voter once it has caught up."""
    match: int | None
    """The last index that the leader knows to be durable on the member; None if the responding node is not the leader.
    """
    is_leader: bool


class MemberOnDisk(MemberInfo):
    """A member as recorded in the data directory of a stopped node."""

    disk: int


class NodeInfo(TypedDict):
    """A node as it last described itself, returned by `GET /cluster/leader`."""

    id: str
    address: str
    """The host:port of the binary protocol."""
    advertised_address: NotRequired[str]
    """The same for clients, if the node has one."""
    site: NotRequired[str]
    is_leader: bool
    state: str
    """Leader, Follower, Candidate or Learner; or Unknown, with term 0, if no status was received from the node."""
    term: int
    release: str | None
    protocol_version: int | None


class ClusterStatus(TypedDict):
    """One node's view of its cluster, returned by `GET /cluster/status`."""

    cluster_size: int
    is_leader: bool
    local_node_id: str
    protocol_version: int
    """The protocol version that the cluster uses."""
    nodes: dict[str, NodeInfo]
    timestamp: int
    """Unix time in seconds."""


class SiteStatus(TypedDict):
    """A site, as one node sees it."""

    name: str
    state: Literal["active", "standby", "switching", "superseded"]
    """A superseded site has members that serve nothing, because another site was promoted."""
    members: list[str]
    reachable: list[str]
    lag_s: float | None
    """The age of its most recent copy; None if that is unknown."""


class SiteNode(TypedDict):
    """What `fastkv site` needs to know about the responding node."""

    name: str
    """Its site."""
    is_voter: bool
    """Whether it votes while its site is active."""
    last_term: int
    last_index: int
    current_at_ms: int | None
    """The Unix time before which it has all acknowledged writes; None if that is unknown."""
    obstacle: str
    """Why it must not be promoted now."""
    is_superseded: bool
    lost_after_revision: int | None
    """If it cannot follow the promoted site, the revision after which it has changes of its own."""
    promoted_at_ms: int | None
    """The Unix time of the last promotion in its log; None if there is none, or its time is unknown."""
    conflict: str
    """Not empty if it knows of two promotions whose order is unknown. It says what to do."""
    doubt: str
    """If its site is active, why `fastkv site promote` must start a new timeline all the same; otherwise empty."""
