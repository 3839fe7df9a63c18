"""A replaced password or a removed token leaves no client with access."""

from uuid import uuid4

import pytest
import redis

from fastkv._core.codes import Opcode, Status
from fastkv.errors import PermissionDenied, Unauthenticated, WatchEnded
from tests.framework.apis import Binary, Http, Redis
from tests.framework.clients import Login, binary_client, raw_client, redis_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user, change, running_secure_cluster

pytestmark = pytest.mark.integration
REFUSED = PermissionDenied, Unauthenticated


@pytest.mark.long
@pytest.mark.sample(*(f"threads-{api}" for api in ("Binary", "Http", "Redis", "Etcd", "Gateway")), "processes-Redis")
def test_a_replaced_password_ends_the_access_of_open_connections_and_watches(secure, api):
    add_user(secure, name := uuid4().hex, "a", password="leaked")
    node = secure.followers()[0]
    with api(node, Login(name, "leaked")) as old, old.watch("a/") as changes, api(node, name) as by_token:
        old.put("a/replaced", b"before")
        assert next(changes) == ("a/replaced", True)
        change([secure.leader()], set="user", name=name, password="new")
        with Binary(node, Login(name, "new")) as new:
            new.put("a/replaced", b"after")
        with pytest.raises(REFUSED):
            old.put("a/replaced", b"intruder")
        with pytest.raises({Http: WatchEnded, Redis: redis.ConnectionError}.get(api, REFUSED)):
            next(changes)
        assert by_token.get("a/replaced") == b"after"


def test_a_binary_watch_ends_with_one_of_several_passwords(secure):
    add_user(secure, name := uuid4().hex, "a", password="old")
    change(secure, add="password", name=name, password="new")
    node = secure.leader()
    with (
        Binary(node, Login(name, "old")) as old, old.watch("a/") as ended,
        Binary(node, Login(name, "new")) as new, new.watch("a/") as kept,
    ):  # fmt: skip
        change([node], remove="password", name=name, password="old")
        new.put("a/rotated", b"v")
        assert next(kept) == ("a/rotated", True)
        with pytest.raises(REFUSED):
            next(ended)


def test_a_user_gets_the_reply_to_the_change_of_its_own_password(secure):
    add_user(secure, name := uuid4().hex, "admin", password="old")
    with binary_client(secure.followers()[0], Login(name, "old")) as kv:
        assert kv.admin({"do": "rules", "set": "user", "name": name, "password": "new"}) == {}


def test_connections_without_valid_credentials_are_closed(tmp_path):
    settings = {"limits": {"request_timeout_ms": 1000}}
    with running_secure_cluster(tmp_path, 1, tls=False, settings=settings, in_process=True) as cluster:
        (node,) = cluster
        add_user(cluster, "web", read=["*"], password="old")
        login = Login("web", "old")
        with raw_client(node, login), raw_client(node, "web"), raw_client(node) as kept:
            with redis_client(node, login) as by_redis:
                by_redis.get("k")
                change(cluster, changes=[
                    {"set": "user", "name": "web", "password": "new"}, {"remove": "token", "name": "web"},
                ])  # fmt: skip
                counts = 'connections{kind="client"}', 'connections{kind="redis"}'
                eventually(lambda: [node.metric(each) for each in counts] == [1, 0], what="the connections to close")
            kept.send(Opcode.STATUS, b"")
            assert kept.read().code == Status.OK
