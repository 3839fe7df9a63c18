"""Messages, also those of scripts, subscriber counts and CLIENT LIST cover all nodes."""

import hashlib
import itertools
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.framework.clients import messages, redis_client, subscribed, wait_until_closed
from tests.framework.cluster import Cluster, Node, eventually, paused, running_cluster
from tests.framework.security import add_user, change, running_secure_cluster

pytestmark = pytest.mark.e2e

PUBLISH = "return redis.call('publish', ARGV[1], ARGV[2])"
WRITE_AND_PUBLISH = "redis.call('incr', 'a/count') redis.call('publish', 'a/news', ARGV[1])"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_secure_cluster(tmp_path_factory.mktemp("secure"), in_process=True) as started:
        for name in "abc":
            granted = [f"{name}/*", {"channels": f"{name}/*"}]
            add_user(started, name, read=granted, write=granted)
        yield started


def client(node: Node, name: str | None = None) -> redis.Redis:
    return redis_client(node, client_name=name, max_connections=1)


def ask(node: Node, *command: object) -> Any:
    with client(node) as connection:
        return connection.execute_command(*command)


def numsub(node: Node, channel: str) -> int:
    with client(node) as connection:
        return connection.pubsub_numsub(channel)[0][1]


def names(connection: redis.Redis) -> list[str]:
    return sorted(each["name"] for each in connection.client_list() if each["name"])


def take(subscriber: Any, count: int) -> list[int]:
    return [int(subscriber.get_message(timeout=60)["data"]) for _ in range(count)]


def test_every_node_counts_all_subscribers(cluster: Cluster) -> None:
    with ExitStack() as stack:
        for node in cluster:
            stack.enter_context(subscribed(client(node), "room", f"room:{node.node_id}"))
            stack.enter_context(subscribed(client(node), "ro?m", f"{node.node_id}*", kind="psubscribe"))
        for node in cluster:
            with client(node) as connection:
                assert connection.publish("room", "") == 6
                assert connection.publish("roof", "") == 0
                assert connection.eval(PUBLISH, 0, "room", "") == 6
                assert connection.pipeline().set("k", 1).publish("room", "").execute() == [True, 6]
                assert connection.pipeline().eval(PUBLISH, 0, "roam", "").publish("room", "").execute() == [3, 6]
                assert connection.pubsub_numsub("room", "room:node-2") == [(b"room", 3), (b"room:node-2", 1)]
                assert connection.pubsub_numpat() == 4
                assert sorted(connection.pubsub_channels("r*[m3]")) == [b"room", b"room:node-3"]
    for node in cluster:
        eventually(lambda at=node: ask(at, "PUBLISH", "room", "") == 0, within_s=60, what="no subscribers")


def test_a_confirmed_change_counts_immediately(cluster: Cluster) -> None:
    first, second = cluster.followers()
    with client(first) as connection, connection.pubsub() as subscriber, client(second) as publisher:
        for number in range(50):
            subscriber.subscribe(f"once:{number}")
            assert subscriber.get_message(timeout=60)["type"] == "subscribe"
            assert publisher.publish(f"once:{number}", number) == 1
            assert take(subscriber, 1) == [number]
            subscriber.unsubscribe()
            assert subscriber.get_message(timeout=60)["type"] == "unsubscribe"
            assert publisher.publish(f"once:{number}", number) == 0


def test_a_counted_subscriber_receives_the_message_after_its_confirmation(cluster: Cluster) -> None:
    leader, (follower, slow) = cluster.leader(), cluster.followers()
    with client(follower) as connection, connection.pubsub() as subscriber, client(leader) as publisher:
        with paused(slow):      # the confirmation waits for this node
            subscriber.subscribe("counted")
            eventually(lambda: publisher.publish("counted", 7), within_s=60, what="a subscriber")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        assert take(subscriber, 1) == [7]


