"""TLS, client certificates, logins, roles and rate limits on the etcd port."""

from __future__ import annotations

import queue
import socket
import ssl
import subprocess

import grpc
import pytest

import fastkv
from fastkv._core.grpc.call import Code
from fastkv.api.etcd import auth, errors
from fastkv.api.etcd.schema import pb
from fastkv.chaos.ports import HOST
from fastkv.service.authentication import hash_token
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.raw import RawClient, framed
from tests.api.etcd.secure import APISERVER, PASSWORD, connect, error_of, log_in, secure_nodes
from tests.framework.cluster import eventually

pytestmark = pytest.mark.e2e

@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    directory = tmp_path_factory.mktemp("auth")
    (directory / "admin").write_text(f"admin:{PASSWORD}")
    with secure_nodes(directory, 2, auth={"enabled": True, "admin_file": str(directory / "admin")}) as running:
        for number in range(2):
            with connect(running, number) as client:
                eventually(
                    lambda: not error_of(client, "Auth/Authenticate", name="admin", password=PASSWORD),
                    within_s=TIMEOUT_S, what="the administrator",
                )  # fmt: skip
        yield running


@pytest.fixture(scope="module")
def change(nodes):
    """A function that changes a user, role or token. The role `app` may use the keys under `app/`."""
    with fastkv.connect(f"{HOST}:{nodes.ports[0][0]}", tls=nodes.ca, user="admin", password=PASSWORD) as kv:
        kv.admin({"do": "rules", "set": "role", "name": "app", "read": ["app/*"], "write": ["app/*"]})
        yield lambda **request: kv.admin({"do": "rules", **request})


@pytest.fixture
def client(nodes):
    with connect(nodes) as connected:
        yield connected


def test_failures_have_etcds_errors(client):
    assert error_of(client, "KV/Range", key=b"k") == errors.USER_EMPTY
    for token in ("nonsense", "_admin.AAAA", "_.", log_in(client, "admin")[:-4]):
        assert error_of(client, "KV/Range", token, key=b"k") == errors.INVALID_TOKEN
    assert error_of(client, "Auth/Authenticate", name="admin", password="wrong") == auth.FAILED


def test_a_token_is_valid_on_every_node_until_the_password_or_the_user_changes(nodes, change, client):
    change(set="user", name="web", password=PASSWORD, roles=["app"])
    with connect(nodes, 1) as other:
        token = log_in(other, "web")
    assert client.call("Auth/AuthStatus", [("token", token)]).enabled
    change(set="user", name="bystander")
    assert error_of(client, "KV/Range", token, key=b"app/k") is None
    change(set="user", name="web", password="new")
    assert error_of(client, "KV/Range", token, key=b"app/k") == errors.INVALID_TOKEN
    token = log_in(client, "web", "new")
    assert error_of(client, "KV/Range", token, key=b"app/k") is None
    change(remove="user", name="web")
    assert error_of(client, "KV/Range", token, key=b"app/k") == errors.INVALID_TOKEN


def test_a_stored_token_works_as_a_token_and_as_its_users_password(change, client):
    change(set="user", name="job", roles=["app"])
    change(set="token", name="t1", user="job", sha256=hash_token("secret"))
    assert error_of(client, "KV/Range", log_in(client, "job", "t1.secret"), key=b"app/k") is None
    assert error_of(client, "Auth/Authenticate", name="admin", password="t1.secret") == auth.FAILED
    change(remove="token", name="t1")
    assert error_of(client, "KV/Range", "t1.secret", key=b"app/k") == errors.INVALID_TOKEN


def test_a_certificate_names_the_user(nodes, change):
    with connect(nodes, certificate=APISERVER) as client:
        assert error_of(client, "KV/Range", key=b"app/k") == errors.PERMISSION_DENIED
        change(set="user", name=APISERVER, roles=["app"])
        assert error_of(client, "KV/Range", key=b"app/k") is None
        assert error_of(client, "KV/Range", key=b"other") == errors.PERMISSION_DENIED


