"""Snapshots of a real etcd, restored into fastkv."""

import fcntl
import random
from types import SimpleNamespace

import grpc
import pytest
from click.testing import CliRunner

import fastkv
from fastkv.cli import cli
from fastkv.config import Limits
from fastkv.errors import BadBackup
from fastkv.offline import etcd_snapshot, new_store
from fastkv.offline.etcd_snapshot import open_snapshot
from tests.api.etcd.client import EtcdClient
from tests.api.etcd.migration import etcdctl, save_snapshot, serving
from tests.e2e.backup_helpers import new_cluster, restore, restored_cluster, snapshot
from tests.framework.cluster import Cluster, eventually

pytestmark = [pytest.mark.needs("etcd"), pytest.mark.needs("etcdctl"), pytest.mark.xdist_group("etcd-migration")]

EVERYTHING = {"key": b"\0", "range_end": b"\0"}
LONG_TTL_S = 3600
SHORT_LEASE, EMPTY_LEASE = 7, (1 << 63) - 1


@pytest.fixture(scope="module")
def saved(real_etcd_url, tmp_path_factory):
    """Snapshots of one etcd at several stages, each with etcd's response to a read of all keys."""
    directory, stages, chance = tmp_path_factory.mktemp("snapshots"), SimpleNamespace(), random.Random(1)
    with EtcdClient(real_etcd_url) as etcd:

        def save(name):
            path = save_snapshot(real_etcd_url, directory / name)
            setattr(stages, name, SimpleNamespace(path=path, read=etcd.call("KV/Range", **EVERYTHING)))

        def put(key, value=b"v", lease=0):
            return etcd.call("KV/Put", key=key, value=value, lease=lease).header.revision

        save("empty")
        stages.lease = etcd.call("Lease/LeaseGrant", TTL=LONG_TTL_S).ID
        etcd.call("Lease/LeaseGrant", TTL=LONG_TTL_S, ID=EMPTY_LEASE)
        for number in range(30):
            puts = [
                {"key": b"key/%d" % n, "value": chance.randbytes(n), "lease": chance.choice([0, stages.lease])}
                for n in chance.sample(range(600), 50)
            ]
            etcd.call("KV/Txn", success=[{"request_put": each} for each in puts])
            start = b"key/%d" % chance.randrange(10, 60)
            revision = etcd.call("KV/DeleteRange", key=start, range_end=start + b"5").header.revision
            if number == 10:
                etcd.call("KV/Compact", revision=revision, physical=True)
                stages.compaction = revision
        for key in (b"\0", b"\xff\xff", b"k" * 511, b"k" * 512, b"k" * 65_000, b"last"):
            put(key, b"")
        put(b"large", chance.randbytes(1 << 20))
        revision = etcd.call("KV/DeleteRange", key=b"last").header.revision
        save("filled")
        etcd.call("KV/Compact", revision=revision, physical=True)
        save("compacted")
        etcd.call("Lease/LeaseGrant", TTL=LONG_TTL_S, ID=-5)
        put(b"x" * 65_001)
        save("oversized")
        etcd.call("Lease/LeaseRevoke", ID=-5)
        etcd.call("KV/DeleteRange", key=b"x" * 65_001)
        etcdctl(real_etcd_url, "user", "add", "alice", "--no-password")
        etcdctl(real_etcd_url, "role", "add", "readers")
        save("users")
        for _ in range(10):     # on a busy machine, the lease may expire before the snapshot
            etcd.call("Lease/LeaseGrant", TTL=2, ID=SHORT_LEASE)
            put(b"short-lived", lease=SHORT_LEASE)
            save("expiring")
            if any(kv.lease == SHORT_LEASE for kv in stages.expiring.read.kvs):
                break
    return stages


def rows(kvs):
    return [(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease) for kv in kvs]


def one_node(tmp_path, extra=""):
    return Cluster(tmp_path, 1, extra=f"storage:\n  segment_bytes: 65536\n{extra}")


@pytest.mark.parametrize("stage", ["empty", "filled", "compacted"])
@pytest.mark.parametrize("has_checksum", [True, False])
def test_the_keys_and_the_revision_are_those_of_etcd(saved, tmp_path, stage, has_checksum):
    source = getattr(saved, stage)
    (tmp_path / "db").write_bytes(source.path.read_bytes()[: None if has_checksum else -32])
    with open_snapshot(tmp_path / "db") as opened:
        found = [(k, r.value, r.create_revision, r.mod_revision, r.version, r.lease) for k, r in opened.records()]
    assert found == rows(source.read.kvs)
    status, described = snapshot("status", str(tmp_path / "db"))
    revision = source.read.header.revision
    compaction = {"empty": 0, "filled": saved.compaction, "compacted": revision}[stage]
    assert (status, described["revision"], described["compaction_revision"]) == (0, revision, compaction)
    assert described["keys"] == len(found)
    assert ["no checksum" in warning for warning in described["warnings"]] == ([] if has_checksum else [True])


