"""What the log of a node that asks who its clients are says of signing in, and how it gets its first user."""

import os
import re
import urllib.error
import urllib.request
from pathlib import Path

import pytest
import redis

import fastkv
from fastkv.errors import Unauthenticated
from tests.e2e.shell import ACTIVATE, Shell
from tests.framework.cluster import Cluster, Node, eventually
from tests.net.users import OTHER, as_user

pytestmark = pytest.mark.e2e

NO_USERS = "this cluster has no users yet"


def closed(directory: Path, admin_file: Path | str = "off") -> Cluster:
    return Cluster(directory, 1, extra=f'auth: {{enabled: true, admin_file: "{admin_file}"}}\n')


def wait_for(node: Node, text: str) -> None:
    eventually(lambda: text in node.log_text(), what=f"{text!r} in {node.log_path}")


@pytest.mark.long
def test_the_log_explains_how_to_create_the_first_user_and_authenticate(tmp_path: Path) -> None:
    """The commands of the log, typed by somebody who has set FASTKV_USER already."""
    cluster = closed(tmp_path, tmp_path / "not-there")
    (node,) = cluster
    shell = Shell(tmp_path, {"FASTKV_USER": "alice", "FASTKV_ENDPOINTS": node.endpoint})
    shell.type(ACTIVATE)
    with cluster:
        node.start()
        wait_for(node, NO_USERS)
        ((first, name),) = re.findall(r"`(fastkv user init) (NAME)`", node.log_text())
        made = shell.type(f"{first} {name.replace('NAME', 'alice')}", then="correct horse\n")
        assert made.returncode == 0, made.stderr
        (example,) = re.findall(r"authentication is enabled; example: (.*)", node.log_text())
        shell.environ |= {"FASTKV_PASSWORD": "correct horse"}
        asked = shell.type(example.replace("NAME", "alice"))
        assert asked.returncode == 0, asked.stderr
        assert "Leader" in asked.stdout
        node.kill()
        before = len(node.log_text())
        node.start()
        eventually(lambda: shell.type("fastkv get a").returncode == 3, what="it leads again")
        assert NO_USERS not in node.log_text()[before:], "it has one in its log"


@pytest.mark.parametrize(
    ("content", "said"),
    [("admin\n", "must be NAME:PASSWORD"), ("no\tgood:secret\n", 'cannot create the user: "name" must be')],
)
def test_a_file_that_names_no_user_is_reported_once(tmp_path: Path, content: str, said: str) -> None:
    (tmp_path / "first").write_text(content)
    cluster = closed(tmp_path, tmp_path / "first")
    (node,) = cluster
    with cluster:
        node.start()
        wait_for(node, said)
        assert node.stop() == 0
        assert node.log_text().count(said) == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="changing the user needs root")
def test_another_local_user_cannot_become_the_administrator(tmp_path: Path) -> None:
    """As under systemd, between the first start and `fastkv user init`."""
    with Cluster(tmp_path, 1, etcd=True, extra="auth: {enabled: true}") as cluster:
        (node,) = cluster
        node.start()
        wait_for(node, NO_USERS)
        first = {"set": "user", "name": "other", "password": "a long password", "roles": ["admin"]}
        with as_user(OTHER):
            assert node.request("POST", "/cluster/access", first)[0] == 401
            with fastkv.Client(node.endpoint) as kv, pytest.raises(Unauthenticated, match="as root"):
                kv.admin({"do": "rules", **first})
            with redis.Redis("127.0.0.1", node.raft_port) as client, pytest.raises(redis.AuthenticationError):
                client.acl_setuser("other", enabled=True, passwords="+a long password", commands=["+@all"])
            gateway = urllib.request.Request(f"{node.etcd_url}/v3/auth/user/add", b'{"name":"root","password":"p"}')
            with pytest.raises(urllib.error.HTTPError) as refused:
                urllib.request.urlopen(gateway, timeout=60)
            with refused.value as response:
                assert b"user name is empty" in response.read()
        assert node.request("POST", "/cluster/access", first | {"name": "alice"})[0] == 200
        with fastkv.connect(node.endpoint, user="alice", password=first["password"], timeout=60) as kv:
            assert list(kv.admin({"do": "access"})["users"]) == ["alice"]
