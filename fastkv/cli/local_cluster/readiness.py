"""Polls the nodes over HTTP to detect when a cluster is ready."""

import http.client
import json
import ssl
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from fastkv.cli.local_cluster.secure import SecureFiles
from fastkv.config import HostPort

PROBE_TIMEOUT_S = 1.0
PROBE_INTERVAL_S = 0.1
"""The polling interval during startup. There is no cross-process event to wait for."""

Status = dict[str, Any]
"""The response of `GET /cluster/status`."""


def leader_of(statuses: Iterable[Status | None]) -> str | None:
    """Return the node that claims to be the leader; if several do, the one with the highest term."""
    claims = []
    for status in statuses:
        own = status["local_node_id"] if status and status.get("is_leader") else None
        if status and own in status["nodes"]:       # a removed leader is no longer in its own member list
            claims.append((status["nodes"][own]["term"], own))
    return str(max(claims)[1]) if claims else None


def has_started(health: Mapping[str, Any]) -> bool:
    """Return whether a node has caught up, or reports a problem: one such node must not fail a cluster's start."""
    return bool(health["checks"].get("caught_up", True) or health["problems"])


def find_leader(addresses: Mapping[str, HostPort], secure: SecureFiles | None) -> str | None:
    """Poll the nodes once, and return the leader if every node can serve requests."""
    probe = partial(_leader_of_started_node, ssl.create_default_context(cafile=secure.ca) if secure else None)
    with ThreadPoolExecutor(len(addresses)) as pool:
        leaders = set(pool.map(probe, addresses.values()))
    leader = leaders.pop() if len(leaders) == 1 else None
    return leader if leader in addresses else None


def _leader_of_started_node(context: ssl.SSLContext | None, address: HostPort) -> str | None:
    """Return the leader that a node knows, once the node has started, and has users if it needs any.

    The probe sends no password, because the administrator may have changed it since the first start.
    """
    connect = partial(http.client.HTTPSConnection, context=context) if context else http.client.HTTPConnection
    connection = connect(address.host, address.port, timeout=PROBE_TIMEOUT_S)
    try:
        connection.request("GET", "/health")
        health = json.loads(connection.getresponse().read())
        leader: str | None = health["leader"] if has_started(health) else None
        connection.request("GET", "/cluster/status")
        response = connection.getresponse()
        # A secure node shows its status to local clients only until its first user exists.
        accepts_clients = (response.status == 200 and not context) or b"authentication required" in response.read()
    except (OSError, http.client.HTTPException, LookupError, TypeError, ValueError):
        return None
    finally:
        connection.close()
    return leader if accepts_clients else None
