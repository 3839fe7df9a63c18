"""A restore never takes slots from a shard with newer data, and a wrong `shard init` is noticed and corrected."""

import re
import shlex
import shutil

import pytest

from fastkv.cli.shard import init
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, MIDDLE, Deployment, release, states
from tests.shards.http_clients import REDIRECT

pytestmark = pytest.mark.e2e


def split_and_lose_the_source(deployment, **sizes):
    """Return the shards, the new shard d with the key MIDDLE or HIGH, and the source as restored from before."""
    shards = deployment.start(**sizes)
    with deployment.client() as kv:
        kv.put_many(dict.fromkeys([LOW, MIDDLE, HIGH], "old"))
        backup, d = deployment.save(shards[0]), deployment.split(shards[0], deployment.add("d"))
        kv.put_many(dict.fromkeys([MIDDLE, HIGH], "new"))
    shards[0].close()
    (restored := deployment.restore(backup, deployment.add("a2"))).start()
    return *shards, d, restored


def follow(deployment, advice, monkeypatch):
    monkeypatch.chdir(deployment.directory)
    for command in re.findall("`fastkv (.*?)`", advice):
        deployment.run(*shlex.split(command))


@pytest.mark.long
def test_a_restored_shard_takes_only_the_slots_of_a_shard_that_is_declared_destroyed(deployment, monkeypatch):
    a, b, d, a2 = split_and_lose_the_source(deployment, a=1, b=1)
    init = ["shard", "init", a2.endpoints, b.endpoints]
    for flags in [], ["--destroyed", "d"]:
        assert f"shard 'd', which still runs at {d.endpoints}" in deployment.refusal(*init, *flags)
    d.close()
    assert "pass --destroyed d" in deployment.refusal(*init)
    assert a2.leader().put(MIDDLE, "lost")[1]["code"] == "NO_SLOTS"
    for _ in range(2):
        assert deployment.run(*init, "--destroyed", "d").startswith("shard a2 serves slots 0-8191\n")
    assert deployment.run("get", MIDDLE) == "old"

    for cluster in a, d:        # the operator was wrong
        node = cluster.start()
        eventually(lambda node=node: "this shard was replaced" in node.problems())
        status = node.request("PUT", f"/kv/{MIDDLE}", b"lost", REDIRECT)[0]
        assert (status in (307, 503), node.metric("shard_conflicts")) == (True, 1)
    a.close()
    assert "--prefer" in deployment.refusal(*init, d.endpoints)
    row = deployment.status(d, b)["d"]
    assert row["state"] == "retired"
    follow(deployment, row["advice"], monkeypatch)
    deployment.wait_until_serving(a2, d, b)
    assert [deployment.run("get", key) for key in (LOW, MIDDLE)] == ["old", "new"]
    assert (deployment.directory / "a2.fkvbackup").exists()


@pytest.mark.long
@pytest.mark.sample
def test_every_node_reports_a_shard_that_no_listed_one_knew(deployment, monkeypatch):
    a, b = deployment.start(a=1, b=1)
    deployment.run("put", MIDDLE, "old")
    backup = deployment.save(a)
    b.close()
    d = deployment.split(a, deployment.add("d"))
    deployment.run("put", MIDDLE, "new")
    a.close()
    d.close()
    b.start()
    (a2 := deployment.restore(backup, deployment.add("a2"))).start()
    deployment.run("shard", "init", a2.endpoints, b.endpoints)
    d.start()

    for (node,) in d, b, a2:
        eventually(lambda node=node: "shards a2 and d both claim slots 4096-8191" in node.problems(), every_s=0.2)
        assert node.metric("shard_conflicts") == 1
    assert deployment.attempt("shard", "status", "--endpoints", a2.endpoints).exit_code == 1
    assert "which still runs" in deployment.refusal("shard", "init", a2.endpoints, b.endpoints)
    advice = deployment.status(b)["d"]["advice"]
    assert "To keep the keys of d" in advice
    follow(deployment, advice, monkeypatch)
    deployment.wait_until_serving(a2, d, b)
    assert deployment.run("get", MIDDLE) == "new"
    for (node,) in d, b, a2:
        eventually(lambda node=node: not node.metric("shard_conflicts"))


@pytest.mark.long
def test_a_shard_that_was_down_learns_of_a_split_from_the_new_shard(deployment):
    a, b = deployment.start(a=1, b=1)
    backup = deployment.save(a)
    b.close()
    deployment.split(a, deployment.add("d"))
    a.close()
    node = b.start()
    eventually(lambda: "d" in states(node))
    (a2 := deployment.restore(backup, deployment.add("a2"))).start()
    assert "shard 'd', which still runs" in deployment.refusal("shard", "init", a2.endpoints, b.endpoints)


