"""The SENTINEL command, which lets clients fail over to a live node.

Redis clients query a list of sentinels for the address of a named master. Each node is a sentinel, and either the
master or a replica. The master's name is the cluster name. `master` chooses it, and `failover` announces a change.
"""

import logging
from collections.abc import Mapping, Sequence

from fastkv._core.redis.declarations.command_spec import CONTAINER, Spec
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.replies import NULL_ARRAY, OK, CommandError, Reply, SimpleString
from fastkv.api.redis.session import Session
from fastkv.api.redis.topology.discovery import cluster_id, redis_address
from fastkv.api.redis.topology.master import Health, Instance, Master, Topology
from fastkv.config import HostPort

log = logging.getLogger(__name__)

NO_MASTER = "IDONTKNOW this node has no leader, so it does not know the master; query another sentinel"
"""Predis tries the next sentinel only after an error with this code."""
ELECTION_WAIT_S = 0.5
"""How long a query waits during an election or a change of the master, so that it gets the outcome."""
FAILOVER_WAIT_S = 3.0


async def _settled_topology(session: Session) -> Topology:
    session.info.used_sentinel = True
    tracker = session.clients.masters
    may_wait = not session.command.in_exec and not tracker.is_out_of_service
    return await tracker.wait_until(lambda topology: topology.is_settled, ELECTION_WAIT_S if may_wait else 0)


def _check_name(session: Session, name: bytes) -> None:
    if name != session.service.config.cluster.name.encode():
        raise CommandError("ERR No such master with that name")


async def _find_master(session: Session, name: bytes) -> tuple[Topology, Master]:
    _check_name(session, name)
    topology = await _settled_topology(session)
    if topology.master is None or not topology.is_current:
        raise CommandError(NO_MASTER, "NO_LEADER")
    return topology, topology.master


def listed_replicas(session: Session, topology: Topology) -> list[Instance]:
    """Return the replicas to announce to clients."""
    return topology.replicas if session.service.config.server.sentinel_replicas else []


def _describe(
    name: str, address: HostPort, run_id: str, kind: str, more: Mapping[str, object], *, is_up: bool
) -> Mapping[bytes, Reply]:
    """Return an instance's fields. Some clients read the first five by position, and rueidis ignores the flags."""
    state = {"flags": kind} if is_up else {"flags": f"s_down,{kind},disconnected", "s-down-time": "0"}
    fields = {"name": name, "ip": address.host, "port": address.port, "runid": run_id, **state, **more}
    return {field.encode(): str(value).encode() for field, value in fields.items()}


def _quorum(topology: Topology) -> int:
    return len(topology.status.membership.voters) // 2 + 1


def _describe_master(session: Session, topology: Topology) -> Mapping[bytes, Reply]:
    config, status = session.service.config, topology.status
    chosen = topology.master or Master(0, 0, status.node_id, redis_address(config, status, status.node_id))
    more = {
        "role-reported": "master",
        "config-epoch": chosen.epoch,
        "num-slaves": len(listed_replicas(session, topology)),
        "num-other-sentinels": len(topology.nodes.keys() - {status.node_id}),
        "quorum": _quorum(topology),
    }
    run_id = cluster_id(config.cluster.name, chosen.node_id)
    return _describe(config.cluster.name, chosen.address, run_id, "master", more, is_up=topology.is_current)


