"""What logins and roles mean for etcd's own methods and errors. tests/common has what all APIs share."""

import json
import subprocess

import grpc
import pytest

from fastkv.api.etcd import auth, errors
from fastkv.api.etcd.schema import pb
from fastkv.service.access.authentication import hash_token
from tests.api.etcd.client import TIMEOUT_S, error_of, etcd_client, log_in
from tests.api.etcd.gateway import fetch
from tests.api.etcd.raw import RawClient, framed
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.clients import PASSWORD, Login, tls_files
from tests.framework.cluster import eventually
from tests.framework.security import add_user, authority, change, running_secure_cluster

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """Start two nodes. The role `app` has the keys `app/*`."""
    with running_secure_cluster(tmp_path_factory.mktemp("auth"), 2, etcd=True) as cluster:
        change(cluster, set="role", name="app", read=["app/*"], write=["app/*"])
        yield list(cluster)


@pytest.fixture
def client(nodes):
    with etcd_client(nodes[0]) as connected:
        yield connected


@pytest.mark.long
def test_failures_have_etcds_errors(client):
    assert error_of(client, "KV/Range", key=b"k") == errors.USER_EMPTY
    for token in ("nonsense", "_admin.AAAA", "_.", log_in(client, "admin")[:-4]):
        assert error_of(client, "KV/Range", token, key=b"k") == errors.INVALID_TOKEN
    assert error_of(client, "Auth/Authenticate", name="admin", password="wrong") == auth.FAILED


def test_a_token_is_valid_on_every_node_until_the_password_or_the_user_changes(nodes, client):
    change(nodes, set="user", name="web", password=PASSWORD, roles=["app"])
    with etcd_client(nodes[1]) as other:
        token = log_in(other, "web")
    assert client.call("Auth/AuthStatus", [("token", token)]).enabled
    change(nodes, set="user", name="bystander")
    assert error_of(client, "KV/Range", token, key=b"app/k") is None
    change(nodes, set="user", name="web", password="new")
    assert error_of(client, "KV/Range", token, key=b"app/k") == errors.INVALID_TOKEN
    token = log_in(client, "web", "new")
    assert error_of(client, "KV/Range", token, key=b"app/k") is None
    change(nodes, remove="user", name="web")
    assert error_of(client, "KV/Range", token, key=b"app/k") == errors.INVALID_TOKEN


def test_a_stored_token_works_as_a_token_and_as_its_users_password(nodes, client):
    change(nodes, set="user", name="job", roles=["app"])
    change(nodes, set="token", name="t1", user="job", sha256=hash_token("secret"))
    assert error_of(client, "KV/Range", log_in(client, "job", "t1.secret"), key=b"app/k") is None
    assert error_of(client, "Auth/Authenticate", name="admin", password="t1.secret") == auth.FAILED
    change(nodes, remove="token", name="t1")
    assert error_of(client, "KV/Range", "t1.secret", key=b"app/k") == errors.INVALID_TOKEN


def test_a_certificate_has_no_permissions_until_its_user_exists(nodes):
    with etcd_client(nodes[0], Login(certificate=authority(nodes[0]).client("apiserver", 1).stem)) as client:
        assert error_of(client, "KV/Range", key=b"app/k") == errors.PERMISSION_DENIED
        change(nodes, set="user", name="apiserver", roles=["app"])
        assert error_of(client, "KV/Range", key=b"app/k") is None


def test_roles_apply_to_every_method(nodes, client):
    change(nodes, set="user", name="limited", password=PASSWORD, roles=["app"])
    token, admin = log_in(client, "limited"), [("token", log_in(client, "admin"))]
    mine = client.call("Lease/LeaseGrant", [("token", token)], TTL=600).ID
    theirs = client.call("Lease/LeaseGrant", admin, TTL=600).ID
    leader = client.call("Election/Campaign", admin, name=b"other", lease=theirs).leader
    denied = [
        ("KV/Compact", {"revision": 1}),
        ("Lease/LeaseRevoke", {"ID": theirs}),
        ("Lease/LeaseTimeToLive", {"ID": theirs, "keys": True}),
        ("Lease/LeaseTimeToLive", {"ID": theirs}),
        ("Lease/LeaseLeases", {}),
        ("Lock/Lock", {"name": b"other"}),
        ("Lock/Lock", {"name": b"app/lock", "lease": theirs}),
        ("Lock/Lock", {"name": b"other", "lease": mine}),
        ("Lock/Unlock", {"key": leader.key}),
        ("Election/Campaign", {"name": b"other", "lease": mine}),
        ("Election/Proclaim", {"leader": leader}),
        ("Election/Leader", {"name": b"other"}),
        ("Election/Resign", {"leader": leader}),
    ]
    found = [(method, error_of(client, method, token, **fields)) for method, fields in denied]
    assert found == [(method, errors.PERMISSION_DENIED) for method, _ in denied]
    renewals = client.stub("Lease/LeaseKeepAlive")(iter([pb.LeaseID(ID=theirs)]), TIMEOUT_S, [("token", token)])
    assert renewals.details() == errors.PERMISSION_DENIED.text
    for method, request in ("Election/Observe", pb.LeaderRequest(name=b"other")), ("Maintenance/Snapshot", pb.Empty()):
        with pytest.raises(grpc.RpcError, match="permission denied"):
            next(client.stub(method)(request, metadata=[("token", token)], timeout=TIMEOUT_S))


