"""The Redis Cluster protocol for a single shard, on `server.redis_cluster_port` (docs/adr/0081).

One node is reported as the primary of all slots, and the others as its replicas. That only tells clients where to
connect: every node still executes commands on any keys.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Sequence

from fastkv.api.redis.command_table import Command, help_command
from fastkv.api.redis.discovery import Shard, ShardNode, cluster_id, describe_shard
from fastkv.api.redis.replies import OK, CommandError, Reply, printable
from fastkv.api.redis.session import Session, SessionHandler

SLOT_COUNT = 16384
DISABLED = "ERR This instance has cluster support disabled"
NO_PRIMARY = "CLUSTERDOWN this node cannot serve and knows no node that can; query another node"


def slot_of(key: bytes) -> int:
    """Return the hash slot of a key. If the key has a non-empty tag in braces, only the tag counts."""
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return crc_hqx(tag if tag and closed else key, 0) % SLOT_COUNT


def _own_id(session: Session) -> str:
    return cluster_id(session.service.config, session.service.config.node_id)


def other_primary(session: Session) -> ShardNode | None:
    """Return the primary if this connection is to see its node as a replica, and otherwise None."""
    primary = describe_shard(session.service).primary if session.on_cluster_port else None
    return primary if primary is not None and primary.id != _own_id(session) else None


def redirect_to_primary(session: Session, key: bytes) -> None:
    """Raise MOVED on a replica. It makes a client send its next commands for this key to the same node."""
    if (primary := other_primary(session)) is not None:
        raise CommandError(f"MOVED {slot_of(key)} {primary.address.host}:{primary.address.port}")


def _require_primary(shard: Shard) -> ShardNode:
    if shard.primary is None:
        raise CommandError(NO_PRIMARY, "NO_LEADER")
    return shard.primary


async def slots(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER SLOTS: return the range of all slots, with its primary and the replicas that are online."""
    shard = describe_shard(session.service)
    nodes = [_require_primary(shard), *(node for node in shard.replicas if node.is_online)]
    entries: list[Reply] = [[node.address.host.encode(), node.address.port, node.id.encode(), {}] for node in nodes]
    return [[0, SLOT_COUNT - 1, *entries]]


async def shards(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER SHARDS: describe the single shard and all its nodes."""
    shard, tls = describe_shard(session.service), session.service.config.tls
    port_names = [b"port"] * (not tls.enforced) + [b"tls-port"] * tls.enabled

    def describe(node: ShardNode) -> Reply:
        return {
            b"id": node.id.encode(),
            **dict.fromkeys(port_names, node.address.port),
            b"ip": node.address.host.encode(),
            b"endpoint": node.address.host.encode(),
            b"role": b"master" if node == shard.primary else b"replica",
            b"replication-offset": node.applied_index,
            b"health": b"online" if node.is_online else b"fail",
        }

    nodes = [describe(node) for node in (_require_primary(shard), *shard.replicas)]
    return [{b"slots": [0, SLOT_COUNT - 1], b"nodes": nodes}]


def _format_node(session: Session, shard: Shard, node: ShardNode) -> str:
    """Return a line of CLUSTER NODES."""
    primary = _require_primary(shard)
    flags = "myself," * (node.id == _own_id(session)) + ("master" if node == primary else "slave")
    fields = [
        node.id,
        f"{node.address.host}:{node.address.port}@{node.peer_port}",
        flags if node.is_online else f"{flags},fail",
        "-" if node == primary else primary.id,
        f"0 0 {shard.term}",
        "connected" if node.is_online else "disconnected",
    ]
    return " ".join([*fields, f"0-{SLOT_COUNT - 1}"] if node == primary else fields)


async def list_nodes(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER NODES: describe each node in one line."""
    shard = describe_shard(session.service)
    nodes = (_require_primary(shard), *shard.replicas)
    return "".join(f"{_format_node(session, shard, node)}\n" for node in nodes).encode()


async def replicas(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER REPLICAS node-id: describe the replicas of the primary."""
    shard = describe_shard(session.service)
    if arguments[0] != _require_primary(shard).id.encode():
        is_known = any(node.id.encode() == arguments[0] for node in shard.nodes)
        raise CommandError(
            "ERR The specified node is not a master" if is_known else f"ERR Unknown node {printable(arguments[0])}"
        )
    return [_format_node(session, shard, node).encode() for node in shard.replicas]


async def info(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER INFO: report whether the cluster can serve, as far as this node knows."""
    shard = describe_shard(session.service)
    served = SLOT_COUNT if shard.primary else 0
    fields = {
        "state": "ok" if served else "fail",
        "slots_assigned": SLOT_COUNT,
        "slots_ok": served,
        "slots_pfail": 0,
        "slots_fail": SLOT_COUNT - served,
        "known_nodes": len(shard.nodes),
        "size": 1,
        "current_epoch": shard.term,
        "my_epoch": shard.term,
    }
    return "".join(f"cluster_{name}:{value}\r\n" for name, value in fields.items()).encode()


async def my_id(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER MYID."""
    return _own_id(session).encode()


async def key_slot(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER KEYSLOT key."""
    return slot_of(arguments[0])


async def asking(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ASKING: do nothing, because slots never migrate."""
    return OK


def _on_cluster_port(name: str, arity: int, handler: SessionHandler) -> Command:
    """Return a command that the other ports refuse, which is how clients detect a server without cluster mode."""

    async def run(session: Session, arguments: Sequence[bytes]) -> Reply:
        if not session.on_cluster_port:
            raise CommandError(DISABLED)
        return await handler(session, arguments)

    run.__doc__ = handler.__doc__
    return Command(name, arity, on_session=run)


_SUBCOMMANDS = (
    _on_cluster_port("cluster|info", 2, info),
    _on_cluster_port("cluster|keyslot", 3, key_slot),
    _on_cluster_port("cluster|myid", 2, my_id),
    _on_cluster_port("cluster|nodes", 2, list_nodes),
    _on_cluster_port("cluster|replicas", 3, replicas),
    _on_cluster_port("cluster|shards", 2, shards),
    _on_cluster_port("cluster|slaves", 3, replicas),
    _on_cluster_port("cluster|slots", 2, slots),
)
COMMANDS = (
    _on_cluster_port("asking", 1, asking),
    Command("cluster", -2, group=True),
    *_SUBCOMMANDS,
    help_command("cluster", _SUBCOMMANDS, "They need server.redis_cluster_port. `fastkv member` changes nodes."),
)
