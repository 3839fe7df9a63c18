"""The replies of the JSON commands. Each table is a session: a command, an arrow and the reply as Python."""

import ast
import shlex

import hiredis
import pytest

from tests.core.redis.json.replies import reply_to
from tests.core.redis.local import LocalEngine

SESSIONS = {
    "get and set": r"""
        JSON.GET k -> None
        JSON.SET k $.a 1 -> ERR new objects must be created at the root
        JSON.SET k $ 1 XX -> None
        JSON.SET k $ '{"z": 1, "a": {"z": 1.0}}' NX -> 'OK'
        JSON.SET k . 2 NX -> None
        JSON.SET k $.a.b '[ ]' XX -> None
        JSON.SET k $.a.b '[ ]' -> 'OK'
        JSON.SET k $.x.y 1 -> None
        JSON.SET k $.a.b[0] 1 -> ERR array index out of range
        JSON.SET k $..new 1 -> Err wrong static path
        JSON.SET k $ 1 NX XX -> ERR syntax error
        JSON.GET k -> '{"z":1,"a":{"z":1.0,"b":[]}}'
        JSON.GET k $..z -> '[1,1.0]'
        JSON.GET k ..z -> '1'
        JSON.GET k $.x -> '[]'
        JSON.GET k x -> ERR Path '$.x' does not exist
        JSON.GET k z a.z -> '{"z":1,"a.z":1.0}'
        JSON.GET k z $.a.z -> '{"z":[1],"$.a.z":[1.0]}'
        JSON.GET k INDENT - NEWLINE / SPACE _ .a -> '{/-"z":_1.0,/-"b":_[]/}'
        JSON.SET k $..z 18446744073709551615 -> 'OK'
        JSON.GET k $ -> '[{"z":18446744073709551615,"a":{"z":18446744073709551615,"b":[]}}]'
    """,
    "several keys": r"""
        JSON.MSET a $ '{"n":1}' b . '{"n":2}' a $.m 3 -> 'OK'
        JSON.MSET a $.n 5 c $.n 1 -> ERR new objects must be created at the root
        JSON.MSET a $.n 5 b $ nope -> ERR invalid JSON at line 1 column 1: expected a value
        SET s 1 -> 'OK'
        JSON.MGET a b c s $.n -> ['[1]', '[2]', None, None]
        JSON.MGET a b .m -> ['3', None]
    """,
    "merge and delete": r"""
        JSON.MERGE k $ '{"a":{"b":1,"c":2},"d":[1,2,3,4]}' -> 'OK'
        JSON.MERGE k $ '{"a":{"b":null,"e":{"f":null}},"g":true}' -> 'OK'
        JSON.GET k -> '{"a":{"c":2,"e":{}},"d":[1,2,3,4],"g":true}'
        JSON.DEL k $.d[0,1,3] -> 3
        JSON.FORGET k $.x -> 0
        JSON.CLEAR k $.a.* -> 1
        JSON.GET k -> '{"a":{"c":0,"e":{}},"d":[3],"g":true}'
        JSON.DEL k $..* -> 3
        EXISTS k -> 0
        JSON.DEL k -> 0
    """,
    "scalars": r"""
        JSON.SET k $ '{"i":9223372036854775806,"f":1.5,"s":"é","b":true,"n":null}' -> 'OK'
        JSON.TYPE k $.* -> ['integer', 'number', 'string', 'boolean', 'null']
        JSON.NUMINCRBY k $.* 1 -> '[9223372036854775807,2.5,null,null,null]'
        JSON.NUMMULTBY k f 2 -> '5.0'
        JSON.NUMMULTBY k i 4 -> ERR numeric overflow
        JSON.NUMMULTBY k f 1e308 -> ERR result is not a number
        JSON.TOGGLE k $.* -> [None, None, None, 0, None]
        JSON.TOGGLE k b -> 'true'
        JSON.STRAPPEND k s '"\n"' -> 3
        JSON.STRLEN k $.s -> [3]
        JSON.STRLEN k i -> WRONGTYPE wrong type of path value - expected string but found integer
        JSON.OBJKEYS k -> ['i', 'f', 's', 'b', 'n']
        JSON.OBJLEN k $ -> [5]
        JSON.RESP k -> ['{', 'i', 9223372036854775807, 'f', '5', 's', 'é\n', 'b', 'true', 'n', None]
        JSON.DEBUG MEMORY k $.b -> [4]
    """,
    "arrays": r"""
        JSON.SET k $ '{"a":[],"b":{"a":1}}' -> 'OK'
        JSON.ARRAPPEND k $..a 1 '{"x":[2]}' -> [2, None]
        JSON.ARRINSERT k a -1 '"y"' 3 -> 4
        JSON.ARRINSERT k a 5 1 -> ERR index out of bounds
        JSON.ARRINDEX k a '{ "x": [2] }' -> 3
        JSON.ARRINDEX k $.a 1 1 -> [-1]
        JSON.ARRPOP k a -> '{"x":[2]}'
        JSON.ARRTRIM k $.a 1 9 -> [2]
        JSON.ARRPOP k $.a 0 -> ['"y"']
        JSON.ARRLEN k $..a -> [1, None]
        JSON.ARRTRIM k a 1 0 -> 0
        JSON.ARRPOP k a -> None
        JSON.ARRAPPEND none $ 1 -> ERR could not perform this operation on a key that doesn't exist
    """,
    "as a key": r"""
        JSON.SET k $ [1] -> 'OK'
        PEXPIREAT k 4000000000000 -> 1
        JSON.SET k $ [2] -> 'OK'
        JSON.ARRAPPEND k $ 3 -> [2]
        RENAME k l -> 'OK'
        COPY l m -> 1
        PEXPIRETIME m -> 4000000000000
        JSON.GET m -> '[2,3]'
        TYPE m -> 'ReJSON-RL'
        GET m -> WRONGTYPE Operation against a key holding the wrong kind of value
        APPEND m x -> WRONGTYPE Operation against a key holding the wrong kind of value
        MGET m -> [None]
        SET m x -> 'OK'
        JSON.SET m $ 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
        EVAL 'return redis.call("JSON.ARRPOP", KEYS[1], "$")' 1 l -> ['3']
    """,
}
SHOP = """{"n": 2, "a-b:c": 1, "it's": 2, "goods": [
    {"id": 1, "name": "Tea", "price": 3.5, "tags": ["hot"]}, {"id": 2, "name": "Milk", "price": 1}, {"id": 3}]}"""