def test_roles_apply_to_every_method(change, client):
    change(set="user", name="limited", password=PASSWORD, roles=["app"])
    token, admin = log_in(client, "limited"), [("token", log_in(client, "admin"))]
    mine = client.call("Lease/LeaseGrant", [("token", token)], TTL=600).ID
    theirs = client.call("Lease/LeaseGrant", admin, TTL=600).ID
    leader = client.call("Election/Campaign", admin, name=b"other", lease=theirs).leader
    denied = [
        ("KV/Range", {"key": b"app/", "range_end": b"\0"}),
        ("KV/Range", {"key": b"app/", "range_end": b"\0", "count_only": True}),
        ("KV/Put", {"key": b"other"}),
        ("KV/DeleteRange", {"key": b"app/", "range_end": b"\0"}),
        ("KV/Txn", {"compare": [pb.Compare(key=b"other")]}),
        ("KV/Txn", {"failure": [pb.RequestOp(request_range=pb.RangeRequest(key=b"other"))]}),
        ("KV/Compact", {"revision": 1}),
        ("Lease/LeaseRevoke", {"ID": theirs}),
        ("Lease/LeaseTimeToLive", {"ID": theirs, "keys": True}),
        ("Lease/LeaseLeases", {}),
        ("Lock/Lock", {"name": b"other", "lease": mine}),
        ("Lock/Unlock", {"key": leader.key}),
        ("Election/Campaign", {"name": b"other", "lease": mine}),
        ("Election/Proclaim", {"leader": leader}),
        ("Election/Leader", {"name": b"other"}),
        ("Election/Resign", {"leader": leader}),
    ]
    found = [(method, error_of(client, method, token, **fields)) for method, fields in denied]
    assert found == [(method, errors.PERMISSION_DENIED) for method, _ in denied]
    for method, request in ("Election/Observe", pb.LeaderRequest(name=b"other")), ("Maintenance/Snapshot", pb.Empty()):
        with pytest.raises(grpc.RpcError, match="permission denied"):
            next(client.stub(method)(request, metadata=[("token", token)], timeout=TIMEOUT_S))


def test_a_user_who_may_only_write_cannot_read_through_any_option(change, client):
    change(set="role", name="drop", read=[], write=["drop/*"])
    change(set="user", name="writer", password=PASSWORD, roles=["drop"])
    token = log_in(client, "writer")
    revision = client.call("KV/Put", [("token", token)], key=b"drop/a").header.revision
    one, both = {"key": b"drop/a"}, {"key": b"drop/", "range_end": b"drop0"}
    options = [{"count_only": True}, {"revision": revision}, {"sort_target": "MOD"}, {"serializable": True}]
    reads = [{**keys, **option} for keys in (one, both) for option in options]
    denied = [
        ("KV/Put", {**one, "prev_kv": True}),
        *(("KV/DeleteRange", {**keys, "prev_kv": True}) for keys in (one, both)),
        *(("KV/Txn", {"compare": [keys]}) for keys in (one, both)),
        *(("KV/Range", read) for read in reads),
        *(("KV/Txn", {"success": [{"request_txn": {"success": [{"request_range": read}]}}]}) for read in reads),
    ]
    for method, fields in denied:
        assert error_of(client, method, token, **fields) == errors.PERMISSION_DENIED, (method, fields)


def test_a_stream_ends_with_its_token(change, client):
    change(set="user", name="watcher", password=PASSWORD, roles=["app"])
    requests = queue.Queue()
    metadata = [("token", log_in(client, "watcher"))]
    responses = client.stub("Watch/Watch")(iter(requests.get, None), metadata=metadata, timeout=TIMEOUT_S)
    try:
        for key, is_denied in (b"other", True), (b"app/k", False):
            requests.put(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)))
            assert next(responses).canceled == is_denied
        change(set="user", name="watcher", password="new")
        with pytest.raises(grpc.RpcError) as raised:
            next(responses)
        assert (raised.value.code().value[0], raised.value.details()) == auth.REVOKED
    finally:
        requests.put(None)


def test_an_unauthenticated_client_can_hold_little_memory(nodes):
    with RawClient(nodes.urls[0], ssl.create_default_context(cafile=nodes.ca)) as raw:
        for _ in range(2):
            raw.start("Auth/Authenticate", framed(bytes(1 << 20))[:40_000], end=False)
        raw.read_until(lambda: raw.goaway)
        assert b"before authentication" in raw.goaway[1]


def test_a_large_first_request_waits_for_its_authentication(nodes, change, client):
    change(set="user", name="bulk", password=PASSWORD, roles=["app"])
    with connect(nodes, 1) as other:    # this node has not verified the password yet
        assert error_of(other, "KV/Put", log_in(client, "bulk"), key=b"app/large", value=bytes(1 << 20)) is None


@pytest.mark.parametrize(("offered", "selected"), [
    (["http/1.1", "h2"], ["http/1.1", "http/1.1", "h2"]), (["http/1.1"], ["http/1.1"] * 3), (["other"], [None] * 3),
])  # fmt: skip
def test_only_the_etcd_port_prefers_http2(nodes, offered, selected):
    context = ssl.create_default_context(cafile=nodes.ca)
    context.set_alpn_protocols(offered)
    for port, protocol in zip(nodes.ports[0], selected, strict=True):
        with context.wrap_socket(socket.create_connection((HOST, port), TIMEOUT_S), server_hostname=HOST) as secured:
            assert secured.selected_alpn_protocol() == protocol


