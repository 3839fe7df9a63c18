"""A client that knows nothing of clusters uses shards through deploy/envoy/envoy.yaml, also during a split."""

from __future__ import annotations

import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from fastkv.chaos.ports import HOST, free_ports
from tests.cli.processes import ROOT
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.redis.queues.packages import provide
from tests.shards.deployment import HIGH, LOW, MIDDLE, Deployment, cluster_port

pytestmark = pytest.mark.e2e


def start_envoy(deployment):
    config, (port,) = (ROOT / "deploy/envoy/envoy.yaml").read_text(), free_ports(1)
    for cluster in deployment.clusters:
        config = config.replace(f"{cluster.name}1, port_value: 7000", f"{HOST}, port_value: {cluster_port(*cluster)}")
    config = config.replace("port_value: 6379}", f"port_value: {port}}}")
    config = config.replace("/etc/envoy", str(Path(deployment.ca).parent))
    Path(deployment.ca).with_name("password").write_text("app-password")
    (program,) = Path(provide("envoy")["PYTHONPATH"]).glob("envoy/*/envoy")
    command = [program, "--config-yaml", config, "--concurrency", "1", "--disable-hot-restart", "--log-level", "warn"]
    deployment.callback(deployment.enter_context(subprocess.Popen(command)).kill)
    return redis.Redis(HOST, port, protocol=2, socket_timeout=60, retry=Retry(NoBackoff(), 0))


def test_an_ordinary_client_works_through_a_split(tmp_path):
    with Deployment(tmp_path, secure=True) as deployment, ThreadPoolExecutor() as pool:
        a, b = deployment.start(a=1, b=1)
        add_user([*a, *b], "app", password="app-password", read=["*"], write=["*"])
        client, tags = deployment.enter_context(start_envoy(deployment)), (LOW, MIDDLE, HIGH)
        eventually(lambda: client.mset(dict.fromkeys(tags, 0)), ignoring=redis.RedisError)
        count, split = 0, pool.submit(deployment.split, a, deployment.add("d"))
        while not split.done():
            assert list(map(client.incr, tags)) == [count := count + 1] * 3
        deployment.wait_until_serving(a, b, split.result())
        assert list(map(int, client.mget(tags))) == [count] * 3
        assert client.eval("return redis.call('incr', KEYS[1])", 1, MIDDLE) == count + 1
        assert client.pipeline().incr(HIGH).incr(HIGH).execute() == [count + 1, count + 2]
        assert [row["keys"] for row in deployment.status().values()] == [1, 1, 1]
        with pytest.raises(redis.ResponseError, match=r"unknown command|unsupported"):     # as the guide says
            client.blpop(LOW, 1)
