"""The primary and the replicas that Redis Cluster clients see (docs/adr/0081)."""

from typing import NamedTuple

from fastkv._core.redis.leader.growth import DiskState
from fastkv.api.redis.session import ClientRegistry
from fastkv.api.redis.topology.discovery import cluster_id, endpoints_of, peer_address, port_address
from fastkv.api.redis.topology.master import Topology
from fastkv.config import HostPort, parse_host_port
from fastkv.model.shard_map import ALL_SLOTS, Endpoints, missing_slots
from fastkv.service.node_service import NodeService


class ShardNode(NamedTuple):
    """A member that has a Redis Cluster port."""

    id: str
    """Its ID in Redis' format; see `cluster_id`."""
    address: HostPort
    peer_port: int
    applied_index: int
    is_online: bool


class Shard(NamedTuple):
    """A shard, as one node sees it."""

    nodes: list[ShardNode]
    primary: ShardNode | None
    """None if clients should query another node."""
    epoch: int
    slots: int
    is_suspected: bool = False
    """Whether this node cannot reach it, but too few shards confirm that to report its nodes as failed."""

    @property
    def replicas(self) -> list[ShardNode]:
        """All nodes but the primary, including those that are not online."""
        return [node for node in self.nodes if node != self.primary]


def _online_members(service: NodeService, topology: Topology) -> set[str]:
    """Return the members that cluster clients should use, or none if this node is cut off.

    They need no leader. Clients ask during the election that follows a failure, and would
    forget the nodes that are missing then, or give up.
    """
    status = topology.status
    voters, members = status.membership.voters, (member.node_id for member in status.membership.members)
    reachable = {name for name in members if name == status.node_id or service.peers.is_responsive(name)}
    if not status.leader and 2 * len(reachable.intersection(voters)) <= len(voters):
        return set()
    if topology.master is not None and topology.is_master_reached:      # one missing link must not change the primary
        reachable.add(topology.master.node_id)
    if status.is_superseded:
        return set()
    if status.alarm:
        reachable.discard(status.node_id)
    exhausted = {name for name, peer in status.peers.items() if peer.disk_state >= DiskState.DISK_EXHAUSTED}
    if status.disk_exhausted:
        exhausted.add(status.node_id)
    return reachable - exhausted or reachable


def describe_shard(clients: ClientRegistry) -> Shard:
    """Return the members that have a Redis Cluster port.

    The primary is the first that is online of Sentinel's master, the leader and the other members. Nodes that reach the
    same peers give the same answer, which some clients require.
    """
    config, topology = clients.service.config, clients.masters.update()
    status = topology.status
    online, nodes = _online_members(clients.service, topology), {}
    for name, member in topology.nodes.items():
        if (address := port_address(config, status, name, "redis_cluster")) is not None:
            port = peer_address(config, status, name).port
            nodes[name] = ShardNode(cluster_id(config.cluster.name, name), address, port, member.offset, name in online)
    if (own := nodes.get(status.node_id)) is not None:      # it stands for all nodes behind its load balancer
        nodes = {name: own if node.address == own.address else node for name, node in nodes.items()}
    master = topology.master.node_id if topology.master else ""
    candidates = (nodes[name] for name in (master, status.leader, *nodes) if name in nodes and nodes[name].is_online)
    epoch, owned = status.term, ALL_SLOTS
    if (slots := clients.service.local_shard.slots) is not None:
        epoch, owned = slots.record.own.epoch, slots.record.own.slots
        if slots.is_standby or slots.is_restored:       # a standby holds the commands for the released slots
            owned = 0 if slots.is_restored else missing_slots(clients.service.topology.others)
    return Shard(list(dict.fromkeys(nodes.values())), next(candidates, None), epoch, owned)


def last_primary(clients: ClientRegistry, own: Shard) -> ShardNode:
    """Return the primary that other nodes name for this shard, while this node is cut off or has no majority."""
    name, topology = clients.service.config.cluster.name, clients.service.topology
    site = clients.service.status().site
    polled = [shard.within([site]) for each in topology.current.values() for shard in each.shards]
    for member in [shard.nodes[0] for shard in polled if shard.name == name and shard.nodes]:
        if (address := parse_host_port(member.redis)) and (peer := parse_host_port(member.raft)):
            return ShardNode(cluster_id(name, member.node_id), address, peer.port, 0, is_online=False)
    master = clients.masters.report.master
    return next((node for node in own.nodes if master and node.id == cluster_id(name, master.node_id)), own.nodes[0])


def list_endpoints(clients: ClientRegistry) -> dict[Endpoints, bool]:
    """Return the members for the other shards, the primary first, and whether each is online."""
    config, status, primary = clients.service.config, clients.service.status(), describe_shard(clients).primary
    online, found = _online_members(clients.service, clients.masters.update()), {}
    if clients.masters.is_starting:     # the other shards then ask another node
        online.clear()
    for member in status.membership.members:
        found[endpoints_of(config, status, member)] = member.node_id in online

    def rank(node: Endpoints) -> tuple[bool, bool, bool, bool]:
        is_primary = primary is not None and primary.id == cluster_id(config.cluster.name, node.node_id)
        is_follower = primary is None and node.node_id != status.leader
        return not is_primary, node.site != status.site, not found[node], is_follower

    return {node: found[node] for node in sorted(found, key=rank)}
