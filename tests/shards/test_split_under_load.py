"""Splits of a saturated shard. `Load` fails if a write is lost or repeated, or if a key expires early."""

import os
import subprocess
import sys

import pytest

from fastkv.chaos.local.ports import free_ports
from tests.framework.cluster import eventually
from tests.shards.deployment import Deployment, release, states
from tests.shards.load import Load, start_writers

pytestmark = [pytest.mark.e2e, pytest.mark.alone, pytest.mark.needs("redis-benchmark")]


@pytest.mark.needs("node")
@pytest.mark.parametrize("members", [20_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_no_client_gets_an_error(deployment, members):
    (source,) = deployment.start(a=3)
    writers = start_writers(deployment)
    with Load(deployment, source, members).running() as load:
        deployment.wait_until_serving(source, deployment.split(source, deployment.add("d", 3)))
        for writer in writers:
            writer.wait_for_writes()
    assert load.errors + [error for writer in writers for error in writer.errors] == []
    with deployment.client() as kv:
        assert all(kv.get_many([key for writer in writers for key in writer.acknowledged]))


def replace_leaders(*clusters):
    for cluster in clusters:
        (leader := cluster.leader()).kill()
        cluster.leader()
        leader.start()
        cluster.wait_until_ready()


@pytest.mark.long
def test_each_leader_is_killed_at_each_step(tmp_path):
    with Deployment(tmp_path, settings={"raft": {"election_timeout_ms": 700}}) as deployment:
        (source,), standby = deployment.start(a=3), deployment.add("d", 3)
        with deployment.client() as kv:
            kv.put_many((f"swept:{number}", "") for number in range(400_000))
        with Load(deployment, source, 1_000_000).running() as load:
            deployment.run("shard", "split", "begin", "--yes")
            replace_leaders(source)
            deployment.begin(source, standby)
            replace_leaders(source)
            standby.start()
            replace_leaders(source, standby)
            eventually(lambda: deployment.status(standby)["d"].get("replay", {}).get("lag_ms"), within_s=180)
            load.wait_for_progress()

            standby.password_file.unlink()      # so its next leader cannot fetch the release
            replace_leaders(standby)
            release(source, standby)
            replace_leaders(source, standby)
            eventually(lambda: [row["state"] for row in deployment.status().values()] == ["released", "standby"])
            standby.password_file.touch()
            deployment.finish(standby)

            eventually(lambda: states(source.leader())["a"] != "released")
            for leader in [source.leader(), standby.leader()]:
                leader.kill()
                leader.start()
            deployment.wait_until_serving(source, standby)
        with deployment.client() as kv:
            assert sum(1 for _ in kv.scan(prefix="swept:", keys_only=True)) == 400_000
        assert all(cluster.wait_until_equal()["keys"] < 300_000 for cluster in (source, standby))


@pytest.mark.long
def test_the_command_is_killed_at_each_step(deployment, tmp_path):
    (source,), standby = deployment.start(a=3), deployment.add("d", 3)
    first, _, last = standby
    deployment.callback(deployment.attempt, "cluster", "stop", "--data-dir", first.data_path.parent)
    arguments = ["shard", "split", "run", "--yes", "--config", standby.config, "--directory", tmp_path]
    arguments += ["--endpoints", source.endpoints, "--base-redis-cluster-port", str(free_ports(3)[0])]

    def own_state():
        return states(deployment.seed)["a"]

    def files():
        return [name for name in os.listdir(tmp_path) if name not in ("a", "d")]

    steps = [lambda: own_state() == "splitting", files, first.data_path.exists, last.data_path.exists, last.listens]
    with Load(deployment, source, 1_000_000).running() as load:
        for is_reached in [*steps, lambda: own_state() != "splitting"]:
            with subprocess.Popen([sys.executable, "-m", "fastkv", *arguments]) as command:
                try:
                    eventually(lambda reached=is_reached: reached() or command.poll(), within_s=240, every_s=0.02)
                    assert not command.poll()
                finally:
                    command.kill()
        assert deployment.run(*arguments) == "shard d serves slots 8192-16383\n"
        deployment.wait_until_serving(source, standby)
    assert (load.errors, files()) == ([], [])
