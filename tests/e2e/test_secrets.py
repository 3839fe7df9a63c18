"""Credentials, in the right place or in a wrong one, appear in nothing that an operator can read."""

from base64 import b64encode

import grpc
import pytest
import redis

import fastkv
from fastkv.chaos.local.ports import HOST
from tests.api.etcd.client import EtcdClient
from tests.framework.cluster import Cluster, eventually

pytestmark = pytest.mark.e2e
SECRET = "QZQXJX"
PASSWORD = f"right-{SECRET}"
BASIC = b64encode(f"admin:{PASSWORD}".encode()).decode()
REFUSED_COMMANDS = [
    "AUTH S", "AUTH S admin", "HELLO 3 AUTH admin S", "HELLO S", "HELLO 2 S", "S", "ACL S", "ACL SETUSER bob >S off",
    "CONFIG SET requirepass S", "MIGRATE 127.0.0.1 0 k 0 1 AUTH S", "SENTINEL SET fastkv auth-pass S",
]  # fmt: skip


@pytest.fixture
def node(tmp_path):
    (tmp_path / "admin").write_text(f"admin:{PASSWORD}\n")
    extra = f'auth: {{enabled: true, admin_file: "{tmp_path / "admin"}"}}\n'
    with Cluster(tmp_path, 1, extra=extra, etcd=True) as (node,):
        node.headers = {"Authorization": f"Basic {BASIC}"}
        node.start(environment={"KV_LOG_LEVEL": "debug"})
        eventually(lambda: node.status().get("is_leader"), within_s=60, what="the first user")
        yield node


def send_over_http(node):
    for query in (f"?access_token={SECRET}", f"?db=0&jwt={SECRET}", f"?{SECRET}", f"&password={SECRET}"):
        for headers in ({}, {"Authorization": f"Bearer {SECRET}"}, {"Authorization": SECRET}):
            assert node.request("GET", f"/kv/misplaced{query}", headers=headers)[0] >= 400


def send_over_grpc(node):
    with EtcdClient(node.etcd_url) as etcd:
        token = etcd.call("Auth/Authenticate", name="admin", password=PASSWORD).token
        etcd.call("Auth/UserAdd", [("token", token)], name="carol", password=PASSWORD)
        with pytest.raises(grpc.RpcError):
            etcd.call("Auth/Authenticate", name=SECRET, password=SECRET)
        with pytest.raises(grpc.RpcError):
            etcd.call("KV/Range", [("token", SECRET)], key=b"k")
    return token


def send_over_the_binary_protocol(node):
    with fastkv.connect(node.endpoint, user="admin", password=PASSWORD, timeout=60) as kv:
        kv.admin({"do": "rules", "set": "user", "name": "bob", "password": PASSWORD})
    with pytest.raises(fastkv.Unauthenticated), fastkv.connect(node.endpoint, token=SECRET, timeout=60) as kv:
        kv.get("k")


def send_as_redis_client(client):
    assert client.execute_command("ACL", "SETUSER", "dave", "on", f">{SECRET}", "+@all")
    for command in REFUSED_COMMANDS:
        words = [word.replace("S", SECRET) if word in ("S", ">S") else word for word in command.split()]
        with pytest.raises((redis.ResponseError, redis.AuthenticationError)):
            client.execute_command(*words)


def test_no_report_and_no_log_has_a_secret(node):
    options = {"username": "admin", "password": PASSWORD, "socket_timeout": 60, "retry": None}
    with redis.Redis(HOST, node.raft_port, **options) as client, client.monitor() as monitor:
        client.config_set("slowlog-log-slower-than", 0)
        send_over_http(node)
        token = send_over_grpc(node)
        send_over_the_binary_protocol(node)
        send_as_redis_client(client)
        client.echo("end")
        monitored = list(iter(lambda: monitor.next_command()["command"], "ECHO end"))
        reports = [monitored, client.slowlog_get(-1), client.acl_log(), client.client_list(), client.info("everything")]
    for path in ("/cluster/slowlog?limit=1000", "/cluster/clients", "/cluster/log", "/cluster/access", "/metrics"):
        status, report = node.request("GET", path)
        assert status == 200
        reports.append(report)
    node.stop()
    text = f"{reports} {node.log_text()}"
    assert all(expected in text for expected in ("/kv/misplaced?", "AUTH (redacted)", "etcd_authenticate"))
    leaks = [word for word in text.split() for secret in (SECRET, BASIC, token) if secret.lower() in word.lower()]
    assert "$argon2" not in text
    assert not leaks
