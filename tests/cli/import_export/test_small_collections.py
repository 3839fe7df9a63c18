"""Small collections are created and compared in batches."""

import json
from typing import Any

import pytest
from click.testing import CliRunner

from fastkv.cli import cli
from fastkv.import_export.redis.resp_client import Connection
from tests.api.redis.real_redis import both_installed
from tests.cli.import_export.following import running_redis
from tests.e2e.redis_collections import contents
from tests.framework.cluster import Node

pytestmark = pytest.mark.e2e


def run(node: Node, source: str, *entries: dict[str, Any]) -> str:
    words = ["import", source, "--replace", "--endpoints", node.endpoint, "--timeout", "60"]
    return CliRunner().invoke(cli, words, input="\n".join(map(json.dumps, entries)), catch_exceptions=False).stdout


@both_installed
def test_no_collection_needs_a_transaction(node: Node, call: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(Connection, "transaction")
    with running_redis() as source:
        script = """for n = 1, 300 do
            redis.call('HSET', 'h' .. n, 'f', n, 'g', '') redis.call('SADD', 's' .. n, n, 'x')
            redis.call('ZADD', 'z' .. n, n / 7, 'a', '-inf', 'b') redis.call('RPUSH', 'l' .. n, n, n)
        end"""
        source.call("EVAL", script, 0)
        source.call("PEXPIREAT", "l7", 4_000_000_000_000)
        assert run(node, source.url) == "1,200 new, 0 replaced, 0 unchanged, 0 refused\n"
        assert run(node, source.url) == "0 new, 0 replaced, 1,200 unchanged, 0 refused\n"
        assert contents(call, "?7*") == contents(source.call, "?7*")


def test_every_difference_is_replaced(node: Node, call: Any) -> None:
    cases = [
        ("list", ["a", "b"], ["b", "a"]), ("list", ["a", "b"], ["a"]), ("set", ["a", "b"], ["a", "a"]),
        ("hash", [["f", "1"]], [["f", "2"]]), ("hash", [["f", "1"]], [["g", "1"]]),
        ("zset", [["m", "1"]], [["m", "1.5"]]), ("zset", [["m", "1"]], [["n", "1"]]),
    ]  # fmt: skip
    old = [{"key": str(key), "type": kind, "elements": rows} for key, (kind, rows, _) in enumerate(cases)]
    new = [{"key": str(key), "type": kind, "elements": rows} for key, (kind, _, rows) in enumerate(cases)]
    for key, changed in enumerate(({"type": "set"}, {"ttl": 5000}, {"ttl": None})):
        old.append({"key": f"same {key}", "type": "list", "elements": ["a"], "ttl": 1000})
        new.append(old[-1] | changed)
    assert run(node, "-", *old) == "10 new, 0 replaced, 0 unchanged, 0 refused\n"
    assert run(node, "-", *new) == "0 new, 10 replaced, 0 unchanged, 0 refused\n"


def test_the_last_entry_wins_and_a_refused_one_spares_its_batch(node: Node, call: Any) -> None:
    keys = "k", "k", "x" * 70_000, "j"
    entries = [{"key": key, "type": "list", "elements": [str(n)]} for n, key in enumerate(keys)]
    assert run(node, "-", *entries) == "2 new, 0 replaced, 0 unchanged, 1 refused, 1 skipped\n"
    assert call("LRANGE", "k", 0, -1) == [b"1"]
