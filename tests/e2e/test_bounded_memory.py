"""Small requests on more stored data than the nodes' heaps can hold end no node, before or after a restart."""

import asyncio
import resource
import shutil

import grpc
import pytest
import redis

import fastkv
from fastkv.errors import TransactionTooLarge
from tests.api.etcd.client import EtcdClient
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.cluster import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900), pytest.mark.needs("prlimit")]

HEAP_BYTES = 1 << 30
VALUE = b"v" * ((4 << 20) - 1000)
KEYS = [b"a/%03d" % number for number in range(300)]
SETTINGS = """
limits: {request_timeout_ms: 60000, leader_wait_ms: 30000}
raft: {election_timeout_ms: 5000}
"""


class Limited(Cluster):
    """Three nodes with limited heaps."""

    def __init__(self, directory):
        super().__init__(directory, extra=SETTINGS, etcd=True, wrap=("prlimit", f"--data={HEAP_BYTES}"))

    def connect(self):
        return fastkv.connect(self.endpoints, timeout=120)

    def etcd(self):
        return EtcdClient(self.nodes["node-1"].etcd_url)

    def fill(self, lease=None):
        with self.connect() as kv:
            for key in KEYS:
                kv.put(key, VALUE, lease=lease)

    def check(self, count):
        """Check that every node has this many of the keys, also after replaying its log."""
        for is_last in (False, True):
            for node in self:
                assert node.running, node.log_text()
                with fastkv.connect(node.endpoint, timeout=120) as kv:
                    assert sum(1 for _ in kv.scan(prefix=b"a/", keys_only=True)) == count
                assert resource.prlimit(node.process.pid, resource.RLIMIT_DATA)[0] == HEAP_BYTES
            self.close()
            if not is_last:
                self.start(within_s=120)


@pytest.fixture
def limited(tmp_path):
    with Limited(tmp_path) as nodes:
        nodes.cleanup.callback(shutil.rmtree, tmp_path / "data")
        nodes.start()
        yield nodes


def test_comparing_a_range_and_deleting_its_keys(limited):
    limited.fill()
    compare = {"key": b"a/", "range_end": b"a0", "target": "VALUE", "result": "NOT_EQUAL", "value": b"x"}
    with limited.etcd() as etcd, WatchStream(etcd) as plain, WatchStream(etcd) as with_prev:
        put = {"request_put": {"key": b"done", "value": b"1"}}
        assert etcd.call("KV/Txn", compare=[compare] * 128, success=[put]).succeeded
        assert plain.create(b"a/", range_end=b"a0").created
        assert with_prev.create(b"a/", range_end=b"a0", prev_kv=True).created
        with redis.Redis(port=limited.leader().raft_port, socket_timeout=120) as client:
            assert client.delete(*KEYS) == len(KEYS)
        events = plain.events(len(KEYS))
        assert [event.kv.key for event in events] == KEYS
        cancelled = with_prev.receive()
        assert (cancelled.canceled, cancelled.compact_revision) == (True, events[0].kv.mod_revision + 1)
        with pytest.raises(grpc.RpcError, match="compacted"):
            etcd.call("KV/Range", key=KEYS[-1], revision=events[0].kv.mod_revision - 1)
    limited.check(0)


def test_appending_to_the_keys_of_a_lease_and_revoking_it(limited):
    async def append_in_one_transaction(kv):
        async with kv.txn() as transaction:
            for key in KEYS:
                transaction.append(key, b"x")

    async def append_to_all():
        async with fastkv.AsyncClient(limited.endpoints, timeout=120) as kv:
            with pytest.raises(TransactionTooLarge, match="request_memory_bytes"):
                await append_in_one_transaction(kv)
            return await asyncio.gather(*(kv.append(key, b"x") for key in KEYS))

    with limited.etcd() as etcd:
        lease = etcd.call("Lease/LeaseGrant", TTL=3600).ID
        limited.fill(lease)
        assert asyncio.run(append_to_all()) == [len(VALUE) + 1] * len(KEYS)
        etcd.call("Lease/LeaseRevoke", ID=lease)
    limited.check(0)
