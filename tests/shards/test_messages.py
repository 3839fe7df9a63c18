"""On the ordinary port, pub/sub counts the subscribers of all shards, and shard channels have no slot."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event

import pytest
import redis

from tests.framework.clients import messages, redis_client, subscribed
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.shards.deployment import HIGH, LOW, MIDDLE, cluster_port_client

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize("protocol", [2, 3])
def test_publish_and_pubsub_count_all_shards(shards, protocol):
    a, (b,), (c,) = shards.clusters
    with ExitStack() as stack:
        enter, news = stack.enter_context, f"news{protocol}"
        subscribers = [enter(subscribed(redis_client(node), news)) for node in (*a, c)]
        subscribers += [enter(subscribed(redis_client(node), f"{news}*", kind="psubscribe")) for node in (b, c)]
        enter(subscribed(cluster_port_client(c), f"{news}:local"))
        client = enter(redis_client(b, protocol=protocol))
        assert client.publish(news, "alone") == 6
        with client.pipeline() as transaction:
            transaction.set(HIGH, "forwarded").publish(news, "in a transaction").pubsub_numsub(news)
            assert transaction.execute() == [True, 6, [(news.encode(), 4)]]
        with client.pipeline(transaction=False) as pipeline:
            for channel in news, news, f"{news}:local", "unheard", news:
                pipeline.publish(channel, "pipelined")
            assert pipeline.execute() == [6, 6, 3, 0, 6]
        for subscriber in subscribers:
            assert messages(subscriber, 3) == [b"alone", b"in a transaction", b"pipelined"]
        assert sorted(client.pubsub_channels(f"{news}*")) == [news.encode(), f"{news}:local".encode()]
        assert client.pubsub_numsub(news, "unheard") == [(news.encode(), 4), (b"unheard", 0)]
        eventually(lambda: client.pubsub_numpat() == 1)
        assert enter(cluster_port_client(b)).publish(news, "one shard") == 1


def test_a_count_is_not_reused_for_a_later_publish(shards):
    _, (b,), (c,) = shards.clusters
    with redis_client(b) as client:
        with client.pipeline(transaction=False) as pipeline:
            assert pipeline.publish("late", "1").publish("late", "2").echo("x" * 100).execute()[:2] == [0, 0]
        with subscribed(redis_client(c), "late"):
            assert client.publish("late", "3") == 1


def test_a_user_sees_only_its_channels(shards):
    _, (b,), (c,) = shards.clusters
    add_user(shards.nodes, "open", read=[{"channels": "open:*"}], write=[{"channels": "open:*"}])
    with subscribed(redis_client(c), "open:1", "closed:1"), redis_client(b, "open") as client:
        assert client.pubsub_channels() == [b"open:1"]
        assert client.pubsub_numsub("open:1", "closed:1") == [(b"open:1", 1), (b"closed:1", 0)]
        assert client.publish("open:1", "text") == 1
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.publish("closed:1", "text")


def test_a_transaction_with_publish_does_nothing_while_a_shard_is_down(deployment):
    (a,), (b,) = deployment.start(a=1, b=1)
    with subscribed(redis_client(a), "news") as subscriber, redis_client(a) as client:
        b.kill()
        with pytest.raises(redis.ResponseError, match=r"NOTDONE .*shard b"), client.pipeline() as transaction:
            transaction.set(LOW, "v").publish("news", "refused").execute()
        assert client.get(LOW) is None
        with cluster_port_client(a) as own:
            assert own.publish("news", "sent") == 1
        assert messages(subscriber, 1) == [b"sent"]


def test_shard_channels_join_the_clients_of_both_ports(deployment):
    a, (b,) = deployment.start(a=3, b=1)
    enter = deployment.enter_context
    on_owner, anywhere = enter(cluster_port_client(b)), enter(redis_client(a.leader()))
    subscribers = [enter(subscribed(cluster_port_client(b), HIGH, kind="ssubscribe"))]
    subscribers.append(enter(subscribed(redis_client(a.followers()[0]), HIGH, LOW, kind="ssubscribe")))
    assert on_owner.spublish(HIGH, "cluster port") == 1
    assert [messages(each, 1) for each in subscribers] == [[b"cluster port"]] * 2
    on_owner.eval("return redis.call('SPUBLISH', KEYS[1], 'script')", 1, HIGH)
    assert [messages(each, 1) for each in subscribers] == [[b"script"]] * 2
    assert anywhere.spublish(HIGH, "ordinary port") == 2
    assert [messages(each, 1) for each in subscribers] == [[b"ordinary port"]] * 2
    assert anywhere.publish(HIGH, "another kind of channel") == 0
    assert anywhere.pubsub_shardnumsub(HIGH, LOW) == [(HIGH.encode(), 2), (LOW.encode(), 1)]
    with redis_client(b) as client:
        assert set(client.pubsub_shardchannels()) == {HIGH.encode(), LOW.encode()}


def test_the_messages_of_cluster_clients_stay_on_their_shard(deployment):
    (a,), (b,) = deployment.start(a=1, b=1)
    b.kill()
    eventually(lambda: a.metric("shards_unreachable"))
    with cluster_port_client(a) as client:
        assert client.spublish(LOW, "not relayed") == client.publish(LOW, "relayed") == 0
    assert a.metric("shard_messages_lost_total") == 1


def test_a_subscriber_of_a_shard_channel_misses_nothing_in_a_split(deployment):
    a, (b,) = deployment.start(a=1, b=1)
    counts, stopped = [], Event()

    def publish():
        while not stopped.wait(0.01):
            counts.append(client.spublish(MIDDLE, len(counts)))

    subscriber = deployment.enter_context(subscribed(redis_client(*a), MIDDLE, kind="ssubscribe"))
    with redis_client(b) as client, ThreadPoolExecutor(1) as pool:
        publishing = pool.submit(publish)
        try:
            (new,) = deployment.split(a, deployment.add("d"))
        finally:
            stopped.set()
        publishing.result()
    assert set(counts) == {1}
    assert messages(subscriber, len(counts)) == [b"%d" % number for number in range(len(counts))]
    with cluster_port_client(new) as client:
        client.spublish(MIDDLE, "from the new shard")
    assert messages(subscriber, 1) == [b"from the new shard"]
