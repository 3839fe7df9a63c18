"""Nodes and clients of earlier releases, built from the Git history, together with this release."""

import os
from collections.abc import Iterator
from contextlib import closing
from itertools import product
from pathlib import Path
from typing import NamedTuple

import pytest
import redis

import fastkv
from fastkv._core.codes import Status
from fastkv.version import PROTOCOL_VERSION
from tests.e2e.load import Writers
from tests.e2e.members import kill_and_outrun
from tests.e2e.redis_collections import fill, raw_redis
from tests.e2e.version_12 import Stages, Workers
from tests.e2e.versions import cluster_versions
from tests.faults.stale_reads import StaleReadChecker
from tests.fixtures import checkouts, features, redis_state
from tests.fixtures.release import PREVIOUS, SMALL, digest, unpack
from tests.framework.clients import binary_client, binary_options, redis_client
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.framework.security import change, secure_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800), pytest.mark.xdist_group("releases")]

WITHIN_S = 120.0


class Release(NamedTuple):
    commit: str
    version: int
    """Its newest protocol version."""


RELEASES = {
    "0.2.0": Release("d3a7bfe", 5),
    "0.3.0": Release("2ca8a69c", 8),
    "0.4.0": Release("b2c1df73", 9),
    "0.5.0": Release(checkouts.RELEASE_0_5_0, 10),
    "0.6.0": Release("ac482a5d", 11),
}


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest) -> Release:
    return RELEASES[request.param]


@pytest.fixture
def previous(release: Release) -> Path:
    return checkouts.build(release.commit)


@pytest.fixture
def cluster(tmp_path: Path, previous: Path, release: Release) -> Iterator[Cluster]:
    """Three nodes of the previous release."""
    with Cluster(tmp_path, 3, extra=SMALL) as cluster:
        for node in cluster:
            checkouts.start(node, previous)
        for node in cluster:
            features.wait_for_version(node, release.version)
        yield cluster


@pytest.fixture
def secured(tmp_path: Path, previous: Path, release: Release) -> Iterator[Cluster]:
    """The same with TLS and authentication. A start trusts the store's saved checksums, as with a large store."""
    with secure_cluster(tmp_path, extra=SMALL, settings={"storage": {"verify_bytes": 0}}) as cluster:
        for node in cluster:
            checkouts.start(node, previous)
        for node in cluster:
            features.wait_for_version(node, release.version)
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


def write_state(node: Node, version: int) -> dict[str, int]:
    """Write everything that a protocol version can store. Return the deletion revisions."""
    if version >= 8:
        assert features.write_extended_keys(node) == {Status.OK}
        with raw_redis(node, db=features.COLLECTIONS_DB) as call:
            fill(call, 300)
    return features.write_short_keys(node, version)


def use_what_version_9_changes(cluster: Cluster) -> None:
    """Send each node the requests whose newer forms an earlier release would not understand."""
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


@pytest.mark.parametrize("release", ["0.5.0"], indirect=True)
def test_a_second_password_and_large_roles_wait_for_the_last_upgrade(cluster: Cluster) -> None:
    new, *others = cluster
    change(cluster, set="user", name="web", password="old")
    change(cluster, set="role", name="many", read=[f"{number}/*" for number in range(65)])
    added = {"add": "password", "name": "web", "password": "s3cret"}
    assigned = {"set": "user", "name": "web", "roles": ["many"]}
    assert new.stop() == 0
    new.start()
    wait_until_caught_up(cluster, new)
    for leader in others[0], new:
        with fastkv.connect(cluster.endpoints, timeout=60) as kv:
            if cluster.leader() is not leader:
                kv.admin({"do": "transfer", "to": leader.node_id})
        eventually(lambda leader=leader: all(node.health()["leader"] == leader.node_id for node in cluster))
        for node, request in product(cluster, (added, assigned)):
            with pytest.raises((fastkv.RequestError, fastkv.ChangeRefused)):
                change([node], **request)
    for node in others:
        assert node.stop() == 0
        node.start()
        wait_until_caught_up(cluster, node)
    for node in cluster:
        features.wait_for_version(node, PROTOCOL_VERSION)
    change(cluster, **added)
    change(cluster, **assigned)
    for node, password in product(cluster, ("old", "s3cret")):
        with raw_redis(node) as call:
            assert call("AUTH", "web", password) == b"OK"
        assert "s3cret" not in node.log_path.read_text()


