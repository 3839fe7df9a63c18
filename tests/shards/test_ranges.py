"""Deletions and scans that a node executes on all shards for its client."""

import http.client
import json
import socket
import ssl
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

import pytest

import fastkv
from fastkv._core.codes import FrameFlag, Kind, Opcode, Status
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.codec import encode_command
from fastkv.net.certificates import PEER_SERVER_NAME
from fastkv.wire.client import CLIENT_ROLE, encode_hello_body
from tests.fixtures.raw_client import HEADER, RawClient
from tests.framework.clients import ADMIN, TIMEOUT_S, Login, binary_client, raw_client, tls_context
from tests.framework.security import add_user, authority
from tests.shards.deployment import HIGH, LOW, MIDDLE, Deployment, release

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("ranges")]

KEYS = [f"k:{number:03}" for number in range(300)]
NDJSON = {"Accept": "application/x-ndjson"}
DELETE_ALL = encode_command(Kind.ENTRY_DELETE_RANGE, b"k:", b"k;")


def fill(deployment, keys=KEYS, value="", **options):
    with deployment.client(**options) as kv:
        kv.put_many(dict.fromkeys(keys, value))


def stored(deployment, prefix="k:", **options):
    with deployment.client(**options) as kv:
        return [item.key.decode() for item in kv.scan(prefix=prefix, keys_only=True)]


def nodes_of(deployment):
    return [node for cluster in deployment.clusters for node in cluster]


def outcomes(body):
    return {name: shard["outcome"] for name, shard in body["shards"].items()}


def pages(nodes, query, cursor=None):
    """Yield the pages of a scan of all shards, each from another node."""
    path = f"/kv?cursor={cursor}&{query}" if cursor else f"/kv?{query}"
    for turn in range(1000):
        status, page = nodes[turn % len(nodes)].request("GET", path)
        assert status == 200, page
        assert page.keys().isdisjoint({"shard", "partial"})
        yield page
        if page["cursor"] is None:
            return
        path = f"/kv?cursor={page['cursor']}&{query}"
    pytest.fail("the scan does not end")


def keys_of(some_pages):
    return [item["key"] for page in some_pages for item in page["items"]]


def request_as(node, login, method, path):
    """Send a request with only this login's credentials."""
    before = node.headers, node.tls
    node.headers, node.tls = login.headers, tls_context(node, login)
    try:
        return node.request(method, path)
    finally:
        node.headers, node.tls = before


# -- three shards with TLS and users -----------------------------------------------------------------------------------


def test_any_node_deletes_a_prefix_on_all_shards(shards):
    fill(shards, ["k", "k;"], db=1)
    fill(shards)
    for node in shards.clusters[0].followers()[0], *shards.clusters[2]:
        fill(shards, db=1)
        status, body = node.request("DELETE", "/kv?prefix=k:&db=1")
        assert (status, body["deleted"], outcomes(body)) == (200, len(KEYS), dict.fromkeys("abc", "done"))
        assert stored(shards, "k", db=1) == ["k", "k;"]
    assert stored(shards) == KEYS


def test_a_retry_with_the_idempotency_key_deletes_nothing_more(shards):
    once = ("DELETE", "/kv?prefix=k:", None, {"Idempotency-Key": "all-shards"})
    fill(shards)
    first = shards.seed.request(*once)[1]
    fill(shards)
    for node in nodes_of(shards):
        status, again = node.request(*once)
        assert (status, again["deleted"], again["shards"]) == (200, len(KEYS), first["shards"])
    assert shards.seed.request("DELETE", "/kv?prefix=k", None, once[3])[0] == 422
    assert stored(shards) == KEYS


@pytest.mark.parametrize("way", ["pinned", "pinned and named", "command line", "raw"])
def test_every_client_deletes_on_all_shards(shards, way):
    fill(shards)
    if way == "raw":
        with raw_client(shards.seed) as raw:
            answer = raw.ask(Opcode.DELETE_RANGE, DELETE_ALL)
        assert (answer.code, answer.flags & FrameFlag.ONE_SHARD) == (Status.OK, 0)
        deleted = struct.unpack("<QQ", answer.body)[1]
    elif way == "command line":
        deleted = json.loads(shards.run("delete", "--prefix", "k:", "--json"))["deleted"]
    else:
        with binary_client(shards.seed, cluster="a" if "named" in way else "") as kv:
            deleted = kv.delete_prefix("k:")
    assert (deleted, stored(shards)) == (len(KEYS), [])


