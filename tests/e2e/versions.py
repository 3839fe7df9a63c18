"""Observes the protocol version of a cluster."""

from tests.framework.cluster import Cluster, eventually

WITHIN_S = 120.0


def cluster_versions(cluster: Cluster) -> set[int]:
    """What the nodes take for their cluster's version."""
    return {eventually(node.status, within_s=WITHIN_S)["protocol_version"] for node in cluster}
