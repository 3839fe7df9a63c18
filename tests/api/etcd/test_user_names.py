"""The names that etcd allows for users and roles work with every API and every way to authenticate."""

from __future__ import annotations

import json
import ssl
from base64 import b64encode
from urllib.request import Request, urlopen

import pytest
import redis
from click.testing import CliRunner
from redis.backoff import NoBackoff
from redis.retry import Retry

import fastkv
from fastkv.api.etcd import auth, errors
from fastkv.chaos.ports import HOST
from fastkv.cli import cli
from tests.api.etcd.client import TIMEOUT_S
from tests.api.etcd.secure import connect, error_of, log_in, secure_nodes
from tests.framework.cluster import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd-user-names")]

PASSWORDS = {"system": "other:secret", "system:kube": "a:b", "_Zoë O'Neil/ops+%41.x": "secret"}
each_name = pytest.mark.parametrize("name", PASSWORDS)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with secure_nodes(tmp_path_factory.mktemp("names"), 1) as running, connect(running) as etcd:
        eventually(lambda: not error_of(etcd, "KV/Put", key=b"k"), within_s=TIMEOUT_S, what="a leader")
        for name, password in (PASSWORDS | {"root": "secret"}).items():
            etcd.call("Auth/UserAdd", name=name, password=password)
            etcd.call("Auth/RoleAdd", name=name)
            keys = {"key": f"{name}/".encode(), "range_end": f"{name}0".encode()}
            etcd.call("Auth/RoleGrantPermission", name=name, perm={"permType": "READWRITE", **keys})
            etcd.call("Auth/UserGrantRole", user=name, role=name)
        etcd.call("Auth/AuthEnable")
        yield running


def redis_client(nodes, name, password):
    options = {"ssl": True, "ssl_ca_certs": nodes.ca, "socket_timeout": TIMEOUT_S, "retry": Retry(NoBackoff(), 0)}
    return redis.Redis(HOST, nodes.ports[0][0], username=name, password=password, **options)


def http_user(nodes, credentials):
    request = Request(f"https://{HOST}:{nodes.ports[0][1]}/", headers={"Authorization": credentials})
    with urlopen(request, timeout=TIMEOUT_S, context=ssl.create_default_context(cafile=nodes.ca)) as response:
        return json.load(response)["user"]


def run_as(nodes, name, password, *arguments):
    cluster = {"FASTKV_ENDPOINTS": f"{HOST}:{nodes.ports[0][0]}", "FASTKV_CA": nodes.ca}
    environment = cluster | {"FASTKV_USER": name, "FASTKV_PASSWORD": password}
    result = CliRunner().invoke(cli, [*arguments, "--timeout", "60"], env=environment, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


@each_name
def test_a_password_works_on_every_api(nodes, name):
    password = PASSWORDS[name]
    assert http_user(nodes, "Basic " + b64encode(f"{name}:{password}".encode()).decode()) == name
    with connect(nodes) as etcd:
        token = log_in(etcd, name, password)
        assert error_of(etcd, "KV/Put", token, key=f"{name}/k".encode(), value=b"v") is None
        assert error_of(etcd, "KV/Put", token, key=b"k") == errors.PERMISSION_DENIED
    with fastkv.connect(f"{HOST}:{nodes.ports[0][0]}", tls=nodes.ca, user=name, password=password) as kv:
        assert kv.get(f"{name}/k").value == b"v"
    with redis_client(nodes, name, password) as session:
        assert session.acl_whoami() == name
        assert session.client_info()["user"] == name.replace(" ", r"\x20")


@each_name
def test_a_certificate_and_a_token_work(nodes, name):
    with connect(nodes, certificate=nodes.authority.client(name, 30).stem) as etcd:
        assert etcd.call("Auth/UserGet", name=name).roles == [name]
    token = json.loads(run_as(nodes, "root", "secret", "token", "create", name, "--json"))["token"]
    assert http_user(nodes, f"Bearer {token}") == name


def test_collections_are_exported_and_imported(nodes, tmp_path):
    user, file = ("system:kube", "a:b"), str(tmp_path / "keys.jsonl")
    with redis_client(nodes, *user) as session:
        session.rpush("system:kube/list", "x")
        run_as(nodes, *user, "export", "system:kube/", file, "--db", "0")
        session.delete("system:kube/list")
        run_as(nodes, *user, "import", file)
        assert session.lpop("system:kube/list") == b"x"


@pytest.mark.parametrize(("name", "password"), [("system", "kube:a:b"), ("system:other", "secret")])
def test_a_name_is_not_joined_with_its_password(nodes, name, password):
    with connect(nodes) as etcd, redis_client(nodes, "root", "secret") as session:
        assert error_of(etcd, "Auth/Authenticate", name=name, password=password) == auth.FAILED
        with pytest.raises(redis.AuthenticationError):
            session.auth(password, name)
