"""Each API accepts passwords, tokens and certificates, for every name that etcd allows."""

import json
from base64 import b64encode

import pytest

from fastkv._core.codes import Status
from fastkv.chaos.local.polling import eventually
from fastkv.errors import NotDone, OutcomeUnknown, PermissionDenied, Unauthenticated
from tests.cli.in_process import run
from tests.framework.apis import Etcd, Http, Redis, every_api
from tests.framework.clients import ANONYMOUS, Login, cli_environment, raw_client, redis_client
from tests.framework.security import authority, change, running_secure_cluster, secure_cluster

pytestmark = pytest.mark.integration

PASSWORDS = {"system": "other:secret", "system:kube": "a:b", "_Zoë O'Neil/ops+%41.x": "secret"}


@pytest.fixture(scope="module")
def node(secure):
    """Return a node with the users of PASSWORDS, each of whom has the keys `NAME/*`."""
    with Etcd(secure.leader()) as etcd:
        for name, password in PASSWORDS.items():
            keys = {"permType": "READWRITE", "key": f"{name}/".encode(), "range_end": f"{name}0".encode()}
            etcd.send("Auth/UserAdd", {"name": name, "password": password})
            etcd.send("Auth/RoleAdd", {"name": name})
            etcd.send("Auth/RoleGrantPermission", {"name": name, "perm": keys})
            etcd.send("Auth/UserGrantRole", {"user": name, "role": name})
    return etcd.node


@pytest.mark.parametrize("name", PASSWORDS)
def test_each_kind_of_credentials_names_the_user(node, name):
    token = json.loads(run("token", "create", name, "--json", env=cli_environment(node)).stdout)["token"]
    certificate = authority(node).client(name, 1).stem
    for login in Login(name, PASSWORDS[name]), Login(token=token), Login(certificate=certificate):
        with every_api(node, user=login) as clients:
            for client in clients:
                client.put(f"{name}/k", b"v")
                with pytest.raises(PermissionDenied):
                    client.put("k", b"v")
    with redis_client(node, Login(token=token)) as redis, Http(node, Login(token=token)) as http:
        assert redis.acl_whoami() == http.send("GET /")["user"] == name
        assert redis.client_info()["user"] == name.replace(" ", r"\x20")


@pytest.mark.long
def test_a_name_may_be_long(secure):
    name = "https://issuer.example/" + "group:" * 425
    change(secure, changes=[
        {"set": "role", "name": name, "read": ["long/*"], "write": ["long/*"]},
        {"set": "user", "name": name, "roles": [name], "password": "a:b"},
    ])  # fmt: skip
    with every_api(secure.followers()[0], user=Login(name, "a:b")) as clients:
        for client in clients:
            client.put("long/k", b"v")
            with pytest.raises(PermissionDenied):
                client.put("k", b"v")
    basic = {"Authorization": "Basic " + b64encode(f"{name}:a:b".encode()).decode()}
    assert secure.leader().request("GET", "/", headers=basic)[1]["user"] == name
    with redis_client(secure.leader(), Login(name, "a:b")) as redis:
        assert redis.acl_whoami() == name
        assert [each["user"] for each in redis.client_list()][:1] == [name]


@pytest.mark.parametrize("api", [Etcd, Redis])
def test_a_name_is_not_joined_with_its_password(node, api):
    for login in Login("system", "kube:a:b"), Login("system:other", "secret"):
        with api(node, login) as client, pytest.raises(Unauthenticated):
            client.get("system/k")


def test_a_name_with_a_colon_exports_and_imports_collections(node, tmp_path):
    login, file = Login("system:kube", "a:b"), str(tmp_path / "keys.jsonl")
    with redis_client(node, login) as client:
        client.rpush("system:kube/list", "x")
        assert run("export", "system:kube/", file, "--db", "0", env=cli_environment(node, login)).exit_code == 0
        client.delete("system:kube/list")
        assert run("import", file, env=cli_environment(node, login)).exit_code == 0
        assert client.lpop("system:kube/list") == b"x"


def test_missing_and_wrong_credentials_are_refused(secure, api):
    for login in ANONYMOUS, Login("admin", "wrong"), Login(token="a.wrong"):
        with pytest.raises(Unauthenticated), api(secure.followers()[0], login) as client:
            client.get("a/k")


def test_enabling_authentication_locks_out_open_connections_on_other_nodes(tmp_path):
    with running_secure_cluster(tmp_path, 2, auth=False, etcd=True, in_process=True) as cluster:
        leader, (follower,) = cluster.leader(), cluster.followers()
        with Etcd(leader) as operator, every_api(follower) as clients:
            for client in clients:
                client.put("k", b"before")
            operator.send("Auth/UserAdd", {"name": "root", "password": "secret"})
            operator.send("Auth/UserGrantRole", {"user": "root", "role": "root"})
            operator.send("Auth/AuthEnable", {})
            with Etcd(follower, Login("root", "secret")) as root:
                eventually(lambda: follower.get("k")[0] == 401, what="the follower to apply the change")
                for client in clients:
                    with pytest.raises((Unauthenticated, OutcomeUnknown)):      # the node closes some connections
                        client.put("k", b"anonymous")
                assert root.get("k") == b"before"


def test_a_node_that_does_not_know_the_users_yet_asks_for_a_retry(tmp_path):
    """At first it has not joined. After the restart, it may not have applied the entry with the first user."""
    settings = {"raft": {"election_timeout_ms": 400}, "limits": {"leader_wait_ms": 100}}
    with secure_cluster(tmp_path, 2, settings=settings, etcd=True, in_process=True) as cluster:
        other, node = cluster
        for is_restart in False, True:
            node.start()
            eventually(node.listens, what="the node to listen")
            if is_restart and node.runtime.service.authenticator.access.users:      # it had saved that commit
                with Redis(node) as redis:
                    assert redis.send("PING")
                break
            with Http(node, ANONYMOUS) as local, Http(node) as http, Redis(node) as redis, raw_client(node) as raw:
                for client, request in (local, "GET /cluster/access"), (http, "GET /kv/k"), (redis, "PING"):
                    with pytest.raises(NotDone):
                        client.send(request)
                assert raw.hello.code == Status.NO_LEADER
                events = http.send("GET /watch", headers={"Accept": "text/event-stream"})
                assert events.startswith(b"retry: 1000\nevent: end\n")
                other.start()
                eventually(lambda: redis.send("PING"), ignoring=(NotDone, Unauthenticated), what="a login")
            cluster.close()