@pytest.mark.parametrize("name", SESSIONS)
def test_replies(name: str) -> None:
    engine = LocalEngine()
    for line in SESSIONS[name].strip().splitlines():
        command, expected = line.strip().split(" -> ")
        reply = reply_to(engine, *shlex.split(command))
        if expected.startswith(("ERR", "Err", "WRONGTYPE")):
            assert isinstance(reply, hiredis.ReplyError), command
            assert str(reply) == expected, command
        else:
            assert reply == ast.literal_eval(expected), command


def test_resp3_has_numbers_and_nested_types() -> None:
    engine = LocalEngine()
    engine('JSON.SET k $ [1,1.5,"a"]')
    assert engine("JSON.NUMINCRBY k $[*] 1", protocol=3) == b"*3\r\n:2\r\n,2.5\r\n_\r\n"
    assert reply_to(engine, "JSON.NUMINCRBY k [0] 1", protocol=3) == [3]
    assert reply_to(engine, "JSON.TYPE k $[0]", protocol=3) == [["integer"]]
    assert engine("JSON.GET none", protocol=3) == b"_\r\n"


@pytest.mark.parametrize(("path", "expected"), [
    ("$.a-b:c", "[1]"),
    ("""$["it's", 'n']""", "[2,2]"),
    ("$.goods[-1].id", "[3]"),
    ("$.goods[::2].id", "[1,3]"),
    ("$.goods[-2:].id", "[2,3]"),
    ("$..tags[*]", '["hot"]'),
    ("$.goods[?(@.price)].id", "[1,2]"),
    ("$.goods[?(!@.price)].id", "[3]"),
    ("$.goods[?(@.price > 1 || @.id == $.n && @.price <= 1.0)].id", "[1,2]"),
    ("$.goods[?(@.name != 'Tea')].id", "[2,3]"),
    ('$.goods[?(@.name =~ "(?i)^m")].id', "[2]"),
    ("$.goods[?(@.id == '1')].id", "[]"),
])  # fmt: skip
def test_paths(path: str, expected: str) -> None:
    engine = LocalEngine()
    engine("JSON.SET", "k", "$", SHOP)
    assert reply_to(engine, "JSON.GET", "k", path) == expected


def test_a_transaction_sees_its_own_changes() -> None:
    replies = LocalEngine().multi("JSON.SET k $ [1]", "JSON.ARRAPPEND k . x", "JSON.ARRAPPEND k . 2", "JSON.GET k")
    assert [each[:4] for each in replies] == [b"+OK\r", b"-ERR", b":2\r\n", b"$5\r\n"]


def test_a_full_database_refuses_growth_but_not_deletion() -> None:
    engine = LocalEngine()
    engine("JSON.SET", "k", "$", f'["{"x" * 5000}", 1]')
    engine.set_quota(1000)
    assert engine("JSON.ARRAPPEND k $ 2").startswith(b"-OOM")
    assert engine("JSON.DEL k $[0]") == b":1\r\n"
    assert engine("JSON.ARRAPPEND k . 2") == b":2\r\n"
