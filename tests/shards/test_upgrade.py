"""Shards of the previous release are upgraded and rolled back, and work with the commands of both releases."""

from itertools import chain

import pytest

from fastkv.version import PROTOCOL_VERSION
from tests.e2e.load import Writers
from tests.e2e.versions import cluster_versions
from tests.fixtures import checkouts, features
from tests.framework.clients import cli_environment
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, Deployment, users

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800), pytest.mark.xdist_group("releases")]


@pytest.fixture
def previous():
    return checkouts.build(checkouts.PREVIOUS)


def run_previous(previous, *arguments):
    checkouts.run_python(previous, "-m", "fastkv", *arguments, "--timeout", "30")


@pytest.mark.sample
@pytest.mark.parametrize("order", ["ba", "ab"])
def test_users_stay_equal_through_an_upgrade(tmp_path, monkeypatch, previous, order):
    with Deployment(tmp_path, secure=True) as deployment:
        clusters = {name: deployment.add(name) for name in "ab"}
        a, b = clusters.values()
        for (node,) in a, b:
            checkouts.start(node, previous)
        for cluster in a, b:
            eventually(lambda cluster=cluster: users(cluster), ignoring=KeyError)
        for name, value in cli_environment(*a).items():
            monkeypatch.setenv(name, value)
        run_previous(previous, "shard", "init", a.endpoints, b.endpoints)
        deployment.wait_until_serving(a, b)
        deployment.run("user", "set", "old")
        assert [deployment.run("incr", key) for key in (LOW, HIGH)] == ["1\n", "1\n"]

        for name in order:
            (node,) = clusters[name]
            assert node.stop() == 0
            clusters[name].start()
            features.wait_for_version(node, PROTOCOL_VERSION)
            deployment.wait_until_serving(a, b)
            deployment.run("user", "set", f"after-{name}", "--endpoints", b.endpoints)
            deployment.run("shard", "init", a.endpoints, b.endpoints)
            run_previous(previous, "shard", "init", a.endpoints, b.endpoints)
        assert users(a) == users(b) == {"admin", "old", "after-a", "after-b"}

        a.close()
        assert "has not reached these shards: a" in deployment.refusal("user", "remove", "old", "--timeout", 30)
        a.start()
        eventually(lambda: users(a) == {"admin", "after-a", "after-b"})
        assert [deployment.run("incr", key) for key in (LOW, HIGH)] == ["2\n", "2\n"]


def test_shards_upgrade_roll_back_and_upgrade_under_load(tmp_path, previous):
    def replace(cluster, node, checkout=None, **environment):
        assert node.stop() == 0
        writers.until(20)
        if checkout:
            checkouts.start(node, checkout)
        else:
            node.start(environment=environment)
        cluster.wait_until_ready()
        writers.until(20)

    def use_each_shard(name):
        """Change the users and a list through whichever releases are running."""
        deployment.run("user", "set", name, "--timeout", 60)
        deployment.wait_until_serving(*shards)
        with deployment.redis() as client:
            for tag in LOW, HIGH:
                client.rpush(f"{tag}list", name)

    with Deployment(tmp_path) as deployment:
        shards = [deployment.add(name, 3) for name in "ab"]
        for node in chain(*shards):
            checkouts.start(node, previous)
        for cluster in shards:
            cluster.wait_until_ready()
        (old_version,) = cluster_versions(shards[0])
        run_previous(previous, "shard", "init", *(cluster.endpoints for cluster in shards))
        deployment.wait_until_serving(*shards)

        with Writers(shards[0].endpoints, count=4) as writers:
            for name, cluster in zip("ab", shards, strict=True):
                pinned, *others = cluster
                replace(cluster, pinned, KV_PROTOCOL_VERSION=str(old_version))
                for node in others:
                    replace(cluster, node)
                assert cluster_versions(cluster) == {old_version}
                use_each_shard(f"upgraded-{name}")
            for name, cluster in zip("ab", shards, strict=True):
                for node in cluster:
                    replace(cluster, node, previous)
                use_each_shard(f"rolled-back-{name}")
            for cluster in shards:
                for node in cluster:
                    replace(cluster, node)
            for node in chain(*shards):
                features.wait_for_version(node, PROTOCOL_VERSION)
            use_each_shard("finalized")

        names = ["upgraded-a", "upgraded-b", "rolled-back-a", "rolled-back-b", "finalized"]
        with deployment.redis() as client:
            for cluster, tag in zip(shards, (LOW, HIGH), strict=True):
                cluster.wait_until_equal()
                assert users(cluster) == set(names)
                assert client.lrange(f"{tag}list", 0, -1) == [name.encode() for name in names]
                assert cluster.leader().request("GET", "/kv?prefix=writer-")[1]["items"]
