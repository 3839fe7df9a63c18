"""The ACL commands describe fastkv's users and roles truthfully."""

from contextlib import closing
from pathlib import Path

import pytest

from fastkv.api.redis.acl.acl_rules import selectors_of
from fastkv.kv.auth import Role
from tests.api.redis.client import Client
from tests.api.redis.real_redis import RealRedis, installed


@pytest.fixture
def alice(secured, bob) -> Client:
    return secured.login("alice", "hello 3")


@pytest.fixture
def bob(secured) -> Client:
    return secured.bob(read=["rw:*", "r:*", {"keys": "*", "db": 1}], write=["rw:*", "w:*"])


SAME = """
acl|acl odd|acl users|acl whoami|acl getuser nobody|acl getuser|acl cat odd|acl cat a b|acl genpass 0
acl genpass 4097|acl genpass x|acl genpass 1 2|acl log|acl log 5|acl log -1|acl log x|acl log reset|acl log 1 2
acl dryrun default get k|acl dryrun nobody get k|acl dryrun default odd|acl dryrun default get|acl dryrun default
acl dryrun default flushall
""".replace("\n", "|").strip("|").split("|")


@installed
def test_replies_and_categories_match_redis(conn: Client, tmp_path: Path) -> None:
    with closing(RealRedis(tmp_path)) as redis:
        assert [conn.raw(each) for each in SAME] == [redis(*each.encode().split()) for each in SAME]
        *categories, of_module = conn("acl cat")
        assert (categories, of_module) == (redis(b"acl", b"cat").split()[2::2], b"json")
        ours = {name: set(conn("acl", "cat", name)) for name in categories}
        real = {name: set(redis(b"acl", b"cat", name).split()[2::2]) for name in ours}
    common = set().union(*ours.values()) & set().union(*real.values())
    differing = {name: found for name in ours if (found := (ours[name] ^ real[name]) & common)}
    assert differing == {b"admin": {b"script|flush"}, b"dangerous": {b"script|flush"}}      # it needs a right here


def test_genpass_returns_random_digits(conn: Client) -> None:
    assert [len(conn(f"acl genpass {bits}")) for bits in ("", 1, 5, 4096)] == [64, 1, 2, 1024]
    assert int(conn("acl genpass"), 16) != int(conn("acl genpass"), 16)


def test_without_authentication_there_is_only_the_default_user(conn: Client) -> None:
    assert conn("acl list") == [b"user default on nopass sanitize-payload ~* &* +@all"]


def test_users_are_described_without_their_hashes(alice: Client) -> None:
    assert alice("acl users") == [b"alice", b"bob"]
    described = alice("acl getuser bob")
    commands = described.pop(b"commands")
    assert commands.startswith(b"+@all -")
    assert {b"-client|pause", b"-acl|list"} < set(commands.split())
    assert described == {
        b"flags": [b"on", b"sanitize-payload"],
        b"passwords": [b"(redacted)"],
        b"keys": b"~rw:* %R~r:* %W~w:*",
        b"channels": b"",
        b"databases": b"db=0",
        b"selectors": [{b"commands": commands, b"keys": b"%R~*", b"channels": b"", b"databases": b"db=1"}],
        b"roles": b"web",
    }
    assert alice("acl list") == [
        b"user alice on sanitize-payload ~* &* +@all",
        b"user bob on sanitize-payload ~rw:* %%R~r:* %%W~w:* resetchannels db=0 %b (%%R~* resetchannels db=1 %b)"
        % (commands, commands),
    ]


def test_unusual_keys_cannot_be_mistaken_for_other_rules() -> None:
    (selector,) = selectors_of(Role(reads=((b"a* ~*", b"a* ~*\0"), (b"a", b"c"))))
    assert selector.keys == r"%R~a\*\x20~\* %R~[a,c)"


def test_a_user_without_the_right_sees_only_their_own_description(bob: Client) -> None:
    assert bob("acl getuser bob")[-2:] == [b"roles", b"web"]
    for command in "getuser alice", "getuser x", "users", "list", "log", "dryrun bob ping", "setuser b", "deluser b":
        assert str(bob(f"acl {command}")).startswith("NOPERM"), command


