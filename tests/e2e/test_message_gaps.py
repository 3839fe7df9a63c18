"""A node closes its subscribers' connections if, and only if, they have missed a message or were not counted."""

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.framework.clients import TIMEOUT_S, messages, redis_client, subscribed, wait_for_port, wait_until_closed
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.framework.security import running_secure_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PATIENT = {"raft": {"election_timeout_ms": 10_000}}
"""A node that has no leader for three election timeouts closes its connections anyway."""
PAUSE_S = 4


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster"), proxied=True, settings=PATIENT) as started:
        yield started


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as made:
        yield made


def ask(node: Node, *command: object) -> Any:
    with redis_client(node) as client:
        return client.execute_command(*command)


def listen(stack: ExitStack, node: Node, name: str, kind: str = "subscribe") -> Any:
    return stack.enter_context(subscribed(redis_client(node), name, kind=kind))


def links_up(node: Node, peer: Node) -> int:
    return node.log_text().count(f"link to {peer.node_id} up")


def break_link(cluster: Cluster, one: Node, other: Node) -> None:
    """Close the connections that `lose_in_flight` has affected, and wait for new ones."""
    before = links_up(one, other), links_up(other, one)
    cluster.network.break_lossy()
    eventually(lambda: links_up(one, other) > before[0] and links_up(other, one) > before[1], what="new links")


def test_portalocker_learns_that_a_paused_node_has_lost_its_lock(cluster: Cluster) -> None:
    portalocker = pytest.importorskip("portalocker")
    paused, other = cluster.followers()
    lost = threading.Event()
    with redis_client(paused, decode_responses=True) as here, redis_client(other, decode_responses=True) as there:
        first = portalocker.RedisLock("lock", here, on_lost=lambda lock: lost.set(), interrupt_on_lost=False)
        second = portalocker.RedisLock("lock", there, timeout=TIMEOUT_S, interrupt_on_lost=False)
        first.acquire()
        with paused.paused():
            resume_at = time.monotonic() + PAUSE_S
            # Until then, SUBSCRIBE waits for longer than portalocker does.
            eventually(lambda: there.publish("lock", "") == 0, what="the paused node to be skipped")
            second.acquire()
            time.sleep(max(0, resume_at - time.monotonic()))
        assert lost.wait(TIMEOUT_S)
        assert not second.lost
        second.release()
        first.release()


@pytest.mark.sample
def test_a_broken_link_disconnects_subscribers_only_if_it_loses_a_message(cluster: Cluster, stack: ExitStack) -> None:
    sender, receiver = cluster.followers()
    channel = listen(stack, receiver, "news")
    pattern = listen(stack, receiver, "n*", "psubscribe")
    shard = listen(stack, receiver, "news", "ssubscribe")
    keyspace = listen(stack, receiver, "__keyspace@0__:k")
    invalidations = listen(stack, receiver, "__redis__:invalidate")
    elsewhere = listen(stack, cluster.leader(), "news")

    ask(sender, "PUBLISH", "news", "1")
    assert messages(channel, 1) == [b"1"]
    cluster.network.lose_in_flight(sender, receiver)
    ask(sender, "SCRIPT", "LOAD", "return 'no client subscribes to this'")
    break_link(cluster, sender, receiver)
    ask(sender, "PUBLISH", "news", "2")
    assert messages(channel, 1) == [b"2"]

    cluster.network.lose_in_flight(sender, receiver)
    ask(sender, "SPUBLISH", "news", "lost")
    break_link(cluster, sender, receiver)
    ask(sender, "PUBLISH", "news", "3")
    assert [wait_until_closed(each) for each in (channel, shard)] == [[], []]
    assert b"3" not in wait_until_closed(pattern)
    assert messages(elsewhere, 3) == [b"1", b"2", b"3"]
    ask(sender, "SET", "k", "v")
    assert messages(keyspace, 1) == [b"set"]
    invalidations.ping("open")
    assert messages(invalidations, 1) == [b"open"]


def test_a_pause_and_a_new_leader_disconnect_nobody_if_no_message_is_lost(cluster: Cluster, stack: ExitStack) -> None:
    leader, (slow, successor) = cluster.leader(), cluster.followers()
    subscribers = [listen(stack, node, "calm") for node in (slow, successor)]
    with slow.paused():
        ask(leader, "PUBLISH", "calm", "during")
        eventually(lambda: ask(leader, "PUBLISH", "calm", "late") == 1, what="the paused node to be skipped")
    cluster.transfer_leadership(successor)
    leader.kill()
    ask(successor, "PUBLISH", "calm", "without")
    assert ask(successor, "PUBSUB", "NUMSUB", "calm") == [b"calm", 2]
    leader.start()
    cluster.wait_until_ready()
    subscribers.append(listen(stack, leader, "calm"))
    for node in cluster:
        ask(node, "PUBLISH", "calm", "end")
    for subscriber in subscribers:
        ends = 0
        while ends < 3:
            ends += messages(subscriber, 1) == [b"end"]


def test_a_node_that_has_just_started_leaves_nobody_out(cluster: Cluster, stack: ExitStack) -> None:
    restarted, other = cluster.followers()
    subscriber = listen(stack, other, "start")
    restarted.stop()
    restarted.start()
    wait_for_port(restarted.raft_port)
    ask(restarted, "PUBLISH", "start", "first")
    assert ask(restarted, "PUBSUB", "NUMSUB", "start") == [b"start", 1]
    ask(restarted, "PUBLISH", "start", "second")
    assert messages(subscriber, 2) == [b"first", b"second"]
    cluster.wait_until_ready()


