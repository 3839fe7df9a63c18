"""Raises RLIMIT_NOFILE and limits connections, so that a node always has file descriptors for new log segments.

The usual soft limit of 1,024 is far below the hard limit, for the sake of programs that use select(2). fastkv does not
use select, so it raises the soft limit.
"""

from __future__ import annotations

import logging
import resource

log = logging.getLogger(__name__)

RESERVED = 256
"""Descriptors reserved for log segments, the store, snapshots and peer links."""
PORTS = 2
ETCD_PORTS = 2
"""The etcd port counts twice, because it limits gRPC and HTTP/1.1 connections separately."""


def raise_limit(connections: int, *, etcd: bool = False) -> int:
    """Raise the soft limit to allow `connections` on each port. Return how many each port can actually have."""
    ports = PORTS + ETCD_PORTS * etcd
    needed = ports * connections + RESERVED
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    if soft != resource.RLIM_INFINITY and soft < limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    if limit == needed:
        return connections
    possible = max((limit - RESERVED) // ports, 1)
    log.warning(
        "the open file limit is %d, which allows at most %d connections on each port instead of limits.connections = "
        "%d: raise the hard limit (ulimit -Hn, LimitNOFILE) to %d",
        hard, possible, connections, needed,
    )  # fmt: skip
    return possible
