"""Nodes and clients of the previous release, built from the Git history, together with this release."""

import json
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

import fastkv
from bench.cluster.restart import wait_until_stored
from fastkv._core.codes import Status
from fastkv.version import PROTOCOL_VERSION
from tests.e2e.load import Writers
from tests.e2e.members import kill_and_outrun
from tests.e2e.redis_collections import fill, raw_redis
from tests.e2e.version_12 import Stages, Workers
from tests.e2e.versions import cluster_versions
from tests.faults.stale_reads import StaleReadChecker
from tests.fixtures import checkouts, features
from tests.fixtures.checkouts import PREVIOUS_VERSION
from tests.fixtures.release import SMALL
from tests.framework.clients import binary_client, binary_options, redis_client
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.framework.security import secure_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800), pytest.mark.xdist_group("releases")]

WITHIN_S = 120.0


@pytest.fixture
def previous() -> Path:
    return checkouts.build(checkouts.PREVIOUS)


@pytest.fixture
def cluster(tmp_path: Path, previous: Path) -> Iterator[Cluster]:
    """Three nodes of the previous release."""
    with Cluster(tmp_path, 3, extra=SMALL) as cluster:
        for node in cluster:
            checkouts.start(node, previous)
        for node in cluster:
            features.wait_for_version(node, PREVIOUS_VERSION)
        yield cluster


@pytest.fixture
def secured(tmp_path: Path, previous: Path) -> Iterator[Cluster]:
    """The same with TLS and authentication. A start trusts the store's saved checksums, as with a large store."""
    with secure_cluster(tmp_path, extra=SMALL, settings={"storage": {"verify_bytes": 0}}) as cluster:
        for node in cluster:
            checkouts.start(node, previous)
        for node in cluster:
            features.wait_for_version(node, PREVIOUS_VERSION)
        yield cluster


def wait_until_caught_up(cluster: Cluster, node: Node) -> None:
    applied = cluster.leader(within_s=WITHIN_S).health()["applied_index"]
    eventually(lambda: node.health()["applied_index"] >= applied, within_s=WITHIN_S, what="the log")


def replace(cluster: Cluster, node: Node, writers: Writers, checkout: Path | None, *, pin: int = 0) -> None:
    """Restart a node with another checkout, or with this one. `pin` limits this one's protocol version."""
    assert node.stop() == 0
    writers.until(20)
    if checkout:
        checkouts.start(node, checkout)
    else:
        node.start(environment={"KV_PROTOCOL_VERSION": str(pin)} if pin else None)
    wait_until_caught_up(cluster, node)
    writers.until(20)


def write_state(node: Node) -> dict[str, int]:
    """Write keys of every kind. Return the deletion revisions."""
    assert features.write_extended_keys(node) == {Status.OK}
    with raw_redis(node, db=features.COLLECTIONS_DB) as call:
        fill(call, 300)
    return features.write_short_keys(node, PREVIOUS_VERSION)


def use_leases_and_peer_requests(cluster: Cluster) -> None:
    """Send each node requests that it cannot answer alone."""
    for node in cluster:
        with fastkv.connect(node.endpoint, follow_leader=False, timeout=60) as kv:
            lease = kv.grant(3600)
            with kv.txn() as transaction:
                transaction.require("writer-leased", revision=0)
                transaction.put("writer-leased", "", lease=lease)
            assert kv.keep_alive(lease) > 0
            kv.revoke(lease)
        with raw_redis(node) as call:
            assert call("PUBSUB", "NUMSUB", "channel") == [b"channel", 0]
            assert call("PUBLISH", "channel", "message") == 0
            assert b"id=" in call("CLIENT", "LIST")


