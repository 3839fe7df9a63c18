"""The newest users win, whichever shard is down or restored."""

import json

import pytest
import redis

import fastkv
from tests.framework.clients import PASSWORD, Login, binary_client, redis_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user, change
from tests.shards.deployment import Deployment, users

pytestmark = pytest.mark.e2e


@pytest.fixture
def deployment(tmp_path):
    with Deployment(tmp_path, secure=True) as made:
        yield made


def can_log_in(cluster, name, password=PASSWORD):
    try:
        with binary_client(cluster.leader(), Login(name, password)) as kv:
            return bool(kv.status())
    except fastkv.Unauthenticated:
        return False


def test_access_is_revoked_while_the_first_shard_is_down_and_after_its_restore(deployment):
    a, b = deployment.start(a=1, b=1)
    for name in "removed", "revoked":
        add_user(b, name, "admin", password=PASSWORD)
    assert users(a) == {"admin", "removed", "revoked"}
    backup = deployment.save(a)
    deployment.run("user", "remove", "removed")
    deployment.run("user", "set", "new", "--role", "admin")
    assert users(b) == {"admin", "new", "revoked"}

    a.close()
    result = deployment.attempt("user", "remove", "revoked", "--json", "--timeout", 30)
    assert (result.exit_code, json.loads(result.stdout)["unreached"]) == (1, ["a"])
    assert not can_log_in(b, "revoked")

    (a2 := deployment.restore(backup, deployment.add("a2"))).start()
    deployment.run("user", "set", "operator", "--endpoints", a2.endpoints)
    deployment.run("shard", "init", a2.endpoints, b.endpoints)
    assert users(a2) == users(b) == {"admin", "new", "operator"}
    assert not can_log_in(a2, "removed")


@pytest.mark.long
def test_shards_that_were_changed_apart_merge_their_changes(deployment):
    a, b = deployment.start(a=3, b=1)
    add_user(a, "bob", "admin", password=PASSWORD)
    b.close()
    for name in "bob", "carol":
        refusal = deployment.refusal("user", "set", name, "--role", "admin", "--timeout", 30)
        assert "the change is done, but has not reached these shards: b" in refusal
    a.close()
    b.start()
    deployment.refusal("user", "remove", "bob", "--timeout", 30)
    a.start()
    eventually(lambda: users(a) == users(b) == {"admin", "carol"})
    follower = a.followers()[0]
    body, headers = json.dumps({"remove": "user", "name": "carol"}).encode(), {"Content-Type": "application/json"}
    eventually(lambda: not follower.metric("shards_unreachable"))
    assert follower.request("POST", "/cluster/access", body, headers) == (200, {"unreached": []})
    assert users(b) == {"admin"}


@pytest.mark.long
def test_a_removed_password_does_not_return_from_a_shard_that_has_missed_the_removal(deployment):
    a, b = deployment.start(a=1, b=1)
    add_user(a, "web", password="old")
    change(a, add="password", name="web", password="spare")     # the first second password needs all shards
    b.close()
    change(a, add="password", name="web", password="new")
    change(a, remove="password", name="web", password="old")
    a.close()
    b.start()
    for password in "new", "third":
        change(b, add="password", name="web", password=password)
    a.start()
    eventually(lambda: can_log_in(a, "web", "third") and not can_log_in(b, "web", "old"), what="the merge")
    assert (can_log_in(a, "web", "old"), can_log_in(a, "web", "new")) == (False, True)
    eventually(lambda: not a.leader().metric("shards_unreachable"))
    change(a, remove="password", name="web", password="new")        # each shard has made a hash of it
    for cluster in a, b:
        assert [can_log_in(cluster, "web", password) for password in ("old", "new", "third")] == [False, False, True]


