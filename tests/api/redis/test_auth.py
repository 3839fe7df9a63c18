"""Clients that have to say who they are, with passwords, tokens and Redis' own words."""

import hashlib
from collections.abc import Callable
from contextlib import closing
from unittest.mock import Mock

import pytest

from fastkv._core.codes import Status
from fastkv.api.redis.session import Session
from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.chaos.local.ports import free_ports
from fastkv.service.access import authentication
from tests.api.redis.client import OK, Client, parse
from tests.api.redis.served import CHEAP_HASH, PASSWORD, Served
from tests.framework.in_process import running_node
from tests.marks import expect_mark
from tests.server.users import known_users

WRONG = "WRONGPASS invalid username-password pair or user is disabled."
TOKEN = {"set": "token", "name": "t1", "user": "bob", "sha256": hashlib.sha256(b"s3cret").hexdigest()}


@pytest.fixture
def served(secured: Served) -> Served:
    """Provide a node whose users are alice, who may do everything, and bob, who has a few keys and a token."""
    if "bob" not in secured.service.access.users:
        granted = ["web:*", {"channels": "web:*"}]
        secured.bob(read=granted, write=granted)
        secured.change_users(**TOKEN)
    return secured.reset()


def test_an_anonymous_client_may_only_authenticate(conn: Client) -> None:
    for command in ("get a", "ping", "client list", "subscribe a", "multi"):
        assert str(conn(command)) == "NOAUTH Authentication required."
    assert str(conn("hello 3")).startswith("NOAUTH HELLO must be called with the client already authenticated")
    assert str(conn("auth", "alice", "guess")) == WRONG
    assert conn("auth", "alice", PASSWORD) == b"OK"
    assert conn("acl whoami") == b"alice"
    assert conn("reset") == b"RESET"
    assert str(conn("ping")) == "NOAUTH Authentication required."


def test_a_password_that_was_not_checked_is_not_wrong(conn: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication.Authenticator, "_take_place", lambda *_: False)
    for command in ("auth alice guess", "auth guess", "hello 3 auth alice guess"):
        assert str(conn(command)) == f"LOADING {authentication.BUSY}"


def test_hello_authenticates_too(served, conn):
    assert str(conn("hello", 3, "auth", "alice", "guess")) == WRONG
    assert served.session(conn).state.protocol == 2
    assert conn("hello", 3, "auth", "alice", PASSWORD)[b"proto"] == 3


@pytest.mark.parametrize("command", ["auth t1.s3cret", "auth default t1.s3cret", "hello 3 auth default t1.s3cret"])
def test_a_token_is_a_password_without_a_user(conn: Client, command: str) -> None:
    conn(command)
    assert conn("acl whoami") == b"bob"


def test_permissions_cover_keys_and_channels(conn: Client) -> None:
    conn("auth t1.s3cret")
    assert conn("set web:a 1") == b"OK"
    assert conn("scan 0 match web:*") == [b"0", [b"web:a"]]
    assert conn("publish web:news hi") == 0
    refused = [
        "set a 1", "get a", "flushall", "keys *", "scan 0", "scan 0 match w*", "publish news hi", "subscribe news",
        "psubscribe *", "subscribe __keyspace@0__:a", "subscribe __keyevent@0__:set", "psubscribe __keyspace@0__:w*",
    ]  # fmt: skip
    assert [command for command in refused if not str(conn(command)).startswith("NOPERM")] == []
    assert conn("subscribe web:news") == [b"subscribe", b"web:news", 1]


def test_a_failed_subscription_leaves_no_watch(served):
    bob, watches = served.login("bob"), served.node.runtime.node.watches
    assert bob.replies("subscribe __keyspace@0__:web:a news") == ["NOPERM"]
    with expect_mark("closed while subscribing"):
        with served.stalled():
            served.submit(bob, "subscribe __keyspace@0__:web:a")
            served.node.call(served.session(bob).connection.abort)
        served.node.until(lambda: not served.server._tasks)
    assert len(watches) == 0


def test_stale_reads_need_the_same_permissions(conn: Client) -> None:
    conn("auth t1.s3cret")
    conn("readonly")
    assert conn("mget web:a") == [None]
    assert str(conn("mget web:a a")).startswith("NOPERM")


def test_a_long_command_may_directly_follow_auth(conn):
    assert conn.replies(f"AUTH alice {PASSWORD}", f"SET k {'x' * 200_000}") == [OK, OK]


def test_users_list_and_kill_their_own_connections(served):
    alice, bob = served.login("alice"), served.login("bob")
    assert [each("client list").count(b"\n") for each in (alice, bob)] == [2, 1]
    assert bob("client", "kill", "id", alice("client id")) == 0
    assert alice("client", "kill", "id", bob("client id")) == 1


@pytest.mark.parametrize("command", ["hello 3 auth alice my s3cret", "migrate host 1 k 0 1 auth s3cret"])
def test_an_error_does_not_repeat_a_password(conn: Client, command: str) -> None:
    assert conn("auth", "alice", PASSWORD) == b"OK"
    answer = str(conn(command))
    assert answer.startswith("ERR ")
    assert "s3cret" not in answer