def test_a_resent_binary_deletion_is_applied_once_on_each_shard(shards):
    with raw_client(shards.seed) as raw:
        session = struct.unpack("<Q", raw.ask(Opcode.SESSION, b"\1" + bytes(7)).body[:8])[0]
        command = encode_command(Kind.ENTRY_DELETE_RANGE, b"k:", b"k;", session=(session, 1))
        for _ in range(2):
            fill(shards)
            assert struct.unpack("<QQ", raw.ask(Opcode.DELETE_RANGE, command).body)[1] == len(KEYS)
    assert stored(shards) == KEYS


def test_a_client_that_names_a_shard_deletes_only_there_and_is_told_so(shards):
    fill(shards, [f"k:{tag}" for tag in (LOW, MIDDLE, HIGH)])
    hello = encode_hello_body(CLIENT_ROLE, "", "a", ADMIN.headers["Authorization"].encode())
    with RawClient(shards.seed.raft_port, hello, shards.seed.tls) as raw:
        assert raw.ask(Opcode.DELETE_RANGE, DELETE_ALL).flags & FrameFlag.ONE_SHARD
    assert stored(shards) == [f"k:{HIGH}", f"k:{MIDDLE}"]


def test_a_transaction_cannot_delete_across_shards(shards):
    fill(shards)
    with shards.client() as kv, pytest.raises(fastkv.CrossSlot), kv.txn() as t:
        t.delete_prefix("k:")
    body = shards.seed.request("POST", "/txn", {"then": [{"delete": {"prefix": "k:"}}]})[1]
    assert (body["code"], stored(shards)) == ("CROSS_SLOT", KEYS)


@pytest.mark.long
def test_other_shards_execute_a_request_as_its_caller(shards):
    nodes, (last,) = nodes_of(shards), shards.clusters[2]
    logins = {
        "by-password": Login("by-password", "secret"),
        "by-token": Login(token="by-token.secret"),
        "by-certificate": Login(certificate="by-certificate"),
    }
    authority(last).client("by-certificate", days=1)
    for name, login in logins.items():
        add_user(nodes, name, password=login.password or "", read=["k:*"], write=["k:*"])
        fill(shards)
        listed = request_as(shards.seed, login, "GET", "/kv?prefix=k:")[1]
        assert keys_of([listed]) == KEYS
        for method, query in ("DELETE", "prefix=k"), ("GET", "prefix=k"):
            assert request_as(shards.seed, login, method, f"/kv?{query}")[0] == 403
        assert request_as(shards.seed, login, "DELETE", "/kv?prefix=k:")[1]["deleted"] == len(KEYS)
        assert name in [client["user"] for client in last.request("GET", "/cluster/clients?limit=1000")[1]["clients"]]
        fill(shards)
        with binary_client(shards.seed, login) as kv:
            assert kv.delete_prefix("k:") == len(KEYS)


def test_only_the_node_of_a_shard_can_vouch_for_a_user(shards):
    def status_of_hello(certificate):
        context = ssl.create_default_context(cafile=shards.ca)
        context.check_hostname = False
        if certificate:
            context.load_cert_chain(certificate.with_suffix(".crt"), certificate.with_suffix(".key"))
        plain = socket.create_connection((HOST, shards.seed.raft_port), TIMEOUT_S)
        with context.wrap_socket(plain, server_hostname=PEER_SERVER_NAME) as secured:
            hello = encode_hello_body(CLIENT_ROLE, "", "a", b"Vouched admin")
            secured.sendall(HEADER.pack(len(hello), Opcode.HELLO, 0, 0, 1) + hello)
            return HEADER.unpack_from(secured.recv(1000))[3]

    issuer = authority(shards.seed)
    strangers = [None, issuer.client("shards", days=1), issuer.node("another", "node-1", [HOST], days=1)]
    assert [status_of_hello(each) for each in strangers] == [Status.UNAUTHENTICATED] * 3
    assert status_of_hello(shards.directory / "b/node") == Status.OK


@pytest.mark.parametrize("query", ["limit=37", "limit=100&reverse=true", "keys_only=true&consistency=stale"])
def test_one_cursor_scans_all_shards_in_order(shards, query):
    keys = sorted([*KEYS, *(f"k:{HIGH}{number}" for number in range(200))])
    fill(shards, ["k", "k;", *keys], db=2)
    found = list(pages(nodes_of(shards), f"prefix=k:&db=2&{query}"))
    assert keys_of(found) == (keys[::-1] if "reverse" in query else keys)
    assert "limit=37" not in query or {page["count"] for page in found[:-1]} == {37}


