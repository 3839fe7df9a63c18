"""Shards of the previous release are upgraded and rolled back, and work with the commands of both releases."""

from contextlib import closing
from itertools import chain

import pytest
import redis

from fastkv.version import PROTOCOL_VERSION
from tests.api.redis.client import OK, Client
from tests.e2e.load import Writers
from tests.e2e.versions import cluster_versions
from tests.fixtures import checkouts, features
from tests.framework.clients import cli_environment, messages, redis_client, subscribed
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, Deployment, cluster_port, users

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
                listed = pinned.request("GET", "/kv?prefix=%7B&keys_only")[1]["items"]
                assert {item["key"] for item in listed} == {f"{LOW}list", f"{HIGH}list"}
                save = f"snapshot save {tmp_path / name}.fkvbackup"
                for line in "scan --limit 1", "inspect data --prefix {", "quota set 0", save:
                    run_previous(previous, *line.split(), "--endpoints", cluster.endpoints)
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
                assert cluster.leader().request("GET", f"/tree?prefix=writer-&shard={cluster.name}")[1]["entries"]


def test_redis_commands_without_keys_during_an_upgrade(deployment, previous, tmp_path):
    clusters = (a,), (b,) = [deployment.add(name) for name in "ab"]
    for cluster in clusters:
        checkouts.start(*cluster, previous)
        cluster.wait_until_ready()
    old = {"KV_PROTOCOL_VERSION": str(checkouts.PREVIOUS_VERSION)}
    run_previous(previous, "shard", "init", a.endpoint, b.endpoint)

    def upgrade(node):
        assert node.stop() == 0
        node.start(environment=old)
        deployment.wait_until_serving(*clusters)

    upgrade(a)
    with deployment.client() as kv:
        kv.put_many({LOW: "1", HIGH: "1"})
    with redis_client(a) as client, subscribed(redis_client(b), "news") as subscriber:
        for command in "DBSIZE", "KEYS *", "FLUSHALL", "FUNCTION FLUSH", "PUBSUB CHANNELS":
            with pytest.raises(redis.ResponseError, match=r"^NOTDONE shard b: its node runs release 0\.6"):
                client.execute_command(*command.split())
        assert set(client.scan_iter()) == {LOW.encode(), HIGH.encode()}
        assert client.publish("news", "delivered, but not counted") == 0
        assert messages(subscriber, 1) == [b"delivered, but not counted"]
    upgrade(b)
    with redis_client(a) as client, subscribed(redis_client(b), "news"):
        assert client.dbsize() == 2
        eventually(lambda: client.publish("news", "counted") == 1)
        with pytest.raises(redis.ResponseError, match=r"^NOTDONE .* finish the upgrade"):
            client.spublish(HIGH, "text")

        client.function_load("#!lua name=lib\nredis.register_function('one', function() return 1 end)")
        deployment.run("export", "--format", "rdb", tmp_path / "dump.rdb", "--endpoints", a.endpoint)
        assert client.flushall()
        assert client.function_flush()
        for name in "ab":       # the previous release's import visits each shard on its ordinary port
            run_previous(previous, "import", str(tmp_path / f"dump-{name}.rdb"), "--endpoints", a.endpoint)
        assert (client.dbsize(), len(client.function_list())) == (2, 1)


def test_the_clients_of_a_proxy_move_to_the_ordinary_port(tmp_path, previous):
    """Follow "Replace Envoy" in docs/upgrades.md. The client's node is not restarted after the move."""

    def connect(port):
        return deployment.enter_context(closing(Client(port)))

    def use_proxy():
        for cluster, tag in zip(shards, (LOW, HIGH), strict=True):
            proxy = connect(cluster_port(cluster.leader()))
            assert proxy.replies(login, "select 1", f"rpush {tag}jobs job")[:2] == [OK, "ERR"]

    def use_ordinary_port(number):
        transaction = f"watch {HIGH}n", "multi", f"incr {HIGH}n", "exec"
        assert client.replies(f"incr {LOW}n", *transaction) == [number, OK, OK, b"QUEUED", [number]]
        assert client(f"blpop {HIGH}jobs 0") == [f"{HIGH}jobs".encode(), b"job"]
        assert client.replies(f"mget {LOW}n {HIGH}n", "dbsize") == [[b"%d" % number] * 2, 4]

    def restart(cluster, node, **environment):
        assert node.stop() == 0
        node.start(environment=environment)
        cluster.wait_until_ready()

    login = "auth", "proxy\tdefault", "any"
    with Deployment(tmp_path) as deployment:
        shards = [deployment.add(name, 3) for name in "ab"]
        for node in chain(*shards):
            checkouts.start(node, previous)
        for cluster in shards:
            cluster.wait_until_ready()
        run_previous(previous, "shard", "init", *(cluster.endpoints for cluster in shards))
        deployment.wait_until_serving(*shards)
        for cluster in shards:
            pinned, *others = cluster
            restart(cluster, pinned, KV_PROTOCOL_VERSION=str(checkouts.PREVIOUS_VERSION))
            use_proxy()
            for node in others:
                restart(cluster, node)
            use_proxy()
        deployment.wait_until_serving(*shards)

        *_, survivor = shards[0]
        client, forgotten = connect(survivor.raft_port), connect(cluster_port(survivor))
        assert forgotten(*login) == OK
        for number, cluster in enumerate(shards, start=1):
            assert cluster_versions(cluster) == {checkouts.PREVIOUS_VERSION}
            use_ordinary_port(number)
            use_proxy()
            restart(cluster, next(iter(cluster)))
            for node in cluster:
                features.wait_for_version(node, PROTOCOL_VERSION)
        use_ordinary_port(3)
        assert forgotten.ended()
        assert "ordinary Redis port" in str(connect(cluster_port(survivor))(*login))
