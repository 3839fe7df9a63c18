"""A node that was down, or that lost its disk, catches up from a snapshot while the others serve."""

import shutil

import pytest

from fastkv.loadgen import runner
from tests.e2e.load import Writers
from tests.e2e.members import add, kill_and_outrun, until_voters
from tests.e2e.redis_collections import contents, fill, raw_redis
from tests.framework.cluster import eventually, running_cluster

pytestmark = pytest.mark.e2e

SMALL_LOGS = {
    "raft": {"snapshot_log_bytes": "64KiB", "snapshot_chunk_bytes": "64KiB"},
    "storage": {"segment_bytes": "1MiB", "checkpoint_wal_bytes": "1MiB", "checkpoint_age_s": 1},
}


@pytest.fixture(scope="module")
def small_logs(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), settings=SMALL_LOGS) as started:
        runner.fill(started.leader().endpoint, keys=6000, value_bytes=1000)
        yield started


def has_installed(node):
    return node.listens() and node.metric("snapshots_installed_total")


def test_a_node_that_was_down_for_longer_than_the_log_is_kept(small_logs):
    leader, (away, other) = small_logs.leader(), small_logs.followers()
    away.kill()
    with raw_redis(leader, db=1) as call:
        fill(call)
        kill_and_outrun(small_logs, away)
        with Writers(small_logs.endpoints, 2):
            away.start()
            call("LSET", "list/large", 500, "a patch of a page from the snapshot")
            eventually(lambda: has_installed(away), what="a snapshot")
        small_logs.wait_until_equal()
        sent_bytes = sum(node.metric("snapshot_sent_bytes_total") for node in (leader, other))
        assert sent_bytes >= away.metric("snapshot_received_bytes_total") > 6000 * 1000
        away.kill()
        away.start()
        small_logs.wait_until_equal()
        with raw_redis(away, db=1) as local:
            assert contents(local) == contents(call)


def test_a_wiped_node_is_refused_until_it_is_removed_and_added(small_logs):
    leader, wiped = small_logs.leader(), small_logs.followers()[0]
    kill_and_outrun(small_logs, wiped)
    shutil.rmtree(wiped.data_path)
    wiped.start()
    eventually(lambda: "another data directory" in wiped.problems(), what="a refusal")
    eventually(lambda: "fastkv member replace" in wiped.log_text(), what="the remedy")
    status, answer = wiped.request("GET", "/readyz")
    assert (status, "membership" in answer["failed"]) == (503, True)
    assert leader.request("DELETE", f"/cluster/members/{wiped.node_id}")[0] == 200
    add(leader, wiped)
    until_voters(leader, set(small_logs.nodes))
    small_logs.wait_until_equal()
    assert has_installed(wiped)


@pytest.mark.long
def test_a_fetch_resumes_after_the_fetching_node_was_killed(small_logs):
    away = small_logs.followers()[0]
    kill_and_outrun(small_logs, away)
    part, applied = away.data_path / "store.part", small_logs.leader().health()["applied_index"]
    for _ in range(3):
        away.start()
        eventually(lambda: part.exists() or away.health().get("applied_index", 0) >= applied, what="the first bytes")
        away.kill()
    away.start()
    small_logs.wait_until_equal()
    assert not part.exists()


@pytest.mark.long
@pytest.mark.timeout(1500)
def test_a_node_that_was_down_for_a_million_writes_with_the_default_limits(cluster):
    away, leader, workload = cluster.followers()[0], cluster.leader(), runner.Workload({"put": 1}, value_bytes=256)
    away.kill()
    done = runner.run(leader.endpoint, workload, connections=16, depth=64, count=1_050_000, max_seconds=1000)
    assert done["ok"] >= 1_000_000, done
    with Writers(cluster.endpoints):
        away.start()
        eventually(lambda: away.health().get("applied_index", 0) >= done["ok"], within_s=300, what="what it missed")
    cluster.wait_until_equal()
