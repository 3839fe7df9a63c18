"""Where docs/guarantees.md says that the APIs differ."""

import grpc
import pytest
import redis

from fastkv.errors import NotANumber
from tests.api.etcd.client import etcd_client
from tests.framework.apis import HAS_ETCD
from tests.framework.clients import binary_client, redis_client

pytestmark = pytest.mark.skipif(not HAS_ETCD, reason="the etcd API needs libnghttp2")


def test_a_failed_step_undoes_the_others_except_in_redis(cluster):
    node = cluster.followers()[0]
    with binary_client(node) as kv, redis_client(node) as client, etcd_client(node) as etcd:
        kv.put("text", "abc")
        with pytest.raises(NotANumber), kv.txn() as transaction:  # noqa: PT012
            transaction.put("binary", "1")
            transaction.incr("text")
        steps = [{"put": {"key": "http", "value": "1"}}, {"incr": "text"}]
        assert "NOT_A_NUMBER" in str(node.request("POST", "/txn", {"then": steps}))
        with pytest.raises(grpc.RpcError, match="lease not found"):
            etcd.call("KV/Txn", success=[{"request_put": {"key": b"etcd"}}, {"request_put": {"key": b"a", "lease": 7}}])
        with pytest.raises(redis.ResponseError, match="not an integer"):
            client.pipeline().set("redis", 1).incr("text").execute()
        assert sorted(client.keys()) == [b"redis", b"text"]


def test_a_lock_excludes_only_clients_of_its_api(cluster):
    node = cluster.leader()
    with binary_client(node) as kv, redis_client(node) as client, etcd_client(node) as etcd, kv.lock("job", ttl=60):
        assert etcd.call("Lock/Lock", name=b"job", lease=etcd.call("Lease/LeaseGrant", TTL=60).ID).key
        assert [client.lock("job", blocking=False).acquire() for _ in range(2)] == [True, False]
        assert not kv.lock("job", wait=0).acquire()
