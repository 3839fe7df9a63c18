"""Beyond loopback, no password or token is sent without TLS, unless the network is declared trusted."""

import asyncio
import os
import socket
import subprocess
import sys
from contextlib import contextmanager

import pytest

import fastkv
from fastkv._core.frontend.acl import Grants
from fastkv.client.addresses import Address
from fastkv.client.plaintext import TlsRequired
from fastkv.codec import Opcode, Status
from fastkv.config import load_config
from fastkv.errors import FastKVError, Unauthenticated
from fastkv.import_export.redis.resp_client import RespClient
from fastkv.loadgen import runner
from fastkv.model.shard_map import Endpoints, Shard
from fastkv.server.links.shard_forwarder import ShardForwarder
from fastkv.server.links.shard_link import ShardLink
from fastkv.service.access.principal import Caller
from fastkv.service.cross_shard.access import Frame
from fastkv.service.cross_shard.identity import Identity
from fastkv.wire.shards import Ask
from tests.framework.clients import ADMIN
from tests.framework.security import running_secure_cluster
from tests.net.remote import REMOTE, isolated_network, needs_namespace

pytestmark = [pytest.mark.e2e, needs_namespace]

LOGIN = {"user": ADMIN.name, "password": ADMIN.password}
EXPOSED = {"server": {"host": "0.0.0.0"}, "security": {"insecure": True}}


@pytest.fixture(autouse=True)
def network():
    with isolated_network():
        yield


@contextmanager
def silent_listener():
    """Yield a remote address, and then check that it was connected to but received nothing."""
    with socket.create_server((REMOTE, 0)) as server:
        yield f"{REMOTE}:{server.getsockname()[1]}"
        server.settimeout(60)
        with server.accept()[0] as accepted:
            assert accepted.recv(1024) == b""


def command(endpoint, *arguments, stdin="", **variables):
    environment = os.environ | {f"FASTKV_{name}": value for name, value in variables.items()}
    return subprocess.run(
        [sys.executable, "-m", "fastkv", *map(str, arguments), "--endpoints", endpoint], input=stdin,
        env=environment, capture_output=True, text=True, timeout=120, check=False,
    )  # fmt: skip


@pytest.mark.parametrize("secret", [LOGIN, {"token": "job.secret"}, {"credentials": "Bearer job.secret"}])
def test_the_client_sends_nothing(secret):
    with silent_listener() as endpoint, pytest.raises(Unauthenticated, match=r"without TLS.*trusted_network"):
        fastkv.connect(endpoint, **secret)


def test_the_load_generator_and_the_importer_send_nothing():
    with silent_listener() as endpoint, pytest.raises(TlsRequired):
        runner.connect(Address.parse(endpoint), credentials=b"Bearer job.secret")
    with (
        silent_listener() as endpoint,
        RespClient(endpoint, 0.01, credentials=b"Bearer job.secret", finds_members=False) as client,
        pytest.raises(FastKVError, match="without TLS"),
    ):
        client.run(0, lambda connection: connection.call("PING"))


def test_a_trusted_network_and_loopback_need_no_tls(tmp_path, monkeypatch):
    with running_secure_cluster(tmp_path, 1, tls=False, settings=EXPOSED) as cluster:
        port = cluster.leader().raft_port
        remote, login = f"{REMOTE}:{port}", {"USER": ADMIN.name, "PASSWORD": ADMIN.password}
        with fastkv.connect(f"localhost:{port}", timeout=60, **LOGIN) as kv:
            kv.put("k", "v")
        with fastkv.connect(remote, trusted_network=True, timeout=60, **LOGIN) as kv:
            assert kv.get("k").value == b"v"

        refused = command(remote, "get", "k", **login)
        assert (refused.returncode, "--trusted-network" in refused.stderr) == (1, True)
        assert "FASTKV_USER=NAME" not in refused.stderr
        assert command(remote, "get", "k", "--trusted-network", **login).stdout.strip() == "v"
        for arguments in (("export", tmp_path / "keys.rdb"), ("snapshot", "save", tmp_path / "kv.fkvbackup")):
            assert "without TLS" in command(remote, *arguments, **login).stderr
            done = command(remote, *arguments, TRUSTED_NETWORK="true", **login)
            assert done.returncode == 0, done.stderr

        monkeypatch.setenv("FASTKV_TRUSTED_NETWORK", "1")
        fastkv.connect(remote, from_env=True, timeout=60, **LOGIN).close()
        with pytest.raises(TlsRequired):
            fastkv.connect(remote, **LOGIN)
        monkeypatch.setenv("FASTKV_TRUSTED_NETWORK", "false")
        with pytest.raises(TlsRequired):
            fastkv.connect(remote, from_env=True, **LOGIN)
        monkeypatch.setenv("FASTKV_TRUSTED_NETWORK", "10.0.0.0/8")
        with pytest.raises(ValueError, match="true or false"):
            fastkv.connect(remote, from_env=True, **LOGIN)


