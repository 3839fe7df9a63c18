"""What a new user types out of habit, with a real node."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

import fastkv
from fastkv.cli import cli
from tests.framework.cluster import Node

pytestmark = pytest.mark.e2e


def run(node: Node, *arguments: str, stdin: str = "") -> str:
    return CliRunner().invoke(cli, [*arguments, "--endpoints", node.endpoint], input=stdin).output


def test_set_and_delete_are_aliases(shared_node: Node) -> None:
    run(shared_node, "set", "alias", "-5")
    assert shared_node.get("alias")[1]["value"] == "-5"
    run(shared_node, "delete", "alias")
    assert shared_node.get("alias")[0] == 404
    assert "Did you mean 'scan'?" in run(shared_node, "keys")


def test_a_tokens_expiry_is_a_date(shared_node: Node) -> None:
    with fastkv.connect(shared_node.endpoint) as kv:
        kv.admin({"do": "rules", "set": "user", "name": "dated", "roles": ["admin"], "password": "long enough 123"})
        for name, ends_ms in (("aa", 4_102_444_800_000), ("bb", 0)):
            token = {"set": "token", "name": name, "user": "dated", "sha256": name * 32, "ends_ms": ends_ms}
            kv.admin({"do": "rules", **token})
    assert [line.split() for line in run(shared_node, "token", "list").splitlines()] == [
        ["token", "user", "expires", "note"], ["aa", "dated", "2100-01-01T00:00:00Z"], ["bb", "dated", "never"],
    ]  # fmt: skip


@pytest.mark.parametrize("document", [{"name": "John"}, [1], {}, {"value": {"a": 1}}, {"value": "a", "unit": "m"}])
def test_the_error_for_a_json_document_says_how_to_store_it(shared_node: Node, document: object) -> None:
    body = json.dumps(document).encode()
    status, refused = shared_node.request("PUT", "/kv/document", body, {"Content-Type": "application/json"})
    assert status == 400
    advised = refused["error"].rpartition("Content-Type: ")[2]
    assert shared_node.request("PUT", "/kv/document", body, {"Content-Type": advised})[0] in (200, 201)
    assert json.loads(shared_node.get("document")[1]["value"]) == document


def test_import_of_a_backup_names_the_restore_command(shared_node: Node, tmp_path: Path) -> None:
    run(shared_node, "snapshot", "save", str(tmp_path / "saved"))
    assert "fastkv snapshot restore" in run(shared_node, "import", str(tmp_path / "saved"))
