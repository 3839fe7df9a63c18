"""Adds members, waits until they vote, and leaves one behind."""

import json

from tests.framework.clients import binary_client
from tests.framework.cluster import Cluster, Node, eventually


def add(at: Node, node: Node, **more: object) -> None:
    asked = {"id": node.node_id, "raft": node.endpoint, "http": f"127.0.0.1:{node.http_port}", **more}
    status, answer = at.request("POST", "/cluster/members", json.dumps(asked).encode())
    assert status == 200, answer


def voters(at: Node) -> set[str]:
    _, answer = at.request("GET", "/cluster/members")
    return {one["id"] for one in answer.get("members", []) if one["role"] == "voter"}     # none without a leader


def until_voters(at: Node, wanted: set[str]) -> None:
    eventually(lambda: voters(at) == wanted, within_s=60, what=f"the voters {wanted}")


def kill_and_outrun(cluster: Cluster, node: Node) -> None:
    """Kill a node, and write until the others have deleted the log that it needs."""

    def is_compacted() -> bool:
        kv.put("writer-ballast", bytes(60_000))
        logs = [other.request("GET", "/cluster/log?limit=1")[1] for other in cluster if other.running]
        return all(log["first_index"] > last_index + 1 for log in logs)

    node.kill()
    with binary_client(cluster.leader()) as kv:
        last_index = kv.log()["last_index"]
        eventually(is_compacted, within_s=120, every_s=0.05, what="the log to be compacted")
