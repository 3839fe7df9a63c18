"""Messages that scripts publish, and keyspace notifications, reach the subscribers of every node through the log."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest
import redis

from tests.e2e.users import add_user, as_redis, change
from tests.framework.cluster import Cluster, Node, eventually, paused, running_cluster

pytestmark = pytest.mark.e2e

PUBLISH = "redis.call('incr', 'a/count') redis.call('publish', 'a/news', ARGV[1])"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


def client(node: Node) -> redis.Redis:
    return redis.Redis("127.0.0.1", node.raft_port, socket_timeout=60)


@contextmanager
def subscribed(connection: redis.Redis, channel: str) -> Iterator[Any]:
    with connection, connection.pubsub() as subscriber:
        subscriber.subscribe(channel)
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        yield subscriber


def take(subscriber: Any, count: int) -> list[bytes]:
    return [subscriber.get_message(timeout=60)["data"] for _ in range(count)]


def test_every_node_delivers_committed_messages_once_and_in_order(cluster: Cluster) -> None:
    with ExitStack() as stack:
        news = [stack.enter_context(subscribed(client(node), "a/news")) for node in cluster]
        events = [stack.enter_context(subscribed(client(node), "__keyspace@0__:a/count")) for node in cluster]
        for number, node in enumerate([*cluster, *cluster]):
            with client(node) as publisher:
                with pytest.raises(redis.ResponseError, match="value too large"):
                    publisher.eval(PUBLISH + " redis.call('setrange', 'large', 500000000, 'x')", 0, "aborted")
                publisher.eval(PUBLISH, 0, number)
        with client(cluster.leader()) as publisher:
            publisher.eval(PUBLISH + " redis.call('del', 'a/count')", 0, "last")
        assert [take(each, 7) for each in news] == [[b"0", b"1", b"2", b"3", b"4", b"5", b"last"]] * 3
        assert [take(each, 8) for each in events] == [[b"incrby"] * 7 + [b"del"]] * 3


def test_internal_channels_are_not_reachable(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    with client(leader) as publisher, client(follower) as other, subscribed(client(follower), "a/news") as subscriber:
        name = other.script_load("return 36")
        with pytest.raises(redis.ResponseError, match="reserved"):
            publisher.publish("\0script-flush", "")
        publisher.eval("redis.call('publish', ARGV[2], '') " + PUBLISH, 0, "done", "\0script-flush")
        assert take(subscriber, 1) == [b"done"]
        assert other.script_exists(name) == [True]


@pytest.mark.long
def test_a_restarted_node_does_not_deliver_old_messages(cluster: Cluster) -> None:
    leader, (follower, other) = cluster.leader(), cluster.followers()
    follower.kill()
    with client(leader) as publisher:
        publisher.eval(PUBLISH, 0, "old")
    with ExitStack() as stack:
        with paused(leader, other):     # so that the node catches up only after the subscription
            follower.start()
            eventually(follower.listens, within_s=60, what="the restart")
            subscriber = stack.enter_context(subscribed(client(follower), "a/news"))

        def publish() -> Any:
            with client(cluster.leader()) as publisher:
                publisher.eval(PUBLISH, 0, "new")
            return subscriber.get_message(timeout=1)

        assert eventually(publish, within_s=60, what="a message")["data"] == b"new"


@pytest.mark.long
def test_a_lagging_follower_applies_a_revocation_before_a_later_message(disposable: Cluster) -> None:
    leader, follower = disposable.leader(), disposable.followers()[0]
    for name in "ab":
        change(disposable, set="role", name=name, read=["a/*", "end"], write=["a/*", "end"])
        add_user(disposable, name, name)
    with subscribed(as_redis(follower, "b"), "a/news") as subscriber, as_redis(leader, "a") as publisher:
        subscriber.subscribe("end")
        assert take(subscriber, 1) == [2]
        with pytest.raises(redis.ResponseError, match=r"(?i)permission"):
            publisher.eval("redis.call('publish', 'other', 'x')", 0)
        with paused(follower):
            change([leader], set="role", name="b", read=["end"], write=[])
            publisher.eval(PUBLISH + " redis.call('publish', 'end', 'end')", 0, "secret")
        assert take(subscriber, 1) == [b"end"]


@pytest.mark.long
def test_a_loaded_script_runs_immediately_also_after_a_flush(disposable: Cluster) -> None:
    """With authentication, clients' messages wait for a read round, which EVALSHA would overtake."""
    add_user(disposable, "loader", "admin")
    with as_redis(disposable.followers()[0], "loader") as connection:
        script = connection.register_script("return 7")
        for _ in range(100):
            assert script() == 7
            connection.script_flush()
