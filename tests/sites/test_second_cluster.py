"""Two clusters never serve under one name after they have met."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from fastkv.chaos.injection.proxy import BLOCKED, PASS
from fastkv.config import load_config
from fastkv.offline.restore import RestorePlan, restore
from tests.cli.in_process import run
from tests.e2e.members import add, until_voters
from tests.fixtures import checkouts
from tests.framework.clients import ADMIN, binary_client, cli_environment
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.framework.security import authority, running_secure_cluster
from tests.sites.two_sites import ELECTIONS, is_superseded, kill, replicate, start, two_sites

pytestmark = pytest.mark.e2e

SAME_NAME = "two separate clusters have the same name"


def put(node, key):
    with binary_client(node) as kv:
        kv.put(key, "1")


def keys(node):
    with binary_client(node) as kv:
        return {item.key.decode() for item in kv.scan()}


def wipe(nodes):
    kill(nodes)
    for node in nodes:
        shutil.rmtree(node.data_path)


def set_members(node, members):
    """Give a node a configuration that lists only these nodes."""
    listed = yaml.safe_load(node.config.read_text())["cluster"]["nodes"]
    nodes = {each.node_id: listed[each.node_id] for each in members}
    node.configure(cluster={"nodes": nodes, "bootstrap_id": members[0].node_id})


def wait_until_rejected(nodes):
    eventually(lambda: not any(node.running for node in nodes), what="the nodes to stop")
    assert all(any(node.data_path.glob("rejected-*")) for node in nodes)


def reports(nodes):
    return any(SAME_NAME in node.problems() and node.metric("other_cluster_nodes") for node in nodes)


def advice(node, topic):
    """Return the commands in the last line of the log that is about a topic."""
    return re.findall("`([^`]+)`", [line for line in node.log_text().splitlines() if topic in line][-1])


def run_in_shell(commands, directory, **variables):
    """Run commands in one shell, and then stop its background job."""
    script = "\n".join(["set -e", "trap 'kill $(jobs -p) || true; wait' EXIT", *commands])
    environment = {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", **variables}
    done = subprocess.run(["bash", "-c", script], cwd=directory, env=environment, capture_output=True, timeout=300)
    assert done.returncode == 0, done


def test_a_rebuilt_site_stops_for_good_and_its_advice_loses_nothing(tmp_path):
    with two_sites(tmp_path, 1) as sites:
        (a,), (b,) = sites.a, sites.b
        put(a, "old")
        replicate(b)
        with sites.cut():
            wipe([a])
            sites.promote("b")
            start([a])
            put(a, "rebuilt")
        assert a.exit_status() == 1
        eventually(lambda: reports([b]), what="the report")
        assert SAME_NAME in b.log_text()
        with sites.cut():
            a.start()
            assert a.exit_status() == 1, "without any contact"

        run_in_shell(advice(a, "the data is kept"), tmp_path)
        sites.run([b], "import", tmp_path / "fastkv-saved.rdb")
        a.data_path.rename(tmp_path / "away")
        a.start(environment={"KV_JOIN": "true"})
        sites.run([b], "member", "remove", a.node_id)
        sites.run([b], "member", "add", a.node_id, sites.cluster.endpoints_in("a"), "--site", "a")
        assert keys(a) == keys(b) == {"old", "rebuilt"}
        eventually(lambda: not b.problems(), what="the report to end")


def test_a_removed_site_stops_for_good_after_a_drill_until_an_operator_deletes_the_record(tmp_path):
    with two_sites(tmp_path, 1) as sites:
        (a,), (b,) = sites.a, sites.b
        replicate(b)
        kill([a])
        sites.promote("b")
        start([a])
        sites.rejoin("a")
        sites.switch("a")
        replicate(b)
        kill([a])
        sites.promote("b")
        sites.run([b], "member", "remove", a.node_id)
        with sites.cut():
            start([a])
            put(a, "cut off")
        assert a.exit_status() == 0
        assert "may have served clients" in b.problems()
        kill([b])
        a.start()
        assert a.exit_status() == 0
        run_in_shell(advice(a, "delete the record"), tmp_path)
        start([a])
        assert keys(a) == {"cut off"}


@pytest.mark.long
def test_the_advice_saves_the_keys_of_a_shard_with_users(tmp_path):
    (tmp_path / "password").write_text(ADMIN.password)
    settings = {"shards": {"user": ADMIN.name, "password_file": str(tmp_path / "password")}}
    with running_secure_cluster(tmp_path, 2, settings=settings) as cluster:
        removed, kept = cluster
        variables = cli_environment(kept)
        done = run("shard", "init", cluster.endpoints, env=variables)
        assert done.exit_code == 0, done.output
        put(removed, "saved key")
        assert run("member", "remove", removed.node_id, env=variables).exit_code == 0
        assert removed.exit_status() == 0
        *steps, export = advice(removed, "the data is kept")
        login = {name: variables[name] for name in ("FASTKV_USER", "FASTKV_PASSWORD")}
        run_in_shell([*steps, *advice(removed, "before the export"), export], tmp_path, **login)
        assert b"saved key" in (tmp_path / "fastkv-saved.rdb").read_bytes()


def test_a_promotion_overrules_a_removal_by_the_site_that_it_replaces(tmp_path):
    with two_sites(tmp_path, 1, in_process=True) as sites:
        (a,), (b,) = sites.a, sites.b
        replicate(b)
        with sites.cut():
            sites.promote("b")
            sites.run([a], "member", "remove", b.node_id)
        eventually(lambda: is_superseded(a), what="a to stop serving")
        put(b, "k")


def test_a_rebuilt_site_stops_as_a_whole_if_one_of_its_nodes_meets_the_passive_site(tmp_path):
    with two_sites(tmp_path, 2, in_process=True) as sites:
        put(sites.a[0], "old")
        replicate(*sites.b)
        sites.set_link(BLOCKED)
        wipe(sites.a)
        for node in sites.a:        # as if site b had been added later
            set_members(node, sites.a)
        start(sites.a)
        put(sites.a[0], "rebuilt")
        sites.cluster.network.set_around(sites.a[0], sites.b, PASS)
        wait_until_rejected(sites.a)
        eventually(lambda: reports(sites.b), what="the report")
        sites.promote("b")
        assert keys(sites.b[0]) == {"old"}


def test_two_emptied_nodes_of_three_stop_when_the_third_returns(tmp_path):
    with running_cluster(tmp_path, 3, in_process=True, settings={"raft": ELECTIONS}) as cluster:
        *emptied, third = cluster
        put(third, "old")
        replicate(third)        # a write needs only the other two
        assert third.stop() == 0
        wipe(emptied)
        start(emptied)
        put(emptied[0], "new")
        third.start()
        wait_until_rejected(emptied)
        eventually(lambda: reports([third]), what="the report")
        assert third.stop() == 0
        with Cluster(tmp_path / "recovered", 1, in_process=True) as recovered:
            restore(RestorePlan(third.data_path, load_config(recovered.config, {}, {})))
            assert keys(recovered.start()) == {"old"}


def test_a_forgotten_node_does_not_stop_the_cluster_that_has_replaced_it(tmp_path):
    with running_cluster(tmp_path, 3, in_process=True, settings={"raft": ELECTIONS}) as cluster:
        *rebuilt, forgotten = cluster
        forgotten.kill()
        wipe(rebuilt)
        start(rebuilt)
        put(rebuilt[0], "new")
        eventually(lambda: rebuilt[0].request("DELETE", f"/cluster/members/{forgotten.node_id}")[0] == 200)
        forgotten.start()
        eventually(lambda: all(reports([node]) for node in cluster), what="all nodes to report it")
        put(rebuilt[0], "later")
        assert forgotten.health()["status"] == "unavailable"


@pytest.mark.parametrize("is_older", [False, True])
def test_a_node_that_ran_without_join_is_refused_and_stops_if_it_is_added_anyway(tmp_path, is_older):
    with Cluster(tmp_path, 2, in_process=True, settings={"raft": ELECTIONS}) as cluster:
        first, stray = cluster.nodes["node-1"], cluster.new_node("node-4", join=False)
        stray.data_path = tmp_path / "other" / stray.node_id
        stray.configure(cluster={"data_dir": str(tmp_path / "other")})
        set_members(stray, [stray])
        for nodes, key in [(list(cluster), "real"), ([stray], "stray")][:: -1 if is_older else 1]:
            start(nodes)
            put(nodes[0], key)
        refused = run("member", "add", stray.node_id, stray.endpoint, "--endpoints", cluster.endpoints)
        assert (refused.exit_code, "separate cluster" in refused.stderr) == (1, True), refused.output
        run_in_shell(re.findall("`(fastkv export[^`]+)`", refused.stderr), tmp_path)
        assert b"stray" in (tmp_path / "node-4.rdb").read_bytes()

        add(first, stray)       # HTTP does not ask the node
        wait_until_rejected([stray])
        eventually(lambda: reports(cluster), what="the report")
        stray.data_path.rename(tmp_path / "away")
        stray.start(environment={"KV_JOIN": "true"})
        until_voters(first, {*cluster.nodes, stray.node_id})
        assert keys(stray) == {"real"}


def test_empty_nodes_do_not_bootstrap_beside_the_node_that_has_the_data(tmp_path):
    with Cluster(tmp_path, 3, in_process=True, settings={"raft": ELECTIONS}) as cluster:
        first, *added = cluster
        set_members(first, [first])
        start([first])
        put(first, "old")
        start(added)
        eventually(lambda: all("already exists on node-1" in node.problems() for node in added), what="the advice")
        add(first, added[0])
        until_voters(first, {"node-1", "node-2"})
        assert keys(added[0]) == {"old"}


def test_a_member_that_is_restored_under_the_same_name_does_not_stop_the_others(tmp_path):
    with running_cluster(tmp_path, 3, in_process=True, settings={"raft": ELECTIONS}) as cluster:
        *others, restored = cluster
        put(restored, "old")
        assert restored.stop() == 0
        restored.data_path.rename(tmp_path / "old")
        config = load_config(restored.config, restored.variables(), {})
        restore(RestorePlan(tmp_path / "old", config, keep_name=True))
        restored.start()
        eventually(lambda: all("node-3 refused the connection" in node.log_text() for node in others), what="a refusal")
        assert all(node.running and reports([node]) for node in others)
        put(others[0], "later")


def test_only_a_peer_with_its_own_certificate_can_stop_a_node(tmp_path):
    with running_secure_cluster(tmp_path, 3, auth=False, in_process=True, settings={"raft": ELECTIONS}) as cluster:
        *emptied, third = cluster
        put(third, "old")
        replicate(third)        # a write needs only the other two
        assert third.stop() == 0
        wipe(emptied)
        start(emptied)
        put(emptied[0], "new")
        authority(third).node(cluster.name, "node-9", ["127.0.0.1"], days=1)
        third.configure(tls={"cert": f"{tmp_path}/certs/node-9.crt", "key": f"{tmp_path}/certs/node-9.key"})
        third.start()
        eventually(lambda: all(f"node-3 refused the connection: {SAME_NAME}" in node.log_text() for node in emptied))
        put(emptied[0], "later")


def founding(node):
    with binary_client(node) as kv:
        return kv.status()["founding"]


def test_an_upgrade_gives_an_identity_to_all_nodes_and_to_a_site_that_has_missed_it(tmp_path, monkeypatch):
    monkeypatch.setattr("fastkv.node.cluster.versions.REMOTE_PATIENCE_MS", 0)
    pinned = {"KV_PROTOCOL_VERSION": "11"}
    with Cluster(tmp_path, 4, in_process=True, sites="ab", settings={"raft": ELECTIONS}) as cluster:
        a, b = cluster.site("a"), cluster.site("b")
        cluster.start(environment=pinned)
        put(a[0], "old")
        replicate(*b)
        assert [founding(node) for node in cluster] == [None] * 4
        kill(b)
        for node in a:
            assert node.stop() == 0
            start([node])
            put(node, "mixed")
        identity = eventually(lambda: founding(a[0]), what="an identity")
        start(b)
        eventually(lambda: [founding(node) for node in cluster] == [identity] * 4, what="one identity")
        assert not any(node.metric("other_cluster_nodes") for node in cluster)


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.xdist_group("releases")
def test_emptied_nodes_stop_for_a_node_of_the_previous_release_whose_cluster_gets_an_identity(tmp_path):
    previous = checkouts.build(checkouts.PREVIOUS)
    with Cluster(tmp_path, 3) as cluster:
        *emptied, third = cluster
        for node in cluster:
            checkouts.start(node, previous)
        put(cluster.wait_until_ready(), "old")
        replicate(*cluster)
        cluster.close()
        for node in emptied:
            node.data_path.rename(tmp_path / node.node_id)
        start(emptied)
        put(emptied[0], "new")
        checkouts.start(third, previous)
        wait_until_rejected(emptied)

        wipe(emptied)
        for node in emptied:        # the disks are found again
            (tmp_path / node.node_id).rename(node.data_path)
        start(emptied)
        put(third, "mixed")
        assert not founding(emptied[0])
        assert third.stop() == 0
        start([third])
        eventually(lambda: founding(third) and len(set(map(founding, cluster))) == 1, what="one identity")
        assert keys(third) == {"old", "mixed"}
