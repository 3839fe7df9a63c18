"""What `fastkv site rejoin` saves and discards, and what `fastkv import` restores of it."""

import json

import pytest

from fastkv.cli.output import Exit
from tests.cli.in_process import run
from tests.framework.clients import binary_client, cli_environment, redis_client
from tests.framework.cluster import eventually, running_cluster
from tests.framework.security import add_user
from tests.sites.two_sites import is_superseded, kill, replicate, start, two_sites

pytestmark = pytest.mark.e2e

MANY = [f"many:{number}" for number in range(30)]
LONG = [f"{'x' * 2000}{number}" for number in range(20)]
"""The store keeps such keys in another form, which must not affect their order."""
OTHER_DELETIONS = 20_000
"""Enough to reach almost every bucket of the table of deletions."""


def import_keys(sites, file, *options):
    """Return the exit status, the summary and the refused keys."""
    result = sites.attempt(sites.b, "import", file, "--json", *options)
    summary = json.loads(result.stdout)
    return result.exit_code, summary, {each["key"] for each in summary["refused_keys"]}


def values(node, *keys):
    with binary_client(node) as kv:
        return [kv.get(key).text for key in keys]


def delete_other_keys(node):
    with redis_client(node) as client:
        for first in range(0, OTHER_DELETIONS, 1000):
            keys = [f"other:{number}" for number in range(first, first + 1000)]
            client.mset(dict.fromkeys(keys, ""))
            client.delete(*keys)


def test_the_import_restores_exactly_the_keys_that_the_promoted_site_has_not_changed(tmp_path):
    with two_sites(tmp_path, 1) as sites, redis_client(sites.a[0]) as old, redis_client(sites.b[0]) as new:
        old.mset(dict.fromkeys(["order", "older", "deleted", "recreated", *MANY], "new"))
        old.rpush("list", "1"), old.rpush("pushed", "1")
        replicate(*sites.b)
        with sites.cut():
            old.delete("recreated")
            old.mset(dict.fromkeys(["order", "older", "deleted", "recreated", "retried", "missing", *MANY], "paid"))
            old.rpush("list", "2"), old.rpush("pushed", "2"), old.sadd("set", "1"), old.sadd("emptied", "1")
            sites.promote("b")
            new.mset(dict.fromkeys(["order", "retried", *MANY], "refunded"))
            new.rpush("pushed", "3"), new.sadd("emptied", "1"), new.spop("emptied")
            new.delete("deleted", "recreated", "retried")
            delete_other_keys(sites.b[0])
        file = sites.rejoin("a")["file"]

        changed = {"order", "deleted", "recreated", "retried", "pushed", "emptied", *MANY}
        assert import_keys(sites, file, "--dry-run")[2] == changed
        assert values(sites.b[0], "older", "missing") == ["new", None]
        status, summary, refused = import_keys(sites, file)
        assert (status, summary["new"], summary["replaced"], refused) == (Exit.FAILED, 2, 2, changed)
        assert values(sites.b[0], "order", "older", "missing") == ["refunded", "paid", "paid"]
        assert (new.lrange("list", 0, -1), new.lrange("pushed", 0, -1)) == ([b"1", b"2"], [b"1", b"3"])
        assert (new.exists("set"), new.exists("deleted", "recreated", "retried", "emptied")) == (1, 0)

        assert "no other may be deleted" in sites.refusal(sites.b, "import", file, "--delete")
        assert import_keys(sites, file, "--replace")[0] == Exit.DONE
        assert values(sites.b[0], "order", "deleted") == ["paid", "paid"]

    with running_cluster(tmp_path / "other", 1, settings={"cluster": {"name": sites.cluster.name}}) as unrelated:
        node = unrelated.leader()
        node.put("older", "unrelated")
        result = run("import", file, env=cli_environment(node))
        assert (result.exit_code, "not saved for this cluster" in result.stderr) == (Exit.FAILED, True)
        assert values(node, "older", "missing") == ["unrelated", "paid"]


