"""An export exits with status 0 only if it has everything that was asked for."""

from pathlib import Path
from typing import Any

import pytest

from tests.cli import in_process
from tests.cli.import_export.command import run
from tests.e2e.redis_collections import raw_redis
from tests.framework.clients import binary_client, cli_environment
from tests.framework.cluster import Node, running_cluster
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e

LIBRARY = "#!lua name=billing\nredis.register_function('charge', function() return 7 end)"


def test_libraries_are_exported_or_reported(node: Node, call: Any) -> None:
    call("SET", "k", "v")
    call("FUNCTION", "LOAD", LIBRARY)
    table = run(node, "export", "--format", "csv")
    assert (table.exit_code, "CSV cannot hold the function library 'billing'" in table.stderr) == (1, True)
    for selection in (["k"], ["--db", "0"], ["--allow-partial"]):
        assert run(node, "export", "--format", "csv", *selection).exit_code == 0
    exported = run(node, "export")
    call("FUNCTION", "FLUSH")
    assert (exported.exit_code, run(node, "import", "-", stdin=exported.stdout).exit_code) == (0, 0)
    assert call("FCALL", "charge", 0) == 7


def test_an_unreadable_database_fails_the_export(tmp_path: Path) -> None:
    with running_secure_cluster(tmp_path, 1, tls=False, in_process=True) as (node,), binary_client(node) as kv:
        kv.put("k", "v")
        add_user([node], "reader", read=[{"keys": "*", "db": 0}])
        env = cli_environment(node, "reader")
        result = in_process.run("export", env=env)
        assert (result.exit_code, '"k"' in result.stdout, "permission is denied" in result.stderr) == (1, True, True)
        for options in (["--db", "0"], ["--allow-partial"]):
            assert in_process.run("export", *options, env=env).exit_code == 0


@pytest.mark.parametrize("name", ["all.json", "backup", "all.txt"])
def test_an_argument_that_may_be_a_file_is_not_an_empty_prefix(node: Node, call: Any, name: str) -> None:
    call("SET", "k", "v")
    result = run(node, "export", name)
    assert (result.exit_code, "no file was written" in result.stderr) == (2, True)
    assert (run(node, "export", name, "-").exit_code, run(node, "export", f"{name}/").exit_code) == (0, 0)


@pytest.mark.parametrize("name", ["part.rdb", "part.xlsx", "part.jsonl.gz"])
def test_a_file_never_gets_another_format_than_its_name_says(node: Node, tmp_path: Path, name: str) -> None:
    assert (run(node, "export", "k", tmp_path / name).exit_code, list(tmp_path.iterdir())) == (2, [])


@pytest.mark.long
def test_without_a_leader_only_the_keys_are_exported(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3) as cluster:
        survivor = cluster.leader()
        survivor.put("k", "v")
        with raw_redis(survivor) as call:
            call("FUNCTION", "LOAD", LIBRARY)
        for node in cluster:
            if node is not survivor:
                node.kill()
        result = run(survivor, "export", "--consistency", "stale")
        assert run(survivor, "export", "--consistency", "stale", "--db", "0").exit_code == 0
    assert (result.exit_code, '"k"' in result.stdout, "libraries are not exported" in result.stderr) == (1, True, True)
