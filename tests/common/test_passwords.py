"""A password is rotated without an error, on every API and node."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event

import pytest

from fastkv.api.etcd import errors
from fastkv.chaos.local.polling import eventually
from fastkv.errors import ChangeRefused, PermissionDenied, Unauthenticated
from tests.api.etcd.client import error_of, etcd_client, log_in
from tests.cli.in_process import run
from tests.framework.apis import Binary, Http, Redis, every_api
from tests.framework.clients import Login, cli_environment
from tests.framework.security import add_user, change, running_secure_cluster

pytestmark = pytest.mark.integration


def command_line(node, action, name, password):
    result = run("user", f"{action}-password", name, stdin=password.encode(), env=cli_environment(node))
    assert result.exit_code == 0, result.output


def http(node, action, name, password):
    with Http(node) as client:
        client.send("POST /cluster/access", {action: "password", "name": name, "password": password})


def python(node, action, name, password):
    change([node], **{action: "password"}, name=name, password=password)


def acl(node, action, name, password):
    with Redis(node) as client:
        client.send("ACL SETUSER", name, (">" if action == "add" else "<") + password)


def wait_until_applied(cluster):
    for node in cluster:
        with Binary(node) as client:
            client.get("k")


TOOLS = [command_line, *(pytest.param(each, marks=pytest.mark.long) for each in (http, python, acl))]


@pytest.mark.parametrize("tool", TOOLS)
def test_both_passwords_work_until_the_old_one_is_removed(secure, tool):
    name, (follower, other) = f"by-{tool.__name__}", secure.followers()
    old, new = Login(name, "old"), Login(name, "new")
    add_user(secure, name, "a", password="old")
    for _ in range(2):
        tool(follower, "add", name, "new")
    listed = json.loads(run("user", "list", "--json", env=cli_environment(other)).stdout)["users"]
    assert listed[name] == {"roles": ["a"], "password": True, "passwords": 2}
    with every_api(other, user=old) as with_old, every_api(other, user=new) as with_new:
        for client in *with_old, *with_new:
            client.put("a/k", b"v")
        tool(follower, "remove", name, "old")
        wait_until_applied(secure)
        for client in with_new:
            assert client.get("a/k") == b"v"
        for client in with_old:
            if isinstance(client, Redis):       # as in Redis
                assert client.get("a/k") == b"v"
            else:
                with pytest.raises((Unauthenticated, PermissionDenied)):
                    client.get("a/k")
            with pytest.raises(Unauthenticated), type(client)(other, old) as connecting:
                connecting.get("a/k")


def test_a_busy_pool_grows_during_a_rotation_without_an_error(secure):
    add_user(secure, "pool", "a", password="old")
    is_done = Event()

    def work(client):
        while not is_done.is_set():
            client.put("a/busy", b"v")
            client.get("a/busy")

    with ExitStack() as stack, ThreadPoolExecutor(20) as threads:
        workers = []

        def grow(password, *apis):
            for api, node in zip(apis, secure.followers() * 2, strict=False):
                client = stack.enter_context(api(node, Login("pool", password)))
                client.put("a/busy", b"v")
                workers.append(threads.submit(work, client))

        try:
            grow("old", Redis, Redis)
            python(secure.leader(), "add", "pool", "new")
            grow("old", Redis)
            grow("new", Redis, Http)
            python(secure.leader(), "remove", "pool", "old")
            grow("new", Http, Redis)
        finally:
            is_done.set()
        assert [worker.exception() for worker in workers] == [None] * len(workers)


def test_only_the_logins_of_a_removed_password_end(secure):
    add_user(secure, "etcd", "a", password="first")
    for password in "second", "third":
        python(secure.leader(), "add", "etcd", password)
    with etcd_client(secure.leader()) as leader, etcd_client(secure.followers()[0]) as follower:
        tokens = [log_in(leader, "etcd", password) for password in ("first", "second", "third")]

        def valid():
            found = [error_of(follower, "KV/Put", token, key=b"a/k") for token in tokens]
            assert set(found) <= {None, errors.INVALID_TOKEN}
            return [error is None for error in found]

        assert valid() == [True, True, True]
        python(secure.leader(), "remove", "etcd", "first")
        assert valid() == [False, True, True]
        change(secure, set="user", name="etcd", password="third")
        assert valid() == [False, False, True]
        python(secure.leader(), "add", "etcd", "first")
        assert valid() == [False, False, True]
        with pytest.raises(ChangeRefused, match="password not found"):
            python(secure.leader(), "remove", "etcd", "second")


def test_a_user_that_redis_removes_is_disconnected_from_every_node(secure):
    with Redis(secure.followers()[0]) as admin, ExitStack() as stack:
        admin.send("ACL SETUSER leaving on >secret ~a/* +@all")
        for node in secure:
            stack.enter_context(Redis(node, Login("leaving", "secret"))).put("a/k", b"v")
        assert admin.send("ACL DELUSER leaving") == 1
        eventually(lambda: b"user=leaving" not in admin.send("CLIENT LIST"), what="the connections to close")


@pytest.mark.e2e
def test_a_stalled_node_disconnects_a_removed_user_when_it_resumes(tmp_path):
    with running_secure_cluster(tmp_path) as cluster, Redis(cluster.leader()) as admin:
        stalled = cluster.followers()[0]
        admin.send("ACL SETUSER leaving on >secret ~a/* +@all")
        with Redis(stalled, Login("leaving", "secret")) as leaving, Redis(stalled) as local:
            leaving.put("a/k", b"v")
            with stalled.paused():
                for _ in range(2):      # each waits a second for the node, until its ping is overdue
                    admin.send("CLIENT LIST")
                assert admin.send("ACL DELUSER leaving") == 1
            eventually(lambda: b"user=leaving" not in local.send("CLIENT LIST"), what="the connection to close")
