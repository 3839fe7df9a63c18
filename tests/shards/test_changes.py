"""Keyspace notifications and client-side caching on the ordinary port cover the keys of all shards."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import count

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.wire.shards import Ask
from tests.api.redis.client import OK, Client
from tests.fixtures import checkouts
from tests.framework.clients import ADMIN, Login, raw_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.shards.deployment import HIGH, LOW, MIDDLE, cluster_port

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("changes")]

TAGS = LOW, MIDDLE, HIGH
EVERYTHING = "PSUBSCRIBE __keyspace@*"
SILENT_FLUSH = "MULTI", "FLUSHALL", "EXEC"
"""It has no notifications."""


@pytest.fixture
def connect():
    """Return a function that opens a RESP3 connection, and executes commands on it."""

    def connect(node, *commands, port=0, user=ADMIN):
        client = stack.enter_context(closing(Client(port or node.raft_port, node.tls)))
        client("HELLO", 3, *(("AUTH", user.name, user.password) if node.tls else ()))
        for command in commands:
            assert not isinstance(reply := client(command), Exception), reply
        return client

    with ExitStack() as stack:
        yield connect


def notifications(client, number):
    """Return the next messages, each as its channel and its text."""
    return [b" ".join(message[-2:]).decode() for message in client.answers(number)]


def invalidations(client, until):
    """Return the invalidated keys up to the first that is `until`. None stands for the whole cache."""
    keys = []
    while until not in keys:
        kind, names = client.answer()
        assert kind == b"invalidate"
        keys += [name.decode() for name in names] if names else [None]
    return keys


def add_reader(shards, name, prefix):
    shards.run("role", "set", name, "--read", f"{prefix}*")
    add_user(shards.clusters[0], name, name, password=ADMIN.password)
    return Login(name, ADMIN.password)


def test_a_subscription_covers_all_shards_databases_and_apis(shards, connect):
    node, (other,) = shards.clusters[0].followers()[0], shards.clusters[2]
    everything, deletions = connect(node, EVERYTHING), connect(node, "SUBSCRIBE __keyevent@0__:del")
    one_key = connect(node, f"SUBSCRIBE __keyspace@3__:{HIGH}")
    with shards.redis() as client, shards.client() as kv:
        for tag in TAGS:
            client.rpush(tag, "job")
            client.lpop(tag)
            kv.put(tag, "by the binary protocol")
            client.pexpire(tag, 1)
            events = "rpush", "lpop", "del", "set", "expire", "expired"
            assert notifications(everything, 6) == [f"__keyspace@0__:{tag} {event}" for event in events]
            assert notifications(deletions, 1) == [f"__keyevent@0__:del {tag}"]
    connect(other, "SELECT 3", f"SET {HIGH}other 1", f"SET {HIGH} 1", f"DEL {HIGH} {HIGH}other")
    assert notifications(one_key, 2) == [f"__keyspace@3__:{HIGH} set", f"__keyspace@3__:{HIGH} del"]


def test_a_subscription_gets_no_earlier_change(shards, connect):
    node, (other,) = shards.clusters[0].leader(), shards.clusters[2]
    first, writer = connect(node, EVERYTHING), connect(other, port=cluster_port(other))
    for number in range(30):
        late = connect(node)
        writer("MSET", *(word for key in range(300) for word in (f"{HIGH}{key}", "before")))
        late(EVERYTHING)
        writer.replies(*SILENT_FLUSH, f"SET {HIGH}after{number} 1")
        assert notifications(late, 1) == [f"__keyspace@0__:{HIGH}after{number} set"]
        assert notifications(first, 301)[-1] == f"__keyspace@0__:{HIGH}after{number} set"
        late.close()


def test_the_cluster_port_covers_one_shard(shards, connect):
    node = shards.clusters[0].leader()
    whole, one = (connect(node, EVERYTHING, port=port) for port in (0, cluster_port(node)))
    whole_cache, one_cache = (connect(node, "CLIENT TRACKING ON BCAST", port=port) for port in (0, cluster_port(node)))
    with shards.redis() as client:
        client.set(HIGH, 1)
        assert notifications(whole, 1) == [f"__keyspace@0__:{HIGH} set"]
        invalidations(whole_cache, HIGH)
        client.set(LOW, 1)
    assert notifications(one, 1) == [f"__keyspace@0__:{LOW} set"]
    assert invalidations(one_cache, LOW) == [LOW]


def test_permissions_apply_to_the_keys_of_other_shards(shards, connect):
    node, reader = shards.clusters[0].leader(), add_reader(shards, "reader", f"{HIGH}open")
    assert connect(node, user=reader).replies(EVERYTHING) == ["NOPERM"]
    subscriber = connect(node, f"PSUBSCRIBE __keyspace@0__:{HIGH}open*", user=reader)
    cache = connect(node, "CLIENT TRACKING ON BCAST", user=reader)
    with shards.redis() as client:
        client.mset({f"{HIGH}secret": 1, f"{HIGH}open": 1})
    assert notifications(subscriber, 1) == [f"__keyspace@0__:{HIGH}open set"]
    assert f"{HIGH}secret" not in invalidations(cache, f"{HIGH}open")

    with closing(raw_client(node, reader)) as raw:
        assert raw.ask(Opcode.SHARD, bytes([Ask.CHANGES])).code == Status.PERMISSION_DENIED
    with closing(raw_client(node)) as raw:
        assert raw.ask(Opcode.SHARD, bytes([Ask.CHANGES, 1])).code == Status.INVALID_REQUEST
    shards.run("role", "set", "reader", "--read", "other*")
    assert subscriber.ended()


def test_broadcast_tracking_covers_changes_that_have_no_notification(shards, connect):
    node, (other,) = shards.clusters[0].followers()[0], shards.clusters[2]
    cache, writer = connect(node, f"CLIENT TRACKING ON BCAST PREFIX {HIGH}in"), connect(other, port=cluster_port(other))
    for commands in (
        [f"SET {HIGH}out 1", f"SET {HIGH}in 1"],
        SILENT_FLUSH,
        [f"SET {HIGH}in 1"],
        ["FLUSHALL"],
        [f"SET {HIGH}in 1 PX 500"],
        [],     # it expires
    ):
        writer.replies(*commands)
        assert f"{HIGH}out" not in invalidations(cache, f"{HIGH}in")


def named_invalidations(client, writer):
    """Return the keys of all invalidations so far. The client must track `{a}end`."""
    writer(f"INCR {HIGH}end")
    return set(invalidations(client, f"{HIGH}end")) - {None, f"{HIGH}end"}


@pytest.mark.parametrize(
    ("options", "reads", "expected"),
    [
        ("", ["GET {a}a", "MGET {a}b {b}x {c}x"], "ab"),
        ("", ["MULTI", "PTTL {a}a", "HGETALL {a}c", "EXEC", "EVAL_RO return 1 {a}b", "INCR {a}d"], "abc"),
        ("", ["SELECT 2", "GET {a}a", "SELECT 0"], "a"),
        ("OPTIN", ["GET {a}a", "CLIENT CACHING YES", "GET {a}b", "GET {a}c", "CLIENT CACHING YES"], "b"),
        ("OPTOUT", ["GET {a}a", "CLIENT CACHING NO", "GET {a}b", "GET {a}c"], "ac"),
        ("NOLOOP", ["GET {a}a"], "a"),
    ],
)
def test_the_mode_selects_the_forwarded_reads(shards, connect, options, reads, expected):
    node, (other,) = shards.clusters[0].followers()[0], shards.clusters[2]
    cache, writer = connect(node, f"CLIENT TRACKING ON {options}", *reads, f"GET {HIGH}end"), connect(other)
    writer("MSET {a}a 1 {a}b 1 {a}c 1 {a}d 1")
    assert named_invalidations(cache, writer) == {HIGH + name for name in expected}


def test_the_invalidation_for_a_forwarded_write_comes_with_its_reply(shards, connect):
    node = shards.clusters[0].leader()
    cache = connect(node, "CLIENT TRACKING ON", f"GET {HIGH}")
    assert cache(f"SET {HIGH} 1") == OK
    assert cache("PING") == [b"invalidate", [HIGH.encode()]]


def test_a_redirected_cache_learns_of_another_shard(shards, connect):
    node, (other,) = shards.clusters[0].leader(), shards.clusters[2]
    receiver = connect(node)
    connect(node, f"CLIENT TRACKING ON REDIRECT {receiver('CLIENT ID')}", f"GET {HIGH}")
    connect(other, f"SET {HIGH} 1")
    assert invalidations(receiver, HIGH)[-1] == HIGH


def test_a_shard_is_followed_only_while_a_client_needs_it(shards, connect):
    node, (other,) = shards.clusters[0].leader(), shards.clusters[2]
    eventually(lambda: other.metric("watchers") == 0)
    clients = [connect(node, command) for command in (EVERYTHING, "CLIENT TRACKING ON") * 3]
    eventually(lambda: other.metric("watchers") == 1)
    for client in clients:
        client.close()
    eventually(lambda: not any(other.metric("watchers") for _ in range(20)))      # a stream has none between requests


@contextmanager
def counting(deployment, tags):
    """Write numbered keys with each tag in the background. Yield how many there are, and a function that waits."""
    written, is_done = dict.fromkeys(tags, 0), threading.Event()

    def write(tag):
        with deployment.client() as kv:
            for number in count():
                if is_done.is_set():
                    return
                kv.put(f"{tag}{number}", "")
                written[tag] += 1
                is_done.wait(0.002)

    def wait_for_more():
        targets = {tag: number + 50 for tag, number in written.items()}
        eventually(lambda: all(written[tag] >= targets[tag] for tag in tags))

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, tag) for tag in tags]
        try:
            wait_for_more()
            yield written, wait_for_more
            wait_for_more()
        finally:
            is_done.set()
            for writer in writers:
                writer.result()


def assert_each_once_and_in_order(subscriber, written):
    received = notifications(subscriber, sum(written.values()))
    for tag, number in written.items():
        assert [each for each in received if tag in each] == [f"__keyspace@0__:{tag}{n} set" for n in range(number)]
    assert subscriber.messages() == []


@pytest.mark.long
def test_killed_nodes_of_another_shard_are_a_pause(deployment, connect):
    (node,), other = deployment.start(a=1, b=3)
    subscriber, cache = connect(node, EVERYTHING), connect(node, "CLIENT TRACKING ON BCAST")
    reader = connect(node, "CLIENT TRACKING ON", f"GET {HIGH}100")
    with counting(deployment, [HIGH]) as (written, wait_for_more):
        for victim in other:        # so each is killed as the leader, and the stream's node is among them
            other.transfer_leadership(victim)
            victim.kill()
            wait_for_more()
            victim.start()
            other.wait_until_ready()
    assert_each_once_and_in_order(subscriber, written)
    keys = [f"{HIGH}{number}" for number in range(written[HIGH])]
    assert set(invalidations(cache, keys[-1])) >= set(keys)
    assert set(invalidations(reader, f"{HIGH}100")) <= {None, f"{HIGH}100"}


@pytest.mark.long
def test_splits_are_a_pause(deployment, connect):
    """The first subscriber is older than the shards. Its shard splits, and then the one that was split off.

    The slots of the tags are 3300, 11298 and 16287, so they end on different shards.
    """
    source = deployment.add("a", 3)
    source.start()
    early = connect(source.followers()[0], EVERYTHING)
    deployment.run("shard", "init", source.endpoints)
    with counting(deployment, [LOW, "{d}", "{x}"]) as (written, wait_for_more):
        second = deployment.split(source, deployment.add("b"))
        deployment.wait_until_serving(source, second)
        cache = connect(source.leader(), "CLIENT TRACKING ON BCAST PREFIX {x}")
        wait_for_more()
        third = deployment.split(second, deployment.add("c"))
        deployment.wait_until_serving(source, second, third)
    assert_each_once_and_in_order(early, written)
    with deployment.client() as kv:
        kv.put("{x}last", "")
    numbers = [int(key[3:]) for key in invalidations(cache, "{x}last")[:-1] if key]
    assert numbers == list(range(numbers[0], written["{x}"]))       # and none for the sweep


@pytest.mark.long
def test_a_shard_that_is_down_ends_subscriptions_and_empties_caches(deployment, connect):
    (node,), other = deployment.start(a=1, b=1)
    subscriber, cache = connect(node, EVERYTHING), connect(node, "CLIENT TRACKING ON BCAST")
    local = connect(node, EVERYTHING, port=cluster_port(node))
    other.close()
    assert invalidations(cache, None) == [None]
    assert subscriber.ended()
    assert "changes of shard b are missing" in node.log_text()
    refused = connect(node)
    assert str(refused(EVERYTHING)).startswith("LOADING cannot subscribe: shard b is unavailable: ")
    assert refused("CLIENT TRACKING ON") == OK
    connect(node, f"SET {LOW} 1")
    assert notifications(local, 1) == [f"__keyspace@0__:{LOW} set"]

    other.start()
    again = connect(node, EVERYTHING)
    connect(*other, f"SET {HIGH} 1")
    assert notifications(again, 1) == [f"__keyspace@0__:{HIGH} set"]
    invalidations(cache, HIGH)


@pytest.mark.long
def test_a_history_that_lacks_changes_is_a_gap(deployment, connect):
    first, second = deployment.add("a"), deployment.add("b", history={"bytes": 1 << 20})
    node, other = first.start(), second.start()
    deployment.run("shard", "init", first.endpoints, second.endpoints)
    deployment.wait_until_serving(first, second)
    subscriber, writer = connect(node, f"SUBSCRIBE __keyspace@0__:{HIGH}quiet"), connect(other)
    cache = connect(node, f"CLIENT TRACKING ON BCAST PREFIX {HIGH}quiet")
    with node.paused():
        for _ in range(200):
            writer("SET", HIGH, bytes(100_000))
    assert subscriber.ended()
    assert invalidations(cache, None) == [None]


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_a_shard_of_the_previous_release_is_named_until_its_nodes_are_upgraded(deployment, connect):
    previous, first, second = checkouts.build(checkouts.PREVIOUS), deployment.add("a"), deployment.add("b")
    (node,), (old,) = first, second
    for each in node, old:
        checkouts.start(each, previous)
    for cluster in first, second:
        cluster.wait_until_ready()
    checkouts.run_python(previous, "-m", "fastkv", "shard", "init", first.endpoints, second.endpoints)

    def upgrade(cluster):
        assert cluster.leader().stop() == 0
        cluster.start(environment={"KV_PROTOCOL_VERSION": "11"})

    upgrade(first)
    refusal = str(connect(node)(EVERYTHING))
    assert refusal.startswith("ERR cannot subscribe: shard b is unavailable: its node runs release 0.6")
    upgrade(second)
    subscriber = connect(node, EVERYTHING)
    connect(old, f"SET {HIGH} 1")
    assert notifications(subscriber, 1) == [f"__keyspace@0__:{HIGH} set"]
    assert [each.status()["protocol_version"] for each in (node, old)] == [11, 11]
