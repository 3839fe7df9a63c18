"""Pins and observes the protocol versions of a cluster."""

from tests.fixtures.release import FIRST, PREVIOUS
from tests.framework.cluster import Cluster, eventually

SPOKEN = {FIRST: 1, "9a73eff": 2, "0.3.0": 8, "0.4.0": 9, "0.5.0": 10, PREVIOUS: 11}
"""The newest version of the protocol that each of them speaks."""
WITHIN_S = 120.0


def held(release: str) -> dict[str, str]:
    """The environment of a node that plays one of that release."""
    return {"KV_PROTOCOL_VERSION": str(SPOKEN[release])}


def cluster_versions(cluster: Cluster) -> set[int]:
    """What the nodes take for their cluster's version."""
    return {eventually(node.status, within_s=WITHIN_S)["protocol_version"] for node in cluster}
