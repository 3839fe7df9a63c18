"""A shard command exits with 0 only if it has checked its result, and checks the nodes before they get slots."""

import json
import shlex
import shutil
import subprocess
import sys

import pytest

from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.cli.local_cluster.postgres import postgres_settings
from tests.framework.clients import PASSWORD
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.shards.deployment import HIGH, LOW, Deployment, cluster_port

pytestmark = pytest.mark.e2e


def restore(deployment, backup, clusters, *flags):
    """Run `shard restore` in a process of its own, because it starts nodes."""
    for cluster in clusters:
        deployment.callback(deployment.attempt, "cluster", "stop", "--data-dir", cluster.directory / "data")
    arguments = ["shard", "restore", backup, *(cluster.config for cluster in clusters), *flags]
    return subprocess.run([sys.executable, "-m", "fastkv", *arguments], capture_output=True, text=True, check=False)


def careless_deploy(deployment):
    """Return a --deploy that starts the node even if the restore has failed."""
    command, node = f"{shlex.quote(sys.executable)} -m fastkv", f"--config {deployment.directory}/$SHARD/cluster.yaml"
    node += " --node-id $NODE"
    return f"{command} snapshot restore - {node} $FLAGS; ({command} serve {node} >/dev/null 2>&1 &)"


@pytest.mark.long
def test_nodes_that_already_run_are_not_taken_for_restored_ones(deployment, tmp_path):
    deployment.start(a=1, b=1)
    deployment.run("put", LOW, "1")
    deployment.run("shard", "backup", backup := tmp_path / "backup")
    a2, b2 = deployment.add("a2"), deployment.add("b2")
    b2.start()
    arguments = ["shard", "restore", backup, a2.config, b2.config, "--deploy", "exit 7"]
    assert "node-1 of 'b2'" in (refusal := deployment.refusal(*arguments))
    assert "was not restored from the backup of cluster 'b'" in refusal
    assert deployment.status(b2)["b2"]["state"] == "unsharded"
    assert "each shard needs its own" in deployment.refusal("shard", "restore", backup, a2.config, a2.config)

    b2.close()
    arguments[-1] = "true"
    assert "node-1 of 'a2' has not started" in deployment.refusal(*arguments, "--wait", 0.1)
    shutil.copy(backup / "a.fkvbackup", backup / "b.fkvbackup")
    assert "is not the backup that shards.json lists" in deployment.refusal(*arguments)


@pytest.mark.long
@pytest.mark.parametrize("where", ["here", "elsewhere"])
def test_a_second_restore_never_serves_the_data_of_the_first(deployment, tmp_path, where):
    deployment.start(a=1, b=1)
    for day in "monday", "tuesday":
        deployment.run("put", LOW, day)
        deployment.run("put", HIGH, day)
        deployment.run("shard", "backup", tmp_path / day)
    new = [deployment.add("a2"), deployment.add("b2")]
    flags = ["--deploy", careless_deploy(deployment)] if where == "elsewhere" else []
    assert restore(deployment, tmp_path / "monday", new, *flags).returncode == 0
    deployment.run("put", HIGH, "changed", "--endpoints", new[0].endpoints)
    assert "keys have changed since on b2" in restore(deployment, tmp_path / "monday", new, *flags).stderr
    for _ in "running", "stopped":
        result = restore(deployment, tmp_path / "tuesday", new, *flags)
        assert (result.returncode, "holds the backup of cluster 'a'" in result.stderr) == (1, True), result.stderr
        for cluster in new:
            deployment.attempt("cluster", "stop", "--data-dir", cluster.directory / "data")


@pytest.mark.long
def test_finish_takes_only_the_standby_and_ends_the_split(deployment):
    (a, b), d = deployment.start(a=1, b=1), deployment.add("d", limits={"databases": 2})
    deployment.begin(a, d).start()

    def refusal(endpoints):
        return deployment.refusal("shard", "split", "finish", endpoints)

    assert "is the source of a split" in refusal(a.endpoints)
    assert "does not come from a split" in refusal(b.endpoints)
    assert "nodes of clusters 'd' and 'a'" in refusal(f"{d.endpoints},{a.endpoints}")
    assert "is a port for Redis clients" in refusal(f"{HOST}:{cluster_port(*d)}")
    assert "speaks HTTP" in refusal(d.leader().http_url.removeprefix("http://"))
    assert "node-1 of 'd' has limits.databases: 2, but 'a' has 16" in refusal(d.endpoints)
    assert deployment.status()["a"]["state"] == "splitting"

    d.close()
    d.configure(limits={"databases": 16}, server={"redis_reads": "stale"})
    d.start()
    result = deployment.attempt("shard", "split", "finish", d.endpoints)
    assert (result.exit_code, result.stdout) == (0, "shard d serves slots 4096-8191\n"), result.output
    assert """warning: node-1 of 'd' has server.redis_reads: "stale\"""" in result.stderr
    assert "`fastkv shard backup`" in result.stderr
    rows = deployment.status(b)
    assert (list(rows), rows["a"]["state"] in ("sweeping", "serving")) == (["a", "d", "b"], True)

    assert deployment.run("shard", "split", "finish", d.endpoints) == result.stdout
    assert "already has slots" in deployment.refusal("shard", "split", "run", "--config", d.config, "--slots", "1")
    deployment.run("shard", "split", "begin", "--shard", "b")
    assert "since an earlier split" in refusal(d.endpoints)