def test_a_cluster_upgrades_rolls_back_and_upgrades_under_load(cluster: Cluster, previous: Path) -> None:
    first, second, third = cluster
    deletions = write_state(first)
    state = features.describe(first, PREVIOUS_VERSION)

    def check_state() -> None:
        cluster.wait_until_equal()
        for node in cluster:
            assert features.describe(node, PREVIOUS_VERSION) == state
            features.check_deletions(node, deletions)

    with Writers(cluster.endpoints, count=2) as writers:
        replace(cluster, first, writers, None, pin=PREVIOUS_VERSION)
        replace(cluster, second, writers, None)
        for leader in (second, third):
            cluster.transfer_leadership(leader)
            use_leases_and_peer_requests(cluster)
        replace(cluster, third, writers, None)
        assert cluster_versions(cluster) == {PREVIOUS_VERSION}
        backup = str(cluster.directory / features.BACKUP)
        save = ("snapshot", "save", backup, "--endpoints", first.endpoint)
        checkouts.run_python(checkouts.REPOSITORY, "-m", "fastkv", *save)
        checkouts.run_python(previous, "-m", "fastkv", "snapshot", "status", backup)
        for node in (third, second, first):
            replace(cluster, node, writers, previous)
    check_state()

    with Writers(cluster.endpoints, count=2) as writers:
        for node in cluster:
            replace(cluster, node, writers, None)
        for node in cluster:
            features.wait_for_version(node, PROTOCOL_VERSION)
        writers.until(20)
    check_state()
    assert features.write_extended_keys(first) == {Status.OK}
    cluster.wait_until_equal()
    for node in cluster:
        assert {status for status, _ in features.read_records(node, features.EXTENDED_KEYS)} == {Status.OK}


def test_a_summary_that_the_previous_release_has_outdated_is_not_trusted(tmp_path: Path, previous: Path) -> None:
    with Cluster(tmp_path, 1, settings={"storage": {"verify_bytes": 0, "checkpoint_age_s": 1}}) as cluster:
        (node,) = cluster
        expiring: set[int] = set()
        for run, checkout in enumerate([None, previous, None, None]):
            if checkout:
                checkouts.start(node, checkout)
            else:
                node.start(environment={"KV_PROTOCOL_VERSION": str(PREVIOUS_VERSION)})
            features.wait_for_version(node, PREVIOUS_VERSION)
            with redis_client(node) as redis:
                assert redis.info("keyspace").get("db0", {}).get("expires", 0) == len(expiring)
                expiring = set(range(0, 1000, run + 2))
                for key in range(1000):
                    redis.set(str(key), "value", ex=3600 if key in expiring else None)
                wait_until_stored(node)
                redis.set("replayed", run)
            assert node.stop() == 0
            checkouts.run_python(previous, "-m", "fastkv", "check", str(node.data_path))
        assert node.log_text().count("no current summary") == 1


def test_snapshots_and_large_values_pass_between_the_releases(cluster: Cluster, previous: Path) -> None:
    first, second, old = cluster
    deletions = write_state(old)

    kill_and_outrun(cluster, first)
    first.start()                   # both possible sources run the previous release
    wait_until_caught_up(cluster, first)
    assert first.metric("snapshots_installed_total") >= 1

    assert second.stop() == 0
    second.start()
    cluster.transfer_leadership(old)
    value = os.urandom(4 << 20)
    with (
        Writers(first.endpoint, count=2, exactly_once=False, follow_leader=False) as writers,
        fastkv.connect(first.endpoint, follow_leader=False, timeout=60) as kv,
    ):
        kv.put("large", value)
        assert kv.get_and_set("large", value[::-1]).value == value
        writers.until(20)
    state = features.describe(old, PREVIOUS_VERSION)

    kill_and_outrun(cluster, old)
    checkouts.start(old, previous)  # both possible sources run this release
    wait_until_caught_up(cluster, old)
    assert old.metric("snapshots_installed_total") >= 1
    cluster.wait_until_equal()
    for node in cluster:
        assert features.describe(node, PREVIOUS_VERSION) == state
        features.check_deletions(node, deletions)


