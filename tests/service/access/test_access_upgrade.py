"""Keys imply channels only in the roles from before protocol version 12, into which the channels are then written."""

import pytest
import redis

from fastkv.kv.auth import AuthDocument, apply_change
from fastkv.kv.auth_history import Stamp, begin_history, merge, record_change
from tests.cli.in_process import run
from tests.e2e.backup_helpers import restore
from tests.fixtures import checkouts
from tests.framework.clients import cli_environment, redis_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user, change, running_secure_cluster, secure_cluster
from tests.shards.deployment import Deployment

OLD = {"cluster": {"protocol_version": 11}}
MANY = [f"key-{number}" for number in range(100)]
"""Too many to travel with a request, so the leader looks them up."""
ROLES = {"all": ["*"], "first": [{"keys": "*", "db": 0}], "prefix": ["a/*"], "large": ["a/*", *MANY]}
SCRIPT = "return redis.call('publish', ARGV[1], 'x')"


def add_users(cluster, suffix=""):
    for name, keys in ROLES.items():
        add_user(cluster, name + suffix, read=keys, write=keys)


def allowed(node, user, channel="a/news"):
    """Return whether a user may publish, publish in a script, and subscribe."""

    def succeeds(*words):
        try:
            with redis_client(node, user, protocol=2) as client:
                client.execute_command(*words)
        except redis.ResponseError as error:
            if "permission" not in str(error):
                raise
            return False
        return True

    return {succeeds("PUBLISH", channel, "x"), succeeds("EVAL", SCRIPT, 0, channel), succeeds("SUBSCRIBE", channel)}


def roles(node):
    return node.request("GET", "/cluster/access")[1].get("roles", {})


def check_upgraded(cluster):
    for node in cluster:
        eventually(lambda node=node: {"channels": "a/*"} in roles(node).get("prefix", {}).get("read", ()))
    add_users(cluster, "-new")
    for node in cluster:
        assert roles(node)["all"]["write"] == ["*", {"channels": "*"}]
        assert allowed(node, "prefix", "other") == {False}
        for name in ROLES:
            assert (allowed(node, name), allowed(node, f"{name}-new")) == ({True}, {False}), name


@pytest.mark.integration
def test_a_new_role_has_only_the_channels_that_it_names(tmp_path):
    with running_secure_cluster(tmp_path, 1, tls=False, in_process=True) as cluster:
        (node,) = cluster
        add_users(cluster)
        assert [allowed(node, name) for name in ROLES] == [{False}] * len(ROLES)
        channels = [{"channels": "a/*"}]
        add_user(cluster, "named", read=channels, write=channels)
        assert allowed(node, "named") == allowed(node, None) == {True}


@pytest.mark.integration
def test_old_roles_keep_their_channels_through_an_upgrade_and_in_a_backup(tmp_path):
    with running_secure_cluster(tmp_path, 2, settings=OLD, in_process=True) as cluster:
        add_users(cluster)
        assert run("snapshot", "save", str(tmp_path / "backup"), env=cli_environment(cluster.leader())).exit_code == 0
        cluster.configure(cluster={"protocol_version": 12})
        for node in cluster:
            assert [allowed(each, name) for each in cluster for name in ROLES] == [{True}] * 2 * len(ROLES)
            assert roles(node)["prefix"]["read"] == ["a/*"]
            node.stop()
            node.start()
            cluster.wait_until_ready()
        check_upgraded(cluster)
        cluster.wait_until_equal()
    (tmp_path / "new").mkdir()
    with secure_cluster(tmp_path / "new", 1, tls=False, in_process=True) as restored:
        assert restore(tmp_path / "backup", restored, "node-1")[0] == 0
        restored.start()
        check_upgraded(restored)


