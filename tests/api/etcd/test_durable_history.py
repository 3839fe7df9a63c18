"""Old revisions stay readable and watchable on every node and through every API."""

import contextlib
from itertools import islice
from urllib.request import urlopen

import grpc
import pytest

from fastkv.api.etcd import errors
from fastkv.errors import Compacted
from fastkv.offline.report import examine, repair
from tests.api.etcd.client import TIMEOUT_S, etcd_client
from tests.api.etcd.etcdctl import Etcdctl
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.clients import binary_client
from tests.framework.cluster import eventually, running_cluster

pytestmark = pytest.mark.e2e

KIB = 1024
SETTINGS = {
    "raft": {"election_timeout_ms": 1000, "snapshot_log_bytes": 64 * KIB},
    "storage": {"segment_bytes": 1 << 20, "memtable_bytes": 256 * KIB, "checkpoint_age_s": 1},
    "history": {"bytes": 0},
}
EVERYTHING = {"key": b"\0", "range_end": b"\0"}


def history_bytes(node):
    sizes = []
    for file in node.data_path.glob("history/*"):
        with contextlib.suppress(FileNotFoundError):
            sizes.append(file.stat().st_size)
    return sum(sizes)


def churn(cluster, count=300):
    """Write about 60 KB of history for each of `count` revisions, and return the last."""
    with binary_client(cluster.leader()) as kv:
        return [kv.put(f"busy/{number % 20:02}", b"%05d" % number * 6000) for number in range(count)][-1]


def assert_has_everything(node, last):
    """Check the history that `churn` has written after one put of `quiet` at revision 2."""
    with etcd_client(node) as etcd, WatchStream(etcd) as stream:
        assert etcd.call("KV/Range", **EVERYTHING, revision=2).count == 1
        page = etcd.call("KV/Range", key=b"busy/", range_end=b"busy0", revision=40, limit=5)
        assert ([kv.value[:5] for kv in page.kvs], page.count) == ([b"%05d" % n for n in range(20, 25)], 20)
        stream.create(**EVERYTHING, start_revision=2, prev_kv=True)
        events = stream.events(last - 1)
        assert [event.kv.mod_revision for event in events] == list(range(2, last + 1))
        assert events[21].prev_kv == events[1].kv


def test_the_history_survives_a_kill_of_all_nodes_and_a_snapshot(tmp_path):
    with running_cluster(tmp_path, etcd=True, settings=SETTINGS) as cluster:
        with etcd_client(cluster.leader()) as etcd:
            assert etcd.call("KV/Put", key=b"quiet", value=b"first").header.revision == 2
        churn(cluster, 100)
        lagging = cluster.followers()[0]
        lagging.kill()
        last = churn(cluster)
        cluster.close()
        cluster.start()
        for node in cluster:
            eventually(lambda node=node: node.metric("revision") == last, what="catching up")
            assert_has_everything(node, last)
        assert lagging.metric("snapshots_installed_total") > 0

        with binary_client(cluster.leader()) as kv:
            assert kv.get("busy/00", revision=3).value[:5] == b"00000"
            assert not kv.get("busy/01", revision=3)
            assert [item.key for item in kv.scan(revision=4)] == [b"busy/00", b"busy/01", b"quiet"]
            with kv.watch(prefix="busy/", after=2) as watch:
                assert [change.revision for change in islice(watch, 50)] == list(range(3, 53))
        assert lagging.get("busy/00?revision=3")[1]["value"][:5] == "00000"
        with urlopen(f"{lagging.http_url}/watch?key=quiet&from=2", timeout=TIMEOUT_S) as events:
            assert next(line for line in events if b"first" in line)


@pytest.mark.long
def test_a_new_member_gets_the_history_from_before_its_snapshot(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True, settings=SETTINGS) as cluster, etcd_client(cluster.leader()) as etcd:
        etcd.call("KV/Put", key=b"quiet", value=b"first")
        last, new = churn(cluster), cluster.new_node("new")
        etcd.call("Cluster/MemberAdd", peerURLs=[f"http://new@{new.endpoint}"], isLearner=True)
        new.start()
        eventually(lambda: new.health().get("revision") == last, what="catching up")
        assert new.metric("snapshots_installed_total") > 0
        assert_has_everything(new, last)


