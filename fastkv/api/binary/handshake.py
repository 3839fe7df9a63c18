"""Protocol version negotiation: a connection uses the newest version that both sides support.

A client announces the oldest version that has what it needs, so only peers must support OLDEST_PROTOCOL_VERSION.
"""

from fastkv.version import FINALIZE_FIRST, OLDEST_PROTOCOL_VERSION
from fastkv.wire.client import FIRST_VERSION, PEER_ROLES, Hello


def negotiate_version(hello: Hello, newest: int, cluster: int) -> tuple[int, str]:
    """Return (version, "") for a HELLO, or (0, reason) if there is no common version.

    `newest` is the newest version that this node supports. `cluster` is the version in its log, or 0 if it has not
    joined yet. A peer must support that or a later one, because the cluster may have moved on.
    """
    version, is_peer = min(hello.version, newest), hello.role in PEER_ROLES
    oldest, theirs = OLDEST_PROTOCOL_VERSION if is_peer else FIRST_VERSION, _versions(hello.oldest, hello.version)
    if is_peer and cluster >= oldest and hello.version < cluster:
        return 0, (
            f"this cluster uses protocol version {cluster}, but the connecting node supports {theirs}: start it with "
            f"a release that supports version {cluster}"
        )
    if version < max(hello.oldest, oldest):
        problem = f"this node supports protocol {_versions(oldest, newest)}, not {theirs}"
        return 0, f"{problem}; {FINALIZE_FIRST}" if is_peer and version < oldest else problem
    return version, ""


def _versions(oldest: int, newest: int) -> str:
    return f"version {newest}" if oldest >= newest else f"versions {oldest} to {newest}"
