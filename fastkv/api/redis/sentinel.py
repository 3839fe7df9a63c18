"""The SENTINEL command, which lets clients fail over to a live node.

Redis clients query a list of sentinels for the address of a named master, and query again when they lose it. In fastkv
every node accepts writes, so each node is a sentinel that reports itself as the master. A client configured with all
nodes fails over to the next one. The master's name is the cluster name.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from fastkv.api.redis.command_table import Command
from fastkv.api.redis.replies import NULL_ARRAY, CommandError, Reply
from fastkv.api.redis.session import Session


def _addresses(session: Session) -> Mapping[str, tuple[bytes, bytes]]:
    """Return the host and port of each member, as recorded in the membership."""
    nodes = session.service.cluster_status()["nodes"]
    split = {node_id: node["address"].rpartition(":") for node_id, node in nodes.items()}
    return {node_id: (host.strip("[]").encode(), port.encode()) for node_id, (host, _, port) in split.items()}


def _own_address(session: Session) -> tuple[bytes, bytes]:
    config = session.service.config
    own = config.cluster.nodes[config.node_id].raft
    return _addresses(session).get(config.node_id, (own.host.encode(), b"%d" % own.port))


def _instance_info(name: bytes, address: tuple[bytes, bytes], flags: bytes, others: int) -> Mapping[bytes, Reply]:
    host, port = address
    return {b"name": name, b"ip": host, b"port": port, b"flags": flags, b"num-other-sentinels": b"%d" % others}


def _master(session: Session) -> Mapping[bytes, Reply]:
    name = session.service.config.cluster.name.encode()
    return _instance_info(name, _own_address(session), b"master", len(_addresses(session)) - 1)


def _check(session: Session, name: bytes) -> None:
    if name != session.service.config.cluster.name.encode():
        raise CommandError("ERR No such master with that name")


async def masters(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL MASTERS."""
    return [_master(session)]


async def master(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL MASTER name."""
    _check(session, arguments[0])
    return _master(session)


async def address(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL GET-MASTER-ADDR-BY-NAME name."""
    if arguments[0] != session.service.config.cluster.name.encode():
        return NULL_ARRAY
    return _own_address(session)


async def sentinels(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SENTINEL SENTINELS name: list the other nodes."""
    _check(session, arguments[0])
    others = {name: where for name, where in _addresses(session).items() if name != session.service.config.node_id}
    return [_instance_info(name.encode(), where, b"sentinel", len(others)) for name, where in others.items()]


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
