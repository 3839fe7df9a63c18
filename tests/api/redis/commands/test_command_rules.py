"""Rules for commands allow what Redis 7.4 allows, also in transactions and scripts."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from fastkv.api.redis.command_table import with_engine_subcommands
from fastkv.api.redis.dispatch import CATALOG, COMMANDS
from tests.api.redis.client import OK, Client, parse
from tests.api.redis.real_redis import RealRedis, installed
from tests.api.redis.served import Served
from tests.seeds import seeds

pytestmark = pytest.mark.usefixtures("cheap_passwords")

RULES = [
    "+@all -@dangerous", "+@read", "+@all -flushall", "+@read +@write -@dangerous +info", "+@all -@admin +client|list",
    "-@all +get +set +object|encoding +command|docs", "+@all -config +config|get -xinfo|stream", "+@all -command",
    "+@pubsub +@connection +@transaction -@slow", "+@all -monitor -acl|log -sync", "+@all -@write +@hash -hdel +HDEL",
    "+@all -config|set -config", "+@all -auth -@fast", "",
]  # fmt: skip
TABLE = with_engine_subcommands(COMMANDS)
OTHER_CATEGORIES = {b"script|flush"}
"""SCRIPT FLUSH needs a right here, so it is in @admin and @dangerous."""


@pytest.fixture
def alice(secured: Served) -> Client:
    client = secured.login("alice")
    client("acl deluser carol")
    return client


def dry_runs(call, names: list[bytes]) -> dict[bytes, bytes]:
    words = {name: (name.split(b"|") + [b"1"] * 9)[: abs(TABLE[name].arity)] for name in names}
    return {name: call(b"acl", b"dryrun", b"carol", *each) for name, each in words.items()}


def compare(admin: Client, redis: RealRedis, rules: str) -> None:
    command = f"acl setuser carol reset on ~* &* {rules}".encode().split()
    assert admin.raw(*command) == redis(*command) == b"+OK\r\n"
    (known,) = parse(redis(b"command", b"list"))
    names = [name for name in known if name in TABLE and not (TABLE[name].remedy or TABLE[name].group)]
    names = [b"command", *sorted(set(names) - OTHER_CATEGORIES)]
    assert len(names) > 300
    assert dry_runs(admin.raw, names) == dry_runs(redis, names), rules


@installed
def test_the_reports_agree_with_redis(alice: Client, tmp_path: Path) -> None:
    with closing(RealRedis(tmp_path)) as redis:
        for rules in RULES:
            compare(alice, redis, rules)
            (theirs,) = parse(redis(b"acl", b"getuser", b"carol"))
            assert alice("acl getuser carol")[:10] == theirs[:10], rules
            assert parse(redis(b"acl", b"list"))[0][0] in alice("acl list"), rules
        (categories,) = parse(redis(b"acl", b"cat"))
        assert alice("acl cat") == [*categories, b"json"]


@installed
@pytest.mark.parametrize("seed", seeds(5, quick=1))
def test_random_rules_agree_with_redis(alice: Client, tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    with closing(RealRedis(tmp_path)) as redis:
        (categories,), (known,) = parse(redis(b"acl", b"cat")), parse(redis(b"command", b"list"))
        names = sorted(name for name in map(bytes.decode, known) if CATALOG.is_known(f"+{name}"))
        kinds = [["@all", *(f"@{each.decode()}" for each in categories)], names, ["acl", "client", "slowlog", "object"]]
        for _ in range(5):
            compare(alice, redis, " ".join(rng.choice("+-") + rng.choice(rng.choice(kinds)) for _ in range(8)))


@pytest.fixture
def carol(secured: Served, alice: Client) -> Client:
    assert alice("acl setuser carol on >p ~* &* +@all -@dangerous -incr -xinfo|stream -echo -pubsub|numpat") == OK
    alice("set kept 1")
    return secured.connect("auth carol p")


@pytest.mark.parametrize("command", ["flushall", "flushdb", "keys *", "incr kept", "xinfo stream s", "echo x", "info"])
def test_a_denied_command_fails_alone_in_a_transaction_and_in_a_script(carol: Client, command: str) -> None:
    name = command.replace("xinfo stream", "xinfo|stream").split()[0]
    denial = f"NOPERM User carol has no permissions to run the '{name}' command"
    assert str(carol(command.upper())) == denial
    assert carol.replies("multi", "set kept 2", command, "exec") == [OK, b"QUEUED", "NOPERM", "EXECABORT"]
    for call in "call", "pcall":
        script = f"redis.call('set', 'kept', 3) return redis.{call}(unpack(ARGV))"
        assert str(carol("eval", script, 0, *command.split())) == denial
    assert carol.replies("get kept", "incrby kept 1", "xinfo groups s") == [b"1", 2, "ERR"]


def test_a_script_can_check_the_rules(carol: Client) -> None:
    script = "return {redis.acl_check_cmd('incr', 'k') and 1 or 0, redis.acl_check_cmd('decr', 'k') and 1 or 0}"
    assert carol("eval", script, 0) == [0, 1]
    assert "'pubsub|numpat' command" in str(carol("eval", "return redis.call('pubsub', 'numpat')", 0))


@pytest.mark.parametrize("queued", ["set kept 2", "client setname x"])
def test_a_rule_applies_to_a_command_that_was_queued_before(carol: Client, alice: Client, queued: str) -> None:
    assert carol.replies("multi", queued) == [OK, b"QUEUED"]
    alice("acl setuser carol -set -client|setname")
    assert b"no permissions to run" in carol.raw("exec")
    assert carol.replies("get kept", "client getname") == [b"1", None]


def test_a_user_needs_only_the_commands_that_it_sends(secured: Served, alice: Client) -> None:
    alice("acl setuser carol on >p ~* &* +publish +flushdb +slowlog|get +client|list")
    carol = secured.connect("auth carol p")
    assert carol.replies("publish c m", "flushdb", "ping", "multi", "select 1") == [0, OK, *["NOPERM"] * 3]
    assert isinstance(carol("slowlog get"), list)
    assert b"user=alice" in carol("client list")
    assert carol.replies("monitor", "reset") == ["NOPERM", b"RESET"]


def test_one_command_of_a_right_does_not_bring_the_others(secured: Served, alice: Client) -> None:
    bob = secured.bob(read=["*"], write=["*"])
    assert alice("acl setuser bob -flushall +acl|users +client|pause") == OK
    assert bob.replies("acl users", "set k 1") == [[b"alice", b"bob"], OK]
    denied = ["flushall", "acl setuser bob +@all", "config set slowlog-max-len 1", "client kill user alice", "monitor"]
    assert bob.replies(*denied) == ["NOPERM"] * len(denied)
    assert secured.session(bob).caller.rights == frozenset()


def test_only_the_roles_with_rules_decide(secured: Served, alice: Client) -> None:
    bob = secured.bob(read=["*"], write=["*"], commands="+@read")
    secured.change_users(set="role", name="status", rights=["status"])
    secured.change_users(set="role", name="writer", commands="+set")
    secured.change_users(set="user", name="bob", roles=["web", "status"])
    assert bob.replies("get k", "set k 1", "flushall") == [None, "NOPERM", "NOPERM"]
    secured.change_users(set="user", name="bob", roles=["web", "status", "writer"])
    assert bob.replies("get k", "set k 1", "flushall") == [None, OK, "NOPERM"]
    assert "the roles web, status, writer grant this" in str(alice("acl setuser bob -get"))
    assert alice("acl setuser bob +del") == OK
    assert bob.replies("del k", "flushall") == [1, "NOPERM"]
    secured.change_users(set="user", name="bob", roles=["web", "admin"])
    assert bob("flushall") == OK
    alice("acl deluser bob")
