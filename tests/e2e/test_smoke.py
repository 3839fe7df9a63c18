"""Three real nodes serve HTTP, the binary protocol and RESP, and lose no write when the leader is killed."""

from contextlib import closing

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import fastkv
from tests.framework.cluster import FAST_ELECTIONS, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.smoke]

TIMEOUT_S = 60


class Http:
    """Like the other two, returns None if the request failed because an election was in progress."""

    def __init__(self, node):
        self._node = node

    def put(self, key, value):
        status, body = self._node.put(key, value)
        assert status in (200, 201, 503, 504), body
        return status in (200, 201) or None

    def get(self, key):
        status, body = self._node.get(key)
        assert status in (200, 503, 504), body
        return body["value"] if status == 200 else None

    def close(self):
        """Each request has its own connection."""


class Binary:
    """The client retries through elections by itself."""

    def __init__(self, node):
        self._client = fastkv.connect(node.endpoint, timeout=TIMEOUT_S)
        self.close = self._client.close

    def put(self, key, value):
        return self._client.put(key, value)

    def get(self, key):
        return self._client.get(key).value.decode()


class Resp:
    def __init__(self, node):
        self._client = redis.Redis("127.0.0.1", node.raft_port, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0))
        self.close = self._client.close

    def _execute(self, *command):
        try:
            reply = self._client.execute_command(*command)
        except (redis.ResponseError, redis.ConnectionError) as error:
            print(f"retrying {command}: {error!r}")
            return None
        assert reply is not None, f"{command}: the key is missing"
        return reply

    def put(self, key, value):
        return self._execute("SET", key, value)

    def get(self, key):
        value = self._execute("GET", key)
        return value and value.decode()


def write_on_each(nodes, api, phase):
    """Write ten keys through each node, and return what was acknowledged."""
    written = {}
    for node in nodes:
        with closing(api(node)) as client:
            for number in range(10):
                key, value = f"{phase}:{node.node_id}:{number}", f"value {number} of {node.node_id}"
                eventually(lambda k=key, v=value: client.put(k, v), within_s=TIMEOUT_S, what=f"put {key}")
                written[key] = value
    return written


def assert_readable_on_each(nodes, api, written):
    for node in nodes:
        with closing(api(node)) as client:
            read = {key: eventually(lambda k=key: client.get(k), within_s=TIMEOUT_S, what=key) for key in written}
        assert read == written, node.node_id


@pytest.mark.parametrize("api", [Http, Binary, Resp])
def test_acknowledged_writes_survive_a_killed_leader(tmp_path, api):
    with running_cluster(tmp_path, extra=FAST_ELECTIONS) as cluster:
        written = write_on_each(cluster, api, "before")
        assert_readable_on_each(cluster, api, written)

        leader = cluster.leader()
        leader.kill()
        survivors = [node for node in cluster if node is not leader]
        written |= write_on_each(survivors, api, "after")
        assert_readable_on_each(survivors, api, written)

        leader.start()
        cluster.leader()
        assert_readable_on_each(cluster, api, written)
