"""What limits and ends the calls of the JSON gateway's users."""

from __future__ import annotations

import json
import os
import re
import signal
from types import SimpleNamespace

import pytest

import fastkv
from fastkv.api.etcd import auth, errors
from fastkv.chaos.ports import HOST
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S
from tests.api.etcd.gateway import b64, fetch, open_stream, post
from tests.api.etcd.members import pid_of
from tests.api.etcd.secure import PASSWORD, secure_nodes
from tests.framework.cluster import eventually

pytestmark = pytest.mark.e2e

PER_S = 50
WATCH = {"create_request": {"key": b64(b"k")}}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory = tmp_path_factory.mktemp("gateway")
    (directory / "admin").write_text(f"admin:{PASSWORD}")
    settings = {
        "auth": {"enabled": True, "admin_file": str(directory / "admin")},
        "limits": {"user_requests_per_s": PER_S},
    }
    with secure_nodes(directory, 1, tls={"required": False}, **settings) as nodes:
        raft, http, etcd = nodes.ports[0]
        url, login = f"http://{HOST}:{etcd}", {"name": "admin", "password": PASSWORD}
        eventually(lambda: fetch(url, "/v3/auth/authenticate", login)[0] == 200, within_s=TIMEOUT_S, what="a login")
        with fastkv.connect(f"{HOST}:{raft}", tls=nodes.ca, user="admin", password=PASSWORD) as kv:
            yield SimpleNamespace(url=url, http_url=f"http://{HOST}:{http}", kv=kv)


def new_user(node, name):
    node.kv.admin({"do": "rules", "set": "user", "name": name, "password": PASSWORD, "roles": ["admin"]})
    return post(node.url, "auth/authenticate", name=name, password=PASSWORD)["token"]


def error_of(next_chunk):
    error = list(iter(next_chunk, None))[-1]["error"]
    return error["grpc_code"], error["message"]


def test_an_anonymous_request_must_be_small(node):
    _, body = fetch(node.url, "/v3/auth/authenticate", {"name": "admin", "password": "x" * 100_000})
    assert json.loads(body)["message"] == errors.REQUEST_TOO_LARGE.text


def test_the_messages_of_a_stream_wait_for_the_users_rate_limit(node):
    def limited():
        credentials = b64(f"admin:{PASSWORD}".encode())
        _, metrics = fetch(node.http_url, "/metrics", None, {"Authorization": f"Basic {credentials}"})
        return float(re.search(rb'fastkv_requests_limited_total\{by="user"\} (\S+)', metrics)[1])

    token, before = new_user(node, "busy"), limited()
    with open_stream(node.url, b"lease/keepalive", *[{"ID": 12345}] * 2 * PER_S, token=token) as next_chunk:
        assert [each["result"]["ID"] for each in iter(next_chunk, None)] == ["12345"] * 2 * PER_S
    assert limited() > before


def test_a_stream_ends_with_its_user(node):
    with open_stream(node.url, b"watch", WATCH, token=new_user(node, "watcher")) as next_chunk:
        assert next_chunk()["result"]["created"]
        node.kv.admin({"do": "rules", "remove": "user", "name": "watcher"})
        assert error_of(next_chunk) == auth.REVOKED


def test_a_stream_ends_when_the_node_stops():
    with TemporaryCluster(etcd=True) as cluster, open_stream(cluster.nodes[0].etcd_url, b"watch", WATCH) as next_chunk:
        assert next_chunk()["result"]["created"]
        os.kill(pid_of(cluster.nodes[0]), signal.SIGTERM)
        assert error_of(next_chunk) == errors.STOPPED
