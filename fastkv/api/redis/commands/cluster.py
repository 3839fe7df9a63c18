"""The Redis Cluster protocol for a single shard, on `server.redis_cluster_port` (docs/adr/0081).

One node is reported as the primary of all slots, and the others as its replicas. That only tells clients where to
connect: every node still executes commands on any keys.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from functools import partial

from fastkv._core.codes import Status
from fastkv.api.redis.command_table import Command, help_command, unsupported
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.discovery import cluster_id
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.replies import OK, CommandError, Reply, printable
from fastkv.api.redis.service_call import call_service
from fastkv.api.redis.session import Session, SessionHandler
from fastkv.api.redis.shard import Shard, ShardNode, describe_shard
from fastkv.service.results import Page
from fastkv.service.slices import pause
from fastkv.wire.requests import Range

SLOT_COUNT = 16384
PAGE_KEYS = 1000
DISABLED = "ERR This instance has cluster support disabled"
NO_PRIMARY = "CLUSTERDOWN this node cannot serve and knows no node that can; query another node"
REFUSED = {
    "addslots addslotsrange delslots delslotsrange flushslots setslot": "one shard has all slots",
    "bumpepoch set-config-epoch": "the epoch is the Raft term",
    "failover": "stop the primary to move its clients, or use `fastkv leader transfer` to move the leader",
    "forget reset": "use `fastkv member remove`",
    "meet replicate": "use `fastkv member add`",
}
"""The subcommands that change a Redis Cluster, each with the reason or the alternative."""


def slot_of(key: bytes) -> int:
    """Return the hash slot of a key. If the key has a non-empty tag in braces, only the tag counts."""
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return crc_hqx(tag if tag and closed else key, 0) % SLOT_COUNT


def _own_id(session: Session) -> str:
    return cluster_id(session.service.config, session.service.config.node_id)


def other_primary(session: Session) -> ShardNode | None:
    """Return the primary if this connection is to see its node as a replica, and otherwise None."""
    primary = describe_shard(session.clients).primary if session.info.on_cluster_port else None
    return primary if primary is not None and primary.id != _own_id(session) else None


def redirect_to_primary(session: Session, key: bytes) -> None:
    """Raise MOVED on a replica. It makes a client send its next commands for this key to the same node."""
    if (primary := other_primary(session)) is not None:
        raise CommandError(f"MOVED {slot_of(key)} {primary.address.host}:{primary.address.port}")


def _require_primary(shard: Shard) -> ShardNode:
    if shard.primary is None:
        raise CommandError(NO_PRIMARY, "NO_LEADER")
    return shard.primary


def _find_node(shard: Shard, node_id: bytes) -> ShardNode:
    for node in shard.nodes:
        if node.id.encode() == node_id:
            return node
    raise CommandError(f"ERR Unknown node {printable(node_id)}")


async def slots(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER SLOTS: return the range of all slots, with its primary and the replicas that are online."""
    shard = describe_shard(session.clients)
    nodes = [_require_primary(shard), *(node for node in shard.replicas if node.is_online)]
    entries: list[Reply] = [[node.address.host.encode(), node.address.port, node.id.encode(), {}] for node in nodes]
    return [[0, SLOT_COUNT - 1, *entries]]


