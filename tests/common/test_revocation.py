"""A revocation applies to open connections and streams, also on a follower that has not applied it yet."""

from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import pytest
import redis

from fastkv._core.codes import Opcode, Status
from fastkv.chaos.local.polling import eventually
from fastkv.errors import NotDone, PermissionDenied, Unauthenticated, WatchEnded
from tests.framework.apis import Binary, Http, Redis
from tests.framework.clients import PASSWORD, Login, binary_client, messages, raw_client, redis_client, subscribed
from tests.framework.cluster import paused
from tests.framework.security import add_user, change

REFUSED = PermissionDenied, Unauthenticated


@pytest.mark.parametrize("revocation", [{"set": "role"}, {"remove": "token"}, {"remove": "user"}], ids=str)
@pytest.mark.integration
def test_an_open_connection_and_its_watch_lose_access(secure, api, revocation):
    add_user(secure, name := uuid4().hex, read=["a/*"])
    node = secure.leader()
    with Binary(node, "a") as owner, api(node, name) as guest, guest.watch("a/") as changes:
        owner.put("a/seen", b"v")
        assert (guest.get("a/seen"), next(changes)) == (b"v", ("a/seen", True))
        change([node], name=name, **revocation)
        owner.put("a/unseen", b"v")
        with pytest.raises(REFUSED):
            guest.get("a/seen")
        with pytest.raises({Http: WatchEnded, Redis: redis.ConnectionError}.get(api, REFUSED)):
            next(changes)
        with pytest.raises(REFUSED):
            guest.enter_context(guest.watch("a/"))


def test_a_user_outlives_its_token_and_is_not_a_later_user_of_that_name(secure):
    add_user(secure, "former", "a", password=PASSWORD)
    node = secure.leader()
    with binary_client(node, "former") as by_token, binary_client(node, Login("former", PASSWORD)) as by_password:
        change([node], remove="token", name="former")
        with pytest.raises(PermissionDenied, match=r"'a/k' \(the user, password or token was removed, or the token"):
            by_token.get("a/k")
        by_password.get("a/k")
        change([node], remove="user", name="former")
        change([node], set="user", name="former", roles=["a"])
        with pytest.raises(PermissionDenied):
            by_password.get("a/k")


def test_a_revoked_channel_delivers_no_more_messages(secure):
    add_user(secure, "listener", read=[{"channels": "a/*"}])
    node = secure.leader()
    with redis_client(node, "a") as publisher, subscribed(redis_client(node, "listener"), "a/revoked") as subscriber:
        subscriber.psubscribe("a/*")
        assert messages(subscriber, 1) == [2]
        change([node], set="role", name="listener", read=[{"channels": "a/k"}])
        assert [publisher.publish(channel, channel) for channel in ("a/revoked", "a/k")] == [0, 1]
        assert messages(subscriber, 1) == [b"a/k"]
        with pytest.raises(redis.ResponseError, match=r"(?i)permission"):
            publisher.eval("redis.call('publish', 'other', 'x')", 0)


def test_a_paused_follower_refuses_the_long_poll_of_a_removed_user(secure):
    add_user(secure, "poller", "a")
    follower, other = secure.followers()
    eventually(lambda: not follower.metric("watchers"), what="the end of earlier watches")
    with ThreadPoolExecutor(1) as pool, binary_client(other, "a") as a, Http(follower, "poller") as poller:
        poll = pool.submit(poller.send, f"GET /kv/a/polled?after={a.put('a/polled', 'before')}&wait=600")
        eventually(lambda: follower.metric("watchers"), what="the watch")
        with paused(follower):
            change([other], remove="user", name="poller")
            a.put("a/polled", "after")
        assert isinstance(poll.exception(), PermissionDenied | NotDone)


@pytest.mark.parametrize("revocation", [{"set": "role"}, {"remove": "user"}], ids=str)
@pytest.mark.integration
def test_a_paused_follower_delivers_no_message_from_after_a_revocation(secure, revocation):
    add_user(secure, name := uuid4().hex, read=[{"channels": "a/*"}])
    leader, (follower, other) = secure.leader(), secure.followers()
    with (
        subscribed(redis_client(follower, name), "a/news") as gone,
        subscribed(redis_client(follower, "a"), "a/news") as kept,
    ):
        with redis_client(leader, "a") as first, redis_client(other, "a") as second, paused(follower):
            change([leader], name=name, **revocation)
            first.publish("a/news", "after")
            second.publish("a/news", "after")
            first.eval("redis.call('set', 'a/k', 1) redis.call('publish', 'a/news', 'after')", 0)
        assert messages(kept, 3) == [b"after"] * 3
        gone.ping()
        assert gone.get_message(timeout=60)["type"] == "pong"


def test_a_paused_follower_lets_no_removed_administrator_add_a_user(secure):
    add_user(secure, "dismissed", "admin")
    follower, other = secure.followers()
    with raw_client(follower, "dismissed") as raw:
        with paused(follower):
            change([other], remove="user", name="dismissed")
            raw.send(Opcode.ADMIN, b'{"do": "rules", "set": "user", "name": "intruder", "roles": ["admin"]}')
        assert raw.read().code in (Status.PERMISSION_DENIED, Status.NO_LEADER)
    assert "intruder" not in secure.leader().request("GET", "/cluster/access")[1]["users"]
