"""Protocol version negotiation: a connection uses the newest version that both sides support.

A server limited to version 1 does not support version ranges. Like release 0.1, it accepts version 1 and rejects all
others.
"""

from fastkv._core.codes import HELLO_RANGE_MIN_VERSION
from fastkv.version import OLDEST_PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, Hello


def negotiate_version(hello: Hello, newest: int, cluster: int) -> tuple[int, str]:
    """Return (version, "") for a HELLO, or (0, reason) if there is no common version.

    `newest` is the newest version that this node supports. `cluster` is the cluster's version, which a peer must
    support, or 0 if this node has not joined the cluster yet.
    """
    version = min(hello.version, newest)
    supports_ranges = newest >= HELLO_RANGE_MIN_VERSION
    if version < max(hello.oldest, OLDEST_PROTOCOL_VERSION) or (hello.version > newest and not supports_ranges):
        ours = _versions(OLDEST_PROTOCOL_VERSION, newest)
        return 0, f"this node supports protocol {ours}, not {_versions(hello.oldest, hello.version)}"
    if hello.role == PEER_ROLE and cluster and not hello.oldest <= cluster <= hello.version:
        return 0, (
            f"this cluster uses protocol version {cluster}, but the connecting node supports "
            f"{_versions(hello.oldest, hello.version)}: start it with a release that supports version {cluster}"
        )
    return version, ""


def _versions(oldest: int, newest: int) -> str:
    return f"version {newest}" if oldest >= newest else f"versions {oldest} to {newest}"
