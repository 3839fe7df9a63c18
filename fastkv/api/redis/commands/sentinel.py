"""The SENTINEL command, which lets clients fail over to a live node.

Redis clients query a list of sentinels for the address of a named master, and query again when they lose it. In fastkv
every node accepts writes, so each node is a sentinel that reports itself as the master while it can serve. The master's
name is the cluster name. `failover` makes clients query again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from fastkv.api.redis.command_table import Command
from fastkv.api.redis.discovery import choose_master, redis_address
from fastkv.api.redis.replies import NULL_ARRAY, CommandError, Reply
from fastkv.api.redis.session import Session
from fastkv.config import NodeConfig
from fastkv.node import NodeStatus

SWITCH_MASTER = b"+switch-master"
EVENT_CHANNELS = frozenset({SWITCH_MASTER, b"+sentinel", b"+replica-reconf-done", b"+slave-reconf-done"})
"""The channels that Sentinel clients subscribe to. That needs no permission."""
NO_MASTER = "ERR this node cannot serve and knows no node that can; query another sentinel"
ELECTION_WAIT_S = 0.5
"""How long a query waits for a leader, so that it does not fail during an ordinary election."""
POLL_S = 0.05


def address_of(config: NodeConfig, status: NodeStatus, node_id: str) -> tuple[bytes, bytes]:
    """Return the advertised host and port of a member or of this node."""
    host, port = redis_address(config, status, node_id)
    return host.encode(), b"%d" % port


async def _find_master(session: Session) -> tuple[NodeStatus, str | None]:
    session.used_sentinel = True
    for _ in range(round(ELECTION_WAIT_S / POLL_S)):
        if session.service.status().leader or session.in_exec:
            break
        await asyncio.sleep(POLL_S)
    status = session.service.status()
    return status, choose_master(status)


def _describe(session: Session, status: NodeStatus, node_id: str, name: str, flags: bytes) -> Mapping[bytes, Reply]:
    host, port = address_of(session.service.config, status, node_id)
    others = b"%d" % max(0, len(status.membership.members) - 1)
    return {b"name": name.encode(), b"ip": host, b"port": port, b"flags": flags, b"num-other-sentinels": others}


def _check(session: Session, name: bytes) -> None:
    if name != session.service.config.cluster.name.encode():
        raise CommandError("ERR No such master with that name")


async def masters(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL MASTERS."""
    status, chosen = await _find_master(session)
    flags = b"master" if chosen else b"s_down,master"       # older versions of redis-py stop at an error
    return [_describe(session, status, chosen or status.node_id, session.service.config.cluster.name, flags)]


async def master(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL MASTER name."""
    _check(session, arguments[0])
    status, chosen = await _find_master(session)
    if chosen is None:
        raise CommandError(NO_MASTER, "NO_LEADER")
    return _describe(session, status, chosen, session.service.config.cluster.name, b"master")


async def address(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL GET-MASTER-ADDR-BY-NAME name."""
    if arguments[0] != session.service.config.cluster.name.encode():
        return NULL_ARRAY
    status, chosen = await _find_master(session)
    if chosen is None:
        raise CommandError(NO_MASTER, "NO_LEADER")
    return address_of(session.service.config, status, chosen)


async def sentinels(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL SENTINELS name: list the other nodes."""
    _check(session, arguments[0])
    if session.on_sentinel_port:
        return []       # their Sentinel ports are unknown, and their other ports do not identify as sentinels
    status = session.service.status()
    others = [member.node_id for member in status.membership.members if member.node_id != status.node_id]
    return [_describe(session, status, node_id, node_id, b"sentinel") for node_id in others]


async def replicas(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL REPLICAS name: return an empty list, because every node is a master."""
    _check(session, arguments[0])
    return []


COMMANDS = (
    Command("sentinel", -2, group=True),
    Command("sentinel|get-master-addr-by-name", 3, on_session=address),
    Command("sentinel|master", 3, on_session=master),
    Command("sentinel|masters", 2, on_session=masters),
    Command("sentinel|replicas", 3, on_session=replicas),
    Command("sentinel|sentinels", 3, on_session=sentinels),
    Command("sentinel|slaves", 3, on_session=replicas),
)
