"""ACL SETUSER and DELUSER grant what Redis grants, or refuse the rule by name and change nothing."""

import logging
from contextlib import closing
from hashlib import sha256
from pathlib import Path

import pytest

from fastkv.api.redis.commands import acl_changes
from fastkv.api.redis.dispatch import COMMANDS
from tests.api.redis.client import OK, Client, parse
from tests.api.redis.real_redis import RealRedis, installed
from tests.api.redis.served import Served

pytestmark = pytest.mark.usefixtures("cheap_passwords")


@pytest.fixture
def alice(secured: Served) -> Client:
    client = secured.login("alice", "hello 3")
    client("acl deluser carol dave")
    return client


SETUPS = [
    ["on >p +@all"],
    ["on >p ~*"],
    [f"on #{sha256(b'p').hexdigest()} #{sha256(b'q').hexdigest()} ~a* +@read", f"!{sha256(b'q').hexdigest()}"],
    [f"on #{sha256(b'q').hexdigest()} >p ~a* +@all -set", "<q"],
    ["on >p ~* &* +@all"],
    ["on >p allkeys allcommands"],
    ["on >p allchannels +@all"],
    ["on >p ~a* +@all"],
    ["on >p %R~a* %W~b* %RW~c &b* &ab +@all"],
    ["on >p %R~* &* +@all"],
    [r"on >p ~a\* ~ü* ~b** +@all"],
    ["on >p ~a* &a* +@all", "~b &c"],
    ["on >p ~* &* +@all", "resetchannels"],
    ["on >p ~* &* +@all", "resetkeys ~b*"],
    ["on >p ~a* &a +@all", "~* &*"],
    ["on >q ~* &* +@all", "reset on >p ~c -@all +@all"],
    ["off nopass >q >p >p ON +@ALL +get sanitize-payload clearselectors", "<q"],
]
TEMPLATES = ["get {}", "set {} 1", "publish {} 1", "eval return(redis.call('publish',ARGV[1],1)) 0 {}"]
PROBES = ["acl users", *(each.format(name) for name in ("a", "ab", "a*", "b", "c", "üx") for each in TEMPLATES)]
ERRORS = ["deluser nobody", "deluser default", "deluser", "setuser user-2 ~a", "setuser user-2 &a"]
ERRORS += [f"setuser user-1 {rule}" for rule in ("odd", "+odd", "-@odd", "%X~a")]


def is_denied(reply: bytes) -> bool:
    return reply.startswith(b"-") and (b"NOPERM" in reply or b"permission" in reply or b"ACL failure" in reply)


@installed
@pytest.mark.parametrize("is_secured", [False, True])
def test_a_user_may_do_what_redis_allows(served: Served, secured: Served, tmp_path: Path, is_secured: bool) -> None:
    node = secured if is_secured else served
    admin = node.login() if is_secured else node.connect()
    with closing(RealRedis(tmp_path, databases=2)) as redis:
        for number, setup in enumerate(SETUPS, 1):
            name = f"user-{number}"
            for rules in setup:
                command = f"acl setuser {name} {rules}"
                assert admin.raw(command) == redis(*command.encode().split()) == b"+OK\r\n", command
            user = node.connect()
            for command in f"auth {name} q", f"auth {name} p", "acl whoami":
                assert user.raw(command) == redis(*command.encode().split(), connection=number), setup
            for command in [*PROBES, "select 1", *PROBES]:
                expected = redis(*command.encode().split(), connection=number)
                assert is_denied(user.raw(command)) == is_denied(expected), (setup, command, expected)
            ours = admin(f"acl getuser {name}")
            (theirs,) = parse(redis(b"acl", b"getuser", name.encode()))
            ours, theirs = (dict(zip(each[::2], each[1::2], strict=True)) for each in (ours, theirs))
            assert len(ours[b"passwords"]) == len(theirs[b"passwords"])
            for field in b"keys", b"channels", b"commands":
                expected = theirs[field].replace(b"**", b"*")
                assert set(ours[field].split()) == set(expected.split()), (setup, field)
        for command in ERRORS:
            assert admin.raw(f"acl {command}") == redis(b"acl", *command.encode().split()), command
        names = [b"user-%d" % (number + 1) for number in (0, *range(len(SETUPS)))]
        assert admin.raw("acl", "deluser", *names) == redis(b"acl", b"deluser", *names)
    assert not [name for name in node.service.access.roles if name.startswith("acl:")]


@pytest.mark.parametrize(
    ("rules", "named"),
    [
        *((rule, rule) for rule in ["off", "nopass", "~a*b", "~a?", "&[ab]", "+select|0", "-config|odd"]),
        *((rule, rule) for rule in ["reset", "(~a)", "db=1", "skip-sanitize-payload"]),
        ("#" + "5" * 63, "#..."),
        ("!" + "5" * 64, "<..."),
        (">", ">..."),
        ("<unknown", "<..."),
    ],
)
def test_a_refused_rule_is_named_and_changes_nothing(secured: Served, alice: Client, rules: str, named: str) -> None:
    assert alice("acl setuser carol on >p ~c +@all") == OK
    before = secured.service.access
    error = str(alice(f"acl setuser carol ~more >another {rules}"))
    assert error.startswith(f"ERR Error in ACL SETUSER modifier '{named}': "), error
    assert secured.service.access == before