@pytest.mark.sample
@pytest.mark.parametrize("upgraded", [1, 2, 3])
def test_pops_roles_and_puts_stay_correct_through_an_upgrade_and_a_rollback(
    secured: Cluster, previous: Path, upgraded: int
) -> None:
    first, _, last = nodes = list(secured)
    stages = Stages(secured)
    with Writers(secured.endpoints, count=1, **binary_options(first)) as writers, Workers(secured):
        for node in nodes[:upgraded]:
            replace(secured, node, writers, None, pin=PREVIOUS_VERSION if node is first else 0)
        for leader in first, last:
            secured.transfer_leadership(leader)
            stages.check(f"under-{leader.node_id}")
            with binary_client(first) as kv, pytest.raises(fastkv.Unsupported):
                kv.put("typed", "v", replace_type=True)
        for node in nodes[:upgraded]:
            replace(secured, node, writers, previous)
        stages.check("rolled-back")
        for node in nodes:
            replace(secured, node, writers, None)
        for node in nodes:
            features.wait_for_version(node, PROTOCOL_VERSION)
        stages.check("finalized", is_finalized=True)
    secured.wait_until_equal()


@pytest.mark.parametrize("leader_is_new", [False, True])
def test_a_killed_node_s_pop_returns_and_snapshots_pass_under_either_leader(
    secured: Cluster, previous: Path, leader_is_new: bool
) -> None:
    doomed, *others = secured
    stages = Stages(secured)
    for node in secured if leader_is_new else [doomed]:
        assert node.stop() == 0
        node.start(environment={"KV_PROTOCOL_VERSION": str(PREVIOUS_VERSION)})
        wait_until_caught_up(secured, node)
    secured.transfer_leadership(others[0])
    stages.check("before")
    with redis_client(doomed) as local, redis_client(others[0]) as producer:
        worker = local.connection_pool.get_connection()
        worker.send_command("BLPOP", "queue", 0)
        eventually(lambda: local.info("clients")["blocked_clients"] == 1, what="BLPOP to wait")
        assert producer.llen("queue") == 0
        with doomed.paused():
            producer.rpush("queue", "job")
            assert producer.llen("queue") == 0
            kill_and_outrun(secured, doomed)
        assert eventually(lambda: producer.lrange("queue", 0, -1), within_s=WITHIN_S, what="the job") == [b"job"]
    if leader_is_new:
        checkouts.start(doomed, previous)
    else:
        doomed.start()
    wait_until_caught_up(secured, doomed)
    assert doomed.metric("snapshots_installed_total") >= 1
    secured.transfer_leadership(doomed)
    stages.check("after")
    secured.wait_until_equal()


def test_readiness_guides_an_upgrade_with_lease_reads(tmp_path: Path, previous: Path) -> None:
    with closing(Cluster(tmp_path, 3, extra="raft: {reads: lease}\n")) as cluster:
        for node in cluster:
            checkouts.start(node, previous)
        cluster.leader()
        with StaleReadChecker(cluster) as reads, Writers(cluster.endpoints, count=2) as writers:
            for node in cluster:
                assert node.stop() == 0
                writers.until(20)
                node.start()
                eventually(node.listens, within_s=WITHIN_S, what="the HTTP port")
                eventually(lambda node=node: node.request("GET", "/readyz")[0] == 200, within_s=WITHIN_S, what="ready")
                for leader in (node, list(cluster)[-1]):
                    cluster.transfer_leadership(leader)
                    reads.until(20)
        assert reads.stale == []
        cluster.wait_until_equal()


def test_the_previous_release_reports_a_finalized_log_as_newer(tmp_path: Path, previous: Path) -> None:
    """Until the next checkpoint, only the log shows the new version."""
    with running_cluster(tmp_path, 1, extra="storage: {checkpoint_age_s: 3600}") as cluster:
        (node,) = cluster
        features.wait_for_version(node, PROTOCOL_VERSION)
        assert features.write_extended_keys(node) == {Status.OK}
        records = features.read_records(node, features.EXTENDED_KEYS)
        node.kill()
        output = checkouts.run_python(previous, "-m", "fastkv", "serve", "--config", str(cluster.config), status=1)
        assert "NEWER_VERSION" in output
        cluster.start()
        assert features.read_records(node, features.EXTENDED_KEYS) == records