def test_plaintext_is_refused(nodes):
    with EtcdClient(nodes.urls[0]) as plain:
        assert error_of(plain, "Health/Check")[0] == Code.UNAVAILABLE


def test_a_renewed_certificate_is_presented_without_a_restart(nodes):
    def serial_number():
        with RawClient(nodes.urls[0], ssl.create_default_context(cafile=nodes.ca)) as raw:
            return raw.socket.getpeercert()["serialNumber"]

    before = serial_number()
    nodes.authority.node("secure", "*", [HOST], 31)
    eventually(lambda: serial_number() != before, within_s=TIMEOUT_S, what="the new certificate")
    with connect(nodes) as client:
        assert error_of(client, "Health/Check") is None


def test_certificates_alone_give_full_access_within_the_address_limit(tmp_path):
    with secure_nodes(tmp_path, 1, tls={"verify_clients": True}, limits={"address_requests_per_s": 20}) as nodes:
        with connect(nodes) as anonymous:
            assert error_of(anonymous, "KV/Range", key=b"k") == auth.CERTIFICATE_REQUIRED
        with connect(nodes, certificate=APISERVER) as client:
            assert error_of(client, "Auth/Authenticate", name="a", password="b") == auth.NOT_ENABLED
            eventually(lambda: not error_of(client, "KV/Range", key=b"k"), within_s=TIMEOUT_S, what="a read")
            calls = [client.stub("KV/Range").future(pb.RangeRequest(key=b"k")) for _ in range(500)]
            assert errors.TOO_MANY_REQUESTS.text in {call.details() for call in calls}


@pytest.mark.needs("etcdctl")
def test_etcdctl_logs_in_over_tls(nodes):
    command = ["etcdctl", "--endpoints", nodes.urls[1], "--cacert", nodes.ca, "--user", f"admin:{PASSWORD}"]
    timeouts = [f"--{name}-timeout={TIMEOUT_S}s" for name in ("dial", "command")]
    assert subprocess.check_output([*command, *timeouts, "put", "greeting", "hello"], text=True) == "OK\n"


def test_only_its_owner_may_use_a_lease_or_its_lock(change, client):
    change(set="role", name="other", read=["other/*"], write=["other/*"])
    change(set="user", name="holder", roles=["app"], password=PASSWORD)
    change(set="user", name="stranger", roles=["other"], password=PASSWORD)
    holder, stranger = [("token", log_in(client, "holder"))], log_in(client, "stranger")
    lease = client.call("Lease/LeaseGrant", holder, TTL=600).ID
    key = client.call("Lock/Lock", holder, name=b"app/lock", lease=lease).key
    for method, fields in [
        ("Lease/LeaseRevoke", {"ID": lease}),
        ("Lease/LeaseTimeToLive", {"ID": lease}),
        ("Lease/LeaseLeases", {}),
        ("Lock/Lock", {"name": b"other/lock", "lease": lease}),
        ("Lock/Lock", {"name": b"app/lock"}),
        ("Lock/Unlock", {"key": key}),
        ("Election/Leader", {"name": b"app/lock"}),
    ]:
        assert error_of(client, method, stranger, **fields) == errors.PERMISSION_DENIED, method

    def renew(metadata):
        return client.stub("Lease/LeaseKeepAlive")(iter([pb.LeaseID(ID=lease)]), TIMEOUT_S, metadata)

    assert renew([("token", stranger)]).details() == errors.PERMISSION_DENIED.text
    assert next(renew(holder)).TTL == 600


def test_a_waiter_whose_token_ends_leaves_the_queue(change, client):
    change(set="user", name="standby", roles=["app"], password=PASSWORD)
    admin, standby = ([("token", log_in(client, name))] for name in ("admin", "standby"))
    client.call("Election/Campaign", admin, name=b"app/primary")
    request = pb.CampaignRequest(name=b"app/primary", lease=client.call("Lease/LeaseGrant", standby, TTL=600).ID)
    waiter = client.stub("Election/Campaign").future(request, TIMEOUT_S, standby)

    def candidates():
        return client.call("KV/Range", admin, key=b"app/primary/", range_end=b"app/primary0").count

    eventually(lambda: candidates() == 2, within_s=TIMEOUT_S, what="the waiter's key")
    change(set="user", name="standby", password="new")
    error = waiter.code().value[0], waiter.details()
    eventually(lambda: candidates() == 1, within_s=TIMEOUT_S, what="its removal")
    assert error == errors.INVALID_TOKEN
