"""Forwarded Redis commands through elections, outages and splits. The client's own node survives, unless stated."""

import socket
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest

from tests.api.redis.client import OK, Client
from tests.framework.clients import PASSWORD, redis_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user, change
from tests.shards.deployment import HIGH, LOW, Deployment, release

pytestmark = pytest.mark.e2e


@pytest.fixture
def deployment(tmp_path):
    """Its elections end well within a command's timeout."""
    with Deployment(tmp_path, settings={"raft": {"election_timeout_ms": 500}}) as made:
        yield made


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda node: stack.enter_context(closing(Client(node.raft_port, node.tls)))


@contextmanager
def counting(connect, node, tags):
    """Keep pipelines of increments and a queue going. Fail on any error, and unless each command is executed once.

    Yield a function that waits for progress.
    """
    stopped, rounds = threading.Event(), {}

    def increment(client, name, depth):
        keys = [f"{tags[at // 3 % len(tags)]}{name}" for at in range(depth)]
        totals = dict.fromkeys(keys, 0)
        while not stopped.is_set():
            expected = [totals.__setitem__(key, totals[key] + 1) or totals[key] for key in keys]
            client.send(*(f"incr {key}" for key in keys), f"get {keys[0]}")
            assert client.answers(depth + 1) == [*expected, b"%d" % totals[keys[0]]]
            rounds[name] += 1

    def relay(producer, worker, name):
        key = tags[0] + name
        while not stopped.is_set():
            worker.send(f"blmove {key} {key}done left right 0")
            assert producer.replies("multi", f"rpush {key} {rounds[name]}", "exec")[-1] == [1]
            assert worker.answer() == b"%d" % rounds[name]
            rounds[name] += 1
        assert producer.replies(f"llen {key}", f"llen {key}done") == [0, rounds[name]]

    def wait_for_progress():
        before = dict(rounds)
        eventually(lambda: any(job.done() for job in jobs) or all(rounds[name] > before[name] + 5 for name in rounds))

    rounds.update(dict.fromkeys(("single", "short", "long", "queue"), 0))
    with ThreadPoolExecutor(4) as pool:
        depths = {"single": 1, "short": 3, "long": 20}
        jobs = [pool.submit(increment, connect(node), name, depth) for name, depth in depths.items()]
        jobs.append(pool.submit(relay, connect(node), connect(node), "queue"))
        try:
            wait_for_progress()
            yield wait_for_progress
            wait_for_progress()
        finally:
            stopped.set()
        for job in jobs:
            job.result()


@pytest.mark.parametrize("times", [2, pytest.param(20, marks=pytest.mark.long)])
def test_an_election_is_only_a_pause(deployment, connect, times):
    a, b = deployment.start(a=1, b=3)
    with counting(connect, a.leader(), [HIGH, LOW]) as wait_for_progress:
        for _ in range(times):
            for end in "kill", "stop":
                getattr(leader := b.leader(), end)()
                wait_for_progress()
                leader.start()
                b.wait_until_ready()
            with b.leader().paused():
                wait_for_progress()
            b.wait_until_ready()
            b.transfer_leadership(b.followers()[0])


def test_a_reply_that_was_lost_with_its_node_is_found_in_the_log(deployment, connect):
    a, b = deployment.start(a=1, b=3)
    worker, direct = connect(a.leader()), connect(b.followers()[0])
    worker.send(f"blpop {HIGH}q 0")
    connect(a.leader()).until_blocked(1)
    with a.leader().paused():
        assert direct(f"rpush {HIGH}q first second") == 2
        eventually(lambda: direct(f"llen {HIGH}q") == 1)
        b.leader().kill()
    assert worker.answer() == [HIGH.encode() + b"q", b"first"]
    assert worker(f"lrange {HIGH}q 0 -1") == [b"second"]


