"""A subscriber of a shard channel hears of a split only when every node can tell it where the channel is."""

import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.framework.clients import TIMEOUT_S, subscribed
from tests.framework.cluster import eventually
from tests.redis.queues.packages import provide
from tests.shards.deployment import HIGH, LOW, MIDDLE, Deployment, cluster_port, cluster_port_client, release

pytestmark = pytest.mark.e2e

MIDDLE_SLOT = 7365
"""It moves in the first split of the first of two shards."""
SUBSCRIBERS = 20


def owner_of(client, slot):
    """Return the primary's port for a slot, or None."""
    ranges = client.execute_command("CLUSTER", "SLOTS")
    return next((primary[1] for first, last, primary, *_ in ranges if first <= slot <= last), None)


@contextmanager
def publishing(deployment, channel):
    """Publish 0, 1, 2 and so on. Yield the list of the replies."""
    replies, stopped = [], threading.Event()

    def publish():
        while not stopped.wait(0.01):
            replies.append(client.spublish(channel, len(replies)))

    with deployment.redis() as client, ThreadPoolExecutor(1) as pool:
        future = pool.submit(publish)
        try:
            yield replies
        finally:
            stopped.set()
        future.result()


def read_until_unsubscribed(subscriber):
    received = []
    while (message := subscriber.get_message(timeout=TIMEOUT_S))["type"] != "sunsubscribe":
        received.append(int(message["data"]))
    return received


@pytest.fixture(params=[False, pytest.param(True, marks=pytest.mark.long)], ids=["plain", "secure"])
def any_deployment(request, tmp_path):
    with Deployment(tmp_path, secure=request.param) as made:
        yield made


def test_all_nodes_know_the_new_shard_before_a_subscription_ends(any_deployment):
    deployment = any_deployment
    a, b = deployment.start(a=3, b=1)
    standby = deployment.begin(a, deployment.add("d"))
    standby.start()
    enter, ports = deployment.enter_context, [cluster_port(*standby)]
    clients = [enter(cluster_port_client(node)) for node in (*b, *standby, *a)]
    assert all(owner_of(client, MIDDLE_SLOT) for client in clients)
    subscriber = enter(subscribed(cluster_port_client(a.followers()[0]), MIDDLE, kind="ssubscribe"))
    with publishing(deployment, MIDDLE) as replies, ThreadPoolExecutor(1) as pool:
        eventually(lambda: replies)
        split = pool.submit(deployment.finish, standby)
        received = read_until_unsubscribed(subscriber)
        acknowledged = len(replies)
        assert [owner_of(client, MIDDLE_SLOT) for client in clients] == ports * len(clients)
        assert received == list(range(max(acknowledged, len(received))))
        split.result()
        eventually(lambda: len(replies) > acknowledged + 1, what="messages on the new shard")


@pytest.mark.long
@pytest.mark.parametrize("fault", ["killed", "frozen"])
def test_a_subscription_ends_although_a_node_is_down(deployment, fault):
    a, (other,) = deployment.start(a=1, b=1)
    standby = deployment.begin(a, deployment.add("d"))
    standby.start()
    with subscribed(cluster_port_client(*a), MIDDLE, kind="ssubscribe") as subscriber:
        if fault == "killed":
            other.kill()
        else:
            deployment.enter_context(other.paused())
        release(a, standby)
        assert read_until_unsubscribed(subscriber) == []
    with cluster_port_client(*standby) as client:
        assert client.spublish(MIDDLE, "message") == 0


@pytest.mark.long
def test_subscribers_return_to_the_source_of_a_cancelled_split(deployment):
    a, b = deployment.start(a=1, b=1)
    standby = deployment.begin(a, deployment.add("d"))
    standby.password_file.unlink()
    standby.start()
    release(a, standby)
    with subscribed(cluster_port_client(*standby), MIDDLE, kind="ssubscribe") as subscriber:
        deployment.run("shard", "split", "cancel")
        assert read_until_unsubscribed(subscriber) == []
    for (node,) in a, b:
        with cluster_port_client(node) as client:
            eventually(lambda client=client: owner_of(client, MIDDLE_SLOT) == cluster_port(*a))


@pytest.mark.long
@pytest.mark.needs("node")
def test_all_subscribers_of_ioredis_follow_a_split(deployment, tmp_path):
    """There is no TLS, which would slow ioredis until the other shard has polled."""
    a, _ = deployment.start(a=1, b=3)
    standby = deployment.begin(a, deployment.add("d", 3))
    standby.start()
    channels, output = [LOW, MIDDLE, HIGH], tmp_path / "messages"
    program = Path(__file__).with_name("subscribers.cjs")
    command = ["node", program, str(cluster_port(deployment.seed)), str(SUBSCRIBERS), *channels]
    stdout = deployment.enter_context(output.open("w"))
    process = deployment.enter_context(subprocess.Popen(command, env=os.environ | provide("node"), stdout=stdout))
    deployment.callback(process.kill)
    eventually(lambda: "ready" in output.read_text(), what="the subscriptions")

    with publishing(deployment, MIDDLE):
        deployment.finish(standby)
    with deployment.redis() as client:
        for channel in channels:
            eventually(lambda name=channel: client.spublish(name, "probe") == SUBSCRIBERS, every_s=0.2, what=channel)
            client.spublish(channel, "last")
    eventually(lambda: output.read_text().count("last") == SUBSCRIBERS * len(channels), what="the last messages")
    numbered = [line for line in output.read_text().splitlines() if line.split()[-1].isdecimal()]
    assert len(numbered) == len(set(numbered))