def test_a_change_cancels_only_the_watches_that_it_forbids_and_a_stream_ends_with_its_token(nodes, client):
    add_user(nodes, "watcher", password=PASSWORD, read=["a", "b"])
    with WatchStream(client, [("token", log_in(client, "watcher"))]) as stream:
        refused = stream.create(b"c")
        assert (refused.watch_id, refused.created, refused.canceled) == (-1, True, True)
        assert refused.cancel_reason.endswith(errors.PERMISSION_DENIED.text)
        stream.create(b"a")
        stream.create(b"b")
        change(nodes, set="role", name="watcher", read=["a"])
        for key in "ab":
            nodes[0].put(key, "v")
        canceled, event = sorted([stream.receive(), stream.receive()], key=lambda each: -each.watch_id)
        assert (canceled.cancel_reason, event.events[0].kv.key) == (refused.cancel_reason, b"a")
        change(nodes, set="user", name="watcher", password="new")
        with pytest.raises(grpc.RpcError) as raised:
            stream.receive()
        assert (raised.value.code().value[0], raised.value.details()) == auth.REVOKED


def test_an_unauthenticated_client_can_hold_little_memory(nodes):
    with RawClient(nodes[0].etcd_url, nodes[0].tls) as raw:
        for _ in range(2):
            raw.start("Auth/Authenticate", framed(bytes(1 << 20))[:40_000], end=False)
        raw.read_until(lambda: raw.goaway)
        assert b"before authentication" in raw.goaway[1]


def test_a_large_first_request_waits_for_its_authentication(nodes, client):
    change(nodes, set="user", name="bulk", password=PASSWORD, roles=["app"])
    with etcd_client(nodes[1]) as other:    # this node has not verified the password yet
        assert error_of(other, "KV/Put", log_in(client, "bulk"), key=b"app/large", value=bytes(1 << 20)) is None


@pytest.mark.needs("etcdctl")
def test_etcdctl_logs_in_over_tls(nodes):
    command = ["etcdctl", "--endpoints", nodes[1].etcd_url, "--cacert", *tls_files(nodes[1])]
    command += ["--user", f"admin:{PASSWORD}"]
    timeouts = [f"--{name}-timeout={TIMEOUT_S}s" for name in ("dial", "command")]
    assert subprocess.check_output([*command, *timeouts, "put", "greeting", "hello"], text=True) == "OK\n"


def test_a_waiter_whose_token_ends_leaves_the_queue(nodes, client):
    change(nodes, set="user", name="standby", roles=["app"], password=PASSWORD)
    admin, standby = ([("token", log_in(client, name))] for name in ("admin", "standby"))
    client.call("Election/Campaign", admin, name=b"app/primary")
    request = pb.CampaignRequest(name=b"app/primary", lease=client.call("Lease/LeaseGrant", standby, TTL=600).ID)
    waiter = client.stub("Election/Campaign").future(request, TIMEOUT_S, standby)

    def candidates():
        return client.call("KV/Range", admin, key=b"app/primary/", range_end=b"app/primary0").count

    eventually(lambda: candidates() == 2, within_s=TIMEOUT_S, what="the waiter's key")
    change(nodes, set="user", name="standby", password="new")
    error = waiter.code().value[0], waiter.details()
    eventually(lambda: candidates() == 1, within_s=TIMEOUT_S, what="its removal")
    assert error == errors.INVALID_TOKEN


def test_the_gateway_has_etcds_statuses_and_answers_probes_in_plaintext(nodes):
    def call(route, **headers):
        status, text = fetch(url, f"/v3/{route}", {}, headers, nodes[0].tls)
        return json.loads(text) | {"status": status}

    url = nodes[0].etcd_url
    assert call("lease/leases", Authorization="wrong")["status"] == 401
    assert call("maintenance/snapshot")["message"] == errors.USER_EMPTY.text
    assert [url] in [member.get("clientURLs") for member in call("cluster/member/list")["members"]]
    assert fetch(url, "/livez") == (200, b"ok\n")