@pytest.mark.long
def test_three_nodes_continue_where_etcd_stopped(saved, tmp_path, monkeypatch):
    monkeypatch.setattr(new_store, "COMMIT_BYTES", 20_000)
    cluster, results = restored_cluster(saved.filled.path, tmp_path / "new", "--bump-revision", "0")
    assert len({(result["state_hash"], result["restored"]) for result in results}) == 1
    assert CliRunner().invoke(cli, ["check", str(cluster.nodes["node-1"].data_path)]).exit_code == 0
    before = saved.filled.read
    with serving(cluster) as urls:
        for url in urls:
            with EtcdClient(url) as etcd:
                after = etcd.call("KV/Range", **EVERYTHING)
            assert (after.header.revision, rows(after.kvs)) == (before.header.revision, rows(before.kvs))
        with EtcdClient(urls[0]) as etcd:
            with pytest.raises(grpc.RpcError, match="has been compacted"):
                etcd.call("KV/Compact", revision=saved.compaction)
            assert {lease.ID for lease in etcd.call("Lease/LeaseLeases").leases} == {saved.lease, EMPTY_LEASE}
            lease = etcd.call("Lease/LeaseTimeToLive", ID=saved.lease, keys=True)
            assert lease.grantedTTL == LONG_TTL_S >= lease.TTL > 0
            assert sorted(lease.keys) == [kv.key for kv in before.kvs if kv.lease]
            assert etcd.call("KV/Put", key=b"large").header.revision == before.header.revision + 1
            etcd.call("Lease/LeaseRevoke", ID=saved.lease)
            assert etcd.call("KV/Range", **EVERYTHING).count == before.count - len(lease.keys)


def test_a_lease_expires_in_the_new_cluster(saved, tmp_path):
    cluster = one_node(tmp_path)
    status, result = restore(saved.expiring.path, cluster, "node-1")
    assert (status, result["leases"]) == (0, 3)
    with serving(cluster), fastkv.connect(cluster.endpoints, timeout=60) as kv:
        eventually(lambda: not list(kv.scan(prefix="short-lived")), within_s=60, what="the key to expire")
        assert sum(1 for _ in kv.scan()) == saved.expiring.read.count - 1


def test_the_revisions_that_etcd_may_have_issued_since_are_skipped(saved, tmp_path):
    cluster = one_node(tmp_path)
    assert restore(saved.filled.path, cluster, "node-1")[0] == 0
    with serving(cluster) as urls, EtcdClient(urls[0]) as etcd:
        after = etcd.call("KV/Range", **EVERYTHING)
    assert after.header.revision > saved.filled.read.header.revision + 10**12
    assert rows(after.kvs) == rows(saved.filled.read.kvs)


def test_the_revision_is_bumped_as_requested(saved, tmp_path):
    _, result = restore(saved.filled.path, one_node(tmp_path), "node-1", "--bump-revision", "1000")
    assert result["first_revision"] == saved.filled.read.header.revision + 1001


def test_everything_beyond_the_limits_is_named(saved, tmp_path, monkeypatch):
    monkeypatch.setattr(etcd_snapshot, "LEASED_KEY_BYTES", Limits().request_memory_bytes // 10)
    status, result = restore(saved.oversized.path, one_node(tmp_path, "limits:\n  value_bytes: 100000\n"), "node-1")
    assert (status, result["code"]) == (1, "RESTORE_REFUSED")
    for text in ("xxx'… (65,001 bytes)", "'large' (1,048,576 bytes)", "negative ID: -5", f"10 keys: {saved.lease:x}"):
        assert text in result["error"]
    assert not (tmp_path / "data").exists()
    assert "(65,001 bytes)" in CliRunner().invoke(cli, ["snapshot", "status", str(saved.oversized.path)]).stderr


def test_users_and_roles_are_reported(saved, tmp_path):
    options = ["--config", str(one_node(tmp_path).config), "--node-id", "node-1"]
    done = CliRunner().invoke(cli, ["snapshot", "restore", str(saved.users.path), *options])
    assert done.exit_code == 0
    assert "warning: etcd users are not migrated: 'alice'" in done.stderr
    assert "warning: etcd roles are not migrated: 'readers'" in done.stderr


def test_options_that_do_not_apply_are_refused(saved, tmp_path):
    cluster = new_cluster(tmp_path / "new")
    assert restore(saved.empty.path, cluster, "node-1", "--archive", str(tmp_path))[1]["code"] == "RESTORE_REFUSED"



@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda data: data[:30], "is truncated"),
        (lambda data: data[:-1], "is truncated"),
        (lambda data: data[: -32 - 4096], "is truncated"),
        (lambda data: data[:20_000] + bytes([data[20_000] ^ 1]) + data[20_001:], "checksum mismatch"),
        (lambda data: data[:40] + b"\xff" + data[41:-32], "invalid meta page"),
    ],
)
def test_a_corrupt_file_is_refused(saved, tmp_path, change, reason):
    (tmp_path / "db").write_bytes(change(saved.filled.path.read_bytes()))
    status, result = restore(tmp_path / "db", one_node(tmp_path), "node-1")
    assert (status, result["code"]) == (1, "BAD_BACKUP")
    assert reason in result["error"]
    assert not (tmp_path / "data").exists()


def test_corrupt_pages_without_a_checksum_raise_only_bad_backup(saved, tmp_path):
    data, chance, refused = saved.compacted.path.read_bytes()[:-32], random.Random(2), 0
    pages = [at for at in range(8192, len(data), 4096) if int.from_bytes(data[at : at + 8], "little") == at // 4096]
    for _ in range(40):
        changed = bytearray(data)
        for page in chance.sample(pages, 3):
            changed[page + chance.randrange(64)] ^= 1 << chance.randrange(8)
        (tmp_path / "db").write_bytes(changed)
        try:
            with open_snapshot(tmp_path / "db") as opened:
                assert opened.describe()["keys"] == len(list(opened.records()))
        except BadBackup:
            refused += 1
    assert refused


def test_the_database_of_a_running_etcd_is_refused(saved):
    with saved.empty.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)        # as bbolt does
        assert "in use by a running etcd" in snapshot("status", str(saved.empty.path))[1]["error"]
