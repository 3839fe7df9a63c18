"""ROLE, and the sections of INFO that agree with the sentinels or, on the cluster port, with CLUSTER.

A replica accepts writes too, so clients that connect to it directly must not reject it; see docs/adr/0052.
"""

from collections.abc import Sequence
from typing import NamedTuple

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.cluster import other_primary
from fastkv.api.redis.commands.sentinel import listed_replicas
from fastkv.api.redis.replies import Reply
from fastkv.api.redis.session import Session
from fastkv.api.redis.topology.shard import describe_shard
from fastkv.config import HostPort

UNKNOWN_MASTER = HostPort("?", 0)


class Replication(NamedTuple):
    """A node's place among the others. Offsets are applied indexes."""

    offset: int
    master: HostPort | None = None
    """None on the master."""
    replicas: Sequence[tuple[HostPort, int]] = ()
    """On the master, the address and the offset of each replica that is up."""


def _describe(session: Session) -> Replication:
    topology = session.clients.masters.update()
    offset, master = topology.status.applied_index, topology.master
    if session.info.on_cluster_port:
        if (primary := other_primary(session)) is not None:
            return Replication(offset, primary.address)
        nodes = describe_shard(session.clients).replicas
        return Replication(offset, None, [(node.address, node.applied_index) for node in nodes if node.is_online])
    if not session.service.config.server.sentinel_replicas:
        return Replication(offset)
    if session.clients.masters.is_out_of_service and not session.state.stale:
        return Replication(offset, UNKNOWN_MASTER)
    if master is not None and master.node_id == topology.status.node_id:
        return Replication(offset, None, [(node.address, node.offset) for node in topology.replicas if node.is_up])
    if master is None or (session.info.needs_master and not topology.status.disk_exhausted):
        return Replication(offset)
    return Replication(offset, master.address)


async def role(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ROLE: report whether this node is the master or a replica. Both accept writes."""
    if session.info.on_sentinel_port:
        return [b"sentinel", [session.service.config.cluster.name.encode()]]
    offset, master, replicas = _describe(session)
    if master is None:
        return [b"master", offset, [[host.encode(), b"%d" % port, b"%d" % at] for (host, port), at in replicas]]
    state = b"connect" if master == UNKNOWN_MASTER else b"connected"
    return [b"slave", master.host.encode(), master.port, state, offset]


def replication_info(session: Session, *, shows_write_role: bool) -> dict[str, object]:
    """Return INFO's section Replication."""
    return _fields(_describe(session), shows_write_role=shows_write_role and not session.info.on_cluster_port)


def master_info(offset: int) -> dict[str, object]:
    """Return that section for a script, which may write whichever node its client uses."""
    return _fields(Replication(offset), shows_write_role=False)


def _fields(replication: Replication, *, shows_write_role: bool) -> dict[str, object]:
    offset, master, replicas = replication
    fields: dict[str, object] = {"role": "master" if master is None else "slave"}
    if master is not None:
        is_up = master != UNKNOWN_MASTER
        fields |= {
            "master_host": master.host,
            "master_port": master.port,
            "master_link_status": "up" if is_up else "down",
            "master_sync_in_progress": 0,
            "slave_read_repl_offset": offset,
            "slave_repl_offset": offset,
            "slave_priority": 100,      # Redis' default: any replica can become the master
            "slave_read_only": 0,
            "replica_announced": 1,
        }
        if is_up and shows_write_role:
            fields["write_role"] = "master"     # GLIDE and load balancers search the reply for `role:master`
    fields["connected_slaves"] = len(replicas)
    for number, ((host, port), at) in enumerate(replicas):
        fields[f"slave{number}"] = f"ip={host},port={port},state=online,offset={at},lag=0"
    return fields | {"master_failover_state": "no-failover", "master_repl_offset": offset}


def sentinel_info(session: Session) -> dict[str, object]:
    """Return INFO's section Sentinel."""
    topology = session.clients.masters.update()
    master = {
        "name": session.service.config.cluster.name,
        "status": "ok" if topology.is_current else "sdown",
        "address": topology.master.address if topology.master else UNKNOWN_MASTER,
        "slaves": len(listed_replicas(session, topology)),
        "sentinels": len(topology.nodes),
    }
    return {"sentinel_masters": 1, "master0": ",".join(f"{field}={value}" for field, value in master.items())}


COMMANDS = (
    Command(
        "role", 1, Spec(flags="noscript loading stale fast", categories="admin dangerous"), on_session=role
    ),
)
