"""While nodes fail, no API loses or repeats a write, and each error tells the truth about its write."""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

import fastkv
from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.chaos.local.polling import eventually
from fastkv.errors import NotDone, OutcomeUnknown
from tests.api.binary.raw import RawClient
from tests.e2e.load import Writers
from tests.framework.apis import APIS, HAS_ETCD, Binary, Redis, every_api
from tests.framework.clients import binary_client, binary_options
from tests.framework.cluster import FAST_ELECTIONS, paused, running_cluster

pytestmark = pytest.mark.integration


@contextmanager
def checked_writes(cluster, *, survivors=()):
    """Put new keys through each API and node, and afterwards compare each node's keys with the clients' outcomes.

    Yields a function that waits until each client of the given nodes has had more writes acknowledged. With
    `survivors`, only those nodes have clients, and no write may fail.
    """
    prefix, stop, unknown = f"{time.monotonic_ns()}/", threading.Event(), set()

    def write(client):
        for number in itertools.count():
            try:
                client.put(key := f"{prefix}{client}/{number}", key.encode())
                acknowledged[client].append(key)
            except OutcomeUnknown:
                assert not survivors
                assert not isinstance(client, Binary), "its session resolves the outcome"
                unknown.add(key)
            except NotDone:
                assert not survivors
                assert not isinstance(client, Binary), "it retries"
            if stop.wait(0.1):
                return

    def wait_for_writes(nodes):
        goals = [(keys, len(keys) + 2) for client, keys in acknowledged.items() if client.node in nodes]
        eventually(lambda: any(w.done() for w in writers) or all(len(keys) >= goal for keys, goal in goals))

    with every_api(*survivors or cluster) as clients, ThreadPoolExecutor(len(clients)) as pool:
        acknowledged = {client: [] for client in clients}
        writers = [pool.submit(write, client) for client in clients]
        try:
            wait_for_writes(cluster)
            yield wait_for_writes
            wait_for_writes(cluster)
        finally:
            stop.set()
        for writer in writers:
            writer.result()
    for node in cluster:
        with binary_client(node) as kv:
            stored = list(kv.scan(prefix))
        assert {item.key.decode() for item in stored} - unknown == set().union(*acknowledged.values())
        assert [item for item in stored if (item.version, item.value) != (1, item.key)] == []


@pytest.fixture(scope="module")
def hasty(tmp_path_factory, launch):
    """Start three nodes that replace a leader quickly, and may do so at any moment."""
    settings = {"raft": {"election_timeout_ms": 400}}
    with running_cluster(tmp_path_factory.mktemp("hasty"), settings=settings, **launch) as started:
        yield started


def states(node):
    return {name: (shown["state"], shown["term"]) for name, shown in node.status()["nodes"].items()}


@pytest.mark.e2e
@pytest.mark.smoke
def test_acknowledged_writes_survive_a_killed_leader(tmp_path):
    with running_cluster(tmp_path, extra=FAST_ELECTIONS, etcd=HAS_ETCD) as cluster, checked_writes(cluster) as wait:
        leader = cluster.leader()
        leader.kill()
        wait([node for node in cluster if node.running])
        leader.start()


@contextmanager
def pipelined_increments(node):
    """Increment a key without a session and without waiting for replies. Afterwards, the n-th reply must be n."""
    client, stop, key = RawClient(node), threading.Event(), f"counter-{time.monotonic_ns()}"
    body = encode_command(Kind.ENTRY_INCR, key.encode(), (1).to_bytes(8, "little"))

    def send():
        count = 0
        while not stop.wait(0.01):
            client.send(Opcode.INCR, body, count := count + 1)
            client.stream.flush()
        return count

    with client.stream, ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send)
        try:
            yield
        finally:
            stop.set()
        replies = [client.receive() for _ in range(sending.result())]
    counts = [(status, int.from_bytes(reply[8:], "little")) for status, reply in replies]
    assert counts == [(Status.OK, number + 1) for number in range(len(replies))]
    assert node.get(key)[1]["value"] == str(len(replies))


@pytest.mark.e2e
def test_an_election_is_only_a_pause_for_the_clients_of_other_nodes(tmp_path):
    limits = {"request_timeout_ms": 60_000, "leader_wait_ms": 60_000}       # an election is slow on a busy machine
    settings = {"raft": {"election_timeout_ms": 400}, "limits": limits}
    with running_cluster(tmp_path, settings=settings, etcd=HAS_ETCD) as cluster:
        for is_killed in (False, True):
            leader = cluster.leader()
            survivors = [node for node in cluster if node is not leader]
            with checked_writes(cluster, survivors=survivors) as wait, pipelined_increments(survivors[0]):
                if is_killed:
                    leader.kill()
                    wait(survivors)
                    leader.start()
                else:       # the writes are forwarded, and never answered
                    with paused(leader):
                        wait(survivors)