def test_a_split_is_repeated_after_its_node_was_restored_and_after_it_has_run(deployment, tmp_path):
    (source,), standby = deployment.start(a=1), deployment.add("d")
    deployment.run("put", HIGH, "1")
    restore = f"{shlex.quote(sys.executable)} -m fastkv snapshot restore - --config {standby.config} $FLAGS"
    split = "shard", "split", "run", "--yes", "--config", standby.config, "--directory", tmp_path, "--wait", 60
    for has_run in False, False, True:
        if has_run:
            standby.start()
            standby.close()
        assert "exited with status 7" in deployment.refusal(*split, "--deploy", f"{restore} && exit 7")
    standby.start()
    assert deployment.run(*split, "--deploy", "exit 7") == "shard d serves slots 8192-16383\n"
    deployment.wait_until_serving(source, standby)
    assert deployment.run("incr", HIGH) == "2\n"


def test_a_standby_with_the_schema_of_its_source_gets_no_slots(deployment, server, tmp_path):
    storage = postgres_settings(server.dsn, tmp_path)
    storage["postgres"] |= {"schema": "shared_by_mistake"}
    (source := deployment.add("a", storage=storage)).start()
    deployment.run("shard", "init", source.endpoints)
    deployment.run("put", HIGH, "1")
    (standby := deployment.begin(source, deployment.add("d", storage=storage))).start()
    assert "schema shared_by_mistake" in deployment.refusal("shard", "split", "finish", standby.endpoints)
    assert deployment.run("incr", HIGH) == "2\n"


@pytest.mark.long
def test_the_release_waits_for_every_node_of_the_standby(deployment):
    (source,), standby = deployment.start(a=1), deployment.add("d", 3)
    deployment.begin(source, standby).start()
    (stopped := standby.followers()[0]).kill()
    result = deployment.attempt("shard", "split", "finish", standby.endpoints, "--wait", 3)
    assert (result.exit_code, deployment.status()["a"]["state"]) == (1, "splitting")
    assert f"cannot check {stopped.node_id} of 'd'" in result.stderr
    stopped.start()
    deployment.finish(standby)


@pytest.mark.long
@pytest.mark.parametrize("standby_runs", [True, False])
def test_finish_finds_a_source_whose_members_were_replaced(deployment, standby_runs):
    (source,), standby = deployment.start(a=1), deployment.add("d")
    (old,) = source
    deployment.run("put", HIGH, "1")
    deployment.begin(source, standby)
    if standby_runs:
        standby.start()
    new = source.new_node("node-2")
    new.environment["KV_REDIS_CLUSTER_PORT"] = str(*free_ports(1))
    new.start()
    deployment.run("member", "add", "node-2", new.endpoint, f"{HOST}:{new.http_port}")
    source.wait_until_ready()
    if standby_runs:
        eventually(lambda: len(standby.leader().overview()["shards"][0]["nodes"]) == 2)
    removal = "member", "remove", "node-1", "--endpoints", new.endpoint
    eventually(lambda: deployment.attempt(*removal).exit_code == 0, what="the removal, once node-2 is promoted")
    old.kill()
    if not standby_runs:
        standby.start()
    deployment.run("shard", "split", "finish", standby.endpoints, *["--source", new.endpoint] * (not standby_runs))
    assert deployment.run("incr", HIGH) == "2\n"


def test_cancel_reaches_the_source_from_its_standby(deployment):
    (source,), standby = deployment.start(a=1), deployment.add("d")
    deployment.begin(source, standby).start()
    assert deployment.run("shard", "split", "cancel", "--endpoints", standby.endpoints) == (
        "shard a serves slots 0-16383\n"
    )
    assert deployment.status()["a"]["state"] == "serving"


@pytest.mark.long
def test_only_clusters_that_are_secured_alike_become_shards(tmp_path):
    with Deployment(tmp_path, secure=True, settings={"shards": {"user": "shards"}}) as deployment:
        a, b = deployment.add("a"), deployment.add("b", auth={"enabled": False})
        a.start()
        b.start()
        for clusters in [a], [a, b]:
            refusal = deployment.refusal("shard", "init", *(each.endpoints for each in clusters))
            assert "cannot use shard 'a' as shards.user 'shards'" in refusal
        add_user(a, "shards", password=PASSWORD, rights=["status"])
        assert "permission denied" in deployment.refusal("shard", "init", a.endpoints)
        deployment.run("role", "set", "shards", "--right", "backup")
        refusal = deployment.refusal("shard", "init", a.endpoints, b.endpoints)
        assert "node-1 of 'b' has auth.enabled: false, but 'a' has true" in refusal
        assert {row["state"] for row in deployment.status(a, b).values()} == {"unsharded"}

        def restart_b(has_auth):
            b.close()
            b.configure(auth={"enabled": has_auth})
            return b.start()

        restart_b(True)
        deployment.run("shard", "init", a.endpoints, b.endpoints)
        assert "shards" in json.loads(deployment.run("user", "list", "--json", "--endpoints", b.endpoints))["users"]
        node = restart_b(False)
        eventually(lambda: "shard b admits anonymous clients" in a.leader().problems())
        intruder = json.dumps({"set": "user", "name": "eve", "roles": ["admin"]}).encode()
        assert node.request("POST", "/cluster/access", intruder, {"Content-Type": "application/json"})[0] == 307