@pytest.mark.e2e
@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.xdist_group("releases")
def test_roles_have_their_channels_whichever_release_leads(tmp_path):
    previous = checkouts.build(checkouts.PREVIOUS)
    with secure_cluster(tmp_path, 2) as cluster:
        old, new = cluster
        checkouts.start(old, previous)
        new.start()
        eventually(lambda: all("admin" in roles(node) for node in cluster), ignoring=OSError, what="the first user")
        add_users(cluster)
        for leader in cluster:
            cluster.transfer_leadership(leader)
            assert [allowed(node, name) for node in cluster for name in ROLES] == [{True}] * 2 * len(ROLES)
            assert [allowed(node, "prefix", "other") for node in cluster] == [{False}] * 2
        cluster.wait_until_equal()
        old.stop()
        old.start()
        cluster.wait_until_ready()
        check_upgraded(cluster)


@pytest.mark.e2e
def test_shards_convert_their_roles_once_all_of_them_are_upgraded(tmp_path):
    with Deployment(tmp_path, secure=True, settings=OLD) as deployment:
        a, b = deployment.start(a=1, b=1)
        add_user(a, "old", read=["a/*"], write=["a/*"])
        for cluster in a, b:
            cluster.close()
            cluster.configure(cluster={"protocol_version": 12})
            cluster.start()
            deployment.wait_until_serving(a, b)
            if cluster is a:
                change(a, set="role", name="meanwhile", read=["a/*"])
                assert roles(b.leader())["meanwhile"] == roles(a.leader())["meanwhile"]
                assert roles(a.leader())["old"]["read"] == ["a/*"]
        for cluster in a, b:
            eventually(lambda cluster=cluster: roles(cluster.leader())["old"]["read"] == ["a/*", {"channels": "a/*"}])
        add_user(b, "new", read=["a/*"], write=["a/*"])
        deployment.wait_until_serving(a, b)
        for cluster in a, b:
            assert (allowed(cluster.leader(), "old"), allowed(cluster.leader(), "new")) == ({True}, {False})


def changed(document, stamp, *, upgrades=False, **request):
    before = AuthDocument.decode(document)
    after = apply_change(before.with_explicit_channels() if upgrades else before, request or {"changes": []})
    return record_change(document, after.encode(), "shop", stamp)


@pytest.mark.parametrize("is_older_than_history", [True, False])
def test_a_shard_from_an_old_backup_returns_no_channel_and_keeps_those_of_its_own_roles(is_older_than_history):
    role = {"set": "role", "name": "narrowed", "read": ["a/*"]}
    if is_older_than_history:
        backup = begin_history(apply_change(AuthDocument(), role).encode(), "shop")
    else:
        backup = changed(AuthDocument().encode(), Stamp(1, "a"), **role)
    running = changed(changed(backup, Stamp(2, "a"), upgrades=True), Stamp(3, "a"), **role)
    running = changed(running, Stamp(4, "a"), set="role", name="new", read=["*"])
    restored = changed(backup, Stamp(5, "b"), set="role", name="own", read=["b"])
    for theirs in restored, changed(restored, Stamp(6, "b"), upgrades=True):
        merged = merge(running, theirs, "shop", prefer_theirs=False)
        assert merged == merge(theirs, running, "shop", prefer_theirs=False)
        document = AuthDocument.decode(merged)
        reads = {name: each["read"] for name, each in document.describe()["roles"].items() if name != "admin"}
        assert reads == {"narrowed": ["a/*"], "new": ["*"], "own": ["b", {"channels": "b"}]}
        assert document.has_explicit_channels


@pytest.mark.parametrize("keys", [("a", "c"), ("\xfe", "\xff"), ("a*", "a*\0"), ("\xff", "")], ids=repr)
def test_the_channels_that_any_range_has_implied_survive_an_edit_of_the_role(keys):
    role = {"set": "role", "name": "etcd", "read": [dict(zip(("start", "end"), keys, strict=True))]}
    upgraded = apply_change(AuthDocument(), role).with_explicit_channels()
    channels = upgraded.describe()["roles"]["etcd"]["read"][1]
    assert apply_change(upgraded, role | {"read": [*role["read"], channels]}) == upgraded
