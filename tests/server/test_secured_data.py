"""Data that was served with authentication keeps it, until `auth.enabled: false` turns it off."""

import pytest
import yaml

from fastkv.config import load_config
from fastkv.errors import ConfigError, Unauthenticated
from tests.cli.in_process import run
from tests.e2e.backup_helpers import restore
from tests.framework.apis import APIS, HAS_ETCD
from tests.framework.clients import ADMIN, ANONYMOUS, cli_environment
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.framework.security import add_user, running_secure_cluster
from tests.offline.etcd_files import UNUSUAL

pytestmark = pytest.mark.integration


def omit(node, *sections):
    """Give a node its own configuration, without these sections."""
    node.configure()
    settings = yaml.safe_load(node.config.read_text())
    node.config.write_text(yaml.safe_dump({name: each for name, each in settings.items() if name not in sections}))


def anonymous_status(node, path="/kv/k?consistency=stale"):
    headers, node.headers = node.headers, {}
    try:
        return node.request("GET", path)[0]
    finally:
        node.headers = headers


def wait_for_key(node):
    eventually(lambda: node.get("k")[0] == 200, what="the key")


def save_backup(node, path):
    result = run("snapshot", "save", str(path), env=cli_environment(node))
    assert result.exit_code == 0, result.output
    return path


@pytest.mark.parametrize("pinned", [{}, {"protocol_version": 11}], ids=["current", "11"])
def test_a_killed_node_requires_authentication_from_its_first_request(tmp_path, pinned):
    options = {"tls": False, "etcd": HAS_ETCD, "in_process": True, "settings": {"cluster": pinned}}
    with running_secure_cluster(tmp_path, 1, **options) as (node,):
        node.put("k", "private")
        node.kill()
        omit(node, "auth")
        node.start()
        assert anonymous_status(node) in (401, 503)
        wait_for_key(node)
        for api in APIS:
            with pytest.raises(Unauthenticated), api(node, ANONYMOUS) as client:
                client.get("k")
        node.kill()
        node.configure(auth={"enabled": False})
        node.start()
        eventually(lambda: anonymous_status(node) == 200, what="an anonymous read")


def test_data_that_required_client_certificates_is_not_served_anonymously(tmp_path):
    settings = {"tls": {"verify_clients": True}}
    with running_secure_cluster(tmp_path, 1, auth=False, in_process=True, settings=settings) as (node,):
        node.put("k", "private")
        node.kill()
        omit(node, "tls")
        node.tls = None
        with pytest.raises(ConfigError, match=r"only clients with a certificate.*auth\.enabled: false"):
            node.start()
        node.config.write_text(node.config.read_text() + "auth: {enabled: false}\n")
        node.start()
        wait_for_key(node)


def test_a_backup_requires_authentication_and_tls_for_several_nodes(tmp_path):
    with running_secure_cluster(tmp_path, 1, tls=False, in_process=True) as (node,):
        node.put("k", "private")
        backup = save_backup(node, tmp_path / "backup")
    with Cluster(tmp_path / "one", 1, in_process=True) as one:
        (node,) = one
        assert restore(backup, one, node.node_id)[0] == 0
        node.headers = ADMIN.headers
        node.start()
        assert anonymous_status(node) == 401
        wait_for_key(node)
    with Cluster(tmp_path / "two", 2, in_process=True) as two:
        for node in two:
            assert restore(backup, two, node.node_id)[0] == 0
        with pytest.raises(ConfigError, match=r"requires TLS.*auth\.enabled: false"):
            node.start()
        two.configure(auth={"enabled": False})
        assert two.start().get("k")[1]["value"] == "private"


@pytest.mark.parametrize("source", ["backup", "directory"])
def test_users_from_before_protocol_12_are_restored_only_with_the_setting(tmp_path, source):
    settings = {"cluster": {"protocol_version": 11}}
    with running_secure_cluster(tmp_path, 1, tls=False, in_process=True, settings=settings) as (node,):
        node.put("k", "private")
        path = save_backup(node, tmp_path / "backup") if source == "backup" else node.data_path
    for enabled, expected in (True, 401), (False, 200):
        with Cluster(tmp_path / str(enabled), 1, in_process=True) as cluster:
            (node,) = cluster
            status, result = restore(path, cluster, node.node_id, "--yes")
            assert status == 1
            assert "auth.enabled" in str(result)
            assert not node.data_path.exists()
            cluster.configure(auth={"enabled": enabled})
            assert restore(path, cluster, node.node_id, "--yes")[0] == 0
            omit(node, "auth")      # the directory has recorded the restore's setting
            node.headers = ADMIN.headers if enabled else {}
            node.start()
            wait_for_key(node)
            assert anonymous_status(node) == expected


def test_the_users_of_an_open_cluster_are_restored_without_the_setting(tmp_path):
    with running_cluster(tmp_path, 1, in_process=True) as cluster:
        add_user(cluster, ADMIN.name, "admin", password=ADMIN.password)
        backup = save_backup(cluster.leader(), tmp_path / "backup")
    with Cluster(tmp_path / "new", 1, in_process=True) as cluster:
        assert restore(backup, cluster, "node-1")[0] == 0
        assert anonymous_status(cluster.start()) == 404


def test_enabling_authentication_is_recorded_without_a_change_of_users(tmp_path):
    with running_cluster(tmp_path, 1, in_process=True) as cluster:
        (node,) = cluster
        add_user(cluster, ADMIN.name, "admin", password=ADMIN.password)
        node.stop()
        node.start()
        assert anonymous_status(node, "/cluster/status") == 200, "users alone turn nothing on"
        node.stop()
        node.configure(auth={"enabled": True})
        node.start()
        eventually(lambda: node.runtime.service.access.is_secured, what="the record")


def test_a_member_without_the_setting_follows_the_data_and_one_with_false_still_writes(tmp_path):
    with running_secure_cluster(tmp_path, in_process=True) as cluster:
        unset, disabled = cluster.followers()
        for node in unset, disabled:
            node.stop()
            (node.data_path / "secured").unlink()       # as on a member that has joined without the setting
            omit(node, "auth")
        disabled.configure(auth={"enabled": False})
        for node in unset, disabled:
            node.start()
        cluster.transfer_leadership(eventually(lambda: cluster.leader() and unset))
        assert anonymous_status(unset) == 401
        disabled.headers = {}
        eventually(lambda: disabled.put("k", "v")[0] in (200, 201), what="an anonymous write")


def test_an_administrator_without_the_setting_is_refused(tmp_path):
    (tmp_path / "node.yaml").write_text("auth: {admin_file: /run/admin}")
    with pytest.raises(ConfigError, match=r"auth\.admin_file requires auth\.enabled"):
        load_config(tmp_path / "node.yaml", {}, {})


def test_a_snapshot_of_a_secured_etcd_is_not_served_anonymously(tmp_path):
    (tmp_path / "etcd.db").write_bytes(UNUSUAL)
    with Cluster(tmp_path, 1, in_process=True) as cluster:
        (node,) = cluster
        assert restore(tmp_path / "etcd.db", cluster, node.node_id)[0] == 0
        node.start()
        eventually(lambda: anonymous_status(node, "/kv/orphan") in (401, 403), what="a refusal")
        result = run("user", "init", "admin", stdin=ADMIN.password.encode(), env=cli_environment(node))
        assert result.exit_code == 0, result.output
        assert anonymous_status(node, "/kv/orphan") == 401
        node.headers = ADMIN.headers
        assert node.get("orphan")[0] == 200
