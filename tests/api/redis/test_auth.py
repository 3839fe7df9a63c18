"""Clients that have to say who they are, with passwords, tokens and Redis' own words."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable
from unittest.mock import Mock

import pytest

from fastkv._core.codes import Status
from fastkv.api.redis.session import Session
from fastkv.kv.auth import AuthDocument
from fastkv.service import authentication
from tests.api.redis.conftest import Client
from tests.api.redis.served import run, serving
from tests.reference.resp import encode
from tests.server.users import PASSWORD, known_users, made

WRONG = "WRONGPASS invalid username-password pair or user is disabled."
ROLE = {"set": "role", "name": "web", "read": ["web:*"], "write": ["web:*"], "rights": []}
TOKEN = {"set": "token", "name": "t1", "user": "bob", "sha256": hashlib.sha256(b"s3cret").hexdigest()}


@pytest.fixture
def anonymous(conn: Client, monkeypatch: pytest.MonkeyPatch) -> Client:
    """A client of a node whose users are alice, who may do everything, and bob, who has a few keys and a token."""
    monkeypatch.setattr(authentication, "FAILURE_DELAY_S", 0)
    conn.service.authenticator = made(known_users(ROLE, {"set": "user", "name": "bob", "roles": ["web"]}, TOKEN))
    return conn.another()


def test_an_anonymous_client_may_only_authenticate(anonymous: Client) -> None:
    for command in ("get a", "ping", "client list", "subscribe a", "multi"):
        assert str(anonymous(command)) == "NOAUTH Authentication required."
    assert str(anonymous("hello 3")).startswith("NOAUTH HELLO must be called with the client already authenticated")
    assert not anonymous.session.fast_path_allowed
    assert str(anonymous("auth", "alice", "guess")) == WRONG
    assert anonymous("auth", "alice", PASSWORD) == "OK"
    assert anonymous("acl whoami") == b"alice"
    assert anonymous.session.fast_path_allowed
    assert anonymous("reset") == "RESET"
    assert str(anonymous("ping")) == "NOAUTH Authentication required."


def test_a_password_that_was_not_checked_is_not_wrong(anonymous: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "MAX_PENDING_CHECKS", 0)
    for command in ("auth alice guess", "auth guess", "hello 3 auth alice guess"):
        assert str(anonymous(command)) == f"LOADING {authentication.BUSY}"


def test_hello_authenticates_too(anonymous: Client) -> None:
    assert str(anonymous("hello", 3, "auth", "alice", "guess")) == WRONG
    assert anonymous.session.protocol == 2
    assert anonymous("hello", 3, "auth", "alice", PASSWORD)[b"proto"] == 3


@pytest.mark.parametrize("command", ["auth t1.s3cret", "auth default t1.s3cret", "hello 3 auth default t1.s3cret"])
def test_a_token_is_a_password_without_a_user(anonymous: Client, command: str) -> None:
    anonymous(command)
    assert anonymous("acl whoami") == b"bob"


def test_permissions_cover_keys_and_channels_of_the_same_names(anonymous: Client) -> None:
    anonymous("auth t1.s3cret")
    assert anonymous("set web:a 1") == "OK"
    assert anonymous("scan 0 match web:*") == [b"0", [b"web:a"]]
    assert anonymous("publish web:news hi") == 0
    refused = [
        "set a 1", "get a", "flushall", "keys *", "scan 0", "scan 0 match w*", "publish news hi", "subscribe news",
        "psubscribe *", "subscribe __keyspace@0__:a", "subscribe __keyevent@0__:set", "psubscribe __keyspace@0__:w*",
    ]  # fmt: skip
    assert [command for command in refused if not str(anonymous(command)).startswith("NOPERM")] == []
    assert str(anonymous("subscribe web:news")).startswith("((b'subscribe', b'web:news', 1)")


def test_a_failed_subscription_leaves_no_watch(anonymous: Client) -> None:
    anonymous("auth t1.s3cret")
    assert str(anonymous("subscribe __keyspace@0__:web:a news")).startswith("NOPERM")
    anonymous.session.clients.remove_session(anonymous.session)
    anonymous("subscribe __keyspace@0__:web:a")
    assert len(anonymous.bench.node.watches) == 0


def test_stale_reads_need_the_same_permissions(anonymous: Client) -> None:
    anonymous("auth t1.s3cret")
    anonymous("readonly")
    assert anonymous("mget web:a") == [None]
    assert str(anonymous("mget web:a a")).startswith("NOPERM")


def test_a_long_command_may_directly_follow_auth() -> None:
    async def scenario() -> None:
        async with serving() as served:
            served.service.authenticator = made(known_users())
            client = await served.connect()
            client.send(encode([b"AUTH", b"alice", PASSWORD.encode()]), f"SET k {'x' * 200_000}")
            assert await client.answers(2) == [b"OK", b"OK"]

    run(scenario)


def test_users_list_and_kill_their_own_connections(anonymous: Client) -> None:
    other = anonymous.another()
    other("auth", "alice", PASSWORD)
    anonymous("auth t1.s3cret")
    assert anonymous("client list").count(b"\n") == 1
    assert other("client list").count(b"\n") == 3       # and the one of before there were users
    assert anonymous("client", "kill", "id", other.session.id) == 0
    assert other("client", "kill", "id", anonymous.session.id) == 1


@pytest.mark.parametrize("command", ["hello 3 auth alice my s3cret", "migrate host 1 k 0 1 auth s3cret"])
def test_an_error_does_not_repeat_a_password(anonymous: Client, command: str) -> None:
    assert anonymous("auth", "alice", PASSWORD) == "OK"
    answer = str(anonymous(command))
    assert answer.startswith("ERR ")
    assert "s3cret" not in answer


def test_pubsub_reports_only_what_the_user_may_subscribe_to(anonymous: Client) -> None:
    other = anonymous.another()
    other("auth", "alice", PASSWORD)
    other("subscribe web:news news __keyspace@0__:web:a __keyspace@0__:a __keyevent@0__:set")
    other("psubscribe web:* w* __keyspace@0__:web:* __keyspace@0__:*")
    anonymous("auth t1.s3cret")
    assert anonymous("pubsub channels") == [b"web:news", b"__keyspace@0__:web:a"]
    assert anonymous("pubsub numsub web:news news") == [b"web:news", 1, b"news", 0]
    assert anonymous("pubsub numpat") == 2


def test_exec_confirms_the_permissions_once_for_all_its_messages(
    anonymous: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A read round for each message could outlast the client's timeout, and the client would repeat the transaction."""
    confirm = Mock(wraps=anonymous.service.confirm_permissions)
    monkeypatch.setattr(anonymous.service, "confirm_permissions", confirm)
    for command in ("auth t1.s3cret", "multi", "publish web:news 1", "publish web:news 2"):
        anonymous(command)
    assert (anonymous("exec"), confirm.call_count) == ([0, 0], 1)
    assert (anonymous("publish web:news 3"), confirm.call_count) == (0, 2)


