"""Uses what protocol version 12 changes, on a secured cluster whose nodes may run release 0.6."""

import itertools
from contextlib import suppress
from functools import partial

import pytest
import redis

import fastkv
from tests.e2e.background import Background
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import Cluster, Node
from tests.framework.security import add_user


class Workers(Background):
    """One thread for each node, which pushes and pops jobs.

    The end of the block checks that no job was delivered twice, and that only a failed pop has lost one.
    """

    FIRST_WRITES = 3

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(*(partial(self._work, node) for node in cluster))
        self._cluster = cluster
        self._pushed: list[bytes] = []
        self._popped: list[bytes] = []
        self._failed_pops = 0

    def _work(self, node: Node) -> None:
        jobs = (f"{node.node_id} {number}".encode() for number in itertools.count())
        with redis_client(node) as client:
            while not self.ended.wait(0.01):
                with suppress(redis.RedisError):        # the node is restarting
                    client.rpush("jobs", job := next(jobs))
                    self._pushed.append(job)
                    self._pop(client)

    def _pop(self, client: redis.Redis) -> None:
        try:
            job = client.lpop("jobs")
        except redis.RedisError:
            with self.lock:
                self._failed_pops += 1
        else:
            with self.lock:
                self.writes += 1
                self._popped += [job] if job else []

    def __exit__(self, *error) -> None:
        super().__exit__(*error)
        if error[0] is None:
            with redis_client(self._cluster.leader()) as client:
                found = self._popped + client.lrange("jobs", 0, -1)
            assert len(found) == len(set(found)), "a job was repeated"
            assert len(set(self._pushed) - set(found)) <= self._failed_pops


def check_pops(node: Node) -> None:
    with redis_client(node) as client:
        client.pipeline().rpush("list", *"abcd").zadd("zset", {"a": 1, "b": 2}).sadd("set", "a").execute()
        assert client.pipeline(transaction=False).lpop("list").blpop("list").execute() == [b"a", (b"list", b"b")]
        assert client.pipeline().lpop("list").llen("list").execute() == [b"c", 1]
        assert client.eval("return redis.call('lpop', KEYS[1])", 1, "list") == b"d"
        assert [client.zpopmin("zset")[0][0], client.bzpopmin("zset")[1], client.spop("set")] == [b"a", b"b", b"a"]
        assert client.exists("list", "zset", "set") == 0


def check_puts(node: Node, *, is_finalized: bool) -> None:
    with redis_client(node) as client, binary_client(node) as kv:
        for command in ("RPUSH", "typed", "a"), ("JSON.SET", "typed", "$", "{}"):
            client.execute_command(*command)
            if is_finalized:
                with pytest.raises(fastkv.WrongType):
                    kv.put("typed", "v")
            kv.put("typed", "v", replace_type=is_finalized)
            assert client.getdel("typed") == b"v"


def check_idempotency_key(node: Node, name: str) -> None:
    status, reply = node.request("POST", f"/kv/once-{name}?incr=1", None, {"Idempotency-Key": name})
    assert status in (200, 201), reply
    assert (reply["value"], node.get(f"once-{name}")[1]["value"]) == ("1", "1")


def may_publish(node: Node, user: str) -> bool:
    with redis_client(node, user) as client:
        try:
            return client.publish("a/news", "x") == 0
        except redis.exceptions.NoPermissionError:
            return False


class Stages:
    """Each stage of an upgrade adds a role and an idempotency key, and checks those of all stages on every node."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._has_channels: dict[str, bool] = {}

    def check(self, name: str, *, is_finalized: bool = False) -> None:
        add_user(self._cluster, name, read=["a/*"], write=["a/*"])
        self._has_channels[name] = not is_finalized
        for node in self._cluster:
            check_pops(node)
            check_puts(node, is_finalized=is_finalized)
            for each in self._has_channels:
                check_idempotency_key(node, each)
            assert {each: may_publish(node, each) for each in self._has_channels} == self._has_channels
