"""Shards of the previous release are upgraded one after the other, and work with the commands of both releases."""

from __future__ import annotations

import pytest

from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.shards import RETRY
from tests.fixtures import checkouts, features
from tests.framework.clients import cli_environment
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, Deployment, users

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800), pytest.mark.xdist_group("releases")]


@pytest.mark.parametrize("order", [pytest.param("ba", marks=pytest.mark.sample), "ab"])
def test_users_stay_equal_through_an_upgrade(tmp_path, monkeypatch, order):
    previous = checkouts.build(checkouts.PREVIOUS)

    def run_previous(*arguments):
        """Repeat the command if it asks for that: release 0.5.0 does not retry when a shard updates its own record."""
        for _ in range(10):
            done = checkouts.try_python(previous, "-m", "fastkv", *arguments, "--timeout", "30")
            if RETRY not in done.stderr:
                break
        assert done.returncode == 0, done.stderr

    with Deployment(tmp_path, secure=True) as deployment:
        clusters = {name: deployment.add(name) for name in "ab"}
        a, b = clusters.values()
        for (node,) in a, b:
            checkouts.start(node, previous)
        for cluster in a, b:
            eventually(lambda cluster=cluster: users(cluster), ignoring=KeyError)
        for name, value in cli_environment(*a).items():
            monkeypatch.setenv(name, value)
        run_previous("shard", "init", a.endpoints, b.endpoints)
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
            run_previous("shard", "init", a.endpoints, b.endpoints)
        assert users(a) == users(b) == {"admin", "old", "after-a", "after-b"}

        a.close()
        assert "has not reached these shards: a" in deployment.refusal("user", "remove", "old", "--timeout", 30)
        a.start()
        eventually(lambda: users(a) == {"admin", "after-a", "after-b"})
        assert [deployment.run("incr", key) for key in (LOW, HIGH)] == ["2\n", "2\n"]
