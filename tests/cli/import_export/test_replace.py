"""An import overwrites only with --replace, and can be resumed without it."""

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import Result

from fastkv.import_export.collections.collection_writer import CollectionWriter
from tests.cli.import_export.command import run
from tests.e2e.redis_collections import contents, fill
from tests.framework.cluster import Node

pytestmark = pytest.mark.e2e

LIBRARY = "#!lua name=billing\nredis.register_function('charge', function() return {} end)"


def load(node: Node, entries: list[dict[str, Any]], *options: str) -> Result:
    return run(node, "import", "-", *options, stdin="\n".join(map(json.dumps, entries)))


def test_a_repeated_import_keeps_what_was_written_since(node: Node, call: Any) -> None:
    entries = [
        {"key": "jobs", "type": "list", "elements": ["a"]}, {"key": "string", "value": "1"},
        {"key": "type", "value": "1"}, {"key": "ttl", "value": "1"}, {"key": "doc", "type": "json", "value": "[]"},
    ]  # fmt: skip
    assert load(node, entries).exit_code == 0
    imported = contents(call)
    for text in ("RPUSH jobs b", "INCR string", "DEL type", "JSON.SET type $ 1", "EXPIRE ttl 5000", "JSON.SET doc $ 1"):
        call(*text.split())
    call("SET", "new", "v")
    written = contents(call)
    for options in ((), ("--dry-run",), ("--delete",)):
        result = load(node, entries, *options)
        assert (result.exit_code, result.stderr.count("pass --replace"), contents(call)) == (1, 5, written)
    result = load(node, entries, "--replace", "--delete")
    assert (result.stdout, contents(call)) == ("0 new, 5 replaced, 0 unchanged, 0 refused, 1 deleted\n", imported)


@pytest.mark.parametrize("name", ["all.jsonl", "all.rdb"])
def test_an_export_of_every_type_can_be_resumed(node: Node, call: Any, tmp_path: Path, name: str) -> None:
    fill(call)
    expected = contents(call)
    assert run(node, "export", "", tmp_path / name).exit_code == 0
    call("FLUSHALL")
    assert run(node, "import", tmp_path / name).exit_code == 0
    call("DEL", *list(expected)[::2])
    result = run(node, "import", tmp_path / name)
    assert (result.exit_code, contents(call)) == (0, expected), result.output


def test_resuming_accepts_what_time_has_changed(node: Node, call: Any) -> None:
    entries = [
        {"key": "string", "value": "1", "ttl": 5000}, {"key": "list", "type": "list", "elements": ["a"], "ttl": 5000},
        {"key": "hash", "type": "hash", "elements": [["f", "1"], ["expired", "1", "1000"]]},
    ]  # fmt: skip
    assert load(node, entries).exit_code == 0
    call("EXPIRE", "string", 4000)
    call("EXPIRE", "list", 4000)
    assert load(node, entries).stdout == "0 new, 0 replaced, 3 unchanged, 0 refused\n"
    assert call("TTL", "string") <= 4000
    assert load(node, entries, "--replace").stdout == "0 new, 2 replaced, 1 unchanged, 0 refused\n"


def test_only_the_last_entry_of_a_key_is_written(node: Node, call: Any) -> None:
    entries = [{"key": "k", "value": "1"}, {"key": "k", "value": "other", "db": 1}, {"key": "k", "value": "2"}]
    assert load(node, entries).stdout == "2 new, 0 replaced, 0 unchanged, 0 refused, 1 skipped\n"
    assert load(node, entries).stdout == "0 new, 0 replaced, 2 unchanged, 0 refused, 1 skipped\n"
    assert call("GET", "k") == b"2"


def test_a_key_that_is_created_while_a_collection_is_built_is_kept(
    node: Node, call: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    build = CollectionWriter._build

    def push_meanwhile(*arguments: Any) -> None:
        build(*arguments)
        call("RPUSH", "jobs", "pushed")

    monkeypatch.setattr(CollectionWriter, "_build", push_meanwhile)
    assert load(node, [{"key": "jobs", "type": "list", "elements": ["a"] * 600}]).exit_code == 1
    assert (call("KEYS", "*"), call("LRANGE", "jobs", 0, -1)) == ([b"jobs"], [b"pushed"])


def test_a_library_is_replaced_only_on_request(node: Node, call: Any) -> None:
    entries = [{"type": "library", "value": LIBRARY.format(1)}]
    assert [load(node, entries).exit_code for _ in range(2)] == [0, 0]
    call("FUNCTION", "LOAD", "REPLACE", LIBRARY.format(2))
    for options in ((), ("--dry-run",)):
        result = load(node, entries, *options)
        assert (result.exit_code, "'billing': the stored library has other code" in result.stderr) == (1, True)
    assert (load(node, entries, "--replace", "--dry-run").exit_code, call("FCALL", "charge", 0)) == (0, 2)
    assert (load(node, entries, "--replace").exit_code, call("FCALL", "charge", 0)) == (0, 1)