@pytest.mark.long
@pytest.mark.sample
@pytest.mark.parametrize("source", ["a", "b"], ids=["of the client's shard", "of another shard"])
def test_a_split_is_only_a_pause(deployment, connect, source):
    """The upper halves of a and b begin at the slots 4096 and 12288."""
    clusters = dict(zip("ab", deployment.start(a=3, b=1), strict=True))
    node, moving = clusters["a"].followers()[0], "{c}" if source == "a" else HIGH
    reader, watcher, other = connect(node), connect(node), connect(node)
    standby = deployment.begin(clusters[source], deployment.add("d"))
    standby.start()
    reader.send(f"xread block 0 streams {moving}s $")
    other.until_blocked(1)
    assert watcher(f"watch {moving}w") == OK
    with counting(connect, node, [moving, LOW, "{d}"]):
        deployment.finish(standby)
        assert connect(standby.leader())(f"xadd {moving}s 1-1 f v") == b"1-1"
    assert reader.answer() == [[moving.encode() + b"s", [[b"1-1", [b"f", b"v"]]]]]
    assert other(f"set {moving}w 1") == OK
    assert watcher.replies("multi", f"set {moving}w 2", "exec", f"get {moving}w")[2:] == [None, b"1"]


def test_a_client_that_has_blocked_before_the_cluster_became_a_shard_follows_its_key(deployment, connect):
    (a := deployment.add("a")).start()
    worker, other = connect(a.leader()), connect(a.leader())
    worker.send(f"blpop {HIGH}q 0")
    other.until_blocked(1)
    deployment.run("shard", "init", a.endpoints)
    deployment.split(a, deployment.add("d"))
    assert other(f"rpush {HIGH}q job") == 1
    assert worker.answer() == [HIGH.encode() + b"q", b"job"]


def test_commands_for_released_slots_are_not_done(deployment, connect):
    (a,) = deployment.start(a=1)
    client, standby = connect(a.leader()), deployment.begin(a, deployment.add("d"))
    standby.start()
    eventually(lambda: "replay" in deployment.status(standby)["d"])
    standby.password_file.unlink()      # so it cannot fetch the release after a restart
    standby.leader().kill()
    standby.start()
    release(a, standby)
    assert client.replies(f"incr {HIGH}", f"incr {LOW}") == ["NOTDONE", 1]
    standby.password_file.touch()
    deployment.finish(standby)
    assert client(f"incr {HIGH}") == 1


def test_an_outage_names_the_shard_and_says_what_is_known(deployment, connect):
    a, b = deployment.start(a=1, b=1)
    client = connect(a.leader())
    assert client(f"incr {HIGH}") == 1
    with b.leader().paused():
        assert str(client(f"incr {HIGH}")).startswith("UNCERTAIN shard b: ")
    eventually(lambda: client(f"get {HIGH}") == b"2")
    b.leader().kill()
    assert str(client(f"incr {HIGH}")).startswith("LOADING shard b: ")
    client.send(f"incr {HIGH}", f"incr {LOW}", f"del {HIGH} {LOW}")
    refused, counted, partial = client.answers(3)
    assert str(refused).startswith("NOTDONE shard b: ")
    assert str(refused).endswith("nothing was done")
    assert counted == 1
    assert str(partial).startswith("UNCERTAIN only some of the keys may have been deleted: shard b: ")
    b.start()
    assert client(f"incr {HIGH}") == 3


def test_a_stalled_shard_takes_limited_memory_and_stops_no_other(tmp_path, connect):
    with Deployment(tmp_path, settings={"limits": {"memory_bytes": 256 << 20}}) as deployment:
        a, _, c = deployment.start(a=1, b=1, c=1)
        node, value = a.leader(), b"v" * 50_000
        clients, other = [connect(node) for _ in range(400)], connect(node)
        assert other(f"set {HIGH} 1") == OK
        with c.leader().paused():
            for client in clients:
                client.send(("set", HIGH, value))
            assert other.replies(("set", "{c}", value)) == [OK]
            errors = [str(client.answer()) for client in clients]
        refused = sum("too many commands wait for shard c" in error for error in errors)
        assert (len(errors) - refused) * len(value) <= 17 << 20
        assert refused < len(errors)


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_only_undelivered_pops_return_when_the_node_of_the_client_ends(deployment, connect, end):
    a, b = deployment.start(a=1, b=1)
    worker, direct = connect(a.leader()), connect(b.leader())
    assert direct(f"rpush {HIGH}q first second") == 2
    assert [worker(f"lpop {HIGH}q") for _ in range(2)] == [b"first", b"second"]
    worker.send(f"blpop {HIGH}q 0")
    connect(a.leader()).until_blocked(1)
    if end == "stop":
        a.leader().stop()
        assert direct(f"rpush {HIGH}q third") == 1
    else:
        assert connect(a.leader())(f"set {HIGH}released 1") == OK       # the releases travel with it
        with (node := a.leader()).paused():
            assert direct(f"rpush {HIGH}q third") == 1
            eventually(lambda: direct(f"llen {HIGH}q") == 0)
            node.kill()
    eventually(lambda: direct(f"lrange {HIGH}q 0 -1") == [b"third"])


