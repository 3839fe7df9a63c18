"""The target repeats the writes of valkey-json. The expected documents are those that the module has produced."""

from typing import Any

import pytest

from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow.target import APPLY, STATE_KEY
from fastkv.import_export.follow.translator import Translator
from tests.e2e.redis_collections import DEADLINE_MS

pytestmark = pytest.mark.e2e

WRITES = [
    ('{"a":1}', "JSON.DEL k $.a", "{}"),
    ("[1]", "JSON.FORGET k [0]", "[]"),
    ('{"a":"x","b":"y"}', "JSON.CLEAR k $.*", '{"a":"","b":""}'),
    ('{"a":true}', "JSON.CLEAR k a", '{"a":false}'),
    ("[1]", "JSON.CLEAR k", "[]"),
    ("[1,2,3]", "JSON.ARRTRIM k . -2 1", "[1,2]"),
    ("[1,2,3]", "JSON.ARRTRIM k $ 0 -1", "[]"),
    ('[{"a":1},{"a":2},3]', "JSON.SET k $[*].a 0", '[{"a":0},{"a":0},3]'),
    ('["x",1]', "JSON.CLEAR k $[*]", None),
    ('[{"a":1},{}]', "JSON.MSET k $[*]['a'] 0", None),
]


def test_a_write_has_the_same_effect_or_fails(call: Any) -> None:
    for before, command, after in WRITES:
        call("DEL", STATE_KEY)
        call("JSON.SET", "k", "$", before)
        call("PEXPIREAT", "k", DEADLINE_MS)
        change = Translator(DatabaseChoice(), 0, has_valkey_json=True).translate(command.encode().split(), 0)
        words = [word for _, each in change.writes for word in (len(each), *each)]
        outcome = call("EVAL", APPLY, 1, STATE_KEY, "", "batch", "{}", 0, "", 0, *words)
        assert outcome[0] == (b"applied" if after else b"failed"), command
        assert (call("JSON.GET", "k").decode(), call("PEXPIRETIME", "k")) == (after or before, DEADLINE_MS), command
