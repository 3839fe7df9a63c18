"""A client-side cache keeps no stale entry, whichever node fails."""

from __future__ import annotations

import subprocess

import pytest

import fastkv
from tests.e2e.cluster import eventually, paused
from tests.redis.queues.cluster import queue_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.needs("npm")]


def test_node_redis_follows_changes_through_failovers(tmp_path, modules):
    with queue_cluster(tmp_path) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        leader, (own, other) = cluster.leader(), cluster.followers()
        command = ["node", modules / "caching.mjs", str(own.raft_port)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as program:

            def read(write=""):
                program.stdin.write(f"{write}\n")
                value, hits = program.stdout.readline().split()
                return value, int(hits)

            def caches(value):
                def is_cached():
                    first, second = read(), read()
                    return first[0] == value and second == (value, first[1] + 1)

                eventually(is_cached, within_s=60, what=f"{value} in the cache")

            assert [read(number)[0] for number in range(50)] == [str(number) for number in range(50)]
            kv.put("cached", "from-another-api")
            caches("from-another-api")

            leader.kill()
            kv.put("cached", "after-an-election")
            caches("after-an-election")
            leader.start()
            cluster.leader()

            with paused(leader, other):     # to the client's node, the others may be accepting writes
                eventually(lambda: read()[0] == "unavailable", within_s=60, what="an empty cache")
            caches("after-an-election")

            own.kill()
            kv.put("cached", "after-a-restart")
            own.start()
            caches("after-a-restart")