def test_a_subscription_does_not_wait_for_the_confirmation_of_the_previous_one(cluster: Cluster) -> None:
    """Celery sends SUBSCRIBE, and reads the result on another connection without waiting for the confirmation."""
    follower, slow = cluster.followers()
    with client(follower) as connection, connection.pubsub() as subscriber, client(follower) as publisher:
        with paused(slow):
            subscriber.subscribe("first")
            eventually(lambda: publisher.publish("first", 1), within_s=60, what="a subscriber")
            subscriber.subscribe("second")
            assert all(publisher.ping() for _ in range(5))      # each takes an iteration of the node's event loop
            assert publisher.publish("second", 2) == 1
        received = [subscriber.get_message(timeout=60) for _ in range(4)]
        assert [(each["type"], each["channel"]) for each in received] == [
            ("subscribe", b"first"), ("message", b"first"), ("subscribe", b"second"), ("message", b"second"),
        ]  # fmt: skip


def test_a_later_read_does_not_overtake_a_backlog_of_subscriptions(cluster: Cluster) -> None:
    """If Celery finds no result, it waits for the message. It has just unsubscribed from the earlier results."""
    follower = cluster.followers()[0]
    changes = [(word, b"result-%d" % number) for number in range(100) for word in (b"subscribe", b"unsubscribe")]
    changes.append((b"subscribe", b"result"))
    with client(follower) as connection, subscribed(connection, "first") as subscriber, client(follower) as other:
        other.ping()
        subscriber.connection.send_packed_command([b"".join(subscriber.connection.pack_commands(changes))])
        assert other.get("result") is None
        assert other.publish("result", 1) == 1
        expected = [*changes, (b"message", b"result")]
        assert [tuple(subscriber.parse_response()[:2]) for _ in expected] == expected


