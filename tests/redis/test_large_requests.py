"""Libraries whose ordinary work is one large request, with default limits."""

import json
import os
import subprocess
from pathlib import Path

import pytest
import redis
from django.conf import UserSettingsHolder, global_settings, settings
from django_redis.cache import RedisCache

from tests.framework.cluster import running_cluster
from tests.redis.queues.packages import provide

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("large requests")]

COUNT = 30_000
BULLMQ = Path(__file__).parent / "queues" / "apps" / "trimming_app.cjs"
COPY_FINISHED_JOB = """
for id = 1, ARGV[1] do
  redis.call('copy', 'bull:trimmed:1', 'bull:trimmed:old-' .. id)
  redis.call('zadd', 'bull:trimmed:completed', id, 'old-' .. id)
end
"""


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("node"), 1) as cluster:
        yield cluster.leader().raft_port


@pytest.fixture
def client(port):
    with redis.Redis("127.0.0.1", port, socket_timeout=120) as connection:
        yield connection
        connection.flushall()


@pytest.mark.needs("npm")
def test_bullmq_trims_a_long_history_of_finished_jobs(port, client):
    def run_jobs(count, **options):
        command = ["node", str(BULLMQ), str(port), str(count), json.dumps(options)]
        return json.loads(subprocess.check_output(command, env={**os.environ, **provide("node")}, timeout=120))

    assert run_jobs(1) == {"outcomes": ["completed"], "completed": 1, "failed": 0}
    client.eval(COPY_FINISHED_JOB, 0, COUNT)
    trimmed = run_jobs(2, removeOnComplete={"count": 1000})
    assert trimmed == {"outcomes": ["completed"] * 2, "completed": 1000, "failed": 0}
    assert client.dbsize() < 1100


def test_django_redis_deletes_a_pattern(port, client, monkeypatch):
    monkeypatch.setitem(vars(settings), "_wrapped", UserSettingsHolder(global_settings))      # only for this test
    cache = RedisCache(f"redis://127.0.0.1:{port}", {})
    client.mset({f":1:page:{number}": number for number in range(COUNT)})
    cache.set("kept", "value")
    assert cache.get("page:7") == 7
    assert cache.delete_pattern("page:*", itersize=1000) == COUNT
    assert (cache.get("page:7"), cache.get("kept"), client.dbsize()) == (None, "value", 1)
    cache.client.get_client().connection_pool.disconnect()


@pytest.mark.long
def test_a_union_of_seven_large_sorted_sets(client):
    days = [f"day:{number}" for number in range(7)]
    client.execute_command("zadd", days[0], *(word for member in range(100_000) for word in (member % 100, member)))
    for day in days[1:]:
        assert client.copy(days[0], day)
    assert client.zunionstore("week", days) == 100_000
    assert client.zscore("week", 99) == 7 * 99
