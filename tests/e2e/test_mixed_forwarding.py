"""Nodes of the previous release and of this one forward writes to each other, and an election repeats none."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count
from threading import Event

import pytest

from tests.fixtures import checkouts, features
from tests.framework.cluster import Cluster, eventually

pytestmark = [
    pytest.mark.e2e, pytest.mark.long, pytest.mark.sample, pytest.mark.timeout(1800),
    pytest.mark.xdist_group("releases"),
]  # fmt: skip


def test_forwarded_writes_are_applied_at_most_once_under_a_leader_of_either_release(tmp_path):
    previous, stop, statuses = checkouts.build(checkouts.PREVIOUS), Event(), {}

    def write(node):
        for number in count():
            key = f"{node.node_id}-{number}"
            statuses[key] = node.put(key, "v")[0]
            if stop.wait(0.01):
                return

    def wait_for_writes(nodes):
        before = set(statuses)
        eventually(lambda: {key.rpartition("-")[0] for key in set(statuses) - before if statuses[key] == 201} >= nodes)

    with Cluster(tmp_path, 3) as cluster, ThreadPoolExecutor(3) as pool:
        old, *new = cluster
        checkouts.start(old, previous)
        new[0].start()
        features.wait_for_version(new[0], checkouts.PREVIOUS_VERSION)   # two new nodes could bootstrap without the old
        new[1].start()
        for node in cluster:
            features.wait_for_version(node, checkouts.PREVIOUS_VERSION)
        names = {node.node_id for node in cluster}
        writers = [pool.submit(write, node) for node in cluster]
        try:
            for leader in (old, new[0]):
                cluster.transfer_leadership(leader)
                wait_for_writes(names)
                with leader.paused():
                    cluster.leader(among=[node for node in cluster if node is not leader])
                    wait_for_writes(names - {leader.node_id})
                wait_for_writes(names)
        finally:
            stop.set()
        for writer in writers:
            writer.result()
        allowed = {201: {1}, 503: {0}, 504: {0, 1}}
        for key, status in statuses.items():
            assert new[0].get(key)[1].get("version", 0) in allowed[status], key
        cluster.wait_until_equal()
