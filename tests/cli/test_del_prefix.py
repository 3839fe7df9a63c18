"""`fastkv del --prefix`: one change, however many keys."""

from __future__ import annotations

import json

import pytest

from fastkv.client import connect
from tests.cli.in_process import run


@pytest.mark.e2e
def test_all_keys_are_deleted_at_one_revision(one_node: str) -> None:
    with connect(one_node) as kv:
        before = kv.put_many({f"many:{number}": "v" for number in range(300)}).revision
        result = run("del", "--prefix", "many:", "--endpoints", one_node, "--json")
        assert json.loads(result.stdout) == {"prefix": "many:", "deleted": 300}
        with kv.watch(prefix="many:", after=before) as changes:
            assert {next(changes).revision for _ in range(300)} == {before + 1}