@pytest.mark.parametrize("release", ["0.3.0"], indirect=True)
def test_an_earlier_leader_edits_ordered_hashes_and_refuses_conditional_writes(cluster: Cluster) -> None:
    new, old, _ = cluster
    new.stop()
    new.start()
    fields = [b"%d" % number for number in range(400)]
    cluster.transfer_leadership(new)
    with raw_redis(new) as call, raw_redis(old) as call_old:
        for size in (5, 400):
            call("HSET", size, *(word for field in fields[:size] for word in (field, "v")))
        call("SET", "lock", "mine")
        cluster.transfer_leadership(old)
        for command in (
            "SET lock x IFEQ get", "SET lock x IFNE xx", "DELEX lock IFEQ x", "DELIFEQ lock x", "MSETEX 1 lock x",
            "HSETEX 5 NX FIELDS 1 a b",
        ):  # fmt: skip
            with pytest.raises(redis.ResponseError, match=r"syntax error|upgrade all nodes|unknown argument"):
                call(*command.split())
        assert call("GET", "lock") == b"mine"
        for size in (5, 400):
            call("HSET", size, 1, "changed")
            assert call("HKEYS", size) == fields[:size]
            for edit in (["HDEL", size, 0], ["HSET", size, "a", "v"], ["HSET", size, "b", "v"]):
                call(*edit)
                assert sorted(call("HKEYS", size)) == sorted(call_old("HKEYS", size))
        cluster.transfer_leadership(new)
        for size in (5, 400):
            before = call("HKEYS", size)
            call("HSET", size, "last", "v")
            assert call("HKEYS", size) == [*before, b"last"]
    cluster.wait_until_equal()


def test_a_cluster_upgrades_rolls_back_and_upgrades_under_load(
    cluster: Cluster, previous: Path, release: Release
) -> None:
    first, second, third = cluster
    deletions = write_state(first, release.version)
    state = features.describe(first, release.version)

    def check_state() -> None:
        cluster.wait_until_equal()
        for node in cluster:
            assert features.describe(node, release.version) == state
            features.check_deletions(node, deletions)

    with Writers(cluster.endpoints, count=2) as writers:
        replace(cluster, first, writers, None, pin=release.version)
        replace(cluster, second, writers, None)
        for leader in (second, third):
            cluster.transfer_leadership(leader)
            use_what_version_9_changes(cluster)
            if release.version >= 8:        # the earlier release needs the index of even a small sorted set
                with raw_redis(third) as call:
                    call("ZADD", "writer-zset", 7, "member")
                    assert (call("ZSCORE", "writer-zset", "member"), call("DEL", "writer-zset")) == (b"7", 1)
        replace(cluster, third, writers, None)
        assert cluster_versions(cluster) == {release.version}
        if release.version < 7:
            assert features.write_extended_keys(first) == {Status.UNSUPPORTED}
            with (
                fastkv.connect(second.endpoint, follow_leader=False, timeout=60) as kv,
                pytest.raises(fastkv.Unsupported),
            ):
                kv.put(features.LONG_KEYS[0], b"")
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
    if release.version < 7:
        assert {status for status, _ in features.read_records(first, features.EXTENDED_KEYS)} == {Status.KEY_NOT_FOUND}
    assert features.write_extended_keys(first) == {Status.OK}
    cluster.wait_until_equal()
    for node in cluster:
        assert {status for status, _ in features.read_records(node, features.EXTENDED_KEYS)} == {Status.OK}


def test_snapshots_and_large_values_pass_between_the_releases(
    cluster: Cluster, previous: Path, release: Release
) -> None:
    first, second, old = cluster
    deletions = write_state(old, release.version)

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
    state = features.describe(old, release.version)

    kill_and_outrun(cluster, old)
    checkouts.start(old, previous)  # both possible sources run this release
    wait_until_caught_up(cluster, old)
    assert old.metric("snapshots_installed_total") >= 1
    cluster.wait_until_equal()
    for node in cluster:
        assert features.describe(node, release.version) == state
        features.check_deletions(node, deletions)


@pytest.mark.sample
@pytest.mark.parametrize("release", ["0.6.0"], indirect=True)
@pytest.mark.parametrize("upgraded", [1, 2, 3])
def test_pops_roles_and_puts_stay_correct_through_an_upgrade_and_a_rollback(
    secured: Cluster, previous: Path, release: Release, upgraded: int
) -> None:
    first, _, last = nodes = list(secured)
    stages = Stages(secured)
    with Writers(secured.endpoints, count=1, **binary_options(first)) as writers, Workers(secured):
        for node in nodes[:upgraded]:
            replace(secured, node, writers, None, pin=release.version if node is first else 0)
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


@pytest.mark.parametrize("release", ["0.6.0"], indirect=True)
@pytest.mark.parametrize("leader_is_new", [False, True])
def test_a_killed_node_s_pop_returns_and_snapshots_pass_under_either_leader(
    secured: Cluster, previous: Path, leader_is_new: bool
) -> None:
    doomed, *others = secured
    stages = Stages(secured)
    for node in secured if leader_is_new else [doomed]:
        assert node.stop() == 0
        node.start(environment={"KV_PROTOCOL_VERSION": "11"})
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


