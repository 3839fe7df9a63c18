"""A fastkv backup becomes a snapshot that the real etcd restores and continues."""

import json
import random
import subprocess

import pytest
import redis

from fastkv.offline.bbolt import BboltFile
from fastkv.offline.bbolt_writer import write_bbolt
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import EtcdClient
from tests.api.etcd.migration import restored_etcd, save_snapshot
from tests.e2e.backup_helpers import save, snapshot

EVERYTHING = {"key": b"\0", "range_end": b"\0"}


@pytest.mark.parametrize("count", [0, 1, 124, 125, 20_000])
def test_a_written_file_reads_back(tmp_path, count):
    rng = random.Random(count)
    items = [(number.to_bytes(17), rng.randbytes(rng.choice([0, 30, 3000, 9000]))) for number in range(1, count + 1)]
    with (tmp_path / "db").open("w+b") as file:
        write_bbolt(file, {b"other": [], b"key": iter(items)})
        bolt = BboltFile(file)
        assert [(key, bolt.read(span)) for key, span in bolt.items(b"key")] == items
        assert bolt.has_bucket(b"other")


@pytest.mark.e2e
@pytest.mark.needs("etcdutl")
def test_etcd_gets_the_keys_with_their_revisions_versions_and_leases(tmp_path):
    backup, converted = tmp_path / "backup", tmp_path / "etcd.db"
    with TemporaryCluster(etcd=True) as cluster, EtcdClient(cluster.nodes[0].etcd_url) as ours, cluster.connect() as kv:
        lease = ours.call("Lease/LeaseGrant", TTL=600).ID
        for first in range(0, 3000, 100):
            numbers = range(first, first + 100)
            puts = [{"key": b"k%d" % (n % 2500), "value": b"v" * n, "lease": lease * (n % 2)} for n in numbers]
            ours.call("KV/Txn", success=[{"request_put": put} for put in puts])
        for key in (b"\xff\xffbinary", b"long" * 1000, b"deleted"):
            ours.call("KV/Put", key=key, value=bytes(1 << 20))
        ours.call("KV/DeleteRange", key=b"deleted")
        kv.put("expiring", "v", ttl=300)
        with redis.Redis.from_url(cluster.nodes[0].redis_url) as session:
            session.rpush("queue", *range(10_000))
            session.execute_command("SELECT", 2)
            session.set("other", "v")
        expected = ours.call("KV/Range", **EVERYTHING)
        save(backup, cluster.endpoints)

    status, refusal = snapshot("to-etcd", str(backup), str(converted))
    assert (status, list(tmp_path.iterdir())) == (1, [backup])
    assert "Redis collections (1) and the keys in other databases than 0 (1); pass --partial" in str(refusal)
    status, done = snapshot("to-etcd", str(backup), str(converted), "--partial")
    assert (status, done["keys"], len(done["warnings"])) == (0, expected.count - 1, 2)
    assert snapshot("to-etcd", str(backup), str(converted), "--partial")[0] == 1, "it must not be overwritten"

    with restored_etcd(converted, tmp_path) as url, EtcdClient(url) as theirs:
        found = theirs.call("KV/Range", **EVERYTHING)
        assert found.header.revision == expected.header.revision
        expiring, *others = found.kvs
        assert others == [item for item in expected.kvs[1:] if item.key != b"queue"]
        assert 0 < theirs.call("Lease/LeaseTimeToLive", ID=expiring.lease).grantedTTL <= 300
        assert theirs.call("Lease/LeaseTimeToLive", ID=lease).grantedTTL == 600
        assert theirs.call("KV/Put", key=b"k0", prev_kv=True).header.revision == found.header.revision + 1
        theirs.call("Lease/LeaseRevoke", ID=lease)
        theirs.call("KV/Compact", revision=found.header.revision + 2, physical=True)
        theirs.call("Maintenance/Defragment")
        assert theirs.call("KV/Range", **EVERYTHING, count_only=True).count == found.count - 1250


@pytest.mark.e2e
@pytest.mark.needs("etcdutl")
@pytest.mark.parametrize("kept", [pytest.param(0, marks=pytest.mark.long), 1])
def test_etcdutl_reads_and_bumps_the_revision_after_deletions(tmp_path, kept):
    backup, converted = tmp_path / "backup", tmp_path / "etcd.db"
    with TemporaryCluster(etcd=True) as cluster, EtcdClient(cluster.nodes[0].etcd_url) as ours:
        for number in range(10):
            ours.call("KV/Put", key=b"%d" % number)
        revision = ours.call("KV/DeleteRange", key=b"%d" % kept, range_end=b"\0").header.revision
        save(backup, cluster.endpoints)
    assert snapshot("to-etcd", str(backup), str(converted))[0] == 0
    status = subprocess.check_output(["etcdutl", "snapshot", "status", converted, "--write-out=json"])
    assert json.loads(status)["revision"] == revision

    with restored_etcd(converted, tmp_path, "--bump-revision=5", "--mark-compacted") as url, EtcdClient(url) as theirs:
        found = theirs.call("KV/Range", **EVERYTHING)
        assert (found.header.revision, found.count) == (revision + 5, kept)
        bumped = save_snapshot(url, tmp_path / "bumped.db")
    for file, expected in (converted, revision), (bumped, revision + 5):
        _, described = snapshot("status", str(file))
        assert (described["revision"], described["keys"]) == (expected, kept)


@pytest.mark.long
@pytest.mark.e2e
def test_a_session_is_not_mistaken_for_a_lease(tmp_path):
    with TemporaryCluster() as cluster:
        for _ in range(500):        # one random ID in 64 begins like the key of a lease or of the users
            with cluster.connect() as kv:
                kv.put("k", "v")
        save(tmp_path / "backup", cluster.endpoints)
    status, done = snapshot("to-etcd", str(tmp_path / "backup"), str(tmp_path / "etcd.db"))
    assert (status, done["keys"], done["leases"]) == (0, 1, 0)
