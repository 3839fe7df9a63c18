"""What limits and ends the calls of the JSON gateway's users."""

import json

import pytest

from fastkv.api.etcd import errors
from tests.api.etcd.gateway import b64, fetch, open_stream
from tests.framework.cluster import running_cluster
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e

PER_S = 50
WATCH = {"create_request": {"key": b64(b"k")}}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory, settings = tmp_path_factory.mktemp("gateway"), {"limits": {"user_requests_per_s": PER_S}}
    with running_secure_cluster(directory, 1, tls=False, etcd=True, settings=settings) as (started,):
        yield started


def test_an_anonymous_request_must_be_small(node):
    _, body = fetch(node.etcd_url, "/v3/auth/authenticate", {"name": "admin", "password": "x" * 100_000})
    assert json.loads(body)["message"] == errors.REQUEST_TOO_LARGE.text


def test_the_messages_of_a_stream_wait_for_the_users_rate_limit(node):
    add_user([node], "busy", "admin")
    before = node.metric(limited := 'requests_limited_total{by="user"}')
    with open_stream(node.etcd_url, b"lease/keepalive", *[{"ID": 123}] * 2 * PER_S, token="busy.secret") as next_chunk:
        assert [each["result"]["ID"] for each in iter(next_chunk, None)] == ["123"] * 2 * PER_S
    assert node.metric(limited) > before


def test_a_stream_ends_when_the_node_stops(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True) as (node,), open_stream(node.etcd_url, b"watch", WATCH) as next_chunk:
        assert next_chunk()["result"]["created"]
        assert node.stop() == 0
        error = list(iter(next_chunk, None))[-1]["error"]
        assert (error["grpc_code"], error["message"]) == errors.STOPPED
