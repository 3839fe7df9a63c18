"""Moves Redis Cluster clients away from a node that is stopping (docs/adr/0081).

Some clients learn of another primary only from MOVED, and then ask the node that sent it for the slots. So the cluster
port outlives the other ports, and redirects commands like a Redis primary that has become a replica.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Sequence

from fastkv._core.redis.client_state import FastPath
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.cluster import other_primary, redirect_to_primary
from fastkv.api.redis.session import ClientRegistry, Session
from fastkv.api.redis.shard import describe_shard

log = logging.getLogger(__name__)

POLL_S = 0.05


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
