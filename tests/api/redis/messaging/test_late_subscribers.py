"""A subscriber receives no message from before its subscription, however late its node applies or delivers that."""

import re
import socket
from collections.abc import Iterator
from contextlib import closing

import pytest

from fastkv.chaos.local.polling import PATIENCE_S
from tests.api.redis.served import Served, serving
from tests.framework.cluster import running_cluster

ROUNDS = 20
SCRIPT = "EVAL return(redis.call('{command}','{channel}','{text}')) 0"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory) -> Iterator[tuple[Served, Served]]:
    with (
        running_cluster(tmp_path_factory.mktemp("nodes"), 3, in_process=True) as cluster,
        closing(Served(cluster.leader())) as leader,
        closing(Served(cluster.followers()[0])) as follower,
    ):
        for node in cluster:
            node.until(node.is_ready)
        yield leader, follower


def script(channel: str, text: str, command: str = "publish") -> str:
    return SCRIPT.format(command=command, channel=channel, text=text)


PUBLISHERS = {
    "script": ("SUBSCRIBE", lambda channel, text: [script(channel, text)]),
    "pattern": ("PSUBSCRIBE", lambda channel, text: [script(channel, text)]),
    "shard channel": ("SSUBSCRIBE", lambda channel, text: [script(channel, text, "spublish")]),
    "transaction": ("SUBSCRIBE", lambda channel, text: ["MULTI", "INCR n", f"PUBLISH {channel} {text}", "EXEC"]),
    "transaction with a script": (
        "SUBSCRIBE", lambda channel, text: ["MULTI", "EVAL return(1) 0", f"PUBLISH {channel} {text}", "EXEC"],
    ),
}  # fmt: skip


@pytest.mark.parametrize("kind", PUBLISHERS)
def test_a_subscriber_on_a_follower_gets_only_later_messages(nodes, kind: str) -> None:
    (leader, follower), (subscribe, publish) = nodes, PUBLISHERS[kind]
    publisher = leader.connect()
    for number in range(ROUNDS):
        channel, subscriber = f"{kind.replace(' ', '-')}-{number}", follower.connect("PING")
        publisher.replies(*publish(channel, "before"))
        subscriber.replies(f"{subscribe} {channel}")
        publisher.replies(*publish(channel, "after"))
        assert subscriber.answers(1)[0][-1] == b"after"


def test_an_earlier_subscriber_of_the_channel_gets_both(nodes) -> None:
    leader, follower = nodes
    publisher, earlier = leader.connect(), follower.connect("SUBSCRIBE both")
    for _ in range(ROUNDS):
        with closing(follower.connect("PING")) as later:
            publisher.replies(script("both", "before"))
            later.replies("SUBSCRIBE both")
            publisher.replies(script("both", "after"))
            assert [each[-1] for each in earlier.answers(2) + later.answers(1)] == [b"before", b"after", b"after"]


@pytest.mark.parametrize("on_leader", [False, True])
def test_a_client_need_not_wait_for_the_confirmation(nodes, on_leader: bool) -> None:
    node = nodes[not on_leader]
    publisher = node.connect("PING")
    for number in range(ROUNDS):
        subscriber = node.connect("PING")
        subscriber.send(f"SUBSCRIBE unconfirmed-{on_leader}-{number}")
        publisher.replies(script(f"unconfirmed-{on_leader}-{number}", "after"))
        assert subscriber.answers(2)[1][-1] == b"after"


@pytest.mark.parametrize("earlier", ["none", "in the same read", "unconfirmed"])
def test_a_subscription_precedes_the_next_command_of_another_connection(nodes, monkeypatch, earlier: str) -> None:
    """Celery reads a result after it has sent SUBSCRIBE, and then waits for the message that follows the write."""
    leader, channel = nodes[0], f"result-{earlier.replace(' ', '-')}"
    subscriber, other = leader.connect("SUBSCRIBE previous"), leader.connect("PING")
    counted = leader.node.loop.create_future()
    monkeypatch.setattr(leader.server.clients.counts, "share", lambda: counted)
    commands = ["UNSUBSCRIBE previous"] * (earlier != "none") + [f"SUBSCRIBE {channel}"]
    count = len(commands)
    if earlier == "unconfirmed":
        leader.submit(subscriber, commands.pop(0))
    with leader.node.paused():
        subscriber.send(*commands)
        other.send(f"PUBLISH {channel} done")
    receivers = other.answers(1)
    leader.node.call(lambda: counted.set_result([]))
    assert receivers == [1]
    assert subscriber.answers(count + 1)[-1] == [b"message", channel.encode(), b"done"]


def test_invalid_input_after_a_subscription_gets_one_error(tmp_path) -> None:
    """Without peers, a command can finish while its connection is still dispatching it."""
    with serving(tmp_path) as served, socket.create_connection(("127.0.0.1", served.port), PATIENCE_S) as client:
        client.sendall(b"UNSUBSCRIBE a\r\nPING\r\nSUBSCRIBE a\r\nUNSUBSCRIBE a\r\n*x\r\n")
        with client.makefile("rb") as replies:
            assert re.findall(rb"\w*subscribe|PONG|-ERR", replies.read()) == [
                b"unsubscribe", b"PONG", b"subscribe", b"unsubscribe", b"-ERR",
            ]  # fmt: skip


def test_a_follower_asks_for_the_start_before_a_later_read(nodes, monkeypatch) -> None:
    """Otherwise a script could write after the read, and its message would count as earlier than the subscription."""
    follower = nodes[1]
    subscriber, reader = follower.connect("SUBSCRIBE previous"), follower.connect("PING")
    starts, waiting_reads = follower.server.clients.script_messages.starts, []
    begin, ingress = starts.begin, follower.node.runtime.node.ingress
    monkeypatch.setattr(starts, "begin", lambda: waiting_reads.append(ingress.reads_waiting) or begin())
    with follower.node.paused():
        subscriber.send("SUBSCRIBE result")
        reader.send("GET result")
    assert reader.answers(1) == [None]
    assert subscriber.answers(1)[0][:2] == [b"subscribe", b"result"]
    assert not any(waiting_reads)


def test_a_notification_from_before_is_not_delivered(nodes) -> None:
    leader, follower = nodes
    writer = leader.connect()
    for number in range(ROUNDS):
        subscriber = follower.connect("PING")
        writer.replies(f"SET key-{number} 1")
        subscriber.replies(f"SUBSCRIBE __keyspace@0__:key-{number}")
        writer.replies(f"DEL key-{number}")
        assert subscriber.answers(1)[0][-1] == b"del"


def test_a_held_message_from_before_is_not_delivered(nodes, monkeypatch) -> None:
    leader, follower = nodes
    held, rounds = follower.node.runtime.service.held_messages, []
    with monkeypatch.context() as patch:
        patch.setattr(held, "_checks_permissions", lambda: True)
        patch.setattr(held, "_confirm", rounds.append)
        publisher = leader.connect("PUBLISH held before")
        follower.node.until(lambda: rounds)
        subscriber = follower.connect("SUBSCRIBE held")
    follower.node.call(lambda: held._confirm(rounds[0]))
    publisher.replies("PUBLISH held after")
    assert subscriber.answers(1)[0][-1] == b"after"


def test_a_subscription_is_forgotten_as_new_once_its_node_has_caught_up(nodes) -> None:
    _, follower = nodes
    follower.connect("SUBSCRIBE a b", "PSUBSCRIBE c*", "UNSUBSCRIBE a")
    follower.node.until(lambda: not follower.server.clients.channels._starts)