def test_an_anonymous_client_sends_no_new_password(tmp_path):
    with running_secure_cluster(tmp_path, 1, tls=False, auth=False, settings=EXPOSED) as cluster:
        remote = f"{REMOTE}:{cluster.leader().raft_port}"
        create = ("user", "set", "alice", "--role", "admin", "--password")
        with fastkv.connect(remote, timeout=60) as kv:
            assert "without TLS" in command(remote, *create, stdin="a long password\n").stderr
            changes = [{"set": "role", "name": "web"}, {"set": "user", "name": "bob", "password": "a long password"}]
            with pytest.raises(TlsRequired):
                kv.admin({"do": "rules", "changes": changes})
            assert not kv.admin({"do": "access"})["users"]
            assert command(remote, *create, "--trusted-network", stdin="a long password\n").returncode == 0
            assert list(kv.admin({"do": "access"})["users"]) == ["alice"]


def test_a_client_on_loopback_waits_for_its_node_although_it_knows_a_remote_address(tmp_path):
    with running_secure_cluster(tmp_path, 1, tls=False, settings=EXPOSED) as cluster, silent_listener() as remote:
        node = cluster.leader()
        with fastkv.connect(node.endpoint, timeout=60, **LOGIN) as kv:
            kv._client._cluster.fallbacks = [Address.parse(remote)]
            node.kill()
            node.start()
            kv.put("k", "v")


@pytest.mark.parametrize("insecure", [False, True])
def test_a_node_sends_its_password_to_another_shard_only_if_it_is_insecure(tmp_path, insecure):
    (tmp_path / "password").write_text(ADMIN.password)
    (tmp_path / "node.yaml").write_text(
        f"shards: {{user: {ADMIN.name}, password_file: {tmp_path}/password}}\nsecurity: {{insecure: {insecure}}}\n"
    )

    async def ask(link):
        try:
            return await link.request(Ask.CURRENT_DESCRIPTION)
        finally:
            link.close()
            await asyncio.sleep(0)

    with running_secure_cluster(tmp_path, 1, tls=False, settings=EXPOSED) as cluster:
        remote = f"{REMOTE}:{cluster.leader().raft_port}"
        link = ShardLink(load_config(tmp_path / "node.yaml", {}, {}), cluster.name, [remote])
        if insecure:
            assert asyncio.run(ask(link))
        else:
            with pytest.raises(Unauthenticated, match=r"security\.insecure"):
                asyncio.run(ask(link))


@pytest.mark.parametrize(("insecure", "is_user"), [(False, True), (True, True), (False, False)])
def test_a_node_forwards_a_users_token_only_if_it_is_insecure(tmp_path, insecure, is_user):
    (tmp_path / "node.yaml").write_text(f"security: {{insecure: {insecure}}}\n")
    identity = Identity(Caller("job", Grants("job")), b"Bearer job.secret") if is_user else Identity(Caller(), b"")

    async def forward(shard):
        forwarder = ShardForwarder(load_config(tmp_path / "node.yaml", {}, {}), None, lambda: None)
        try:
            return await forwarder.request(identity, shard, Frame(Opcode.STATUS, b""))
        finally:
            await forwarder.close()

    with running_secure_cluster(tmp_path, 1, tls=False, auth=False, settings=EXPOSED) as cluster:
        shard = Shard(cluster.name, nodes=(Endpoints("node-1", f"{REMOTE}:{cluster.leader().raft_port}", "", ""),))
        if insecure or not is_user:
            assert asyncio.run(forward(shard))[0] == Status.OK
        else:
            with pytest.raises(Unauthenticated, match=r"security\.insecure"):
                asyncio.run(forward(shard))