def test_an_empty_cluster_is_not_taken_for_the_shard_of_its_name(deployment):
    a, b = deployment.start(a=1, b=1)
    deployment.run("put", HIGH, "1")
    b.close()
    shutil.rmtree(next(iter(b)).data_path)
    b.start()
    assert "pass --destroyed b" in deployment.refusal("shard", "init", a.endpoints, b.endpoints)
    deployment.run("shard", "init", a.endpoints, b.endpoints, "--destroyed", "b")
    assert deployment.run("incr", HIGH) == "1\n"


@pytest.mark.long
def test_a_shard_is_replaced_only_once_it_has_stopped(deployment):
    a, b = deployment.start(a=1, b=1)
    (a2 := deployment.restore(deployment.save(a), deployment.add("a2"))).start()
    assert "shard 'a', which still runs" in deployment.refusal("shard", "init", a2.endpoints, b.endpoints)
    a.close()
    deployment.run("shard", "init", a2.endpoints, b.endpoints)
    deployment.wait_until_serving(a2, b)


@pytest.mark.long
def test_the_backup_of_a_split_is_not_restored_without_its_new_shard(deployment):
    (a,), d = deployment.start(a=1), deployment.add("d")
    deployment.run("shard", "split", "begin", "--yes")
    deployment.restore(backup := deployment.save(a), d, "--standby").start()
    deployment.finish(d)
    a.close()
    (a2 := deployment.restore(backup, deployment.add("a2"))).start()
    assert "were being split off" in deployment.refusal("shard", "init", a2.endpoints)
    deployment.run("shard", "init", a2.endpoints, d.endpoints)
    deployment.wait_until_serving(a2, d)


@pytest.mark.long
def test_a_standby_that_returns_after_a_forced_cancellation_stops_serving(tmp_path):
    with Deployment(tmp_path) as deployment:
        (source,), standby = deployment.start(a=1), deployment.add("d")
        deployment.begin(source, standby)
        standby.password_file.unlink()      # so that it takes over only once the source cannot see that
        standby.start()
        release(source, standby)
        source.close()
        source.password_file.unlink()
        source.start()
        standby.password_file.touch()
        eventually(lambda: standby.leader().put(HIGH, "1")[0] < 300)
        assert "has taken the slots over" in deployment.refusal("shard", "split", "cancel", "--force", "--shard", "a")
        standby.close()
        deployment.run("shard", "split", "cancel", "--force")
        source.password_file.touch()
        node = standby.start()
        eventually(lambda: "this shard was replaced" in node.problems())
        assert node.request("PUT", f"/kv/{HIGH}", b"2", REDIRECT)[0] == 307


@pytest.mark.long
def test_a_backup_with_released_slots_serves_them_if_the_standby_is_destroyed(deployment):
    (a,), d = deployment.start(a=1), deployment.add("d")
    deployment.run("put", HIGH, "1")
    deployment.begin(a, d).password_file.unlink()
    d.start()
    release(a, d)
    backup = deployment.save(a)
    a.close()
    d.close()
    (a2 := deployment.restore(backup, deployment.add("a2"))).start()
    assert "pass --destroyed d" in deployment.refusal("shard", "init", a2.endpoints)
    deployment.run("shard", "init", a2.endpoints, "--destroyed", "d")
    deployment.wait_until_serving(a2)
    assert deployment.run("incr", HIGH) == "2\n"


@pytest.mark.long
def test_a_copy_of_all_shards_is_initialized_in_two_runs_and_never_replaces_the_original(deployment, monkeypatch):
    a, b = deployment.start(a=1, b=1)
    a2, b2 = (deployment.restore(deployment.save(each), deployment.add(f"{each.name}2")) for each in (a, b))
    a2.start()
    b2.start()
    commit = init._commit

    async def interrupted(clusters, step, new):
        if step.record.own.name == "b2":
            raise SystemExit(1)
        await commit(clusters, step, new)

    with monkeypatch.context() as patch:
        patch.setattr(init, "_commit", interrupted)
        deployment.refusal("shard", "init", a2.endpoints, b2.endpoints)
    mixed = deployment.refusal("shard", "init", a2.endpoints, b.endpoints, "--destroyed", "b2")
    assert "shard 'a', which still runs" in mixed
    deployment.run("shard", "init", a2.endpoints, b2.endpoints)
    deployment.wait_until_serving(a, b)
    deployment.wait_until_serving(a2, b2)


@pytest.mark.long
def test_a_retired_shard_loses_no_keys_to_a_restored_one(deployment):
    a, b = deployment.start(a=1, b=1)
    a2 = deployment.restore(deployment.save(a), deployment.add("a2"))
    a.close()
    a2.start()
    deployment.run("shard", "init", a2.endpoints, b.endpoints)
    e = deployment.split(a2, deployment.add("e"))
    a3 = deployment.restore(deployment.save(a2), deployment.add("a3"))
    a2.close()
    e.close()
    a3.start()
    node = a.start()
    eventually(lambda: "this shard was replaced" in node.problems())
    refusal = deployment.refusal("shard", "init", a.endpoints, a3.endpoints, b.endpoints, "--destroyed", "e")
    assert "shard 'a' would delete its keys of slots 0-4095" in refusal
