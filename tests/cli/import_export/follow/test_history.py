"""A snapshot replaces the copy only if Redis still has every change that the copy has."""

from pathlib import Path
from typing import Any

import pytest

from fastkv.import_export.follow.primary import History, Position
from tests.api.redis.real_redis import both_installed
from tests.cli.import_export.following import PATIENCE_S, Import, Source, everything, run, running_redis
from tests.framework.cluster import Node, eventually

pytestmark = [pytest.mark.e2e, both_installed, pytest.mark.xdist_group("cli-follow")]

STOPPED = "lacks changes that fastkv has copied"


@pytest.mark.parametrize("has_older_file", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_crash_of_redis_does_not_erase_the_copy(node: Node, call: Any, tmp_path: Path, has_older_file: bool) -> None:
    with running_redis("--dir", str(tmp_path)) as source, Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        if has_older_file:
            eventually(lambda: source.info("rdb_bgsave_in_progress") == "0", within_s=PATIENCE_S, what="the fork")
            source.call("SAVE")
        source.call("RPUSH", "jobs", "a")
        importer.catch_up(source, node)
        source.call("CONFIG", "SET", "port", 0)
        source.call("CLIENT", "KILL", "TYPE", "replica")
        with running_redis("--dir", str(tmp_path)) as restarted:
            restarted.call("SET", "passes the old offset", "x" * 10_000)
            restarted.call("CONFIG", "SET", "port", source.port)
            status, output = importer.wait()
            assert (status, STOPPED in output) == (1, True), output
            for flag in ("--follow", "--cutover"):
                result = run(node, source.url, flag)
                assert (result.exit_code, STOPPED in result.stderr) == (1, True), result.stderr
    assert run(node, source.url, "--detach").exit_code == 0
    assert call("LRANGE", "jobs", 0, -1) == [b"a"]


def test_replace_discards_a_copy_only_at_the_start(node: Node, source: Source, call: Any) -> None:
    source.call("SET", "first", "v")
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
    with running_redis() as other, Import(node.endpoint, other.url, "--follow", "--replace") as importer:
        other.call("SET", "second", "v")
        importer.catch_up(other, node)
        assert set(everything(node)) == {(0, b"second")}
        other.call("CONFIG", "SET", "port", 0)
        other.call("CLIENT", "KILL", "TYPE", "replica")
        source.call("CONFIG", "SET", "port", other.port)
        status, output = importer.wait()
    assert (status, STOPPED in output, call("GET", "second")) == (1, True, b"v"), output


@pytest.mark.long
def test_an_incomplete_copy_is_kept_too(node: Node, source: Source, call: Any) -> None:
    source.call("SET", "k", "v")
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        source.call("SWAPDB", 1, 2)
        assert importer.wait()[0] == 1
    with running_redis() as other:
        assert STOPPED in run(node, other.url, "--follow").stderr
    assert call("GET", "k") == b"v"


@pytest.mark.long
def test_a_primary_that_has_freed_its_backlog_is_loaded_again(node: Node, source: Source) -> None:
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
    source.call("CONFIG", "SET", "repl-backlog-ttl", 1)
    eventually(lambda: source.info("repl_backlog_active") == "0", within_s=PATIENCE_S, what="a new replication ID")
    source.call("SET", "k", "v")
    assert run(node, source.url, "--cutover").exit_code == 0
    assert everything(node) == everything(source.url)


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        (History("other", Position("new", 900), Position("ours", 100)), True),
        (History("other", Position("new", 900), Position("ours", 99)), False),
        (History("same", Position("new", 900), Position("foreign", 500)), False),
        (History("other", Position("ours", 99), None), False),
    ],
)
def test_a_promoted_replica_must_have_reached_the_position(history: History, expected: bool) -> None:
    assert history.contains(Position("ours", 100), "same") == expected