def test_the_subcommands_for_files_name_the_command_line(alice: Client) -> None:
    for command in "load", "save":
        assert "`fastkv user " in str(alice(f"acl {command}"))
    assert b"DRYRUN user command [argument ...]" in alice("acl help")


TEMPLATES = """
get {}|set {} 1|set {} get|set {} 1 get|incr {}|mget rw:1 {}|mset rw:1 1 {} 2|expire {} 100|getdel {}|del {} rw:1
rpush {}l a|zadd {}z 1 incr|zadd {}z incr 1 a|hset {}h a b|hgetall {}h|publish {} a|spublish {} a|script flush
set {} 1 ifeq x|delex {}|delex {} ifne x|delifeq {} x|digest {}|msetex 2 rw:1 1 {} 2
""".replace("\n", "|").strip("|").split("|")


@pytest.mark.parametrize("db", [0, 1])
def test_dryrun_agrees_with_running_the_command(alice: Client, bob: Client, db: int) -> None:
    for client in alice, bob:
        client("select", db)
    subscriptions = ["subscribe {}", "ssubscribe {}", "psubscribe {}*"]
    bob("hello 3")
    for key in "rw:k", "r:k", "w:k", "other":
        for command in (template.format(key) for template in (*TEMPLATES, *subscriptions)):
            alice("set", key, 1)
            predicted = alice(f"acl dryrun bob {command}")
            assert predicted == b"OK" or predicted.startswith(b"User bob has no permissions"), command
            assert (predicted == b"OK") != bob.output(command).startswith(b"-NOPERM"), command


def test_dryrun_does_not_guess(alice: Client) -> None:
    for command in "sunionstore w:a r:b", "keys *", "eval return 0", "move rw:k 1":
        assert str(alice(f"acl dryrun bob {command}")).startswith("ERR ACL DRYRUN cannot tell"), command
    assert alice("acl dryrun bob sunionstore rw:a rw:b") == b"OK"
    assert alice("acl dryrun bob get w:k") == b"User bob has no permissions to access the 'w:k' key"


def test_the_log_has_the_newest_denials_first_and_no_secret(alice: Client, bob: Client) -> None:
    for command in "auth bob guess", "auth guess bob", "get other", "subscribe other", "script flush", "get other":
        bob(command)
    entries = alice("acl log")
    assert [(each[b"reason"], each[b"username"], each[b"count"]) for each in entries] == [
        (b"key", b"bob", 2), (b"command", b"bob", 1), (b"channel", b"bob", 1),
        (b"auth", b"***", 1), (b"auth", b"bob", 1),
    ]  # fmt: skip
    assert b"key 'other'" in entries[0][b"object"]
    assert [each[b"entry-id"] - entries[-1][b"entry-id"] for each in entries] == [2, 4, 3, 1, 0]
    assert entries[0][b"timestamp-created"] <= entries[1][b"timestamp-created"] <= entries[0][b"timestamp-last-updated"]
    assert {b"acl_access_denied_key:2", b"acl_access_denied_cmd:1"} < set(alice("info stats").split())
    assert b"guess" not in alice.raw("acl log")
    for length in 200, 128:
        assert alice(f"config set acllog-max-len {length}") == b"OK"
        assert len(alice("acl log 1000")) <= length
        bob.replies(*(("subscribe", number) for number in range(201)))
        assert len(alice("acl log 1000")) == length
    assert (alice("acl log reset"), alice("acl log")) == (b"OK", [])


def test_the_log_names_the_context(alice: Client, bob: Client) -> None:
    bob.replies("publish other a", "multi", "get other", "exec", "eval redis.call('get','other') 0")
    entries = [(each[b"reason"], each[b"context"]) for each in alice("acl log")]
    assert entries == [(b"key", b"lua"), (b"key", b"multi"), (b"channel", b"toplevel")]
