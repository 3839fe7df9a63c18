"""`etcdctl user`, `role` and `auth`, on fastkv's users and roles, compared with a real etcd."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from fastkv.api.etcd import auth, errors
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient, error_of, etcd_client
from tests.api.etcd.conftest import running_etcd
from tests.api.etcd.etcdctl import Etcdctl
from tests.framework.cluster import eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.needs("etcdctl")]

ROOT, ALICE = "--user=root:secret", "--user=alice:wonder"
BEFORE_RESTART = f"""
    auth enable; user add alice:wonder; user add root:secret; user add alice:again; user add robot --no-password
    role add app; role add app; role add root; user grant-role root root; user grant-role alice missing
    role grant-permission app readwrite app/ --prefix; role grant-permission app read a c
    role grant-permission app write inbox; role grant-permission app read z --from-key; role get app
    role grant-permission app readwrite a c; role revoke-permission app inbox; role revoke-permission app inbox
    role get app; role get missing; role add all; role grant-permission all read --prefix \"\"; role get all
    user grant-role alice app; user grant-role alice all; user get alice; user get nobody; user list; role list
    role delete all; user get alice; role add all; user get alice
    auth enable; get a; {ALICE} put app/k v; {ALICE} put other v; {ALICE} get b; {ALICE} get c; {ALICE} user list
    {ALICE} user get alice; {ALICE} role get app; {ALICE} role get all; {ALICE} role add mine; {ALICE} auth disable
"""
AFTER_RESTART = f"""
    get a; {ALICE} get app/k; {ROOT} user revoke-role alice app; {ROOT} user revoke-role alice app; {ALICE} get app/k
    {ROOT} user delete alice; {ALICE} get a; {ROOT} user delete alice; {ROOT} role delete root; {ROOT} auth disable
    get app/k; user list
"""


def transcript(url, script):
    """Run etcdctl commands, and return each with its status, its output and its error."""
    etcdctl, results = Etcdctl([url]), []
    for command in (part.strip() for line in script.strip().splitlines() for part in line.split(";")):
        done = etcdctl.run(command)
        error = [line for line in done.stderr.splitlines() if line.startswith("Error")]
        results.append((command, done.returncode, done.stdout, error))
    return results


@pytest.mark.needs("etcd")
@pytest.mark.long
def test_a_runbook_gives_the_same_output_as_on_etcd_across_a_restart(tmp_path):
    with TemporaryCluster(etcd=True) as cluster:
        (node,) = cluster.nodes
        for script in (BEFORE_RESTART, AFTER_RESTART):
            with running_etcd(tmp_path) as url:
                expected = transcript(url, script)
            for ours, theirs in zip(transcript(node.etcd_url, script), expected, strict=True):
                assert ours == theirs
            cluster.restart(node)


def test_what_would_weaken_the_cluster_is_refused_with_the_reason(cluster):
    etcdctl = Etcdctl(cluster.nodes)
    etcdctl("user add root:secret")
    etcdctl("user grant-role root root")
    assert "requires tls.cert" in etcdctl.error("auth enable")
    assert "reserved" in etcdctl.error("role add admin")
    assert "reserved" in etcdctl.error("user grant-role root admin")
    assert "must keep the admin role" in etcdctl.error("user delete root")


def test_concurrent_changes_keep_each_other_and_what_etcd_cannot_express(cluster):
    role = {"read": ["*", {"keys": "jobs/*", "db": 3}], "write": [], "rights": ["backup"]}
    with cluster.connect() as kv, contextlib.ExitStack() as cleanup, ThreadPoolExecutor(3) as pool:
        kv.admin({"do": "rules", "set": "role", "name": "mixed", **role})
        clients = [cleanup.enter_context(EtcdClient(node.etcd_url)) for node in cluster.nodes]

        def grant(number):
            perm = {"permType": "WRITE", "key": b"\xff%d" % number, "range_end": b"\xff%dz" % number}
            clients[number % 3].call("Auth/RoleGrantPermission", name="mixed", perm=perm)

        list(pool.map(grant, range(9)))
        described = kv.admin({"do": "access"})["roles"]["mixed"]
        assert {**described, "write": []} == role
        assert sorted(each["start"] for each in described["write"]) == [f"\xff{number}" for number in range(9)]


@pytest.mark.long
def test_a_locked_out_operator_can_ignore_the_switch(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True) as (node,), etcd_client(node) as etcd:
        assert error_of(etcd, "Auth/Authenticate", name="root", password="early") == auth.NOT_ENABLED
        etcd.call("Auth/UserAdd", name="root", password="forgotten")
        etcd.call("Auth/UserGrantRole", user="root", role="root")
        etcd.call("Auth/AuthEnable")
        assert error_of(etcd, "KV/Range", key=b"k") == errors.USER_EMPTY
        node.configure(auth={"allow_online": False})
        node.kill()
        node.start()
        eventually(lambda: not error_of(etcd, "KV/Range", key=b"k"), within_s=TIMEOUT_S, what="an anonymous read")