def test_a_page_of_all_shards_has_the_usual_limit_in_bytes(shards):
    fill(shards, KEYS[:12], "v" * 400_000)
    found = list(pages([shards.seed], ""))
    assert (keys_of(found), max(page["count"] for page in found)) == (KEYS[:12], 2)


def test_all_shards_are_streamed_and_a_tag_needs_no_redirect(shards):
    fill(shards, [*KEYS, f"{HIGH}1", f"{HIGH}2"])
    lines = shards.seed.request("GET", "/kv?prefix=k:&limit=299", None, NDJSON)[1].splitlines()
    assert [json.loads(line)["key"] for line in lines] == KEYS[:299]
    assert keys_of(pages([shards.seed], "prefix=%7Ba%7D&limit=1&all_shards=true")) == [f"{HIGH}1", f"{HIGH}2"]


def test_only_a_scan_within_a_tag_has_a_revision(shards):
    fill(shards, [f"k:{tag}" for tag in (LOW, MIDDLE, HIGH)])
    revision = shards.seed.request("GET", "/kv?prefix=k:%7Ba%7D")[1]["revision"]
    assert keys_of(pages([shards.seed], f"prefix=k:%7Ba%7D&revision={revision}")) == [f"k:{HIGH}"]
    status, body = shards.seed.request("GET", f"/kv?prefix=k:&revision={revision}")
    assert (status, body["code"], "{tag}" in body["error"]) == (501, "SHARDED", True)
    assert shards.seed.request("GET", "/kv?all_shards=true&revision=1")[0] == 400
    assert shards.seed.request("GET", "/kv?all_shards=false")[1]["code"] == "SHARDED"


@pytest.mark.long
def test_a_login_that_only_one_shard_knows_covers_all(tmp_path):
    with Deployment(tmp_path, secure=True) as deployment:
        (node,), (other,) = a, b = deployment.add("a"), deployment.add("b")
        (port,) = free_ports(1)
        node.environment["KV_ETCD_PORT"] = str(port)
        a.start()
        b.start()
        with closing(http.client.HTTPSConnection(HOST, port, timeout=TIMEOUT_S, context=node.tls)) as etcd:
            etcd.request("POST", "/v3/auth/authenticate", json.dumps({"name": ADMIN.name, "password": ADMIN.password}))
            login = Login(token=json.load(etcd.getresponse())["token"])
        deployment.run("shard", "init", a.endpoints, b.endpoints)
        deployment.wait_until_serving(a, b)
        fill(deployment)
        assert request_as(other, login, "DELETE", "/kv?prefix=k:")[0] == 401
        assert request_as(node, login, "DELETE", "/kv?prefix=k:")[1]["deleted"] == len(KEYS)


# -- splits and outages ------------------------------------------------------------------------------------------------


@pytest.mark.long
def test_the_only_shard_needs_no_name_and_has_a_view_until_it_splits(deployment, tmp_path):
    (source,) = deployment.start(a=1)
    (node,) = source
    fill(deployment)
    with_view, without = (next(pages([node], f"limit=50&all_shards={value}")) for value in ("false", "true"))
    assert with_view["revision"] > without["revision"] == 0
    assert node.request("GET", "/tree")[0] == node.request("POST", "/cluster/quotas", {"bytes": 0})[0] == 200
    deployment.run("snapshot", "save", tmp_path / "whole")

    deployment.split(source, deployment.add("d"))
    assert node.request("GET", f"/kv?cursor={with_view['cursor']}")[1]["code"] == "CURSOR_EXPIRED"
    assert keys_of([without, *pages([node], "", without["cursor"])]) == keys_of(pages([node], "")) == KEYS
    assert node.request("GET", "/tree")[0] == 400


@pytest.mark.long
def test_deletions_and_scans_are_complete_during_a_split(deployment):
    (a, b), standby, is_done = deployment.start(a=1, b=1), deployment.add("d"), Event()
    once = ("DELETE", "/kv?prefix=once:", None, {"Idempotency-Key": "before-the-split"})
    doomed, repeated = ([f"{prefix}:{number}" for number in range(40)] for prefix in ("doomed", "once"))
    fill(deployment, KEYS + repeated)
    assert a.leader().request(*once)[1]["deleted"] == len(repeated)
    fill(deployment, repeated)
    first_page = next(pages([*a], "prefix=k:&limit=50"))

    def delete():
        while not is_done.is_set():
            fill(deployment, doomed)
            status, body = b.leader().request("DELETE", "/kv?prefix=doomed:")
            assert (status, body["deleted"], stored(deployment, "doomed:")) == (200, len(doomed), [])

    def scan():
        while not is_done.is_set():
            assert keys_of(pages([*a, *b], "prefix=k:&limit=100")) == KEYS

    deployment.begin(a, standby).start()
    with ThreadPoolExecutor() as pool:
        loops = [pool.submit(delete), pool.submit(scan)]
        try:
            deployment.finish(standby)
            deployment.wait_until_serving(a, b, standby)
        finally:
            is_done.set()
        for loop in loops:
            loop.result()
    assert keys_of([first_page, *pages([*standby], "limit=50", first_page["cursor"])]) == KEYS
    for node in nodes_of(deployment):
        assert node.request(*once)[1]["deleted"] == len(repeated)
    assert len(stored(deployment, "once:")) == len(repeated)


