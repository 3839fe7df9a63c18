"""COMMAND and the HELP subcommands."""

from __future__ import annotations

from contextlib import closing

from fastkv.api.redis.commands.key_flags import FLAGS
from fastkv.api.redis.dispatch import COMMANDS
from tests.api.redis.real_redis import RealRedis, installed

WITH_OPTIONS = """
set k v get|sort k store d|bitfield k get u8 0|bitfield k incrby u8 0 1|georadius k 0 0 1 m store d|eval s 0|ping
xread streams a b 0 0|xreadgroup group g c streams a >|xgroup create k g 0|xgroup destroy k g|xgroup setid k g 0
xinfo stream k|object encoding k|memory usage k|get|nosuch k|pfmerge d a b|zunionstore d 2 a b
""".replace("\n", "|").strip("|").split("|")


@installed
def test_the_flags_of_keys_match_redis(conn, tmp_path):
    with closing(RealRedis(tmp_path)) as redis:
        known = set(redis(b"command", b"list").split())
        simplest = [
            command.name + " 1" * (abs(command.arity) - 1)
            for name, command in COMMANDS.items()
            if command.engine and name in known and name + b"|help" not in known
            and name != b"pfmerge"      # without a source, Redis finds no key
        ]
        requests = [f"command getkeysandflags {each}" for each in (*simplest, *WITH_OPTIONS)]
        real = {each: redis(*each.encode().split()) for each in requests}
    assert {each: conn.raw(each) for each in requests} == real
    assert {name.partition("|")[0].encode() for name in FLAGS} <= COMMANDS.keys()


def test_the_list_can_be_filtered(conn):
    assert {b"eval", b"script|kill"} < set(conn("command list filterby aclcat SCRIPTING"))
    assert conn("command list filterby aclcat hash") == sorted(conn("acl cat hash"))
    assert conn("command list filterby aclcat odd") == conn("command list filterby module json") == []


def test_help_names_every_subcommand(conn):
    for command in COMMANDS.values():
        group, _, word = command.name.partition("|")
        if word not in ("", "help", "slaves") and not command.remedy:
            assert any(line.startswith(word.upper().encode()) for line in conn(group, "help")), command.name
