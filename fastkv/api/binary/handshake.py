"""Which version of the protocol a connection speaks: the newest that both sides know, or none, with the reason.

A server that speaks only version 1 knows no ranges of versions: like release 0.1, it takes version 1 and refuses all
else.
"""

from __future__ import annotations

from fastkv._core.codes import HELLO_RANGE_MIN_VERSION
from fastkv.version import OLDEST_PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, Hello


def negotiate_version(hello: Hello, newest: int, cluster: int) -> tuple[int, str]:
    """The version to speak after this HELLO; 0 and the reason if there is none.

    `newest` is the newest version that this node speaks. `cluster` is the version that its cluster speaks, which
    another node has to know; 0 if this node has not joined the cluster yet.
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