async def shards(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER SHARDS: describe the single shard and all its nodes."""
    shard, tls = describe_shard(session.clients), session.service.config.tls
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
    is_own = node.id == _own_id(session)
    flags = "myself," * is_own + ("master" if node == primary else "slave")
    if not node.is_online:      # without `noaddr`, Lettuce holds the commands for this node until they time out
        flags += ",fail" if is_own else ",fail,noaddr"
    fields = [
        node.id,
        f"{node.address.host}:{node.address.port}@{node.peer_port}",
        flags,
        "-" if node == primary else primary.id,
        f"0 0 {shard.term}",
        "connected" if node.is_online else "disconnected",
    ]
    return " ".join([*fields, f"0-{SLOT_COUNT - 1}"] if node == primary else fields)


async def list_nodes(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER NODES: describe each node in one line."""
    shard = describe_shard(session.clients)
    nodes = (_require_primary(shard), *shard.replicas)
    return "".join(f"{_format_node(session, shard, node)}\n" for node in nodes).encode()


async def replicas(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER REPLICAS node-id: describe the replicas of the primary."""
    shard = describe_shard(session.clients)
    if _require_primary(shard) != _find_node(shard, arguments[0]):
        raise CommandError("ERR The specified node is not a master")
    return [_format_node(session, shard, node).encode() for node in shard.replicas]


async def count_failure_reports(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER COUNT-FAILURE-REPORTS node-id: return 1 if this node lists that node as failed, and otherwise 0."""
    return int(not _find_node(describe_shard(session.clients), arguments[0]).is_online)


async def links(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER LINKS: describe the connections on which this node sends to its peers."""
    return [
        {
            b"direction": b"to",
            b"node": cluster_id(session.service.config, name).encode(),
            b"create-time": link.created_ms,
            b"events": b"rw" if link.unsent_bytes else b"r",
            b"send-buffer-allocated": link.unsent_bytes,
            b"send-buffer-used": link.unsent_bytes,
        }
        for name, link in sorted(session.service.peers.link_states.items())
    ]


async def info(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER INFO: report whether the cluster can serve, as far as this node knows."""
    shard = describe_shard(session.clients)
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
        "stats_messages_sent": 0,       # there is no cluster bus
        "stats_messages_received": 0,
    }
    lines = "".join(f"cluster_{name}:{value}\r\n" for name, value in fields.items())
    return f"{lines}total_cluster_links_buffer_limit_exceeded:0\r\n".encode()


async def my_id(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER MYID."""
    return _own_id(session).encode()


async def my_shard_id(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER MYSHARDID: return the ID of the single shard."""
    return cluster_id(session.service.config, "").encode()      # no node has an empty ID


async def save_config(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER SAVECONFIG: do nothing, because the membership is always on disk."""
    return OK


async def key_slot(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER KEYSLOT key."""
    return slot_of(arguments[0])


async def _keys_in_slot(session: Session, slot: int) -> AsyncIterator[bytes]:
    """Yield the keys of a slot. The store has no index of slots, so this reads all keys of the database."""
    request = Range(b"\0", b"", PAGE_KEYS, keys_only=True, db=session.require_db())
    while True:
        async with session.timeout(Status.TIMEOUT):
            page: Page = await call_service(partial(session.service.kv.range, session.caller, request))
        for key, _ in page:
            if slot_of(key) == slot:
                yield key
        if not page.cursor:
            return
        if not session.connection.may_wait:
            raise CommandError("NOTDONE the connection is closing; try another node")
        request = replace(request, cursor=page.cursor)
        await pause()


async def count_keys_in_slot(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER COUNTKEYSINSLOT slot: count the keys of a slot, by scanning the database."""
    slot, count = parse_int64(arguments[0]), 0
    if not 0 <= slot < SLOT_COUNT:
        raise CommandError("ERR Invalid slot")
    async for _ in _keys_in_slot(session, slot):
        count += 1
    return count


async def get_keys_in_slot(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER GETKEYSINSLOT slot count: return keys of a slot, by scanning the database."""
    slot, count = map(parse_int64, arguments)
    if not 0 <= slot < SLOT_COUNT or count < 0:
        raise CommandError("ERR Invalid slot or number of keys")
    keys: list[Reply] = []
    budget, found = ReplyBudget(session.service.request_limits), _keys_in_slot(session, slot)
    while len(keys) < count and (key := await anext(found, None)) is not None:
        budget.add(key)
        keys.append(key)
    return keys


async def asking(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ASKING: do nothing, because slots never migrate."""
    return OK


def _on_cluster_port(name: str, arity: int, handler: SessionHandler) -> Command:
    """Return a command that the other ports refuse, which is how clients detect a server without cluster mode."""

    async def run(session: Session, arguments: Sequence[bytes]) -> Reply:
        if not session.info.on_cluster_port:
            raise CommandError(DISABLED)
        return await handler(session, arguments)

    run.__doc__ = handler.__doc__
    return Command(name, arity, on_session=run)


_SUBCOMMANDS = (
    _on_cluster_port("cluster|count-failure-reports", 3, count_failure_reports),
    _on_cluster_port("cluster|countkeysinslot", 3, count_keys_in_slot)._replace(no_multi=True),
    _on_cluster_port("cluster|getkeysinslot", 4, get_keys_in_slot)._replace(no_multi=True),
    _on_cluster_port("cluster|info", 2, info),
    _on_cluster_port("cluster|keyslot", 3, key_slot),
    _on_cluster_port("cluster|links", 2, links),
    _on_cluster_port("cluster|myid", 2, my_id),
    _on_cluster_port("cluster|myshardid", 2, my_shard_id),
    _on_cluster_port("cluster|nodes", 2, list_nodes),
    _on_cluster_port("cluster|replicas", 3, replicas),
    _on_cluster_port("cluster|saveconfig", 2, save_config),
    _on_cluster_port("cluster|shards", 2, shards),
    _on_cluster_port("cluster|slaves", 3, replicas),
    _on_cluster_port("cluster|slots", 2, slots),
)
COMMANDS = (
    _on_cluster_port("asking", 1, asking),
    Command("cluster", -2, group=True),
    *_SUBCOMMANDS,
    *(unsupported(f"cluster|{name}", -2, advice) for names, advice in REFUSED.items() for name in names.split()),
    help_command("cluster", _SUBCOMMANDS, "They need server.redis_cluster_port. `fastkv member` changes nodes."),
)
