"""`--db`, and databases in `fastkv export` and `fastkv import`."""

import json
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from fastkv.cli import cli
from fastkv.client import Client, Item, SyncScan
from fastkv.errors import Compacted
from fastkv.testing import TemporaryCluster
from tests.api.redis.real_redis import both_installed, redis_7_0
from tests.framework.cluster import running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("cli-databases")]

DATABASES = 4
LONG = b"k" * 65_000
Contents = dict[int, dict[bytes, bytes]]


@pytest.fixture(scope="module")
def shared() -> Iterator[TemporaryCluster]:
    with TemporaryCluster(settings={"limits": {"databases": DATABASES}}) as running:
        yield running


@pytest.fixture
def cluster(shared: TemporaryCluster) -> TemporaryCluster:
    fill(shared, {})
    return shared


def fill(cluster: TemporaryCluster, wanted: Contents) -> None:
    for db in range(DATABASES):
        with cluster.connect(db=db) as kv:
            kv.delete_all()
            kv.put_many(wanted.get(db, {}))


def contents(cluster: TemporaryCluster) -> Contents:
    with cluster.connect() as kv:
        found = {db: {item.key: item.value or b"" for item in kv.scan(db=db)} for db in range(DATABASES)}
    return {db: pairs for db, pairs in found.items() if pairs}


def run(cluster: TemporaryCluster, *arguments: str | Path, stdin: str = "", **env: str) -> Result:
    environ = {"FASTKV_ENDPOINTS": cluster.endpoints, **env}
    return CliRunner().invoke(cli, list(map(str, arguments)), input=stdin, env=environ, catch_exceptions=False)


def test_commands_use_the_selected_database(cluster: TemporaryCluster) -> None:
    run(cluster, "put", "a", "x", "--db", "1")
    run(cluster, "incr", "n", FASTKV_DB="2")
    run(cluster, "txn", "--db", "3", stdin="then put t y\n")
    assert contents(cluster) == {1: {b"a": b"x"}, 2: {b"n": b"1"}, 3: {b"t": b"y"}}
    assert run(cluster, "get", "a").exit_code == 3
    assert run(cluster, "scan", "--db", "1", FASTKV_DB="2").stdout == "a\tx\n"
    assert json.loads(run(cluster, "inspect", "data", "--db", "2", "--json").stdout)["pairs"][0]["key"] == "n"
    missing = run(cluster, "get", "a", "--db", "4")
    assert (missing.exit_code, "limits.databases" in missing.stderr) == (2, True)


@pytest.mark.parametrize("name", ["all.jsonl", "all.csv"])
def test_all_databases_make_a_round_trip(cluster: TemporaryCluster, tmp_path: Path, name: str) -> None:
    stored = {0: {b"a": b"0"}, 1: {b"a": b"1", b"\xff": b"\xfe"}, 3: {b"a": b"3", LONG: b"long"}}
    fill(cluster, stored)
    assert run(cluster, "export", "", tmp_path / name).stdout == "5 keys\n"
    fill(cluster, {})
    merged = run(cluster, "import", tmp_path / name, "--db", "2")
    assert (merged.exit_code, "databases 0, 1, 3" in merged.stderr, contents(cluster)) == (1, True, {})
    assert run(cluster, "import", tmp_path / name).exit_code == 0
    assert contents(cluster) == stored
    run(cluster, "import", tmp_path / name, "--source-db", "3", "--db", "2")
    assert contents(cluster) == {**stored, 2: stored[3]}


def test_only_keys_outside_database_0_have_the_field(cluster: TemporaryCluster) -> None:
    fill(cluster, {0: {b"a": b"0"}})
    plain = run(cluster, "export")
    assert (json.loads(plain.stdout), plain.stderr) == ({"key": "a", "value": "0"}, "")
    assert run(cluster, "export", "--format", "csv", "--raw").stdout == "key,value\na,0\n"
    run(cluster, "import", "-", "--db", "1", stdin=plain.stdout)
    assert json.loads(run(cluster, "export", "--db", "1").stdout) == {"key": "a", "value": "0", "db": 1}
    assert run(cluster, "export", "--db", "0").stdout == plain.stdout


