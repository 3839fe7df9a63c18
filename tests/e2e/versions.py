"""Pins and observes the protocol versions of a cluster."""

from __future__ import annotations

from typing import Any

from tests.fixtures.release import FIRST, PREVIOUS
from tests.framework.cluster import Cluster, eventually

SPOKEN = {FIRST: 1, "9a73eff": 2, PREVIOUS: 8}
"""The newest version of the protocol that each of them speaks."""
WITHIN_S = 120.0


def held(release: str) -> dict[str, str]:
    """The environment of a node that plays one of that release."""
    return {"KV_PROTOCOL_VERSION": str(SPOKEN[release])}


def cluster_versions(cluster: Cluster) -> set[int]:
    """What the nodes take for their cluster's version."""
    return {eventually(node.status, within_s=WITHIN_S)["protocol_version"] for node in cluster}


def until_agreed(cluster: Cluster) -> dict[str, Any]:
    """All nodes have applied the same and have the same state; what they say of it."""

    def agreed() -> dict[str, Any] | None:
        said = [node.health() for node in cluster]
        states = {tuple(health[name] for name in ("applied_index", "revision", "state_hash")) for health in said}
        return said[0] if len(states) == 1 else None

    return eventually(agreed, within_s=WITHIN_S, what="the states to agree")