def test_exec_has_one_deadline_for_permissions_and_commit(anonymous: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each step takes 3 of the 4 seconds on the loop's clock. After 5 seconds, redis-py would resend."""
    now_s = [0.0]

    def slow(request: Callable[..., None]) -> Callable[..., None]:
        def start(*arguments: object, **options: object) -> None:
            loop = asyncio.get_running_loop()
            now_s[0] += 3
            loop.call_later(0, lambda: request(*arguments, **options))

        return start

    for command in ("auth t1.s3cret", "multi", "set web:a 1", "publish web:news 1"):
        anonymous(command)
    monkeypatch.setattr(anonymous._loop, "time", lambda: now_s[0])
    monkeypatch.setattr(anonymous.service, "request_time", lambda: now_s[0])
    for owner, name in ((anonymous.service, "confirm_permissions"), (anonymous.service.commands, "write")):
        monkeypatch.setattr(owner, name, slow(getattr(owner, name)))
    assert str(anonymous("exec")).startswith("UNCERTAIN")
    assert anonymous("set web:a 2") == "OK", "the next command has its own deadline"


def test_a_certificate_is_retried_until_the_users_are_loaded(conn: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Session, "certificate", {"subject": ((("commonName", "alice"),),)})
    conn.service.authenticator = made(AuthDocument())
    early = conn.another()
    for command in ("ping", "hello 3"):
        assert str(early(command)) == f"LOADING {authentication.USERS_NOT_LOADED}"
    conn.service.authenticator = made(known_users())
    assert early("acl whoami") == b"alice"


def test_a_lagging_node_catches_up_before_it_refuses(anonymous: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    authenticator = anonymous.service.authenticator
    current, authenticator.access = authenticator.access, known_users()
    monkeypatch.setattr(anonymous.service, "confirm", lambda deliver: deliver(Status.TIMEOUT, 0, 0, b""))
    assert str(anonymous("auth t1.s3cret")).startswith("LOADING")

    def catch_up(deliver: Callable[..., None]) -> None:
        authenticator.access = current
        deliver(Status.OK, 0, 0, b"")

    monkeypatch.setattr(anonymous.service, "confirm", catch_up)
    assert anonymous("auth t1.s3cret") == "OK"


def test_sentinel_events_need_no_permission(anonymous: Client) -> None:
    anonymous("auth t1.s3cret")
    assert str(anonymous("publish +switch-master elsewhere")).startswith("NOPERM")
    assert str(anonymous("subscribe +switch-master")).startswith("((b'subscribe', b'+switch-master', 1)")
    assert len(anonymous("subscribe +sentinel +slave -sdown +sdown +reboot")) == 5, "rueidis"
    assert len(anonymous("psubscribe switch-master [-+]sdown +slave [-+]odown")) == 4, "node-redis"
    assert str(anonymous("psubscribe *")).startswith("NOPERM")
    anonymous.session.on_sentinel_port = True
    assert len(anonymous("psubscribe *")) == 1, "Lettuce"


def test_publish_checks_the_links_after_the_permissions(anonymous: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """One read round releases many publishers together, and the first of them may congest the links."""
    anonymous("auth t1.s3cret")
    service, steps = anonymous.service, Mock()
    steps.confirm_permissions.side_effect = service.confirm_permissions
    steps.should_delay_publish.return_value = False
    for name in ("confirm_permissions", "should_delay_publish"):
        monkeypatch.setattr(service, name, getattr(steps, name))
    assert anonymous("publish web:news 1") == 0
    assert [name for name, *_ in steps.mock_calls] == ["confirm_permissions", "should_delay_publish"]
