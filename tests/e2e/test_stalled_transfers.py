"""Long transfers under steady writes survive short stalls and elections, and none starts over."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

import fastkv
from fastkv.chaos.local.node import merge_settings
from tests.api.redis.real_redis import both_installed
from tests.cli.import_export.following import Import, everything, running_redis
from tests.cli.in_process import run
from tests.e2e.redis_collections import raw_redis
from tests.e2e.stalls import MIB, SHORT_LOGS, VALUE, SteadyWrites, change_leader, fill, pause, pause_process, stall
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.shards.deployment import Deployment
from tests.storage.postgres.nodes import shown
from tests.storage.postgres.server import PASSWORD, Server

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SMALL_CHUNKS = merge_settings(SHORT_LOGS, {"raft": {"snapshot_chunk_bytes": 4096, "snapshot_window_bytes": 4096}})
SLOW_LINK_BYTES_PER_S = 100_000


def client_of(*nodes: Node) -> fastkv.Client:
    return fastkv.connect(",".join(node.endpoint for node in nodes), timeout=60)


# -- snapshots ---------------------------------------------------------------------------------------------------------


@contextmanager
def fetching(directory: Path, store_bytes: int) -> Iterator[tuple[Cluster, Node, fastkv.Client]]:
    """Yield a cluster, a member that fetches a snapshot over a slow link, and a client of the other two."""
    with running_cluster(directory, settings=SMALL_CHUNKS, proxied=True) as cluster:
        behind, other = cluster.followers()
        with client_of(cluster.leader(), other) as kv:
            behind.kill()
            fill(kv.put, store_bytes)
            eventually(lambda: cluster.leader().request("GET", "/cluster/log?limit=1")[1]["first_index"] > 20)
            cluster.network.bytes_per_s[behind.raft_port] = SLOW_LINK_BYTES_PER_S
            behind.start()
            eventually(lambda: (behind.health().get("snapshot") or {}).get("bytes"), what="the transfer")
            yield cluster, behind, kv


def let_catch_up(cluster: Cluster, behind: Node) -> None:
    cluster.network.bytes_per_s.clear()
    eventually(lambda: behind.health()["status"] == "ok", within_s=120, what="the catch-up")
    eventually(lambda: not behind.metric("snapshot_attempts"), what="the end of the attempts")
    assert not behind.problems()


@pytest.mark.parametrize("stalled", ["receiver", "source", "leadership"])
def test_one_snapshot_is_enough(tmp_path: Path, stalled: str) -> None:
    store_bytes = 24 * MIB
    with fetching(tmp_path, store_bytes) as (cluster, behind, kv):
        others = [node for node in cluster if node is not behind]
        (source,) = [node for node in others if node.metric("snapshot_sent_bytes_total")]
        with SteadyWrites(kv.put, limit_bytes=store_bytes) as writes:
            writes.until(4 * MIB // len(VALUE))
            if stalled == "leadership":
                change_leader(*others)
            else:
                pause(behind if stalled == "receiver" else source)
            let_catch_up(cluster, behind)
        cluster.wait_until_equal()
        assert behind.metric("snapshots_installed_total") == 1
        assert behind.log_text().count("fetching the snapshot") == 1
        assert "installed the snapshot of entry" in behind.log_text()
        assert "sent the snapshot of entry" in source.log_text()
        report = f"{behind.node_id} has installed a snapshot"
        eventually(lambda: any(report in node.log_text() for node in others), what="the leader's report")


def test_a_dead_source_is_not_waited_for(tmp_path: Path) -> None:
    with fetching(tmp_path, 3 * MIB) as (cluster, behind, _):
        (source,) = [node for node in cluster if node.metric("snapshot_sent_bytes_total")]
        source.kill()
        eventually(lambda: f"the snapshot's source {source.node_id} is down" in behind.log_text(), what="the report")
        cluster.network.bytes_per_s.clear()
        eventually(lambda: behind.metric("snapshots_installed_total"), within_s=120, what="the other node's snapshot")


@pytest.mark.sample
def test_a_repeated_snapshot_is_reported(tmp_path: Path) -> None:
    """More is written during the transfer than any node keeps."""
    with fetching(tmp_path, 3 * MIB) as (cluster, behind, kv):
        assert (behind.metric("snapshot_attempts"), "snapshots" in behind.problems()) == (1, False)

        def repeats() -> bool:
            kv.put("ballast", bytes(200_000))
            return behind.metric("snapshot_attempts") > 1

        eventually(repeats, every_s=0.01, what="a second snapshot")
        cause, remedy = "snapshots without catching up: the leader had deleted the log", "`raft.snapshot_log_bytes`"
        printed = run("cluster", "status", "--endpoints", cluster.endpoints).stdout
        listed = json.loads(run("cluster", "status", "--endpoints", behind.endpoint, "--json").stdout)["nodes"]
        reported = str([node["problems"] for node in listed])
        for text in (behind.problems(), behind.log_text(), printed, reported):
            assert (cause in text, remedy in text) == (True, True), text
        for node in cluster:
            eventually(lambda node=node: remedy in str(node.request("GET", "/cluster/overview")[1]["problems"]))
        let_catch_up(cluster, behind)


# -- backups and RDB files ---------------------------------------------------------------------------------------------

FASTKV = [sys.executable, "-m", "fastkv"]


@pytest.mark.parametrize(
    "tool",
    ["snapshot save", "export", pytest.param("redis-cli", marks=pytest.mark.needs("redis-cli")),
     pytest.param("etcdctl", marks=pytest.mark.needs("etcdctl"))],
)  # fmt: skip
def test_a_download_survives_stalls(tmp_path: Path, tool: str) -> None:
    settings = merge_settings(SHORT_LOGS, {"backup": {"max_bytes_per_s": 2 * MIB}})
    (tmp_path / "out").mkdir()
    with running_cluster(tmp_path, settings=settings, etcd=True) as cluster, client_of(*cluster) as kv:
        node, file = cluster.leader(), str(tmp_path / "out" / "copy")
        for number in range(40):
            kv.put(f"incompressible/{number}", os.urandom(MIB))
        command = {
            "snapshot save": [*FASTKV, "snapshot", "save", file, "--endpoints", node.endpoint],
            "export": [*FASTKV, "export", "--format", "rdb", file, "--endpoints", node.endpoint],
            "redis-cli": ["redis-cli", "-h", "127.0.0.1", "-p", str(node.raft_port), "--rdb", file],
            "etcdctl": ["etcdctl", f"--endpoints={node.etcd_url}", "snapshot", "save", file],
        }[tool]
        with SteadyWrites(kv.put), subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as reader:
            try:
                eventually(lambda: any(each.stat().st_size for each in (tmp_path / "out").iterdir()), what="bytes")
                pause_process(reader.pid)
                change_leader(*cluster)
                cluster.transfer_leadership(node)
                pause(node)
                assert "sent a backup" not in node.log_text(), "the stalls came too late"
                errors = reader.communicate(timeout=120)[1]
            finally:
                reader.kill()
        assert reader.returncode == 0, errors
        assert Path(file).stat().st_size > 40 * MIB
        eventually(lambda: "sent a backup" in node.log_text(), what="the end of the transfer")
        logs = "".join(each.log_text() for each in cluster)
        assert (logs.count("sent a backup"), logs.count("aborted")) == (1, 0)


def test_readers_survive_a_store_that_outgrows_its_configured_map(tmp_path: Path) -> None:
    storage = {"lmdb_map_bytes": 16 * MIB, "memtable_bytes": MIB}
    with running_cluster(tmp_path, 1, settings=merge_settings(SHORT_LOGS, {"storage": storage})) as cluster:
        node = cluster.leader()
        commands = [["snapshot", "save", "-"], ["export", "--format", "rdb", "-"], ["export"]]
        with client_of(node) as kv, ExitStack() as stack:
            for number in range(40):        # more than the sockets hold
                kv.put(f"incompressible/{number}", os.urandom(MIB))
            readers = []
            for command in commands:
                arguments = [*FASTKV, *command, "--endpoints", node.endpoint]
                reader = subprocess.Popen(arguments, stdout=subprocess.PIPE, bufsize=0)
                readers.append(stack.enter_context(reader))
                stack.callback(reader.kill)
                assert reader.stdout.read(1)        # and no more, so the pipe stalls it
            fill(kv.put, 40 * MIB)
            eventually(lambda: (node.data_path / "store" / "data.mdb").stat().st_size > 70 * MIB, what="the growth")
            assert "sent a backup" not in node.log_text(), "the writes came too late"
            sizes = [len(reader.communicate(timeout=120)[0]) for reader in readers]
        assert [reader.returncode for reader in readers] == [0, 0, 0]
        assert min(sizes) > 40 * MIB


# -- other transfers ---------------------------------------------------------------------------------------------------


def test_the_history_arrives_although_its_only_source_stalls(tmp_path: Path) -> None:
    settings = merge_settings(SHORT_LOGS, {"history": {"bytes": 0}})
    with Cluster(tmp_path, settings=settings, etcd=True, proxied=True) as cluster:
        behind, source, other = cluster
        other.etcd_port = 0     # so it keeps no history
        cluster.start()
        cluster.transfer_leadership(other)
        behind.kill()
        with client_of(other) as kv:
            revision = kv.put("quiet", "first")
            for _ in range(16 * MIB // len(VALUE)):
                kv.put("busy", VALUE)
            eventually(lambda: other.request("GET", "/cluster/log?limit=1")[1]["first_index"] > 20)
            cluster.network.bytes_per_s[behind.raft_port] = 2 * MIB
            with SteadyWrites(kv.put, limit_bytes=MIB):
                behind.start()
                eventually(lambda: behind.listens() and behind.metric("snapshots_installed_total"), what="a snapshot")
                installed_at = behind.metric("history_oldest_revision")
                eventually(lambda: behind.metric("history_oldest_revision") < installed_at, what="the first segment")
                pause(source)
                pause(behind)
            cluster.network.bytes_per_s.clear()
        eventually(lambda: "copied the history" in behind.log_text(), what="the end of the transfer")
        assert behind.get("quiet", f"?revision={revision}")[1].get("value") == "first"


def test_a_standby_survives_stalls(tmp_path: Path) -> None:
    with Deployment(tmp_path, settings=SHORT_LOGS) as deployment:
        (source,), standby = deployment.start(a=3), deployment.add("d", 3)
        with deployment.client(timeout=60) as kv:
            count = fill(kv.put, 8 * MIB)
            with SteadyWrites(kv.put):
                deployment.begin(source, standby)
                pause(source.followers()[0])
                change_leader(*source)
                standby.start()
                pause(standby.leader())
                pause(source.leader())
                change_leader(*standby)
                deployment.finish(standby)
            deployment.wait_until_serving(source, standby)
            assert all(kv.get(f"bulk/{number}").value == VALUE for number in range(count))


@both_installed
def test_a_follower_of_redis_survives_stalls(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, settings=SHORT_LOGS) as cluster,
        running_redis("--rdbcompression", "no") as source,
        raw_redis(source.url) as call,
    ):
        redis_pid = int(source.info("process_id"))
        count = fill(partial(source.call, "SET"), 40 * MIB)
        source.call("CONFIG", "SET", "rdb-key-save-delay", 8_000_000 // count)
        with Import(cluster.endpoints, source.url, "--follow") as follower:
            with SteadyWrites(partial(call, "SET")):
                follower.wait_until(lambda: source.info("sync_full") == "1", "the snapshot")
                pause_process(follower.process.pid)
                pause_process(redis_pid)
                follower.wait_until(lambda: cluster.leader().health()["keys"] > 1, "the first keys")
                pause(cluster.leader())
                change_leader(*cluster)
                pause_process(follower.process.pid)
                pause_process(redis_pid)
            follower.catch_up(source, cluster.leader())
            assert source.info("sync_full") == "1", follower.output
        assert everything(cluster.leader()) == everything(source.url)


def test_the_first_copy_to_postgres_survives_stalls(tmp_path: Path, server: Server) -> None:
    variables = {
        "KV_STORAGE_ENGINE": "postgres", "KV_DB_HOST": "127.0.0.1", "KV_DB_PORT": str(server.port),
        "KV_DB_PASSWORD": PASSWORD,
    }  # fmt: skip
    is_copying = "SELECT 1 FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND query LIKE '%INSERT INTO kv %'"
    with running_cluster(tmp_path, settings={"storage": {"checkpoint_age_s": 1}}) as cluster, client_of(*cluster) as kv:
        kv.put_many((f"bulk/{number}", "x" * 100) for number in range(100_000))
        moved = cluster.followers()[0]
        cluster.wait_until_equal()
        checkpoints = partial(moved.metric, "checkpoint_duration_seconds_count")
        after_the_next = checkpoints() + 2      # the keys must be in the store, not only in the log
        eventually(lambda: kv.put("bulk/0", "x") and checkpoints() >= after_the_next, every_s=0.1, what="a checkpoint")
        assert moved.stop() == 0
        try:
            with SteadyWrites(kv.put, limit_bytes=20 * MIB):
                moved.start(environment=variables)
                eventually(lambda: server.ask(is_copying), every_s=0.01, what="the copy")
                server.freeze()
                try:
                    stall()
                    change_leader(*(node for node in cluster if node is not moved))
                finally:
                    server.thaw()
                pause(moved)
            eventually(lambda: len(shown(server, moved)) == 100_020, within_s=120, every_s=1, what="the rows")
            assert (moved.log_text().count("writing all"), "checkpoints are blocked" in moved.log_text()) == (1, False)
        finally:
            moved.kill()
            server.execute(f"DROP SCHEMA IF EXISTS {moved.node_id.replace('-', '_')} CASCADE")
