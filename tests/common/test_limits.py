"""The limits on sizes and rates apply to every API, and to no other client or node."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

import fastkv
from fastkv.chaos.local.polling import eventually
from fastkv.codec import MAX_KEY_BYTES, Opcode, Status
from fastkv.config import Limits
from fastkv.config.memory_budget import usable_bytes
from fastkv.errors import NotDone, RequestError
from fastkv.offline.check import check
from fastkv.wire import http
from fastkv.wire.watches import WatchRequest, encode_cancel, encode_watch
from tests.e2e.load import Writers
from tests.framework.apis import Binary, every_api
from tests.framework.clients import binary_client, raw_client, redis_client
from tests.framework.cluster import Cluster, running_cluster
from tests.framework.security import add_user

MIB = 1 << 20


def test_the_longest_key(cluster, api):
    key = "é" * (MAX_KEY_BYTES // 2)
    with api(cluster.followers()[0]) as client, client.watch("é") as changes:
        client.put(key, b"v", ttl_s=600)
        with pytest.raises(RequestError, match=r"65,?000"):
            client.put(key + "k", b"v")
        assert (client.get(key), client.transact({key: None}), client.keys("é")) == (b"v", ["v"], [key])
        assert client.delete(key)
        assert [next(changes), next(changes)] == [(key, True), (key, False)]


@pytest.mark.e2e
@pytest.mark.parametrize("nbytes", [4 * MIB, pytest.param(Limits().value_bytes, marks=pytest.mark.long)])
def test_the_largest_value_passes_through_a_follower_and_a_restart(tmp_path, nbytes):
    value = os.urandom(nbytes)
    lower = {"limits": {"value_bytes": nbytes, "client_frame_bytes": 2 * nbytes, "peer_frame_bytes": 8 * nbytes}}
    with running_cluster(tmp_path, etcd=True, settings=lower if nbytes < Limits().value_bytes else {}) as cluster:
        node = cluster.followers()[0]
        with every_api(node) as clients, binary_client(node) as kv, redis_client(node) as redis:
            with kv.watch(prefix="large/", prev=True) as watch:
                for client in clients:
                    client.put(f"large/{client}", value)
                    assert next(watch).item.value == value
                    with pytest.raises(RequestError, match=r"too large|limit"):
                        client.put("large/refused", value + b"!")
            keys = [f"large/{client}" for client in clients[:3]]
            with kv.txn() as transaction:
                transaction.require(keys[0], value=value)
                transaction.put("other", "")
                reads = [transaction.get(key) for key in keys]
            assert {read.result.value for read in reads} == {kv.get_and_set(keys[0], value).value} == {value}
            pipeline = redis.pipeline(transaction=False).get(keys[0]).get(keys[1]).get(keys[2])
            assert set(pipeline.execute()) == set(redis.mget(keys)) == {value}
            assert redis.eval("return #redis.call('get', KEYS[1])", 1, keys[0]) == nbytes
            with pytest.raises(fastkv.ValueTooLarge):
                kv.append(keys[0], b"!")
            with pytest.raises(fastkv.TransactionTooLarge):
                clients[0].transact({"large/refused": "v"} | dict.fromkeys(clients[0].keys("large/")))
        node.kill()
        node.start()
        cluster.wait_until_ready()
        with every_api(node) as clients:
            assert [client.get(f"large/{client}") == value for client in clients] == [True] * len(clients)
            assert clients[0].get("large/refused") is None


@pytest.mark.e2e
@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_value_may_be_as_large_as_in_redis(tmp_path):
    if usable_bytes() < 12 << 30:
        pytest.skip("needs 12 GiB of memory")
    value = os.urandom(MIB) * 512
    limits = {
        "value_bytes": "512MiB", "client_frame_bytes": "513MiB", "http_body_bytes": "512MiB",
        "peer_frame_bytes": "1GiB", "request_memory_bytes": "4GiB", "request_timeout_ms": "600s",
    }  # fmt: skip
    with Cluster(tmp_path, 2, settings={"limits": limits, "raft": {"max_uncommitted_bytes": "1GiB"}}) as cluster:
        cluster.start()
        (follower,) = cluster.followers()
        with redis_client(follower, socket_timeout=600) as redis:
            assert redis.set("large", value)
        assert follower.stop() == 0
        assert not check(follower.data_path).corruptions
        follower.start()
        cluster.wait_until_ready()
        with binary_client(follower, timeout=600) as kv:
            is_equal = kv.get("large").value == value
        assert is_equal


@pytest.mark.long
def test_many_large_values_are_written_and_read_at_once(cluster):
    node, value = cluster.followers()[0], os.urandom(4 * MIB)
    keys = [b"large/%02d" % number for number in range(14)]
    with binary_client(node) as kv, kv.watch(prefix="large/") as watch, redis_client(node) as redis:
        kv.put_many(dict.fromkeys(keys, value))
        assert sorted(next(watch).key for _ in keys) == keys
        assert {item.value for item in kv.get_many(keys)} == set(redis.mget(keys)) == {value}


@pytest.mark.e2e
def test_concurrent_writes_are_not_refused_for_overfilling_a_batch(tmp_path):
    """A batch holds 64 KiB here. Six clients of each API write half as much each, to a leader and to a follower."""
    value = os.urandom(32 << 10)
    with running_cluster(tmp_path, etcd=True, settings={"raft": {"max_append_bytes": "4KiB"}}) as cluster:
        for node in (cluster.leader(), cluster.followers()[0]):
            with every_api(*[node] * 6) as clients, ThreadPoolExecutor(len(clients)) as pool:
                keys = [f"{node.node_id}/{number}" for number in range(len(clients))]
                for _ in range(10):
                    list(pool.map(lambda client, key: client.put(key, value), clients, keys))
                assert {clients[0].get(key) for key in keys} == {value}


@pytest.mark.integration
def test_a_leader_with_a_lower_limit_accepts_and_serves_the_values_of_others(tmp_path):
    value = os.urandom(4 * MIB)
    with Cluster(tmp_path, 2, etcd=True, in_process=True) as cluster:
        strict, other = cluster
        strict.configure(limits={"value_bytes": "1KiB", "client_frame_bytes": "65KiB"})
        cluster.start()
        cluster.transfer_leadership(strict)
        with Writers(other.endpoint, 2, exactly_once=False, follow_leader=False), binary_client(other) as kv:
            kv.put("large", value)
        with every_api(strict) as clients, binary_client(strict) as kv:
            for client in clients:
                assert client.get("large") == value
                with pytest.raises(RequestError, match=r"too large|limit"):
                    client.put("large", bytes(1025))
            assert [item.value for item in kv.scan("large")] == [value]
            assert kv.delete_prefix("large") == 1


@pytest.mark.integration
def test_a_new_rate_limit_refuses_a_users_open_connection_and_no_other_user(secure, api):
    def set_limit(per_s):
        request = {"limits.user_requests_per_s": per_s}
        eventually(lambda: other.request("POST", "/cluster/settings", request)[0] == 200, what="the setting")

    def is_refused():
        try:
            client.get("a/k")
        except NotDone:
            return True
        return False

    node, other = secure.followers()
    add_user(secure, name := f"greedy-{api.__name__}", "a")
    with api(node, name) as client, api(node, "b") as bystander:
        client.get("a/k"), bystander.get("b/k")
        before = node.metric(limited := 'requests_limited_total{by="user"}')
        set_limit(5)
        try:
            assert any(is_refused() for _ in range(8 if api is Binary else 1000)) == (api is not Binary), "it retries"
            bystander.get("b/k")
        finally:
            set_limit(0)
        assert not any(is_refused() for _ in range(20))
        assert node.metric(limited) > before or api is Binary


@pytest.mark.integration
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_client_over_its_limit_can_cancel_a_watch(tmp_path, is_forwarded):
    start, cancel = encode_watch(WatchRequest(b"k")), encode_cancel
    if is_forwarded:
        start, cancel = http.HttpRequest(b"GET", b"/watch", b"", {}, b"").encode(as_watch=True), http.encode_cancel
    settings = {"limits": {"address_requests_per_s": 1}}
    with Cluster(tmp_path, 1, settings=settings, in_process=True) as cluster:
        (node,) = cluster
        node.start()
        eventually(lambda: node.health()["leader"])
        with raw_client(node) as raw:
            started = eventually(lambda: (answer := raw.ask(Opcode.WATCH, start)).code == Status.OK and answer)
            eventually(lambda: raw.ask(Opcode.PING).code == Status.OVERLOADED)
            request_id = raw.send(Opcode.WATCH, cancel(started.request_id))
            assert next(each for each in iter(raw.read, None) if each.request_id == request_id).code == Status.OK


@pytest.mark.integration
def test_an_address_over_its_limit_is_refused_but_no_other_address_probe_or_peer(tmp_path):
    def first_lines(source, port, request, count=1):
        with socket.create_connection(("127.0.0.1", port), 60, (source, 0)) as raw, raw.makefile("rb") as replies:
            raw.sendall(request * count)
            return [replies.readline().split() for _ in range(count)]

    def status(source, path=b"/kv/a"):
        return int(first_lines(source, node.http_port, b"GET %b HTTP/1.0\r\n\r\n" % path)[0][1])

    limits = {"address_requests_per_s": 1, "address_requests_in_flight": 1}
    with Cluster(tmp_path, 2, settings={"limits": limits}, in_process=True) as cluster:
        for node in cluster:
            node.start()
        eventually(lambda: node.health()["leader"], what="an election, which needs more messages than the limit")
        eventually(lambda: status("127.0.0.2") == 429, what="a refusal")
        assert (status("127.0.0.2", b"/livez"), status("127.0.0.3")) == (200, 404)
        assert first_lines("127.0.0.4", node.raft_port, b"SET a 1\r\n") == [[b"+OK"]]
        eventually(lambda: status("127.0.0.2") == 200, every_s=0.1, what="the address to be served again")
