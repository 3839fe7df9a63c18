"""JSON documents move through every format that holds them."""

from pathlib import Path
from typing import Any

import pytest

from tests.cli.import_export.command import run
from tests.e2e.redis_collections import DEADLINE_MS, contents, raw_redis
from tests.framework.cluster import Node, running_cluster

pytestmark = pytest.mark.e2e


def fill(call: Any) -> dict[bytes, Any]:
    call("JSON.SET", "small", "$", '{"z": 1.0, "a": [9223372036854775807, "é\\u0000"]}')
    call("JSON.SET", "large", "$", str(list(range(50_000))))
    call("JSON.SET", "scalar", "$", "null")
    call("PEXPIREAT", "small", DEADLINE_MS)
    call("SET", "string", "[1]")
    return contents(call)


@pytest.mark.parametrize("name", ["file.json", "file.rdb"])
def test_an_export_is_imported_whole(node: Node, call: Any, tmp_path: Path, name: str) -> None:
    expected = fill(call)
    exported = run(node, "export", "--format", name[5:], "", tmp_path / name)
    assert exported.exit_code == 0, exported.output
    call("FLUSHALL")
    call("SET", "scalar", "another type")
    for _ in range(2):
        imported = run(node, "import", tmp_path / name, "--replace")
        assert imported.exit_code == 0, imported.output
        assert contents(call) == expected


def test_an_invalid_document_does_not_replace_the_key(node: Node, call: Any, tmp_path: Path) -> None:
    call("JSON.SET", "k", "$", "[1]")
    (tmp_path / "file.jsonl").write_text('{"key": "k", "type": "json", "value": "[1,"}\n')
    result = run(node, "import", tmp_path / "file.jsonl", "--replace")
    assert (result.exit_code, call("JSON.GET", "k")) == (1, b"[1]")
    assert "invalid JSON at line 1 column 4" in result.output


@pytest.mark.long
def test_documents_are_read_from_a_running_server(node: Node, call: Any, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as source, raw_redis(source.leader()) as other:
        expected = fill(other)
        result = run(node, "import", f"redis://{source.leader().endpoint}")
    assert result.exit_code == 0, result.output
    assert contents(call) == expected
