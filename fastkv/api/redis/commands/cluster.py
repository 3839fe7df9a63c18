"""The Redis Cluster protocol, on `server.redis_cluster_port` (docs/adr/0081).

One node of each shard is reported as its primary, and the others as replicas. That only tells clients where to connect:
every node executes commands on its shard's keys. An ordinary cluster appears as one shard with all slots.
"""

from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from functools import partial

from fastkv._core.codes import Status
from fastkv._core.redis.declarations.command_spec import CONTAINER, Spec
from fastkv.api.redis.command_table import Command, help_command, unsupported
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.replies import OK, CommandError, Reply, VerbatimString, printable
from fastkv.api.redis.service_call import call_service
from fastkv.api.redis.session import Session, SessionHandler
from fastkv.api.redis.topology.agreement import wait_for_agreement
from fastkv.api.redis.topology.discovery import cluster_id
from fastkv.api.redis.topology.other_shards import describe_others
from fastkv.api.redis.topology.shard import Shard, ShardNode, describe_shard, last_primary
from fastkv.api.redis.topology.slots import check_slot
from fastkv.model.shard_map import SLOT_COUNT, format_slots, ranges_of, slot_of
from fastkv.service.requests.results import Page
from fastkv.service.requests.slices import pause
from fastkv.wire.requests import Range

PAGE_KEYS = 1000
DISABLED = "ERR This instance has cluster support disabled"
NO_PRIMARY = "CLUSTERDOWN this node cannot serve and knows no node that can; query another node"


def _own_id(session: Session) -> str:
    return cluster_id(session.service.config.cluster.name, session.service.config.node_id)


def other_primary(session: Session) -> ShardNode | None:
    """Return the primary if this connection is to see its node as a replica, and otherwise None."""
    primary = describe_shard(session.clients).primary if session.info.on_cluster_port else None
    return primary if primary is not None and primary.id != _own_id(session) else None


def is_primary(session: Session) -> bool:
    """Return whether this node is its shard's primary. During an outage, none is."""
    primary = describe_shard(session.clients).primary
    return primary is not None and primary.id == _own_id(session)


def redirect_to_primary(session: Session, key: bytes) -> None:
    """Raise MOVED on a replica. It makes a client send its next commands for this key to the same node."""
    check_slot(session, [key])
    if (primary := other_primary(session)) is not None:
        raise CommandError(f"MOVED {slot_of(key)} {primary.address.host}:{primary.address.port}")


async def redirect_watch(session: Session, key: bytes) -> None:
    """Raise MOVED unless this node is the key's primary, or other nodes may still name it.

    A client that has lost its primary picks a node for each command, so its EXEC could miss a WATCH on a replica.
    go-redis reuses the connection without UNWATCH, so a redirect must not fail a later transaction on the primary.
    """
    check_slot(session, [key])
    if other_primary(session) is not None and not session.clients.is_handing_over:
        session.watched.is_redirected = True
        await wait_for_agreement(session)
        redirect_to_primary(session, key)
    session.watched.is_redirected = False


def _require_primary(shard: Shard) -> ShardNode:
    if shard.primary is None:
        raise CommandError(NO_PRIMARY, "NO_LEADER")
    return shard.primary


def _all_shards(session: Session) -> list[Shard]:
    """Return the shards in slot order. Among several, this one keeps a primary even if it cannot serve."""
    own, others = describe_shard(session.clients), describe_others(session.service)
    if others and own.primary is None and own.nodes:
        primary = last_primary(session.clients, own)._replace(is_online=True)
        own = own._replace(primary=primary, nodes=[primary, *(node for node in own.nodes if node.id != primary.id)])
    return sorted([own, *others], key=lambda shard: shard.slots & -shard.slots)


def _find_node(session: Session, node_id: bytes) -> tuple[Shard, ShardNode]:
    for shard in _all_shards(session):
        for node in shard.nodes:
            if node.id.encode() == node_id:
                return shard, node
    raise CommandError(f"ERR Unknown node {printable(node_id)}")


