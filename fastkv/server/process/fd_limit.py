"""Raises RLIMIT_NOFILE and limits connections, so that a node always has file descriptors for its log and its peers.

The usual soft limit of 1,024 is far below the hard limit, for the sake of programs that use select(2). fastkv does not
use select, so it raises the soft limit.
"""

import logging
import resource
from bisect import bisect_right
from functools import partial

from fastkv.api.connection_limit import RESERVE
from fastkv.config import NodeConfig
from fastkv.net.listener import pending_limit

log = logging.getLogger(__name__)

RESERVED = 256
"""Descriptors reserved for log segments, the store, snapshots and peer links."""


def descriptors_for(config: NodeConfig, connections: int) -> int:
    """Return the descriptors that a node may need if `limits.connections` has this value."""
    server = config.server
    limits = 4 if server.etcd_port else 2       # the etcd port limits gRPC and HTTP/1.1 separately
    optional_ports = (server.etcd_port, server.redis_port, server.sentinel_port, server.redis_cluster_port)
    tls_ports = 2 + sum(map(bool, optional_ports)) if config.tls.enabled else 0
    return RESERVED + limits * (connections + RESERVE) + tls_ports * pending_limit(connections)


def raise_limit(config: NodeConfig) -> int:
    """Raise the soft limit to allow `limits.connections`. Return the value of that setting that is possible."""
    connections = config.limits.connections
    needed = descriptors_for(config, connections)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    if soft != resource.RLIM_INFINITY and soft < limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    if limit == needed:
        return connections
    possible = max(bisect_right(range(connections), limit, key=partial(descriptors_for, config)) - 1, 1)
    log.warning(
        "the open file limit is %d, which allows at most %d connections on each port instead of limits.connections = "
        "%d: raise the hard limit (ulimit -Hn, LimitNOFILE) to %d",
        hard, possible, connections, needed,
    )  # fmt: skip
    return possible