async def masters(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL MASTERS: describe the only master."""
    return [_describe_master(session, await _settled_topology(session))]    # older redis-py stops at an error


async def master(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL MASTER name: describe the master."""
    topology, _ = await _find_master(session, arguments[0])
    return _describe_master(session, topology)


async def address(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL GET-MASTER-ADDR-BY-NAME name: return the master's host and port."""
    if arguments[0] != session.service.config.cluster.name.encode():
        return NULL_ARRAY
    _, chosen = await _find_master(session, arguments[0])
    return [chosen.address.host.encode(), b"%d" % chosen.address.port]


async def sentinels(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL SENTINELS name: list the other nodes, with the kind of port that this connection uses."""
    _check_name(session, arguments[0])
    topology, described = session.clients.masters.update(), []
    for node in topology.nodes.values():
        listed = node.sentinel_address if session.info.on_sentinel_port else node.address
        if listed is not None and node.node_id != topology.status.node_id:
            # If a node that is cut off called the others down, Redisson would forget them and query only that node.
            is_up = node.health != Health.DOWN or not topology.is_current
            run_id = cluster_id(session.service.config.cluster.name, node.node_id)
            described.append(_describe(node.node_id, listed, run_id, "sentinel", {}, is_up=is_up))
    return described


async def replicas(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL REPLICAS name: list the nodes other than the master."""
    topology, chosen = await _find_master(session, arguments[0])

    def describe(node: Instance) -> Reply:
        more = {
            "role-reported": "slave",
            "master-link-status": "ok" if node.is_up else "err",
            "master-host": chosen.address.host,
            "master-port": chosen.address.port,
            "slave-priority": 100,
            "slave-repl-offset": node.offset,
        }
        run_id = cluster_id(session.service.config.cluster.name, node.node_id)
        return _describe(str(node.address), node.address, run_id, "slave", more, is_up=node.is_up)

    return [describe(node) for node in listed_replicas(session, topology)]


async def own_id(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL MYID: return this sentinel's ID."""
    return cluster_id(session.service.config.cluster.name, session.service.config.node_id).encode()


async def check_quorum(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL CKQUORUM name: fail unless this node reaches a majority of the voters."""
    _check_name(session, arguments[0])
    topology = session.clients.masters.update()
    up = {name for name, node in topology.nodes.items() if node.health != Health.DOWN}
    up |= topology.status.peers.keys() - topology.nodes.keys()      # those in other sites
    usable = len(up.intersection(topology.status.membership.voters))
    if usable < _quorum(topology):
        raise CommandError(f"NOQUORUM {usable} usable Sentinels. A failover needs {_quorum(topology)}", "NO_LEADER")
    return SimpleString(f"OK {usable} usable Sentinels. Quorum and failover authorization can be reached")


async def fail_over(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL FAILOVER name: make the leader the master, or another node if the leader is the master already."""
    topology, old = await _find_master(session, arguments[0])
    tracker = session.clients.masters
    if tracker.rejected_epoch:
        raise CommandError("INPROG Failover already in progress")
    if not any(node.health == Health.SERVING for node in topology.replicas):
        raise CommandError("NOGOODSLAVE No suitable replica to promote")

    def has_switched(current: Topology) -> bool:
        return current.master is not None and current.master.epoch != old.epoch

    log.info("the client at %s requests a master other than %s", session.info.peer, old.node_id)
    tracker.rejected_epoch = old.epoch
    try:
        topology = await tracker.wait_until(has_switched, FAILOVER_WAIT_S)
    finally:
        tracker.rejected_epoch = 0
    if not has_switched(topology):
        raise CommandError("UNCERTAIN the failover timed out, but may still happen; check ROLE", "OUTCOME_UNKNOWN")
    return OK


COMMANDS = (
    Command("sentinel", -2, CONTAINER, group=True),
    Command("sentinel|ckquorum", 3, Spec(flags="admin noscript loading stale"), on_session=check_quorum),
    Command("sentinel|failover", 3, Spec(flags="noscript loading stale"), on_session=fail_over, permission="members"),
    Command("sentinel|get-master-addr-by-name", 3, Spec(flags="admin noscript loading stale"), on_session=address),
    Command("sentinel|master", 3, Spec(flags="admin noscript loading stale"), on_session=master),
    Command("sentinel|masters", 2, Spec(flags="admin noscript loading stale"), on_session=masters),
    Command("sentinel|myid", 2, Spec(flags="admin noscript loading stale"), on_session=own_id),
    Command("sentinel|replicas", 3, Spec(flags="admin noscript loading stale"), on_session=replicas),
    Command("sentinel|sentinels", 3, Spec(flags="admin noscript loading stale"), on_session=sentinels),
    Command("sentinel|slaves", 3, Spec(flags="admin noscript loading stale"), on_session=replicas),
)
