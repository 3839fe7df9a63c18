"""A client that knows nothing of clusters uses shards through deploy/envoy/envoy.yaml, as docs/envoy.md describes."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from fastkv.chaos.local.ports import HOST
from tests.api.redis.client import OK, Client
from tests.framework.clients import TIMEOUT_S, redis_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.redis.queues.packages import provide
from tests.shards.deployment import HIGH, LOW, MIDDLE, Deployment
from tests.shards.envoy import CONFIG, PASSWORD, start_envoy, wait_until_routing

pytestmark = pytest.mark.e2e

WITHOUT_TLS = CONFIG.partition("      transport_socket:")[0]
NODE_REDIS = """
const [port, protocol] = process.argv.slice(1).map(Number);
const options = {socket: {host: "127.0.0.1", port, reconnectStrategy: false}, ...(protocol ? {RESP: protocol} : {})};
const client = require("redis").createClient(options).on("error", () => {});
client.connect().then(() => client.set("node", "v")).catch(error => error.message).then(console.log).then(process.exit);
"""


def connect(port: int, **options) -> redis.Redis:
    return redis.Redis(HOST, port, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0), **options)


def run_node_redis(port: int, protocol: int = 0) -> str:
    command = ["node", "-e", NODE_REDIS, str(port), str(protocol)]
    return subprocess.check_output(command, env=os.environ | provide("node"), text=True, timeout=TIMEOUT_S).strip()


def test_an_ordinary_client_works_through_a_split(tmp_path):
    with Deployment(tmp_path, secure=True) as deployment, ThreadPoolExecutor() as pool:
        a, b = deployment.start(a=1, b=1)
        port = start_envoy(deployment)
        admins = [deployment.enter_context(redis_client(node)) for node in (*a, *b)]
        eventually(lambda: any(admin.execute_command("acl", "log") for admin in admins), what="Envoy's login to fail")
        add_user([*a, *b], "app", password=PASSWORD, read=["*"], write=["*"])
        client = deployment.enter_context(connect(wait_until_routing(port), protocol=2))
        tags = (LOW, MIDDLE, HIGH)
        count = 0
        split = pool.submit(deployment.split, a, deployment.add("d"))
        while not split.done():
            count += 1
            assert list(map(client.incr, tags)) == [count] * 3
        deployment.wait_until_serving(a, b, split.result())
        assert [int(client.get(tag)) for tag in tags] == [count] * 3
        assert client.eval("return redis.call('incr', KEYS[1])", 1, MIDDLE) == count + 1
        assert client.pipeline().incr(HIGH).incr(HIGH).execute() == [count + 1, count + 2]
        assert [row["keys"] for row in deployment.status().values()] == [1, 1, 1]
        eventually(lambda: len(client.keys()) == 3)
        with pytest.raises(redis.ResponseError, match="limited to database 0"):
            client.select(1)


@pytest.mark.long
def test_the_rules_survive_a_failover_without_authentication(deployment):
    a, _ = deployment.start(a=3, b=1)
    client = deployment.enter_context(closing(Client(wait_until_routing(start_envoy(deployment, WITHOUT_TLS)))))
    for node in a:      # one of them is the primary
        assert client(f"set {LOW} {node.node_id}") == OK
        node.kill()
        eventually(lambda node=node: client(f"get {LOW}") == node.node_id.encode(), every_s=0.1)
        assert "through a proxy" in str(client(f"blpop {LOW}list 0"))
        node.start()
        a.wait_until_ready()
        eventually(lambda: client(f"del {LOW}") in (0, 1), every_s=0.1)


@pytest.mark.long
@pytest.mark.needs("node")
def test_the_protocols(deployment):
    deployment.start(a=1, b=1)
    port = wait_until_routing(start_envoy(deployment, WITHOUT_TLS))
    assert run_node_redis(port).startswith("NOPROTO")
    assert run_node_redis(port, 2) == "OK"
    with connect(port) as client:       # redis-py falls back to RESP2
        assert client.get("node") == b"v"

    config = WITHOUT_TLS.replace("settings:", "protocol_version: RESP3\n                settings:")
    port = wait_until_routing(start_envoy(deployment, config.replace("tapp", "tdefault")), "hello 3")
    assert run_node_redis(port) == "OK"
    assert run_node_redis(port, 2).startswith("NOPROTO")
    with connect(port) as client, pytest.raises(redis.ResponseError, match="limited to database 0"):
        client.select(1)


@pytest.mark.long
def test_envoy_splits_the_commands_that_are_removed_from_the_list(deployment):
    deployment.start(a=1, b=1)
    port = start_envoy(deployment, WITHOUT_TLS.replace("del, mget, mset, touch, unlink,", ""))
    with connect(wait_until_routing(port), protocol=2) as client:
        assert client.mset({LOW: 1, HIGH: 2})
        assert client.mget(LOW, HIGH) == [b"1", b"2"]
        assert client.touch(LOW, HIGH) == 2
        assert client.delete(LOW, HIGH) == 2
        assert client.unlink(LOW, HIGH) == 0