CLIENT = """
import sys, fastkv
with fastkv.connect(sys.argv[1], timeout=60) as kv:
    revision = kv.put("old", "1")
    assert kv.get("old").revision == revision
    assert len(kv.get("large").value) == 4 << 20
    keys = [item.key for item in kv.scan(prefix=b"")]
    assert [item.key for item in kv.scan(prefix=b"", reverse=True)] == keys[::-1]
    assert [item.key for item in kv.scan(prefix=b"k", limit=2)] == [key for key in keys if key[:1] == b"k"][:2]
    print([(key[-1], len(key)) for key in keys])
    lease = kv.grant(3600)
    kv.put("leased", "1", lease=lease)
    assert kv.keep_alive(lease) > 0 and kv.leases(lease).keys == [b"leased"]
    assert len(kv.leases(int(sys.argv[2])).keys) == 1
    kv.revoke(lease)
    with kv.watch(prefix=b"", after=0) as watch:
        seen = {next(watch).key for _ in range(len(keys) + 2)}
    assert seen == {*keys, b"leased"}
"""


@pytest.mark.sample
def test_the_previous_client_works_with_this_release(tmp_path: Path, previous: Path) -> None:
    with running_cluster(tmp_path, 1) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        (node,) = cluster
        features.wait_for_version(node, PROTOCOL_VERSION)
        assert features.write_extended_keys(node) == {Status.OK}
        lease = kv.grant(3600)
        kv.put(b"l" * 1000, b"", lease=lease)
        kv.put("large", bytes(4 << 20))
        output = checkouts.run_python(previous, "-c", CLIENT, node.endpoint, str(lease))
    keys = sorted([*features.LONG_KEYS, b"l" * 1000, b"large", b"old"])
    assert output == f"{[(key[-1], len(key)) for key in keys]}\n"


@pytest.mark.sample
@pytest.mark.parametrize("node_is_new", [False, True])
def test_the_commands_work_with_a_node_of_the_other_release(tmp_path: Path, previous: Path, node_is_new: bool) -> None:
    serving, commanding = (checkouts.REPOSITORY, previous) if node_is_new else (previous, checkouts.REPOSITORY)
    entries = [{"key": "h", "type": "hash", "elements": [["f", "v"]]}, {"key": "a", "value": "1", "db": 1}]
    (source := tmp_path / "source.jsonl").write_text("\n".join(map(json.dumps, entries)))
    with Cluster(tmp_path, 1) as cluster:
        (node,) = cluster
        checkouts.start(node, serving)
        cluster.wait_until_ready()

        def run(*arguments: object) -> str:
            return checkouts.run_python(commanding, "-m", "fastkv", *map(str, arguments), "--endpoints", node.endpoint)

        assert "2 new" in run("import", source)
        assert "2 unchanged" in run("import", source)
        assert list(map(json.loads, run("export").splitlines())) == entries
        run("export", "--format", "rdb", "--target", "valkey-9.1", rdb := tmp_path / "dump.rdb")
        assert b'"target": "valkey-9.1"' in rdb.read_bytes()
        run("user", "set", "web")
        assert "web" in run("user", "list")
        assert "Leader" in run("inspect", "status")
        assert "leader: node-1" in run("cluster", "status")
        run("shard", "backup", "--directory", tmp_path)
        assert list(tmp_path.glob("*.fkvbackup"))


def test_the_client_refuses_a_node_that_is_pinned_below_the_previous_version(tmp_path: Path, previous: Path) -> None:
    with Cluster(tmp_path, 1, settings={"cluster": {"protocol_version": PREVIOUS_VERSION - 1}}) as cluster:
        (node,) = cluster
        checkouts.start(node, previous)
        cluster.leader()
        with pytest.raises(fastkv.Unsupported, match="finalize first"), fastkv.connect(node.endpoint) as kv:
            kv.get("k")
