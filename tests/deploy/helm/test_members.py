"""The script of the hooks and of preStop, against real nodes."""

import importlib.util
import os
import sys

import pytest
import yaml

from fastkv.chaos.local.cluster import addresses_of
from tests.cli.in_process import run
from tests.deploy.helm.chart import CHART, pod_of, render
from tests.deploy.manifests import run_in_pod
from tests.framework.clients import tls_files
from tests.framework.cluster import START_TIMEOUT_S, eventually
from tests.framework.security import running_secure_cluster

pytestmark = pytest.mark.e2e


@pytest.fixture
def members(monkeypatch):
    monkeypatch.setattr(sys, "dont_write_bytecode", True)       # Helm would package the cache
    spec = importlib.util.spec_from_file_location("members", CHART / "files/members.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    module.SETTLE_S, module.POLL_S = 0.2, 0.1
    return module


@pytest.fixture
def cluster(request, members, tmp_path, monkeypatch):
    with running_secure_cluster(tmp_path, getattr(request, "param", 3), auth=False) as started:
        monkeypatch.setenv("FASTKV_CA", *tls_files(started.leader()))
        monkeypatch.setenv("FASTKV_ENDPOINTS", started.endpoints)
        wait_for_voters(members, len(started.nodes))
        yield started


def wait_for_voters(members, count, *down):
    def is_settled():
        voters = members.probe_voters()
        return len(voters) == count and {node for node, problem in voters.items() if problem} == set(down)

    eventually(is_settled, within_s=START_TIMEOUT_S, what=f"{count} voters, without {down}")


def run_hook(name, *values):
    (container,) = pod_of(render(*values)["Job", f"shop-{name}"])["containers"]
    return run_in_pod(container["args"][0], name, PATH=f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}")


@pytest.mark.long
@pytest.mark.needs("helm")
def test_nothing_restarts_while_a_voter_is_down(cluster, members):
    cluster.nodes["node-1"].stop()
    wait_for_voters(members, 3, "node-1")
    for prepare, replicas in ((members.upgrade, 3), (members.upgrade, 5), (members.rollback, 3)):
        with pytest.raises(SystemExit, match=r"node-1 is unreachable.*repair=true"):
            prepare(replicas)
    assert not members.wait(3)
    assert not members.stop(2)
    assert members.stop(0), "the broken pod itself can be replaced"
    run_hook("upgrade", "repair=true")

    cluster.nodes["node-1"].start()
    wait_for_voters(members, 3)
    assert members.stop(2)
    run_hook("upgrade")


@pytest.mark.needs("helm")
def test_the_last_pod_may_be_down_for_a_rollback_but_not_removed(cluster, members):
    cluster.nodes["node-3"].stop()
    wait_for_voters(members, 3, "node-3")
    run_hook("rollback")
    members.admin(do="remove", id="node-3")
    with pytest.raises(SystemExit, match="only 2 of 3 nodes are voters"):
        members.rollback(3)
    assert not members.stop(1)


@pytest.mark.long
@pytest.mark.parametrize("cluster", [5], indirect=True)
def test_scaling_down_needs_only_the_voters_that_stay(cluster, members):
    for name in ("node-2", "node-5"):
        cluster.nodes[name].stop()
    wait_for_voters(members, 5, "node-2", "node-5")
    with pytest.raises(SystemExit, match="node-2 is unreachable"):
        members.upgrade(3)
    cluster.nodes["node-2"].start()
    wait_for_voters(members, 5, "node-5")
    members.main("upgrade", "3")
    wait_for_voters(members, 3)


@pytest.mark.long
def test_without_a_majority_an_upgrade_is_refused_and_a_pod_may_stop(cluster, members):
    for name in ("node-1", "node-2"):
        cluster.nodes[name].kill()
    wait_for_voters(members, 0)
    with pytest.raises(SystemExit, match="no leader"):
        members.upgrade(3)
    assert members.stop(2)


@pytest.mark.parametrize(
    ("health", "stopping", "problem"),
    [
        ({"status": "unavailable", "failed": ["caught_up"]}, "", "fails the health checks: caught_up"),
        ({"one_way_links": ["node-2"]}, "node-3", "cannot send to node-2"),
        ({"one_way_links": ["node-2"]}, "node-2", ""),
    ],
)
def test_a_reachable_voter_is_judged_by_its_report(members, health, stopping, problem):
    members.fetch_health = lambda _: {"status": "ok", **health}
    assert members.probe({"id": "node-1", "http": ""}, stopping) == problem


@pytest.mark.needs("helm")
def test_a_second_release_joins_as_a_site_and_takes_over(cluster, members, tmp_path, monkeypatch):
    found = render("site.name=west", "site.join=east:9001", "advertisedHost=$(POD_NAME).west.example.com")
    (prepare,) = pod_of(found["StatefulSet", "shop"])["initContainers"]
    variables = {each["name"]: each.get("value") for each in prepare["env"]}
    listed = yaml.safe_load(found["ConfigMap", "shop"]["data"]["join.yaml"])["cluster"]
    assert variables["FASTKV_ENDPOINTS"].endswith(",east:9001")
    for name in ("SITE", "RELEASE_NAME", "PEER_HOST"):
        monkeypatch.setenv(name, variables[name])
    assert members.peer_host(0) == "shop-0.west.example.com"
    assert listed["nodes"][members.node_at(0)]["raft"] == "shop-0.west.example.com:9001"

    # The pods' fixed ports become free ones. As in the chart, each file lists only its own site.
    west = [cluster.new_node(members.node_at(ordinal), site="west") for ordinal in range(3)]
    own = {node.node_id: listed["nodes"][node.node_id] | addresses_of(node) for node in west}
    send = members.admin
    monkeypatch.setattr(members, "admin", lambda *to, **request: send(*to, **request | own.get(request.get("id"), {})))
    monkeypatch.setattr(members, "DATA", tmp_path / "data")
    for ordinal, node in enumerate(west):
        node.configure(cluster={"nodes": own, "bootstrap_id": listed["bootstrap_id"]})
        members.main("join", str(ordinal))
        node.start()
    monkeypatch.setenv("FASTKV_ENDPOINTS", ",".join(node.endpoint for node in west))
    wait_for_voters(members, 3)
    assert set(members.probe_voters()) == set(own)
    assert members.upgrade(3)

    eventually(lambda: run("site", "switch", "west").exit_code == 0, what="the switch")
    monkeypatch.delenv("SITE")
    monkeypatch.setenv("FASTKV_ENDPOINTS", cluster.endpoints)
    wait_for_voters(members, 3)
    assert set(members.probe_voters()) == set(cluster.nodes)
    own["node-4"] = addresses_of(cluster.new_node("node-4"))
    assert members.join(3)
    assert members.list_members()["node-4"]["site"] == "default", "the first release scales while it is the standby"