def test_a_node_that_does_not_know_the_cluster_s_version_yet_passes_messages_on(tmp_path: Path) -> None:
    """Without the node that bootstraps the cluster, the others stay in the state that a restart passes through."""
    cluster = Cluster(tmp_path, settings=PATIENT)
    _, sender, receiver = cluster
    with ExitStack() as stack:
        for node in (sender, receiver):
            node.start()
            stack.callback(node.kill)
            wait_for_port(node.raft_port)
        eventually(lambda: links_up(sender, receiver) and links_up(receiver, sender), what="the links")
        subscriber = listen(stack, receiver, "early")
        ask(sender, "PUBLISH", "early", "first")
        assert messages(subscriber, 1) == [b"first"]


def test_a_third_node_passes_the_news_on_while_a_link_is_cut(cluster: Cluster, stack: ExitStack) -> None:
    sender, receiver = cluster.followers()
    subscriber = listen(stack, receiver, "cut")
    with cluster.network.cut_off(sender, [receiver]):
        eventually(lambda: ask(sender, "PUBSUB", "NUMSUB", "cut") == [b"cut", 0], what="the node to be left out")
        assert wait_until_closed(subscriber) == []


def test_a_congested_link_disconnects_subscribers_before_any_later_message(cluster: Cluster, stack: ExitStack) -> None:
    sender, receiver = cluster.followers()
    subscriber = listen(stack, receiver, "flood")
    with redis_client(sender) as publisher:
        with receiver.paused():
            number = 0
            while "dropping pub/sub messages" not in sender.log_text() and number < 1000:
                publisher.publish("flood", b"%04d" % number + bytes(500_000))
                number += 1
        publisher.publish("flood", b"%04d" % number)
    numbers = [int(each[:4]) for each in wait_until_closed(subscriber)]
    assert numbers == list(range(len(numbers)))


def test_a_node_that_cannot_hold_more_messages_disconnects_its_subscribers(tmp_path: Path, stack: ExitStack) -> None:
    with running_secure_cluster(tmp_path, 1, in_process=True) as cluster:
        (node,) = cluster
        subscriber = listen(stack, node, "held")

        def receive_burst() -> None:
            message = bytes(node.runtime.config.limits.subscriber_bytes // 8)
            for _ in range(17):
                node.runtime.service.receive_published(b"held", message, 0)

        node.call(receive_burst)
        assert wait_until_closed(subscriber) == []


def test_a_snapshot_disconnects_the_subscribers_that_miss_the_messages_of_scripts(
    tmp_path: Path, stack: ExitStack
) -> None:
    settings = {
        "raft": {**PATIENT["raft"], "snapshot_log_bytes": "64KiB"},
        "storage": {"segment_bytes": "1MiB", "checkpoint_wal_bytes": "1MiB", "checkpoint_age_s": 1},
    }
    with running_cluster(tmp_path, proxied=True, settings=settings) as cluster:
        leader, (away, other) = cluster.leader(), cluster.followers()
        client = stack.enter_context(redis_client(leader))
        subscriber = listen(stack, away, "scripts")
        with away.paused():
            for node in (leader, other):
                cluster.network.lose_in_flight(node, away)
            client.eval("redis.call('set', 'k', 1) redis.call('publish', 'scripts', 'lost')", 0)
            index = leader.health()["applied_index"]

            def is_compacted() -> bool:
                client.set("filler", bytes(500_000))
                return leader.request("GET", "/cluster/log?limit=1")[1]["first_index"] > index

            eventually(is_compacted, what="the log to be trimmed")
            cluster.network.break_lossy()
        assert wait_until_closed(subscriber) == []
        assert "a snapshot has skipped" in away.log_text()


def test_subscriptions_beyond_the_counted_ones_make_pubsub_fail(tmp_path: Path, stack: ExitStack) -> None:
    settings = PATIENT | {"limits": {"memory_bytes": 256 << 20}}
    full, other = stack.enter_context(running_cluster(tmp_path, settings=settings)).followers()
    script = "return redis.call('pubsub', 'numsub', 'lock')"
    listen(stack, full, "early")
    names = [f"{number:04}" * 250 for number in range(8000)] + [f"{number:04}" for number in range(20)]
    many = stack.enter_context(subscribed(redis_client(full), *names))
    listen(stack, full, "lock")
    assert ask(other, "PUBSUB", "NUMSUB", "early") == [b"early", 1]
    for command in (("PUBSUB", "NUMSUB", "lock"), ("PUBSUB", "CHANNELS"), ("EVAL_RO", script, 0)):
        with pytest.raises(redis.ResponseError, match=f"cannot count the subscribers of node {full.node_id}"):
            ask(other, *command)

    many.close()

    def is_counted() -> bool:
        try:
            return ask(other, "EVAL_RO", script, 0) == [b"lock", 1]
        except redis.ResponseError:
            return False

    eventually(is_counted, what="the counts to be sent again")
    assert ask(other, "PUBSUB", "NUMSUB", "lock", "none") == [b"lock", 1, b"none", 0]