def test_a_killed_follower_is_shown_and_catches_up(hasty):
    with checked_writes(hasty) as wait:
        victim, other = hasty.followers()
        victim.kill()
        wait([other])
        eventually(lambda: states(other)[victim.node_id] == ("Unknown", 0), what="an unknown state")
        victim.start()

    def agree():
        leader = hasty.leader()
        roles = {node.node_id: ("Leader" if node is leader else "Follower", leader.health()["term"]) for node in hasty}
        return all(states(node) == roles and node.status()["is_leader"] == (node is leader) for node in hasty)

    eventually(agree, what="one leader and one term")


def test_acknowledged_writes_survive_the_loss_of_all_nodes(hasty):
    with checked_writes(hasty):
        hasty.close()
        hasty.start()
    with binary_client(hasty.leader()) as kv:
        before = list(kv.scan())
        assert [node.stop() for node in hasty] == [0] * 3
        hasty.start()
        assert list(kv.scan()) == before


def test_a_rolling_restart_ends_no_login_and_fails_no_write_of_the_library(secure):
    """Even without a session: a node that stops transfers its leadership, and tells its clients what was not done."""
    options = binary_options(secure.leader())
    with checked_writes(secure) as wait, Writers(secure.endpoints, 1, exactly_once=False, **options):
        for node in secure:
            assert node.stop() == 0
            node.start()
            wait(secure)


def test_leadership_is_transferred_to_the_named_node(cluster):
    with checked_writes(cluster) as wait, Writers(cluster.endpoints, 1, exactly_once=False):
        for heir in cluster.followers():
            status, answer = heir.request("POST", "/cluster/leader", b'{"to": "%b"}' % heir.node_id.encode())
            assert (status, answer["leader"], cluster.leader()) == (200, heir.node_id, heir)
            wait(cluster)


def test_watches_miss_nothing_while_leaders_die_and_stall(hasty):
    def write():
        for number in itertools.count():
            with kv.txn() as transaction:
                transaction.put(f"watched/{number + 1}", "v")
                transaction.delete(f"watched/{number}")
            written.extend([(f"watched/{number + 1}", True), (f"watched/{number}", False)])
            if stop.wait(0.01):
                return

    leader, stop, written = hasty.leader(), threading.Event(), []
    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        kv = stack.enter_context(fastkv.connect(hasty.endpoints, timeout=60))
        kv.put("watched/0", "v")
        survivor = next(node for node in hasty if node is not leader)
        # A long election disconnects Redis subscribers, and only fastkv's library leaves a dead node by itself.
        clients = [stack.enter_context(api(survivor)) for api in APIS if api is not Redis]
        clients.append(stack.enter_context(Binary(leader)))
        assert clients[0].get("watched/0")
        watches = [stack.enter_context(client.watch("watched/")) for client in clients]
        writing = pool.submit(write)
        leader.kill()
        hasty.leader()
        leader.start()
        with paused(stalled := hasty.leader()):
            hasty.leader(among=[node for node in hasty if node is not stalled])
        stop.set()
        writing.result()
        for client, changes in zip(clients, watches, strict=True):
            assert list(itertools.islice(changes, len(written))) == written, client


@pytest.mark.e2e
def test_without_a_majority_an_error_says_whether_the_write_may_be_applied(tmp_path):
    def fail(error, request):
        def attempt(client):
            client.retry_s = 1
            with pytest.raises(error):
                request(client)

        list(pool.map(attempt, clients))

    with running_cluster(tmp_path, etcd=True) as cluster, ThreadPoolExecutor(8) as pool:
        leader, followers = cluster.leader(), cluster.followers()
        with every_api(leader) as clients:
            for client in clients:
                client.put("before", b"v")
            for node in followers:
                node.kill()
            fail(OutcomeUnknown, lambda client: client.put(f"key/unknown/{client}", b"v"))
        eventually(lambda: not leader.health()["leader"], what="the leader to step down")
        with every_api(leader) as clients:
            assert {client.get("before", stale=True) for client in clients} == {b"v"}
            fail(NotDone, lambda client: client.put(f"key/not done/{client}", b"v"))
            fail(NotDone, lambda client: client.get("before"))
        followers[0].start()        # its log is shorter, so the former leader wins
        with Binary(leader) as client:
            assert {key.split("/")[1] for key in client.keys("key/")} == {"unknown"}


@pytest.mark.long
def test_writes_wait_for_stalled_followers_longer_than_for_a_leader(tmp_path, launch):
    settings = {"raft": {"election_timeout_ms": 5000}, "limits": {"request_timeout_ms": 60_000}}
    with running_cluster(tmp_path, settings=settings, **launch) as cluster, ThreadPoolExecutor(10) as pool:
        with every_api(*[cluster.leader()] * 2) as clients:
            with paused(*cluster.followers()):
                puts = []
                for client in clients:
                    puts.append(pool.submit(client.put, "k", b"v"))
                    time.sleep(0.05)        # so that the APIs take turns in the log
                time.sleep(1.4)
            assert [put.exception() for put in puts] == [None] * len(clients)
        assert cluster.leader().get("k")[1]["version"] == len(clients)
