"""Choosing the leader of a test cluster."""

from __future__ import annotations

import json

from tests.framework.cluster import Cluster, Node, eventually


def transfer_leadership(cluster: Cluster, node: Node) -> None:
    """Request leadership transfers until `node` is the leader."""

    def leads() -> bool:
        if (leader := cluster.leader()) is not node:
            body = json.dumps({"to": node.node_id}).encode()
            leader.request("POST", "/cluster/leader", body, {"Content-Type": "application/json"})
        return leader is node

    eventually(leads, within_s=120, what=f"{node.node_id} to lead")