@pytest.mark.long
def test_slots_that_wait_for_a_standby_are_not_reported_as_done(tmp_path):
    with Deployment(tmp_path, settings={"limits": {"request_timeout_ms": 1500}}) as deployment:
        (source,), standby = deployment.start(a=1), deployment.add("d")
        deployment.begin(source, standby).password_file.unlink()
        standby.start()
        fill(deployment)
        release(source, standby)
        status, body = source.leader().request("DELETE", "/kv?prefix=k:")
        assert (status, outcomes(body)) == (504, {"a": "done", "d": "not_done"})
        assert "cannot read shard d" in source.leader().request("GET", "/kv")[1]["error"]
        standby.password_file.touch()
        deployment.wait_until_serving(source, standby)
        assert len(stored(deployment)) == len(KEYS) - body["deleted"] > 0
        assert (source.leader().request("DELETE", "/kv?prefix=k:")[0], stored(deployment)) == (200, [])


@pytest.mark.long
def test_a_dead_shard_is_named_and_a_retry_completes_the_deletion(tmp_path):
    with Deployment(tmp_path, settings={"limits": {"request_timeout_ms": 1500}}) as deployment:
        (node,), (dead,) = a, b = deployment.start(a=1, b=1)
        once = ("DELETE", "/kv?prefix=k:", None, {"Idempotency-Key": "outage"})
        fill(deployment, [f"k:{LOW}", f"k:{HIGH}"])
        dead.kill()
        status, body = node.request(*once)
        assert (status, body["code"], body["deleted"]) == (504, "PARTLY_DONE", 1)
        assert outcomes(body) == {"a": "done", "b": "not_done"}
        status, body = node.request("GET", "/kv")
        assert (status, body["error"].split(":")[0]) == (503, "cannot read shard b")
        with raw_client(node) as raw:
            answer = raw.ask(Opcode.DELETE_RANGE, DELETE_ALL)
        assert (answer.code, b"shard b (not done)" in answer.body) == (Status.OUTCOME_UNKNOWN, True)
        assert node.request("PUT", "/kv/k:%7Bb%7D", b"1")[0] == 201
        refusal = deployment.refusal("delete", "--prefix", "k:", "--timeout", 2)
        assert "1 deleted before an error: shard b (not done)" in refusal

        assert node.request("PUT", "/kv/k:%7Bb%7Dlater", b"1")[0] == 201
        dead.start()
        deployment.wait_until_serving(a, b)
        status, body = node.request(*once)
        assert (status, body["deleted"], stored(deployment)) == (200, 2, [f"k:{LOW}later"])


@pytest.mark.long
def test_a_shard_with_too_many_keys_deletes_them_in_parts(tmp_path):
    with Deployment(tmp_path, settings={"limits": {"request_memory_bytes": 64 << 20}}) as deployment:
        (node,), (other,) = deployment.start(a=1, b=1)
        keys = [f"k:{LOW}", *(f"k:{HIGH}{number:04000}" for number in range(8000))]
        fill(deployment, keys)
        status, body = node.request("DELETE", "/kv?prefix=k:", None, {"Idempotency-Key": "large"})
        assert (status, body["shards"]["b"]["code"], outcomes(body)["b"]) == (504, "TOO_MANY_KEYS", "not_done")
        assert body["error"].endswith("retry the request without Idempotency-Key")
        for each in node, other:
            fill(deployment, keys)
            status, body = each.request("DELETE", "/kv?prefix=k:", timeout_s=120)
            assert (status, body["deleted"], body["in_parts"], stored(deployment)) == (200, len(keys), True, [])
        fill(deployment, keys)
        with raw_client(node) as raw:
            assert struct.unpack("<QQ", raw.ask(Opcode.DELETE_RANGE, DELETE_ALL).body)[1] == len(keys)
        assert stored(deployment) == []