def test_the_first_subscription_of_a_node_that_has_served_a_read_needs_no_leader(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        with client(follower) as connection, connection.pubsub() as subscriber, client(follower) as other:
            assert other.get("result") is None
            with paused(leader):
                subscriber.subscribe("result")
                assert all(other.ping() for _ in range(5))
                assert other.publish("result", 1) == 1


def test_clients_of_other_nodes_are_listed_unblocked_and_killed(cluster: Cluster) -> None:
    with ExitStack() as stack, ThreadPoolExecutor() as threads:
        first, second, third = clients = [stack.enter_context(client(node, node.node_id)) for node in cluster]
        ids = [each.client_id() for each in clients]
        assert len(set(ids)) == 3
        assert max(ids) < 2**53
        assert [names(each) for each in clients] == [list(cluster.nodes)] * 3
        assert [each["name"] for each in first.client_list(client_id=[str(ids[2])])] == ["node-3"]

        popped = threads.submit(second.blpop, "jobs", 50)
        eventually(lambda: first.client_list(client_id=[str(ids[1])])[0]["flags"] == "b", within_s=60, what="BLPOP")
        assert [first.client_unblock(ids[1]), popped.result(), first.client_unblock(ids[1])] == [True, None, False]

        assert first.client_kill_filter(_id=str(ids[1])) == 1
        assert first.client_kill(third.client_info()["addr"])
        eventually(lambda: names(first) == ["node-1"], within_s=60, what="closed connections")
        assert first.client_kill_filter(_id=str(ids[1])) == 0


def publish_in_every_way(publisher: redis.Redis, channel: str) -> int:
    """Publish ascending numbers, with each way directly after each other way. Return how many."""
    numbers = itertools.count()
    name = publisher.script_load(PUBLISH)

    def mixed(*, transaction: bool) -> None:
        commands = publisher.pipeline(transaction=transaction).publish(channel, next(numbers))
        commands.eval(PUBLISH, 0, channel, next(numbers)).publish(channel, next(numbers)).execute()

    ways = [
        lambda: publisher.publish(channel, next(numbers)),
        lambda: publisher.eval(PUBLISH, 0, channel, next(numbers)),
        lambda: publisher.evalsha(name, 0, channel, next(numbers)),
        lambda: publisher.pipeline().set(channel, 1).publish(channel, next(numbers)).execute(),
        lambda: publisher.pipeline().eval(PUBLISH, 0, channel, next(numbers)).execute(),
        lambda: mixed(transaction=True),
        lambda: mixed(transaction=False),
    ]
    for first, second in itertools.product(ways, repeat=2):
        first()
        second()
    return next(numbers)


def test_the_messages_of_a_connection_keep_their_order(cluster: Cluster) -> None:
    with ExitStack() as stack:
        subscribers = [stack.enter_context(subscribed(client(node), "order")) for node in cluster]
        for node in cluster.leader(), cluster.followers()[0]:
            count = publish_in_every_way(stack.enter_context(client(node)), "order")
            assert [take(each, count) for each in subscribers] == [list(range(count))] * 3


@pytest.mark.long
def test_the_order_holds_with_authentication(secure: Cluster) -> None:
    first, second = secure.followers()
    with ExitStack() as stack:
        subscribers = [stack.enter_context(subscribed(redis_client(node, "c"), "c/order")) for node in secure]
        publisher = stack.enter_context(redis_client(first, "c"))
        count = publish_in_every_way(publisher, "c/order")
        assert [take(each, count) for each in subscribers] == [list(range(count))] * 3
        with paused(second):
            publisher.publish("c/order", 0)
            publisher.eval(PUBLISH, 0, "c/order", 1)
            publisher.publish("c/order", 2)
        assert [take(each, 3) for each in subscribers] == [[0, 1, 2]] * 3


def test_users_see_and_kill_only_their_own_on_other_nodes(secure: Cluster) -> None:
    here, there = secure.followers()
    with ExitStack() as stack:
        for name in "ab":
            stack.enter_context(subscribed(redis_client(there, name), f"{name}/news"))
            stack.enter_context(subscribed(redis_client(there, name), f"{name}/*", kind="psubscribe"))
        a, b = (stack.enter_context(redis_client(here, name)) for name in "ab")
        assert a.pubsub_channels() == [b"a/news"]
        assert a.pubsub_numsub("a/news", "b/news") == [(b"a/news", 1), (b"b/news", 0)]
        assert a.pubsub_numpat() == 1
        assert [each["user"] for each in a.client_list()] == ["a"] * 3
        assert a.client_kill_filter(user="b") == 0
        assert a.client_kill_filter(_type="pubsub") == 2
        assert [each["user"] for each in b.client_list()] == ["b"] * 3
        change(secure, set="role", name="a", read=["a/*"], write=[], rights=["members"])
        assert a.client_kill_filter(user="b") == 3


@pytest.mark.long
def test_a_paused_node_is_skipped_and_then_catches_up(cluster: Cluster) -> None:
    leader, (follower, slow) = cluster.leader(), cluster.followers()
    with ExitStack() as stack:
        left_out = stack.enter_context(subscribed(client(slow, "slow"), "pause"))
        observer = stack.enter_context(client(follower, "observer"))
        with paused(slow):
            for _ in range(3):
                stack.enter_context(subscribed(client(leader), "pause"))
            eventually(lambda: observer.publish("pause", 0) == 3, within_s=60, what="the paused node to be skipped")
            assert [numsub(follower, "pause"), names(observer)] == [3, ["observer"]]
            assert observer.eval("return 1", 0) == 1
        wait_until_closed(left_out)
        left_out.close()        # redis-py has subscribed again
        stack.enter_context(subscribed(client(slow), "pause"))
        eventually(lambda: numsub(slow, "pause") == 4, within_s=60, what="the new subscriber to count")
        eventually(lambda: observer.publish("pause", 0) == 4, within_s=60, what="the resumed node to count")


@pytest.mark.long
def test_a_restarted_node_loses_its_subscribers_and_counts_the_others(cluster: Cluster) -> None:
    leader, (follower, victim) = cluster.leader(), cluster.followers()
    many = [f"many:{number}" for number in range(3000)]
    with subscribed(client(follower), "restart", *many), subscribed(client(victim, "victim"), "restart"):
        assert ask(leader, "PUBLISH", "restart", 0) == 2
        victim.kill()
        with client(leader) as observer:
            assert [numsub(leader, "restart"), observer.publish("restart", 0), names(observer)] == [1, 1, []]
        victim.start()
        cluster.leader()
        eventually(lambda: ask(victim, "PUBLISH", many[-1], 0) == 1, within_s=60, what="the counts")
        with client(victim) as observer:
            assert len(observer.pubsub_channels("many:*")) == len(many)
        assert [numsub(node, "restart") for node in cluster] == [1] * 3


def test_every_node_delivers_committed_messages_once_and_in_order(cluster: Cluster) -> None:
    with ExitStack() as stack:
        news = [stack.enter_context(subscribed(client(node), "a/news")) for node in cluster]
        events = [stack.enter_context(subscribed(client(node), "__keyspace@0__:a/count")) for node in cluster]
        for number, node in enumerate([*cluster, *cluster]):
            with client(node) as publisher:
                with pytest.raises(redis.ResponseError, match="value too large"):
                    publisher.eval(WRITE_AND_PUBLISH + " redis.call('setrange', 'large', 500000000, 'x')", 0, "aborted")
                publisher.eval(WRITE_AND_PUBLISH, 0, number)
        with client(cluster.leader()) as publisher:
            publisher.eval(WRITE_AND_PUBLISH + " redis.call('del', 'a/count')", 0, "last")
        assert [messages(each, 7) for each in news] == [[b"0", b"1", b"2", b"3", b"4", b"5", b"last"]] * 3
        assert [messages(each, 8) for each in events] == [[b"incrby"] * 7 + [b"del"]] * 3


def test_internal_channels_are_not_reachable(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    with client(leader) as publisher, client(follower) as other, subscribed(client(follower), "a/news") as subscriber:
        source = "return 36"
        with pytest.raises(redis.ResponseError, match="reserved"):
            publisher.publish("\0scripts", source)
        publisher.eval("redis.call('publish', ARGV[2], ARGV[3]) " + WRITE_AND_PUBLISH, 0, "done", "\0scripts", source)
        assert messages(subscriber, 1) == [b"done"]
        assert other.script_exists(hashlib.sha1(source.encode()).hexdigest()) == [False]


@pytest.mark.long
def test_a_restarted_node_does_not_deliver_old_messages(cluster: Cluster) -> None:
    leader, (follower, other) = cluster.leader(), cluster.followers()
    follower.kill()
    with client(leader) as publisher:
        publisher.eval(WRITE_AND_PUBLISH, 0, "old")
    with ExitStack() as stack:
        with paused(leader, other):     # so that the node catches up only after the subscription
            follower.start()
            eventually(follower.listens, within_s=60, what="the restart")
            early = stack.enter_context(subscribed(client(follower), "a/news"))
        assert wait_until_closed(early) == [], "the node cannot tell whether it has withheld a new message"
        subscriber = stack.enter_context(subscribed(client(follower), "a/news"))

        def publish() -> Any:
            with client(cluster.leader()) as publisher:
                publisher.eval(WRITE_AND_PUBLISH, 0, "new")
            return subscriber.get_message(timeout=1)

        assert eventually(publish, within_s=60, what="a message")["data"] == b"new"


def test_a_loaded_script_runs_immediately_also_after_a_flush(secure: Cluster) -> None:
    """With authentication, clients' messages wait for a read round, which EVALSHA would overtake."""
    with redis_client(secure.followers()[0]) as connection:
        script = connection.register_script("return 7")
        for _ in range(100):
            assert script() == 7
            connection.script_flush()