async def slots(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER SLOTS: return each range of slots, with its primary and the replicas that are online."""
    found: dict[int, Reply] = {}
    for shard in _all_shards(session):
        nodes = [_require_primary(shard), *(node for node in shard.replicas if node.is_online)]
        entries: list[Reply] = [[node.address.host.encode(), node.address.port, node.id.encode(), {}] for node in nodes]
        found |= {first: [first, last, *entries] for first, last in ranges_of(shard.slots)}
    return [found[first] for first in sorted(found)]


async def shards(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER SHARDS: describe each shard and all its nodes."""
    tls = session.service.config.tls
    port_names = [b"port"] * (not tls.enforced) + [b"tls-port"] * tls.enabled

    def describe(shard: Shard, node: ShardNode) -> Reply:
        return {
            b"id": node.id.encode(),
            **dict.fromkeys(port_names, node.address.port),
            b"ip": node.address.host.encode(),
            b"endpoint": node.address.host.encode(),
            b"role": b"master" if node == shard.primary else b"replica",
            b"replication-offset": node.applied_index,
            b"health": b"online" if node.is_online else b"fail",
        }

    return [
        {
            b"slots": [slot for run in ranges_of(shard.slots) for slot in run],
            b"nodes": [describe(shard, node) for node in (_require_primary(shard), *shard.replicas)],
        }
        for shard in _all_shards(session)
    ]


def _format_node(session: Session, shard: Shard, node: ShardNode) -> str:
    """Return a line of CLUSTER NODES."""
    primary = _require_primary(shard)
    is_own = node.id == _own_id(session)
    flags = "myself," * is_own + ("master" if node == primary else "slave")
    if not node.is_online:
        flags += ",fail"
        if not is_own and node != primary:
            flags += ",noaddr"      # or Lettuce holds the commands for a former primary until they time out
    elif shard.is_suspected:
        flags += ",fail?"
    fields = [
        node.id,
        f"{node.address.host}:{node.address.port}@{node.peer_port}",
        flags,
        "-" if node == primary else primary.id,
        f"0 0 {shard.epoch}",
        "connected" if node.is_online and not shard.is_suspected else "disconnected",
    ]
    return " ".join(fields + format_slots(shard.slots).replace(",", " ").split() if node == primary else fields)


async def list_nodes(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER NODES: describe each node in one line."""
    nodes = [(shard, node) for shard in _all_shards(session) for node in (_require_primary(shard), *shard.replicas)]
    return VerbatimString("".join(f"{_format_node(session, shard, node)}\n" for shard, node in nodes).encode())


async def replicas(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER REPLICAS node-id: describe the replicas of the primary."""
    shard, named = _find_node(session, arguments[0])
    if _require_primary(shard) != named:
        raise CommandError("ERR The specified node is not a master")
    return [_format_node(session, shard, node).encode() for node in shard.replicas]


async def count_failure_reports(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER COUNT-FAILURE-REPORTS node-id: return 1 if this node lists that node as failed, and otherwise 0."""
    return int(not _find_node(session, arguments[0])[1].is_online)


async def links(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER LINKS: describe the connections on which this node sends to its peers."""
    return [
        {
            b"direction": b"to",
            b"node": cluster_id(session.service.config.cluster.name, name).encode(),
            b"create-time": link.created_ms,
            b"events": b"rw" if link.unsent_bytes else b"r",
            b"send-buffer-allocated": link.unsent_bytes,
            b"send-buffer-used": link.unsent_bytes,
        }
        for name, link in sorted(session.service.peers.link_states.items())
    ]


async def info(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER INFO: report whether this node can serve, and how many slots have failed as far as it knows."""
    own = describe_shard(session.clients)
    known = [own, *describe_others(session.service)]
    assigned = sum(shard.slots.bit_count() for shard in known)
    failed = sum(shard.slots.bit_count() for shard in known if shard.primary is None or not shard.primary.is_online)
    suspected = sum(shard.slots.bit_count() for shard in known if shard.is_suspected)
    fields = {
        "state": "ok" if own.primary and assigned else "fail",      # ioredis does not connect while it reads `fail`
        "slots_assigned": assigned,
        "slots_ok": assigned - suspected - failed,
        "slots_pfail": suspected,
        "slots_fail": failed,
        "known_nodes": sum(len(shard.nodes) for shard in known),
        "size": sum(shard.slots > 0 for shard in known),
        "current_epoch": max(shard.epoch for shard in known),
        "my_epoch": own.epoch,
        "stats_messages_sent": 0,       # there is no cluster bus
        "stats_messages_received": 0,
    }
    lines = "".join(f"cluster_{name}:{value}\r\n" for name, value in fields.items())
    return VerbatimString(f"{lines}total_cluster_links_buffer_limit_exceeded:0\r\n".encode())


async def my_id(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER MYID."""
    return _own_id(session).encode()


async def my_shard_id(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER MYSHARDID: return the ID of this node's shard."""
    return cluster_id(session.service.config.cluster.name, "").encode()      # no node has an empty ID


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
    """ASKING: do nothing, because slots move atomically."""
    return OK


def _on_cluster_port(name: str, arity: int, spec: Spec, handler: SessionHandler) -> Command:
    """Return a command that the other ports refuse, which is how clients detect a server without cluster mode."""

    async def run(session: Session, arguments: Sequence[bytes]) -> Reply:
        if not session.info.on_cluster_port:
            raise CommandError(DISABLED)
        if name in ("cluster|slots", "cluster|shards", "cluster|nodes"):
            await wait_for_agreement(session)
        return await handler(session, arguments)

    run.__doc__ = handler.__doc__
    return Command(name, arity, spec, on_session=run)


_SUBCOMMANDS = (
    _on_cluster_port(
        "cluster|count-failure-reports",
        3,
        Spec(flags="admin stale", tips="nondeterministic_output"),
        count_failure_reports,
    ),
    _on_cluster_port("cluster|countkeysinslot", 3, Spec(flags="stale"), count_keys_in_slot)._replace(no_multi=True),
    _on_cluster_port(
        "cluster|getkeysinslot", 4, Spec(flags="stale", tips="nondeterministic_output"), get_keys_in_slot
    )._replace(no_multi=True),
    _on_cluster_port("cluster|info", 2, Spec(flags="stale", tips="nondeterministic_output"), info),
    _on_cluster_port("cluster|keyslot", 3, Spec(flags="stale"), key_slot),
    _on_cluster_port("cluster|links", 2, Spec(flags="stale", tips="nondeterministic_output"), links),
    _on_cluster_port("cluster|myid", 2, Spec(flags="stale"), my_id),
    _on_cluster_port("cluster|myshardid", 2, Spec(flags="stale", tips="nondeterministic_output"), my_shard_id),
    _on_cluster_port("cluster|nodes", 2, Spec(flags="stale", tips="nondeterministic_output"), list_nodes),
    _on_cluster_port("cluster|replicas", 3, Spec(flags="admin stale", tips="nondeterministic_output"), replicas),
    _on_cluster_port("cluster|saveconfig", 2, Spec(flags="admin stale no_async_loading"), save_config),
    _on_cluster_port("cluster|shards", 2, Spec(flags="loading stale", tips="nondeterministic_output"), shards),
    _on_cluster_port("cluster|slaves", 3, Spec(flags="admin stale", tips="nondeterministic_output"), replicas),
    _on_cluster_port("cluster|slots", 2, Spec(flags="loading stale", tips="nondeterministic_output"), slots),
)

USE_SHARD = "use `fastkv shard`"
USE_ADD = "use `fastkv member add`"
USE_REMOVE = "use `fastkv member remove`"
OWN_EPOCH = "the cluster sets its own epoch"
NO_FAILOVER = "stop the primary to move its clients, or use `fastkv leader transfer` to move the leader"
_CHANGE = Spec(flags="admin stale no_async_loading")
_REFUSED = (
    unsupported("cluster|addslots", -2, _CHANGE, USE_SHARD),
    unsupported("cluster|addslotsrange", -2, _CHANGE, USE_SHARD),
    unsupported("cluster|delslots", -2, _CHANGE, USE_SHARD),
    unsupported("cluster|delslotsrange", -2, _CHANGE, USE_SHARD),
    unsupported("cluster|flushslots", -2, _CHANGE, USE_SHARD),
    unsupported("cluster|setslot", -2, _CHANGE, USE_SHARD),
    unsupported(
        "cluster|bumpepoch", -2, Spec(flags="admin stale no_async_loading", tips="nondeterministic_output"), OWN_EPOCH
    ),
    unsupported("cluster|set-config-epoch", -2, _CHANGE, OWN_EPOCH),
    unsupported("cluster|failover", -2, _CHANGE, NO_FAILOVER),
    unsupported("cluster|forget", -2, _CHANGE, USE_REMOVE),
    unsupported("cluster|reset", -2, Spec(flags="admin noscript stale"), USE_REMOVE),
    unsupported("cluster|meet", -2, _CHANGE, USE_ADD),
    unsupported("cluster|replicate", -2, _CHANGE, USE_ADD),
)
"""The subcommands that change a Redis Cluster, each with the reason or the alternative."""

COMMANDS = (
    _on_cluster_port("asking", 1, Spec(flags="fast", categories="connection"), asking),
    Command("cluster", -2, CONTAINER, group=True),
    *_SUBCOMMANDS,
    *_REFUSED,
    help_command("cluster", _SUBCOMMANDS, "They need server.redis_cluster_port. `fastkv member` changes nodes."),
)
