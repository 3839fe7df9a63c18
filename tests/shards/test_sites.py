"""No promotion of a site undoes a change of slots that a command has confirmed."""

import re
import shlex
import shutil

import pytest

import fastkv
from tests.framework.clients import binary_client
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, Deployment, release, states
from tests.sites.two_sites import ELECTIONS, kill, replicate, start

pytestmark = pytest.mark.e2e


@pytest.fixture
def deployment(tmp_path):
    with Deployment(tmp_path, settings={"raft": ELECTIONS}) as made:
        yield made


def promote(deployment, cluster, site):
    """Promote a site, and wait for this cluster. The command fails for a shard that lacks the site."""
    (node,) = cluster.site(site)
    deployment.attempt("site", "promote", site, "--yes", "--wait", 60, "--timeout", 2, "--endpoints", node.endpoint)
    eventually(lambda: node.status()["is_leader"], what="the promotion")


def get(node, key):
    with binary_client(node, follow_leader=True) as kv:
        return kv.get(key).value.decode()


def test_a_split_waits_for_each_site_and_outlasts_its_promotion(deployment):
    (source,), standby = deployment.start(sites="ab", s=2), deployment.add("d", 2, sites="ab")
    deployment.run("put", HIGH, "old")
    lone = deployment.add("lone")
    assert "has site 'a', but" in deployment.refusal("shard", "split", "run", "--yes", "--config", lone.config)
    deployment.begin(source, lone).start()
    assert "its standby 'lone' does not" in deployment.refusal("shard", "split", "finish", lone.endpoints)
    lone.close()

    deployment.begin(source, standby).start()
    kill(source.site("b"))
    finish = "shard", "split", "finish", standby.endpoints, "--wait", 1
    eventually(lambda: "site 'b' of 's' lacks the split" in deployment.refusal(*finish))
    assert states(source.leader()) == {"s": "splitting"}
    start(source.site("b"))
    deployment.finish(standby)
    deployment.run("put", HIGH, "new")
    replicate(*standby.site("b"))

    kill([*source.site("a"), *standby.site("a")])
    deployment.run("site", "promote", "b", "--yes", "--wait", 60)
    assert get(*source.site("b"), HIGH) == "new"


@pytest.mark.long
@pytest.mark.sample
def test_the_takeover_and_the_sweep_wait_for_sites_that_fail_after_the_release(deployment):
    (source,), standby = deployment.start(sites="ab", s=2), deployment.add("d", 2, sites="ab")
    deployment.run("put", HIGH, "old")
    deployment.begin(source, standby)
    standby.password_file.unlink()      # so it cannot replay the release yet
    standby.start()
    eventually(lambda: release(source, standby) or True, ignoring=fastkv.ChangeRefused)
    kill([*source.site("b"), *standby.site("b")])
    standby.password_file.touch()
    (old,), (new,) = source.site("a"), standby.site("a")
    eventually(lambda: "site 'b' of 's' lacks the release" in new.problems())
    assert deployment.status(standby)["d"]["state"] == "standby"

    start(source.site("b"))
    eventually(lambda: "site 'b' of 'd' lacks the takeover" in old.problems())
    deployment.run("put", HIGH, "new")
    row = deployment.status(source)["s"]
    assert (row["state"], row["keys"], "cancel" in row["advice"]) == ("released", 1, False)
    finish = "shard", "split", "finish", new.endpoint, "--wait", 1
    assert "site 'b' of 'd' lacks the takeover" in deployment.refusal(*finish)

    deployment.run("member", "remove", standby.site("b")[0].node_id, "--endpoints", new.endpoint)
    deployment.finish(standby)
    eventually(lambda: states(old) == {"s": "serving", "d": "serving"})


@pytest.mark.parametrize("protocol_version", [pytest.param(11, marks=pytest.mark.long), 12])
def test_the_newer_shard_is_preferred_to_a_source_with_an_older_disk(tmp_path, protocol_version):
    with Deployment(tmp_path, settings={"cluster": {"protocol_version": protocol_version}}) as deployment:
        (source,) = deployment.start(s=1)
        (node,) = source
        node.stop()
        shutil.copytree(node.data_path, tmp_path / "before")
        source.start()
        standby = deployment.split(source, deployment.add("d"))
        node.kill()
        shutil.rmtree(node.data_path)
        (tmp_path / "before").rename(node.data_path)
        source.start()
        eventually(lambda: node.metric("shard_conflicts"))
        row = deployment.status(source)["s"]
        assert row["state"] == ("yielded" if protocol_version == 12 else "serving")
        assert row["advice"].endswith(f"`fastkv shard init {standby.endpoints} {source.endpoints} --prefer d`")


@pytest.mark.long
def test_a_source_that_has_gone_back_yields_and_the_advice_loses_nothing(deployment, tmp_path):
    (source,), standby = deployment.start(sites="ab", s=2), deployment.add("d", 2, sites="ab")
    (reverted,) = source.site("b")
    deployment.run("put", HIGH, "old")
    replicate(reverted)
    reverted.stop()
    shutil.copytree(reverted.data_path, tmp_path / "before")
    start([reverted])
    deployment.wait_until_serving(source, deployment.split(source, standby))
    deployment.run("put", HIGH, "new")
    kill([*source, *standby])

    shutil.rmtree(reverted.data_path)
    (tmp_path / "before").rename(reverted.data_path)
    start([reverted])
    promote(deployment, source, "b")
    for key in LOW, HIGH + "stray":
        deployment.run("put", key, "written")

    # Only the old site knows of the split, and only through a node that serves nothing.
    start([*source.site("a"), *standby.site("a")])
    eventually(lambda: states(reverted).get("s") == "yielded")
    start(standby.site("b"))
    eventually(lambda: get(reverted, HIGH) == "new", ignoring=fastkv.NotDone)
    assert (get(reverted, LOW), reverted.metric("shard_conflicts")) == ("written", 1)
    assert "still has keys" in deployment.refusal("shard", "split", "begin", "--endpoints", reverted.endpoint)

    deployment.run("member", "remove", source.site("a")[0].node_id, "--endpoints", reverted.endpoint)
    advice = deployment.status(standby)["s"]["advice"]
    save, init = map(shlex.split, re.findall("`fastkv (.*?)`", advice))
    assert (init[-2:], "stop the nodes" in advice) == (["--prefer", "d"], False)
    deployment.run(*save[:2], tmp_path / save[2], *save[3:])
    deployment.run(*init)
    eventually(lambda: states(reverted) == {"s": "serving", "d": "serving"})
    assert (get(reverted, HIGH), get(reverted, LOW)) == ("new", "written")
    (copy := deployment.restore(tmp_path / save[2], deployment.add("copy"))).start()
    deployment.run("shard", "init", "--undo", copy.endpoints)
    assert get(*copy, HIGH + "stray") == "written"


@pytest.mark.long
def test_init_needs_equal_sites_and_names_a_site_that_lacks_it(deployment):
    both, lone = deployment.add("s", 2, sites="ab"), deployment.add("lone")
    both.start(), lone.start()
    assert "'lone' has no node in site 'a'" in deployment.refusal("shard", "init", both.endpoints, lone.endpoints)
    for flags in [], ["--undo"]:
        kill(both.site("b"))
        command = "shard", "init", both.endpoints, *flags
        assert "site 'b' of 's' lacks this change" in deployment.refusal(*command, "--wait", 1)
        start(both.site("b"))
        deployment.run(*command)