@pytest.mark.long
def test_without_the_history_a_key_that_may_have_been_deleted_is_refused(tmp_path):
    def lose_history():
        assert [node.stop() for node in sites.cluster] == [0, 0]
        start(sites.cluster)
        replicate(*sites.cluster)

    with two_sites(tmp_path, 1) as sites, binary_client(sites.a[0]) as old, binary_client(sites.b[0]) as new:
        old.put("deleted", "old")
        replicate(*sites.b)
        with sites.cut():
            old.put_many(dict.fromkeys(["deleted", "retried", "missing"], "lost"))
            sites.promote("b")
            new.put("retried", ""), new.delete("retried"), new.delete("deleted")
        file = sites.rejoin("a")["file"]
        lose_history()
        _, summary, refused = import_keys(sites, file)
        assert (refused, values(sites.b[0], "missing")) == ({"deleted", "retried"}, ["lost"])
        assert ["--assume-new" in each["error"] for each in summary["errors"]] == [False, True]
        assert import_keys(sites, file, "--assume-new")[2] == {"deleted"}
        assert values(sites.b[0], "retried") == ["lost"]


def test_a_rejoin_reports_what_it_discards_and_asks_first(tmp_path):
    file = tmp_path / "lost.rdb"
    with two_sites(tmp_path, 1, secure=True) as sites:
        with redis_client(sites.a[0]) as old, binary_client(sites.a[0], db=3) as third:
            old.mset(dict.fromkeys(["kept", "deleted there", *MANY, *LONG], ""))
            third.put(b"\xff", "")
            replicate(*sites.b)
            kill(sites.b)
            old.delete(*MANY, *LONG[::2]), third.delete(b"\xff"), old.set("lost", "")
        add_user(sites.a, "merged", rights=["members"])
        with binary_client(sites.a[0]) as kv:
            kv.admin({"do": "quota", "bytes": 1 << 30})
        kill(sites.a)
        start(sites.b)
        sites.promote("b")
        with redis_client(sites.b[0]) as new:
            new.set("created there", ""), new.delete("deleted there")
        start(sites.a)

        asked = sites.attempt(sites.a, "site", "rejoin", "a", "--save", file, "--timeout", 60)
        assert asked.exit_code == Exit.USAGE, asked.output
        for text in "saved: 1 keys", "41 deletions", "deleted 'many:0'", "quota is missing in the active site":
            assert text in asked.stdout
        assert "merged" not in asked.stdout
        denied = run("site", "rejoin", "a", "--save", str(file), "--yes", env=cli_environment(sites.a[0], "merged"))
        assert (denied.exit_code != Exit.DONE, "permission" in denied.stderr) == (True, True), denied.output
        unwritable = "--save", tmp_path / "missing" / "lost.rdb", "--yes"
        assert "cannot write" in sites.refusal(sites.a, "site", "rejoin", "a", *unwritable)
        (tmp_path / "taken").write_text("precious")
        assert "exists" in sites.refusal(sites.a, "site", "rejoin", "a", "--save", tmp_path / "taken", "--yes")
        assert is_superseded(sites.a[0])
        assert not file.exists()

        with open(sites.rejoin("a")["report"]) as report:
            deleted = [line["deleted"] for line in map(json.loads, report) if "deleted" in line]
        in_first = [{"db": 0, "key": key} for key in sorted([*MANY, *LONG[::2]])]
        assert deleted == [*in_first, {"db": 3, "key_base64": "/w=="}]


@pytest.mark.long
def test_a_rejoin_that_times_out_does_not_claim_that_nothing_was_done(tmp_path, monkeypatch):
    monkeypatch.setattr("fastkv.cli.site.rejoin.is_current", lambda *_: False)
    with two_sites(tmp_path) as sites:
        replicate(*sites.b)
        with sites.cut():
            sites.a[0].put("lost", "1")
            sites.promote("b")
        result = sites.attempt(sites.a, "site", "rejoin", "a", "--save", tmp_path / "lost.rdb", "--yes", "--wait", "1")
        assert (result.exit_code, (tmp_path / "lost.rdb").exists()) == (5, True)


@pytest.mark.long
def test_the_same_rejoin_finishes_once_a_node_is_back(tmp_path):
    with two_sites(tmp_path) as sites:
        replicate(*sites.b)
        with sites.cut():
            sites.a[0].put("lost", "1")
            replicate(*sites.a)
            kill(sites.a[2:])
            sites.promote("b")
        arguments = "site", "rejoin", "a", "--save", tmp_path / "lost.rdb", "--yes"
        assert "no answer from node-3" in sites.refusal(sites.a, *arguments)
        first = (tmp_path / "lost.rdb").read_bytes()
        start(sites.a[2:])
        eventually(lambda: is_superseded(sites.a[2]), what="the first contact")
        assert "`fastkv site rejoin a`" in sites.attempt(sites.b, "site", "status").stderr
        assert sites.run(sites.a, *arguments)["clusters"][0]["files"] == [str(tmp_path / "lost-2.rdb")]
        assert (tmp_path / "lost.rdb").read_bytes() == first