def test_a_slow_client_keeps_its_pop(deployment, connect):
    """Its reply does not fit into the socket, so the copy is kept for longer than a silent node's would be."""
    a, b = deployment.start(a=1, b=1)
    worker, direct = connect(a.leader()), connect(b.leader())
    elements = [bytes([number]) * 900_000 for number in range(12)]
    worker.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
    assert direct("rpush", f"{HIGH}q", *elements) == len(elements)
    worker.send(f"lpop {HIGH}q 12")
    eventually(lambda: direct(f"llen {HIGH}q") == 0)
    assert direct(f"blpop {HIGH}q 5") is None
    assert worker.answer() == elements


def log_in(cluster, *clients):
    add_user(cluster, "app", password=PASSWORD, read=["*"], write=["*"])
    for client in clients:
        assert client.replies(("auth", "app", PASSWORD), f"set {HIGH} 1") == [OK, OK]


def rotate(cluster):
    change(cluster, add="password", name="app", password="another password")
    change(cluster, remove="password", name="app", password=PASSWORD)


@pytest.mark.long
def test_a_connection_outlives_the_rotation_of_its_password_but_not_its_replacement(tmp_path, connect):
    with Deployment(tmp_path, secure=True) as deployment:
        a, b = deployment.start(a=1, b=1)
        client, worker = connect(a.leader()), connect(a.leader())
        log_in(a, client, worker)
        worker.send(f"blpop {HIGH}q 0")
        client.until_blocked(1)
        rotate(a)
        assert client.replies(f"incr {HIGH}", f"rpush {HIGH}q job") == [2, 1]
        assert worker.answer()[1] == b"job"
        change(a, set="user", name="app", roles=["app"], password="a third password")
        client.send(f"incr {HIGH}")
        assert not client.input.readline().startswith(b":")
        with redis_client(b.leader()) as admin:
            assert admin.get(HIGH) == b"2"


@pytest.mark.long
def test_without_tls_a_connection_ends_with_its_password(deployment, connect):
    """Its node could not prove its user to another shard any more."""
    a, _ = deployment.start(a=1, b=1)
    log_in(a, client := connect(a.leader()))
    rotate(a)
    assert client.ended()


def test_a_split_returns_the_undelivered_pops_of_a_node_that_keeps_popping(deployment, connect):
    a, b = deployment.start(a=1, b=1)
    slow, busy = connect(a.leader()), connect(a.leader())
    slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
    assert busy("rpush", f"{HIGH}q", *[bytes(900_000)] * 12) == 12
    slow.send(f"lpop {HIGH}q 12")
    eventually(lambda: busy(f"llen {HIGH}q") == 0)
    deployment.split(b, deployment.add("d"))
    slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    slow.close()
    eventually(lambda: busy.replies(f"rpush {HIGH}r 1", f"lpop {HIGH}r", f"llen {HIGH}q")[-1] == 12)


def test_a_voluntary_login_restricts_the_client_on_other_shards_too(deployment, connect):
    a, _ = deployment.start(a=1, b=1)
    add_user(a, "reader", password=PASSWORD, read=["*"])
    client = connect(a.leader())
    assert client.replies(("auth", "reader", PASSWORD), f"get {HIGH}", f"incr {HIGH}") == [OK, None, "NOPERM"]