def test_a_new_user_must_be_enabled(alice: Client) -> None:
    assert "a new one needs 'on'" in str(alice("acl setuser carol >p +@all"))
    assert alice("acl getuser carol") is None


def test_the_rules_that_withhold_all_rights_are_those_that_are_reported(secured: Served, alice: Client) -> None:
    rules = " ".join(sorted(f"-{each.name}" for each in COMMANDS.values() if each.permission))
    assert alice(f"acl setuser carol on >p ~c* &d +@all {rules}") == OK
    carol = secured.connect("auth carol p")
    assert carol.replies("acl setuser carol +@all", "monitor", "slowlog len", "get c") == [*["NOPERM"] * 3, None]
    (line,) = [each.decode() for each in alice("acl list") if each.startswith(b"user carol")]
    assert line == f"user carol on sanitize-payload ~c* &d +@all {rules}"
    assert alice(f"acl setuser dave {line.removeprefix('user carol')}") == OK
    access = secured.service.access
    assert access.effective_role("dave") == access.effective_role("carol")
    assert alice("acl setuser carol +latency +slowlog|len -latency|reset") == OK
    assert secured.service.access.effective_role("carol").rights == {"status"}


def test_roles_that_other_users_may_share_never_change(secured: Served, alice: Client) -> None:
    bob = secured.bob(read=["web:*", {"channels": "news"}], rights=["backup"])
    assert alice("acl setuser bob >second ~more") == OK
    assert bob.replies("get web:a", "set more 1", "set web:a 1") == [None, OK, "NOPERM"]
    for rule in "resetkeys", "resetchannels", "-sync", "alldbs":
        assert f"modifier '{rule}': not supported" in str(alice(f"acl setuser bob {rule}"))
    secured.change_users(set="user", name="dave", roles=["acl:bob"])
    assert "user dave has it too" in str(alice("acl setuser bob ~other"))
    assert alice("acl deluser dave") == 1
    assert alice("acl setuser bob reset on >p +@all") == OK
    assert bob.replies("get web:a", "get more") == ["NOPERM", "NOPERM"]
    assert "web" in secured.service.access.roles
    for command in "acl setuser alice resetkeys", "acl deluser bob alice":
        assert "must keep the admin role" in str(alice(command))
    assert alice("acl deluser bob") == 1


def test_a_removed_user_is_disconnected(secured: Served, alice: Client) -> None:
    for name in "carol", "dave":
        alice(f"acl setuser {name} on >p +@all")
    carol, dave = secured.connect("auth carol p"), secured.connect("auth dave p")
    assert dave("acl deluser carol dave") == 2
    assert (carol.input.read(), dave.input.read(), alice("ping")) == (b"", b"", b"PONG")


def test_without_authentication_a_client_can_choose_a_user(served: Served, conn: Client) -> None:
    assert "set auth.enabled first" in str(conn("acl setuser default >p"))
    assert conn("acl setuser carol on >p ~c +@all") == OK
    assert conn.replies("auth carol x", "auth carol p", "get k", "auth default x", "get k") == [
        "WRONGPASS", OK, "NOPERM", OK, None
    ]  # fmt: skip
    assert conn.replies("acl users", "acl deluser carol") == [[b"carol", b"default"], 1]


def test_concurrent_changes_all_take_effect(secured: Served, alice: Client) -> None:
    alice("acl setuser carol on +@all")
    pipelines = [[f"acl setuser carol ~k{number} >same"] for number in range(30)]
    assert secured.concurrently(pipelines, after="auth alice geheim:ü") == [[OK]] * 30
    described = alice("acl getuser carol")
    assert (len(described[b"keys"].split()), len(described[b"passwords"])) == (30, 1)


def test_no_log_has_a_password(secured: Served, alice: Client, caplog: pytest.LogCaptureFixture) -> None:
    monitor = secured.login("alice", "monitor")
    alice("config set slowlog-log-slower-than 0")
    with caplog.at_level(logging.INFO, "fastkv.audit"):
        alice.replies("acl setuser carol on >s3cret +@all", "multi", "acl setuser carol <s3cret <s3cret", "exec")
        alice("acl deluser carol")
    slow = alice.raw("slowlog get 100")
    alice("config set slowlog-log-slower-than 10000")
    shown = b"".join(monitor.input.readline() for _ in range(6))
    for text in slow, shown:
        assert b"setuser" in text
        assert b"s3cret" not in text
    assert "alice requested do='rules', changes=[{'set': 'role', 'name': 'acl:carol'" in caplog.text
    assert "{'remove': 'user', 'name': 'carol'}" in caplog.text
    assert "s3cret" not in caplog.text


def test_rules_beyond_the_memory_of_a_request_are_sent_in_parts(secured: Served, alice: Client) -> None:
    count = secured.service.request_limits.memory_bytes // acl_changes.RULE_BYTES
    assert "send them in several commands" in str(alice("acl", "setuser", "carol", "+@all", *["on"] * count))
    rules = [f"~{number}/*" for number in range(1200)]
    for part in rules[:600], rules[600:]:
        assert alice("acl", "setuser", "carol", "on", "+@all", *part) == OK
    assert alice("acl getuser carol")[b"keys"].decode().split() == rules