@pytest.mark.long
def test_a_shard_that_is_restored_from_the_first_one_s_backup_brings_no_old_users(tmp_path):
    with Deployment(tmp_path, secure=True) as deployment:
        (a,) = deployment.start(a=1)
        add_user(a, "removed", "admin", password=PASSWORD)
        before, d = deployment.save(a), deployment.split(a, deployment.add("d"))
        after = deployment.save(a)
        deployment.run("user", "remove", "removed")
        deployment.run("user", "set", "new")

        d.close()
        (d2 := deployment.restore(before, deployment.add("d2"))).start()
        deployment.run("shard", "init", d2.endpoints, a.endpoints, "--destroyed", "d")
        assert users(a) == users(d2) == {"admin", "new"}

        a.close()
        (a2 := deployment.restore(after, deployment.add("a2"))).start()
        deployment.run("shard", "init", a2.endpoints, d2.endpoints)
        deployment.run("user", "set", "newest", "--endpoints", d2.endpoints)
        assert users(a2) == users(d2) == {"admin", "new", "newest"}


@pytest.mark.long
def test_a_restored_and_an_empty_cluster_join_together(tmp_path):
    with Deployment(tmp_path, secure=True, settings={"shards": {"user": "shards"}}) as deployment:
        a, b, c, e = map(deployment.add, "abce")
        for cluster in a, b, c, e:
            cluster.start()
        for name in "shards", "bob":
            add_user(a, name, password=PASSWORD, rights=["backup"])
        deployment.run("shard", "init", a.endpoints, b.endpoints, c.endpoints)
        a2 = deployment.restore(deployment.save(a), deployment.add("a2"))
        a.close()
        c.close()
        a2.start()
        assert "these shards: b, c" in deployment.refusal("user", "remove", "bob", "--endpoints", a2.endpoints)
        deployment.run("shard", "init", a2.endpoints, b.endpoints, e.endpoints, "--destroyed", "c")
        assert users(a2) == users(b) == users(e) == {"admin", "shards"}


@pytest.mark.long
def test_a_rotation_reaches_all_shards_and_their_backups(deployment):
    a, b = deployment.start(a=1, b=1)
    with redis_client(b.leader()) as client:
        client.execute_command("ACL", "SETUSER", "web", "on", ">old", "~k:*", "+@all")
        client.execute_command("ACL", "SETUSER", "web", f">{PASSWORD}")
    backup = deployment.save(a)
    with binary_client(a.leader(), Login("web", "old")) as kv:
        assert kv.status()
        change(b, remove="password", name="web", password="old")
        with pytest.raises((fastkv.PermissionDenied, fastkv.Unauthenticated)):
            kv.delete_prefix("k:")
    for cluster in a, b:
        assert (can_log_in(cluster, "web", "old"), can_log_in(cluster, "web")) == (False, True)

    a.close()
    with redis_client(b.leader()) as client, pytest.raises(redis.ResponseError, match="not reached these shards: a"):
        client.execute_command("ACL", "SETUSER", "web", ">third")
    (a2 := deployment.restore(backup, deployment.add("a2"))).start()
    assert (can_log_in(a2, "web", "old"), can_log_in(a2, "web")) == (True, True)
    deployment.run("shard", "init", a2.endpoints, b.endpoints)
    assert [can_log_in(a2, "web", password) for password in ("old", PASSWORD, "third")] == [False, True, True]


def test_command_rules_hold_on_every_shard(deployment):
    a, b = deployment.start(a=1, b=1)
    add_user(a, "app", password=PASSWORD, read=["*"], write=["*"], commands="-@dangerous -incr")
    keys = ["a", "b", "c", "d"]     # both shards have some
    with redis_client(b.leader(), Login("app", PASSWORD)) as client:
        for key in keys:
            client.set(key, 1)
            with pytest.raises(redis.exceptions.NoPermissionError, match="'incr' command"):
                client.eval("return redis.call('incr', KEYS[1])", 1, key)
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.flushall()
        with binary_client(b.leader(), "app") as kv, pytest.raises(fastkv.PermissionDenied, match="FLUSHDB"):
            kv.delete_all()
        assert client.mget(keys) == [b"1"] * len(keys)