def test_databases_are_read_at_one_revision_and_written_in_order(
    cluster: TemporaryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    pairs = {b"%04d" % number: b"before" for number in range(1100)}
    fill(cluster, {0: pairs, 1: pairs, 2: pairs})
    next_page = SyncScan.next_page
    with cluster.connect(db=2) as kv:

        def write_after_each_page(scan: SyncScan) -> list[Item]:
            page = next_page(scan)
            kv.put_many({"0000": "after", "1099": "after", "new": "after"})
            return page

        monkeypatch.setattr(SyncScan, "next_page", write_after_each_page)
        records = map(json.loads, run(cluster, "export").stdout.splitlines())
    found = [(record.get("db", 0), record["key"].encode(), record["value"]) for record in records]
    assert found == [(db, key, "before") for db in range(3) for key in pairs]


def test_an_export_without_history_fails_only_if_it_would_be_inconsistent(monkeypatch: pytest.MonkeyPatch) -> None:
    next_page = SyncScan.next_page
    with TemporaryCluster(settings={"history": {"bytes": 0}}) as cluster, cluster.connect() as kv:

        def write_after_each_page(scan: SyncScan) -> list[Item]:
            page = next_page(scan)
            revision = kv.put("a", "0")
            with suppress(Compacted):       # the history is trimmed at the next tick
                while True:
                    kv.put("a", "0")
                    kv.get("a", revision=revision)
            return page

        kv.put("a", "0")
        monkeypatch.setattr(SyncScan, "next_page", write_after_each_page)
        only_zero = run(cluster, "export")
        assert (only_zero.exit_code, json.loads(only_zero.stdout)) == (0, {"key": "a", "value": "0"})
        run(cluster, "put", "b", "1", "--db", "1")
        several = run(cluster, "export")
        assert (bool(several.exit_code), several.stdout, "with --db" in several.stderr) == (True, "", True)


@pytest.mark.long
def test_an_export_fails_for_databases_beyond_a_lowered_limit(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster
        with Client(cluster.endpoints, db=4, timeout=60) as kv:
            kv.put("a", "4")
        node.stop()
        cluster.configure(limits={"databases": 4})
        cluster.start()
        result = CliRunner().invoke(cli, ["export", "--endpoints", cluster.endpoints, "--timeout", "60"])
    assert result.exit_code == 1
    assert "warning: database 4: not exported, because limits.databases is too low" in result.stderr


def test_entries_of_missing_or_invalid_databases_are_refused(cluster: TemporaryCluster) -> None:
    lines = "".join(json.dumps({"key": "a", "value": "v", "db": db}) + "\n" for db in (1, 4, 300, -1, 1.5))
    result = run(cluster, "import", "-", stdin=lines)
    assert result.stdout == "1 new, 0 replaced, 0 unchanged, 4 refused\n"
    assert "'a' in database 4" in result.stderr
    assert contents(cluster) == {1: {b"a": b"v"}}


@both_installed
def test_the_databases_of_redis_are_kept_apart(cluster: TemporaryCluster, tmp_path: Path) -> None:
    stored = {0: {b"a": b"0"}, 2: {LONG: b"2"}}
    url = f"unix://{tmp_path}/redis.sock"
    with closing(redis_7_0(tmp_path, databases=3)) as redis:
        redis(b"set", b"a", b"0")
        redis(b"select", b"2")
        redis(b"set", LONG, b"2")
        redis(b"save")
        for source in (tmp_path / "dump.rdb", url):
            assert run(cluster, "import", source, "--db", "1").exit_code == 1
            assert run(cluster, "import", source).exit_code == 0
            assert contents(cluster) == stored
            fill(cluster, {})
        assert run(cluster, "import", f"{url}?db=2").exit_code == 0
        run(cluster, "import", f"{url}?db=2", "--db", "3")
        assert contents(cluster) == {2: stored[2], 3: stored[2]}
        fill(cluster, {})
        redis(b"acl", b"setuser", b"default", b"-info")
        run(cluster, "import", url)
        assert contents(cluster) == stored