@pytest.mark.long
def test_a_compaction_frees_the_files_on_every_node(tmp_path):
    with running_cluster(tmp_path, etcd=True, settings=SETTINGS) as cluster, etcd_client(cluster.leader()) as etcd:
        last = churn(cluster)
        eventually(lambda: min(map(history_bytes, cluster)) > 15e6, what="the files")
        etcd.call("KV/Compact", revision=last - 1)
        eventually(lambda: max(map(history_bytes, cluster)) < 6e6, what="their removal")
        cluster.close()
        cluster.start()
        with etcd_client(cluster.leader()) as restarted, WatchStream(restarted) as stream:
            with pytest.raises(grpc.RpcError, match=errors.COMPACTED.text):
                restarted.call("KV/Range", **EVERYTHING, revision=last - 2)
            stream.create(**EVERYTHING, start_revision=last - 1, prev_kv=True)
            assert [event.HasField("prev_kv") for event in stream.events(2)] == [False, True]


@pytest.mark.long
def test_a_repaired_node_copies_its_corrupt_history_from_the_others(tmp_path):
    with running_cluster(tmp_path, etcd=True, settings=SETTINGS) as cluster:
        node = cluster.nodes["node-3"]
        with etcd_client(node) as etcd:
            etcd.call("KV/Put", key=b"quiet", value=b"first")
        last = churn(cluster)
        eventually(lambda: history_bytes(node) > 15e6, what="the files")
        node.kill()
        directory = node.data_path / "history"
        assert not examine(directory.parent)["damages"]
        with min(directory.iterdir()).open("r+b") as file:
            file.seek(100_000)
            file.write(b"corrupt")
        (damage,) = repair(directory.parent, lambda _: True)["damages"]
        assert "checksum mismatch" in str(damage)
        assert not directory.exists()
        node.start()
        cluster.wait_until_ready()
        eventually(lambda: node.metric("revision") == last, what="catching up")
        assert_has_everything(node, last)


@pytest.mark.long
@pytest.mark.parametrize("disk_bytes", [0, 64 << 20])
def test_without_the_etcd_port_only_the_setting_creates_files(tmp_path, disk_bytes):
    settings = {**SETTINGS, "history": {"bytes": 0} | ({"disk_bytes": disk_bytes} if disk_bytes else {})}
    with running_cluster(tmp_path, 1, settings=settings) as cluster:
        churn(cluster, 100)
        cluster.close()
        cluster.start()
        assert bool(list(tmp_path.glob("**/history"))) == bool(disk_bytes)
        outcome = contextlib.nullcontext() if disk_bytes else pytest.raises(Compacted)
        with binary_client(cluster.leader()) as kv, outcome:
            assert kv.get("busy/00", revision=1).value[:5] == b"00000"


def test_only_an_explicit_setting_deletes_the_history(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True, settings=SETTINGS) as cluster:
        node = cluster.leader()
        with binary_client(node) as kv:
            first = kv.put("k", "first")
        churn(cluster, 20)
        cluster.close()
        node.etcd_port = 0
        cluster.start()
        with binary_client(node) as kv:
            kv.put("k", "second")
            assert kv.get("k", revision=first).value == b"first"
        cluster.close()
        cluster.configure(history={"disk_bytes": 0})
        cluster.start()
        assert not (node.data_path / "history").exists()


@pytest.mark.needs("etcdctl")
def test_watchers_and_lock_waiters_of_quiet_keys_continue_after_a_kill(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True, settings=SETTINGS) as cluster, contextlib.ExitStack() as cleanup:
        etcdctl = Etcdctl(cluster, cleanup)
        revision = etcdctl.json("put quiet before")["header"]["revision"]
        watch, holder = etcdctl.start(f"watch quiet --rev={revision}"), etcdctl.start("lock door --ttl=60")
        assert watch.lines(3) == ["PUT", "quiet", "before"]
        holder.lines(1)
        waiter = etcdctl.start("lock door --ttl=60")
        eventually(lambda: cluster.leader().metric("watchers") == 2, what="the waiter")
        churn(cluster, 100)
        cluster.close()
        cluster.start()
        etcdctl("put quiet after")
        assert watch.lines(3) == ["PUT", "quiet", "after"]
        holder.interrupt()
        assert waiter.lines(1)[0].startswith("door/")
