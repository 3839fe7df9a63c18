"""Runs many clients, with the settings of docs/redis-failover.md, against one cluster whose leader fails."""

import json
import os
import signal
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from fastkv.chaos.local.ports import free_ports
from tests.framework.cluster import Cluster, Node, eventually
from tests.redis.clients.guide import CLUSTER, SENTINEL, Row
from tests.redis.clients.writers import PATIENCE_S, Writer

HOST = "127.0.0.1"
FAULTS = {"killed": signal.SIGKILL, "stopped": signal.SIGTERM, "frozen": signal.SIGSTOP}


class Scenario:
    """Three nodes and their clients."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.name = cluster.name
        self.writers: dict[Row, Writer] = {}
        ports = iter(free_ports(6))
        self._ports = {node: {SENTINEL: next(ports), CLUSTER: next(ports)} for node in cluster}
        self._signalled_at = self._failed_at = 0.0

    def start_node(self, node: Node) -> None:
        ports = self._ports[node]
        node.start(environment={"KV_SENTINEL_PORT": str(ports[SENTINEL]), "KV_REDIS_CLUSTER_PORT": str(ports[CLUSTER])})

    def start_writer(self, row: Row, nodes: Iterable[Node]) -> Writer:
        code = row.code_for(self.name, [self._ports[node][row.method] for node in nodes])
        self.writers[row] = Writer(row.client, code, self.cluster.directory, recreate=row.recreate)
        return self.writers[row]

    def settle(self) -> Node:
        """Wait until one node is the leader, the master and a primary with two replicas, and return it."""

        def has_all_roles() -> Node | None:
            leader = self.cluster.leader()
            ports = self._ports[leader]
            with redis.Redis(HOST, ports[SENTINEL]) as sentinel, redis.Redis(HOST, ports[CLUSTER]) as client:
                address = sentinel.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.name)
                if not address:
                    return None
                ((_, _, primary, *replicas),) = client.execute_command("CLUSTER", "SLOTS")
            master = next(node for node in self.cluster if node.raft_port == int(address[1]))
            if master is not leader:        # a busy machine has caused an election
                body = json.dumps({"to": master.node_id}).encode()
                leader.request("POST", "/cluster/leader", body, {"Content-Type": "application/json"})
            return leader if (master, primary[1], len(replicas)) == (leader, ports[CLUSTER], 2) else None

        return eventually(has_all_roles, within_s=PATIENCE_S, what="a leader that is also the master and the primary")

    def fail_leader(self, fault: str) -> Node:
        """Signal the leader while all clients write, wait until it has exited or frozen, and return it."""
        self.settle()
        settled_at = time.monotonic()
        for writer in self.writers.values():
            writer.wait_for_writes(settled_at)
        leader = self.settle()
        self._survivor = next(node for node in self.cluster if node is not leader)
        self._signalled_at = time.monotonic()
        leader.signal(FAULTS[fault])
        if fault == "frozen":
            os.waitid(os.P_PID, leader.process.pid, os.WSTOPPED)
        else:
            leader.process.wait(PATIENCE_S)
        self._failed_at = time.monotonic()
        return leader

    def wait_until_resumed(self, row: Row) -> float:
        """Wait until the client writes without the failed node, and return its longest pause in seconds."""
        writer = self.writers[row]
        writer.wait_for_writes(self._failed_at)
        return max(end - start for start, end in pairwise(writer.acknowledged_at) if end > self._signalled_at)

    def find_lost_writes(self, row: Row) -> list[str]:
        keys = list(self.writers[row].acknowledged)
        with redis.Redis(HOST, self._survivor.raft_port, retry=Retry(ConstantBackoff(0.1), 100)) as client:
            return [key for key, value in zip(keys, client.mget(keys), strict=True) if value != b"written"]


@contextmanager
def writing_clients(directory: Path, rows: Iterable[Row], *, addresses: int = 3, extra: str = "") -> Iterator[Scenario]:
    """Start a cluster and a client for each row, which gets this many addresses, beginning with the leader's."""
    with Cluster(directory, extra=extra) as cluster, ExitStack() as stack:
        scenario = Scenario(cluster)
        for node in cluster:
            scenario.start_node(node)
        leader = scenario.settle()
        nodes = sorted(cluster, key=lambda node: node is not leader)[:addresses]
        for row in rows:
            stack.enter_context(scenario.start_writer(row, nodes))
        yield scenario
