"""Moves Redis Cluster clients away from a node that is stopping (docs/adr/0081).

Some clients learn of another primary only from MOVED, and then ask the node that sent it for the slots. So the cluster
port outlives the other ports, and redirects commands like a Redis primary that has become a replica.
"""

import asyncio
import logging
import time
from collections.abc import Sequence

from fastkv._core.redis.connection.client_state import FastPath
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.cluster import other_primary, redirect_to_primary
from fastkv.api.redis.session import ClientRegistry, Session
from fastkv.api.redis.topology.shard import describe_shard, list_endpoints
from fastkv.wire.shards import ACTIVE, Description

log = logging.getLogger(__name__)

POLL_S = 0.05
IN_FLIGHT_S = 0.25
"""How long a client may take to follow a redirect."""


def is_preferred(clients: ClientRegistry) -> bool:
    """Return whether redirects for this shard lead to this node."""
    first = next(iter(list_endpoints(clients)), None)
    return first is not None and first.node_id == clients.service.config.node_id


async def hand_over(clients: ClientRegistry) -> None:
    """Keep serving as the primary until no node of any shard sends clients here."""
    config, shards = clients.service.config, clients.service.shards

    def names_another(found: Description) -> bool:
        own = [shard for shard in found.shards if shard.name == shards.name and shard.nodes]
        return found.role != ACTIVE or all(shard.nodes[0].node_id != config.node_id for shard in own)

    if clients.is_handing_over and not is_preferred(clients):
        if clients.service.local_shard.role == ACTIVE:
            await clients.service.announcer.announce(names_another, "the new primary")
        if config.server.redis_cluster_port:
            await asyncio.sleep(IN_FLIGHT_S)
    clients.is_handing_over = False


def redirect(session: Session, command: Command, arguments: Sequence[bytes]) -> None:
    """Raise MOVED for a command on keys, unless it continues a transaction.

    A client that followed MOVED after WATCH would send its EXEC to a node that watches nothing.
    """
    is_watching = any(revision is not None for revision in session.watched.revisions.values())
    if not is_watching and not session.queue.count and (keys := command.keys.find(arguments)):
        redirect_to_primary(session, keys[0])


async def redirect_clients(clients: ClientRegistry) -> None:
    """Redirect the clients of the cluster port until they have left, or `server.redis_cluster_redirect_s` is over."""
    limit_s = clients.service.config.server.redis_cluster_redirect_s
    if not limit_s or not _movable_sessions(clients):
        return
    log.info("redirecting Redis Cluster clients for up to %d s (server.redis_cluster_redirect_s)", limit_s)
    clients.is_redirecting, deadline = True, time.monotonic() + limit_s
    for session in clients.sessions.values():
        session.state.fast_path = FastPath.OFF
    while time.monotonic() < deadline and (sessions := _movable_sessions(clients)):
        if other_primary(sessions[0]) is not None:
            for session in sessions:
                if session.connection.blocked is not None:
                    session.connection.blocked.cancel()        # its next attempt is redirected
        await asyncio.sleep(POLL_S)


def _movable_sessions(clients: ClientRegistry) -> list[Session]:
    """Return the cluster clients that use this node for keys, or none if there is no other node for them."""
    if sum(node.is_online for node in describe_shard(clients).nodes) < 2:
        return []
    return [session for session in clients.sessions.values() if session.info.on_cluster_port and session.state.used_db]