@pytest.mark.parametrize("release", [PREVIOUS, "0.5.0", "0.4.0"], indirect=True)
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


def test_release_0_4_reads_and_writes_consumers_with_an_active_time(tmp_path: Path) -> None:
    previous = checkouts.build("b2c1df73")
    with closing(Cluster(tmp_path, 2)) as cluster:
        old, new = cluster
        checkouts.start(old, previous)
        new.start()
        features.wait_for_version(cluster.leader(), 9)
        with raw_redis(old) as old_call, raw_redis(new) as call:
            cluster.transfer_leadership(new)
            redis_state.fill_stream(call)
            assert old_call("XREADGROUP", "GROUP", "g", "blocked", "BLOCK", 1, "STREAMS", "stream", ">") is None
            consumers = [each[1:4:2] for each in old_call("XINFO", "CONSUMERS", "stream", "g")]
            assert consumers == [[b"blocked", 0], [b"busy", 1], [b"idle", 0]]
            assert old_call("DUMP", "stream") == call("DUMP", "stream")
            cluster.transfer_leadership(old)
            assert call("XGROUP", "DELCONSUMER", "stream", "g", "blocked") == 0
            assert call("XCLAIM", "stream", "g", "busy", 0, 1, "JUSTID") == [b"1-0"]
            redis_state.check_stream(call)
        cluster.wait_until_equal()


def test_a_rollback_to_0_4_keeps_what_that_release_ignores(tmp_path: Path) -> None:
    previous = checkouts.build("b2c1df73")
    unpack("redis", tmp_path / "single" / "data", "0.4.0-redis-7.4")
    with closing(Cluster(tmp_path / "single", 1, extra=SMALL)) as cluster:
        (node,) = cluster
        checkouts.start(node, previous)
        with raw_redis(cluster.leader()) as call, fastkv.connect(node.endpoint) as kv:
            redis_state.check(call)
            for key, count in redis_state.ORDERED_HASHES.items():
                assert call("HSET", key, 0, "changed") == 0
                assert sorted(map(int, call("HKEYS", key))) == list(range(count))
            kv.admin({"do": "rules", "set": "user", "name": "reader", "roles": ["news"]})
        assert node.stop() == 0
        node.start()
        with raw_redis(cluster.leader()) as call:
            redis_state.check_hash_order(call)
            redis_state.check_stream(call)
        assert node.request("GET", "/cluster/access")[1]["roles"]["news"]["read"] == redis_state.CHANNELS


def test_release_0_2_reports_format_4_as_newer(tmp_path: Path) -> None:
    previous = checkouts.build(RELEASES["0.2.0"].commit)
    (directory := tmp_path / "single").mkdir()
    config = ("--config", str(Cluster(directory, 1, extra=SMALL).config))
    unpack("features", directory / "data", "protocol-7")
    store = directory / "data" / "node-1" / "store" / "data.mdb"
    before = digest(store.read_bytes())
    backup = str(directory / "data" / features.BACKUP)
    restore = ("snapshot", "restore", backup, *config, "--keep-name", "--data-dir", str(tmp_path / "restored"))
    for command, newer in ((("serve", *config), 4), (("check", str(store.parents[1])), 4), (restore, 2)):
        output = checkouts.run_python(previous, "-m", "fastkv", *command, status=1)
        assert f"has format {newer}" in output
        assert "damaged" not in output.lower(), output
    assert digest(store.read_bytes()) == before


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
    if hasattr(kv, "watch"):
        lease = kv.grant(3600)
        kv.put("leased", "1", lease=lease)
        assert kv.keep_alive(lease) > 0 and kv.leases(lease).keys == [b"leased"]
        assert len(kv.leases(int(sys.argv[2])).keys) == 1
        kv.revoke(lease)
        with kv.watch(prefix=b"", after=0) as watch:
            seen = {next(watch).key for _ in range(len(keys) + 2)}
        assert seen == {*keys, b"leased"}
"""


@pytest.mark.parametrize("commit", ["9a73eff", *(release.commit for release in RELEASES.values())])
def test_earlier_clients_work_with_long_keys_and_databases(tmp_path: Path, commit: str) -> None:
    checkout = checkouts.build(commit)
    with running_cluster(tmp_path, 1) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        (node,) = cluster
        features.wait_for_version(node, PROTOCOL_VERSION)
        assert features.write_extended_keys(node) == {Status.OK}
        lease = kv.grant(3600)
        kv.put(b"l" * 1000, b"", lease=lease)
        kv.put("large", bytes(4 << 20))
        output = checkouts.run_python(checkout, "-c", CLIENT, node.endpoint, str(lease))
    keys = sorted([*features.LONG_KEYS, b"l" * 1000, b"large", b"old"])
    assert output == f"{[(key[-1], len(key)) for key in keys]}\n"
