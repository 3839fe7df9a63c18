"""COMMAND and the HELP subcommands."""

from contextlib import closing

import pytest

from fastkv._core.redis.declarations.command_spec import Subcommands
from fastkv.api.redis.command_table import with_engine_subcommands
from fastkv.api.redis.dispatch import COMMANDS
from tests.api.redis.real_redis import REDIS_8, RealRedis, installed
from tests.core.redis.differential import Parsed, parse

DESCRIBED = with_engine_subcommands(COMMANDS)
FIELDS = ("name", "arity", "flags", "first key", "last key", "step", "categories", "tips", "key specs", "subcommands")

NEWER = {"delex", "delifeq", "digest", "hgetdel", "hgetex", "hsetex", "msetex", "xackdel", "xdelex"}
NOT_IN_MULTI = "it is refused after MULTI, so it has the flag no_multi"
DIFFERENCES = {
    "client|reply": ({"flags"}, NOT_IN_MULTI),
    "cluster|countkeysinslot": ({"flags"}, NOT_IN_MULTI),
    "cluster|getkeysinslot": ({"flags"}, NOT_IN_MULTI),
    "monitor": ({"flags"}, NOT_IN_MULTI),
    "swapdb": ({"flags"}, NOT_IN_MULTI),
    "script|flush": ({"flags", "categories"}, "it needs an administrative right"),
    "migrate": ({"flags", "first key", "last key", "step", "key specs"}, "it always fails, so it has no keys"),
    **{
        f"cluster|{name}": ({"arity"}, "it always fails, and gives its advice for any arguments")
        for name in (
            "addslots", "addslotsrange", "bumpepoch", "delslots", "delslotsrange", "flushslots", "forget", "meet",
            "replicate", "set-config-epoch", "setslot",
        )
    },
}  # fmt: skip
"""The fields that differ from those of Redis, and why. For all commands, `describe` also leaves out:

* the order of commands and subcommands, which is random in Redis, and that of tips, which are a set;
* the `notes` of key specifications, which are prose from Redis' manual.
"""

WITH_OPTIONS = """
set k v get|sort k store d|bitfield k get u8 0|bitfield k incrby u8 0 1|georadius k 0 0 1 m store d|eval s 0|ping
xread streams a b 0 0|xreadgroup group g c streams a >|xgroup create k g 0|xgroup destroy k g|xgroup setid k g 0
xinfo stream k|object encoding k|memory usage k|get|nosuch k|pfmerge d a b|zunionstore d 2 a b|object nosuch k|object
ping a b c|echo|xgroup create k|mset a 1 b 2|blpop a b 0|bitop and d a b|eval s 2 a b c|eval s 3 a|lmpop 2 a b left
lmpop 3 a left|lmpop x a left|georadiusbymember k m 1 m storedist d|sort k by p get q limit 0 1|ssubscribe a b
""".replace("\n", "|").strip("|").split("|")


def describe(entries: list[Parsed]) -> dict[str, dict[str, Parsed]]:
    """Return the fields of each command and subcommand in a reply of COMMAND, with their RESP types."""
    found = {}
    for entry in entries:
        fields = dict(zip(FIELDS, entry.value, strict=True))
        found |= describe(fields["subcommands"].value)
        fields["subcommands"] = Parsed(fields["subcommands"].kind, None)
        fields["tips"].value.sort()
        for spec in fields["key specs"].value:
            if spec.value[0].value == b"notes":
                del spec.value[:2]
        found[fields["name"].value.decode()] = fields
    return found


def differing_fields(ours, real, names):
    found = {name: {field for field in FIELDS if ours[name][field] != real[name][field]} for name in names}
    return {name: fields for name, fields in found.items() if fields}


@installed
@pytest.mark.parametrize("protocol", [b"2", b"3"])
def test_every_field_of_every_command_matches_redis(conn, tmp_path, protocol):
    with closing(RealRedis(tmp_path)) as redis:
        redis(b"hello", protocol)
        real = describe(parse(redis(b"command")).value)
    conn("hello", protocol)
    ours = describe(parse(conn.raw("command")).value)
    added = {name.partition("|")[0] for name in ours.keys() - real.keys() if not name.startswith("json.")}
    assert added == {*NEWER, "sentinel"}
    assert {name for name in real.keys() - ours.keys() if "|" in name} == {
        "memory|doctor", "memory|malloc-stats", "memory|purge", "memory|stats", "script|debug",
    }  # fmt: skip
    expected = {name: fields for name, (fields, _) in DIFFERENCES.items()}
    assert differing_fields(ours, real, ours.keys() & real.keys()) == expected
    assert {name: describe(parse(conn.raw("command", "info", name)).value)[name] for name in ours} == ours
    assert conn("command list") == sorted(name.encode() for name in ours)


@pytest.mark.long
@pytest.mark.needs(REDIS_8)
def test_newer_commands_match_redis_8(conn, tmp_path):
    with closing(RealRedis(tmp_path, program=REDIS_8)) as redis:
        real = describe(parse(redis(b"command")).value)
        for each in "delex k", "delex k ifeq v", "msetex 2 a 1 b 2":
            request = f"command getkeysandflags {each}"
            assert conn.raw(request) == redis(*request.encode().split()), each
    assert differing_fields(describe(parse(conn.raw("command")).value), real, NEWER - {"delifeq"}) == {}


@installed
@pytest.mark.parametrize("protocol", [b"2", b"3"])
def test_keys_and_their_flags_match_redis(conn, tmp_path, protocol):
    with closing(RealRedis(tmp_path)) as redis:
        known = set(redis(b"command", b"list").split())
        simplest = [
            command.name.replace("|", " ") + " 1" * (abs(command.arity) - 1 - name.count(b"|"))
            for name, command in DESCRIBED.items()
            if name in known and name != b"migrate" and name != b"pfmerge"      # without a source, Redis finds no key
        ]
        commands = *simplest, *WITH_OPTIONS
        requests = [f"command {query} {each}" for each in commands for query in ("getkeys", "getkeysandflags")]
        redis(b"hello", protocol)
        real = {each: redis(*each.encode().split()) for each in requests}
    conn("hello", protocol)
    assert {each: conn.raw(each) for each in requests} == real


def test_each_spec_of_a_subcommand_is_used():
    for name, command in COMMANDS.items():
        if isinstance(command.spec, Subcommands):
            assert {name + b"|" + word.encode() for word in command.spec.specs} <= DESCRIBED.keys()


def test_the_list_can_be_filtered(conn):
    assert {b"eval", b"script|kill"} < set(conn("command list filterby aclcat SCRIPTING"))
    assert conn("command list filterby aclcat hash") == sorted(conn("acl cat hash"))
    assert conn("command list filterby aclcat odd") == conn("command list filterby module json") == []


def test_help_names_every_subcommand(conn):
    for command in COMMANDS.values():
        group, _, word = command.name.partition("|")
        if word not in ("", "help", "slaves") and not command.remedy:
            assert any(line.startswith(word.upper().encode()) for line in conn(group, "help")), command.name
