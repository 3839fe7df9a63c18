"""While both followers are paused, the writes of all APIs wait at the leader, and then succeed."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.framework.cluster import paused, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SETTINGS = "raft: {election_timeout_ms: 5000}\nlimits: {request_timeout_ms: 60000}\n"


def test_a_pause_longer_than_the_wait_for_a_leader_fails_no_write(tmp_path):
    with running_cluster(tmp_path, extra=SETTINGS) as cluster, ThreadPoolExecutor(8) as pool:
        leader = cluster.leader()
        with redis.Redis(port=leader.raft_port, retry=Retry(NoBackoff(), 0)) as client:
            client.rpush("list", "collections are enabled")
            counts, puts = [], []
            with paused(*cluster.followers()):
                for _ in range(4):
                    counts.append(pool.submit(client.incr, "n"))
                    time.sleep(0.1)
                    puts.append(pool.submit(leader.put, "k", "v"))
                time.sleep(1.4)
            assert sorted(count.result() for count in counts) == [1, 2, 3, 4]
            assert {put.result()[0] for put in puts} <= {200, 201}
