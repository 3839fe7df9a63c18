"""The fields of hashes expire in a real cluster."""

import pytest

from tests.e2e.redis_collections import raw_redis
from tests.framework.cluster import eventually
from tests.redis.queues.cluster import queue_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]
COUNT = 4000


@pytest.mark.sample
def test_a_follower_reads_while_fields_keep_expiring_and_the_leader_dies(tmp_path):
    with queue_cluster(tmp_path) as cluster, raw_redis(follower := cluster.followers()[0]) as call:
        leader, lengths = cluster.leader(), [COUNT]
        call("EVAL", "for i = 1, ARGV[1] do redis.call('HSETEX', 'h', 'PX', i, 'FIELDS', 1, i, 'v') end", 0, COUNT)
        while lengths[-1]:
            lengths.append(call("HLEN", "h"))
            if lengths[-1] < COUNT // 2:
                leader.kill()
        assert lengths == sorted(lengths, reverse=True), "no field reappears"
        call("HSETEX", "unread", "PX", 1500, "FIELDS", 1, "f", "v")
        eventually(lambda: follower.health()["keys"] == 0, within_s=60, what="an idle expiry")
