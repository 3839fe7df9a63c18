"""The rules for a connection that a proxy shares among its clients, and the refusal of its login in version 12."""

import pytest

from fastkv._core.frontend import rate_limit
from fastkv.api.redis.commands.multi import after_rejection
from fastkv.service.access import authentication
from tests.api.redis.client import OK, Client
from tests.api.redis.served import PASSWORD, Served
from tests.framework.cluster import eventually

PINNED = 11


@pytest.fixture
def served(share) -> Served:
    return share(version=PINNED)


@pytest.fixture
def secured(share, monkeypatch) -> Served:
    monkeypatch.setattr(authentication, "FAILURE_DELAY_S", 0)
    return share(version=PINNED, auth={"enabled": True})


@pytest.fixture
def proxy(served: Served) -> Client:
    client = served.connect()
    assert client("auth", "proxy\tdefault", "any") == OK
    return client


@pytest.mark.parametrize("command", ["select 1", "select 99", "watch k", "scan 0", "blpop k 0", "bitop not k k"])
def test_a_refusal_leaves_the_connection_in_database_0(proxy: Client, conn: Client, command: str) -> None:
    assert "through a proxy" in str(proxy(command))
    assert proxy.replies("incr n", command, "incr n", "select 0") == [1, "ERR", 2, OK]
    assert conn("get n") == b"2"


def test_other_connections_keep_their_databases(proxy: Client, conn: Client) -> None:
    assert conn.replies("select 1", "set k v") == [OK, OK]
    assert proxy("get k") is None


def test_a_select_that_was_rejected_unseen_stops_no_other_client(served: Served, proxy: Client) -> None:
    session = served.session(proxy)
    after_rejection(session, b"select")
    assert session.require_db() == 0


def test_a_refusal_aborts_the_transaction(proxy: Client, conn: Client) -> None:
    assert proxy.replies("multi", "incr n", "select 1", "exec") == [OK, b"QUEUED", "ERR", "EXECABORT"]
    assert conn("exists n") == 0


@pytest.mark.parametrize("end", ["exec", "discard"])
def test_nothing_follows_a_transaction(proxy: Client, conn: Client, end: str) -> None:
    replies = proxy.replies("multi", "blpop k 0", end, "incr n", "exec")
    assert replies == [OK, b"QUEUED", [None] if end == "exec" else OK, "ERR", "EXECABORT"]
    assert conn("exists n") == 0


def test_the_prefix_is_no_part_of_the_name(secured: Served) -> None:
    client = secured.connect()
    assert client("auth", "proxy\talice", PASSWORD) == OK
    assert client.replies("acl whoami", "select 1") == [b"alice", "ERR"]


def test_a_failed_login_makes_the_proxy_connect_again(secured: Served) -> None:
    client = secured.connect()
    assert client.replies(("auth", "proxy\talice", "guess")) == ["WRONGPASS"]
    assert client.ended()


def test_a_login_over_the_rate_limit_makes_the_proxy_connect_again(serve, monkeypatch) -> None:
    monkeypatch.setattr(rate_limit, "PLACE_TIMEOUT_S", 0.01)
    served = serve(version=PINNED, limits={"address_requests_in_flight": 1})
    blocked = served.connect()
    client = served.connect()
    blocked.send("blpop list 0")
    eventually(lambda: served.service.addresses.of("127.0.0.1").in_flight)
    client.send(("auth", "proxy\tdefault", "any"), "select 1")
    assert "rate limit" in str(client.answer())
    assert client.ended()


@pytest.mark.parametrize("login", [("auth",), ("hello", "3", "auth")])
def test_a_refused_login_does_not_continue_as_the_default_user(share, login: tuple[str, ...]) -> None:
    finalized = share()
    client = finalized.connect()
    client.send((*login, "proxy\tdefault", "any"), "set k v", "select 1", "set k v")
    assert "connect the clients to the ordinary Redis port" in str(client.answer())
    assert client.ended()
    assert finalized.connect().replies("exists k", "select 1", "exists k") == [0, OK, 0]
