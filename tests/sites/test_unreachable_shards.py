"""A shard that is down keeps no `fastkv site` command from the other shards."""

import json

import pytest

from fastkv.cli import node_identity
from fastkv.cli.output import Exit
from fastkv.codec import Opcode
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, Deployment
from tests.sites.two_sites import ELECTIONS, kill, start, wait_until_durable

pytestmark = pytest.mark.e2e


def test_each_command_continues_with_the_other_shards_and_a_repetition_finishes(tmp_path):
    def without_low(*arguments):
        result = deployment.attempt("site", *arguments, "--json")
        printed = json.loads(result.stdout)
        assert (result.exit_code, [each["cluster"] for each in printed["failed"]]) == (Exit.FAILED, ["low"]), printed
        return printed

    with Deployment(tmp_path, settings={"raft": ELECTIONS}) as deployment:
        low, high = deployment.start(sites="ab", low=2, high=2)
        old, new = ([shard.site(site)[0] for shard in (low, high)] for site in "ab")
        kill(low)
        assert [each["cluster"] for each in without_low("status")["clusters"]] == ["high"]
        assert "shard low: no answer" in deployment.refusal("site", "status")
        assert eventually(lambda: without_low("switch", "b")["leaders"], ignoring=AssertionError) == {"high": "node-2"}
        start(low)
        eventually(lambda: deployment.attempt("site", "switch", "a").exit_code == 0, what="the switch")
        assert [shard.leader() for shard in (low, high)] == old

        with deployment.client() as kv:
            kv.put(LOW, "old"), kv.put(HIGH, "old")
            eventually(lambda: [node.health()["keys"] for node in new] == [1, 1], what="the replication")
            for node in new:
                wait_until_durable(node)
            kill(new)
            kv.put_many({tag + end: "lost" for tag in (LOW, HIGH) for end in ("", "missing", "retried")})
        kill(old)
        start(new[1:])
        assert without_low("promote", "b", "--yes")["leaders"] == {"high": "node-2"}
        start(new[:1])
        assert set(json.loads(deployment.run("site", "promote", "b", "--yes", "--json"))["leaders"]) == {"low", "high"}

        rejoin = "rejoin", "a", "--yes", "--save", tmp_path / "lost.rdb"
        with deployment.client() as kv:
            kv.put(HIGH + "retried", ""), kv.delete(HIGH + "retried")
        start(old[1:])
        assert [each["keys"] for each in without_low(*rejoin)["clusters"]] == [3]
        start(old[:1])
        deployment.run("site", *rejoin)
        deployment.run("import", tmp_path / "lost-low.rdb")
        assert "deleted after the promotion" in deployment.refusal("import", tmp_path / "lost-high.rdb")
        with deployment.client() as kv:
            assert [item.text for item in kv.scan()] == ["lost"] * 5


def test_each_command_covers_the_shards_that_a_restarted_node_learns_of_only_under_a_leader(tmp_path, monkeypatch):
    """A node saves its commit index with the next entry, so after a restart its shard record may not be applied."""
    request, behind = node_identity._request, set()

    async def as_after_a_restart(address, settings, opcode, *arguments):
        reply = await request(address, settings, opcode, *arguments)
        if opcode == Opcode.SHARD:      # a linearizable read
            behind.clear()
        elif opcode == Opcode.STATUS and reply.connection.hello.cluster in behind:
            status = json.loads(reply.body)
            status.pop("shards", None)
            return reply._replace(body=json.dumps(status).encode())
        return reply

    def succeed(*arguments):
        def attempt():
            behind.add("low")
            result = deployment.attempt("site", *arguments, "--json")
            return result.exit_code == 0 and json.loads(result.stdout)

        return eventually(attempt, what=arguments[0])

    with Deployment(tmp_path, settings={"raft": ELECTIONS}) as deployment:
        low, high = deployment.start(sites="ab", low=2, high=2)
        monkeypatch.setattr(node_identity, "_request", as_after_a_restart)
        assert [each["cluster"] for each in succeed("status")["clusters"]] == ["low", "high"]
        assert succeed("switch", "b")["leaders"] == {"low": "node-2", "high": "node-2"}
        assert [each["cluster"] for each in succeed("rejoin", "a")["clusters"]] == ["low", "high"]
        kill(low.site("b") + high.site("b"))
        assert succeed("promote", "a", "--yes")["leaders"] == {"low": "node-1", "high": "node-1"}


@pytest.mark.long
def test_the_standby_of_a_split_is_switched_although_it_holds_reads(tmp_path):
    with Deployment(tmp_path, settings={"raft": ELECTIONS}) as deployment:
        (source,), standby = deployment.start(sites="ab", s=2), deployment.add("d", 2, sites="ab")
        deployment.begin(source, standby).start()
        switch = "site", "switch", "b", "--endpoints", standby.endpoints
        eventually(lambda: deployment.attempt(*switch).exit_code == 0, what="the switch")
        assert standby.leader().site == "b"