def test_pubsub_reports_only_what_the_user_may_subscribe_to(served, conn):
    other = served.connect()
    other("auth", "alice", PASSWORD)
    other.output("subscribe web:news news __keyspace@0__:web:a __keyspace@0__:a __keyevent@0__:set")
    other.output("psubscribe web:* w* __keyspace@0__:web:* __keyspace@0__:*")
    conn("auth t1.s3cret")
    assert conn("pubsub channels") == [b"web:news", b"__keyspace@0__:web:a"]
    assert conn("pubsub numsub web:news news") == [b"web:news", 1, b"news", 0]
    assert conn("pubsub numpat") == 2


def test_exec_confirms_the_permissions_once_for_all_its_messages(served, monkeypatch):
    """A read round for each message could outlast the client's timeout, and the client would repeat the transaction."""
    confirm, bob = Mock(wraps=served.service.encoded.confirm_permissions), served.login("bob")
    monkeypatch.setattr(served.service.encoded, "confirm_permissions", confirm)
    bob.replies("multi", "publish web:news 1", "spublish web:news 2")
    assert (bob("exec"), confirm.call_count) == ([0, 0], 1)
    assert (bob("spublish web:news 3"), confirm.call_count) == (0, 2)


def test_exec_has_one_deadline_for_permissions_and_commit(serve, monkeypatch):
    """With a deadline for each step, redis-py could time out and resend the transaction."""
    served = serve(auth={"enabled": True}, limits={"request_timeout_ms": 2000 * int(PATIENCE_S)})
    bob, service = served.bob(write=["*"]), served.service
    confirm, late_s = service.encoded.confirm_permissions, service.request_time() + 3 * PATIENCE_S

    def confirm_slowly(deliver: Callable[..., None]) -> None:
        monkeypatch.setattr(service, "request_time", lambda: late_s)
        confirm(deliver)

    monkeypatch.setattr(service.encoded, "confirm_permissions", confirm_slowly)
    with served.node.commits_held():
        assert bob.replies("multi", "set a 1", "spublish news 1", "exec")[-1] == "UNCERTAIN"
    assert bob("flushdb") == OK, "the next command has its own deadline"


def test_a_certificate_is_retried_until_the_users_are_loaded(monkeypatch, tmp_path):
    monkeypatch.setattr(Session, "certificate", {"subject": ((("commonName", "alice"),),)})
    with running_node(tmp_path, auth={"enabled": True}) as node, closing(Served(node)) as served:
        early = served.connect()
        for command in ("ping", "hello 3"):
            assert str(early(command)) == f"LOADING {authentication.USERS_NOT_LOADED}"
        served.change_users(set="user", name="alice", roles=["admin"], password=CHEAP_HASH)
        assert early("acl whoami") == b"alice"


def test_a_lagging_node_catches_up_before_it_refuses(served, conn, monkeypatch):
    authenticator = served.service.authenticator
    current, authenticator.access = authenticator.access, known_users()
    monkeypatch.setattr(served.service.encoded, "confirm", lambda deliver: deliver(Status.TIMEOUT, 0, 0, b""))
    assert str(conn("auth t1.s3cret")).startswith("LOADING")

    def catch_up(deliver: Callable[..., None]) -> None:
        authenticator.access = current
        deliver(Status.OK, 0, 0, b"")

    monkeypatch.setattr(served.service.encoded, "confirm", catch_up)
    assert conn("auth t1.s3cret") == b"OK"


def test_sentinel_events_need_no_permission(served, serve):
    bob = served.login("bob")
    assert bob.replies("publish +switch-master elsewhere", "psubscribe *") == ["NOPERM"] * 2
    assert len(parse(bob.output("subscribe +switch-master +sentinel +slave -sdown +sdown +reboot"))) == 6, "rueidis"
    assert len(parse(bob.output("psubscribe switch-master [-+]sdown +slave [-+]odown"))) == 4, "node-redis"
    sentinel = serve(auth={"enabled": True}, server={"sentinel_port": (port := free_ports(1)[0])})
    sentinel.bob()
    assert sentinel.connect(f"auth bob {PASSWORD}", port=port)("psubscribe *") == [b"psubscribe", b"*", 1], "Lettuce"


def test_publish_checks_the_links_after_the_permissions(served, conn, monkeypatch):
    """One read round releases many publishers together, and the first of them may congest the links."""
    conn("auth t1.s3cret")
    service, steps = served.service, Mock()
    steps.confirm_permissions.side_effect = service.encoded.confirm_permissions
    steps.should_delay_publish.return_value = False
    monkeypatch.setattr(service.encoded, "confirm_permissions", steps.confirm_permissions)
    monkeypatch.setattr(service, "should_delay_publish", steps.should_delay_publish)
    assert conn("spublish web:news 1") == 0
    assert [name for name, *_ in steps.mock_calls] == ["confirm_permissions", "should_delay_publish"]
