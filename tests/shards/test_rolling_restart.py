"""While nodes restart one by one, all name the same primary, and one redirect leads to it."""

import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple

import pytest
import redis
from redis.exceptions import MovedError

from tests.framework.clients import redis_client
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, Deployment, cluster_port, states

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SETTINGS = {"server": {"redis_cluster_redirect_s": 1}}
GO_REDIS_ATTEMPTS = 4


class Answer(NamedTuple):
    """The primary that a node has named. Nodes are given by their cluster ports."""

    node: int
    command: str
    primary: int
    asked_at: float
    answered_at: float


def ask_slots(client):
    return [primary[1] for _, _, primary, *_ in client.execute_command("CLUSTER", "SLOTS")]


def ask_nodes(client):
    lines = [line.split() for line in client.execute_command("CLUSTER", "NODES").splitlines()]
    return [int(line[1].split("@")[0].split(":")[1]) for line in lines if "master" in line[2]]


def ask_shards(client):
    shards = client.execute_command("CLUSTER", "SHARDS")
    nodes = [node for shard in shards for node in shard["nodes"] if node["role"] == "master"]
    return [node.get("port") or node["tls-port"] for node in nodes]


QUESTIONS = {"SLOTS": ask_slots, "NODES": ask_nodes, "SHARDS": ask_shards}


class Observers:
    """Clients of every node, which also reach it in the first moments after its start."""

    def __init__(self, clusters):
        self.nodes = {cluster_port(node): node for cluster in clusters for node in cluster}
        self.answers: list[Answer] = []
        self.detours: list[str] = []
        """The redirects that did not lead to a node that accepts the command."""
        self.acknowledged = Counter[str]()
        self.unknown = Counter[str]()
        self._stopped = threading.Event()
        self._futures = []

    def connect(self, port):
        return redis_client(self.nodes[port], port=port, protocol=3, decode_responses=True)

    @contextmanager
    def running(self):
        tasks = [(task, port) for port in self.nodes for task in (self._ask, self._watch)]
        with ThreadPoolExecutor(len(tasks)) as pool:
            self._futures = [pool.submit(self._repeat, *task) for task in tasks]
            try:
                yield self
            finally:
                self._stopped.set()
        for future in self._futures:
            future.result()

    def _repeat(self, task, port):
        with ExitStack() as stack:
            clients = {each: stack.enter_context(self.connect(each)) for each in self.nodes}
            while not self._stopped.wait(0.003):
                with suppress(redis.ConnectionError):       # the node is down
                    task(clients, port)

    def _ask(self, clients, port):
        for command, ask in QUESTIONS.items():
            asked_at = time.monotonic()
            primaries = ask(clients[port])
            self.answers += [Answer(port, command, each, asked_at, time.monotonic()) for each in primaries]

    def _watch(self, clients, port):
        for tag in LOW, HIGH:
            self._check_redirect(clients, port, tag)
            self._increment(clients, port, f"{tag}{port}")

    def _check_redirect(self, clients, port, key):
        asked_at = time.monotonic()
        if (target := redirect_of(clients[port], key)) is None:
            return
        self.answers.append(Answer(port, "WATCH", target, asked_at, time.monotonic()))
        try:
            failure = redirect_of(clients[target], key)
        except redis.ConnectionError as error:
            failure = error
        if failure is not None and redirect_of(clients[port], key) == target:       # else this client was too slow
            self.detours.append(f"{port} redirects to {target}, and that gives {failure}")

    def _increment(self, clients, port, key):
        """Follow redirects as `Watch` of go-redis 9.22 does, which reports success if its last attempt gets MOVED."""
        for _ in range(GO_REDIS_ATTEMPTS):
            with clients[port].pipeline() as transaction:
                try:
                    transaction.watch(key)
                except MovedError as moved:
                    port = moved.port
                    continue
                except redis.WatchError:        # redis-py's name for a lost connection
                    return
                transaction.multi()
                try:
                    transaction.incr(key).execute()
                except (redis.WatchError, redis.ConnectionError):
                    self.unknown[key] += 1
                    return
                break
        self.acknowledged[key] += 1

    def wait_for_rounds(self):
        """Wait until each node has answered several times."""
        first = len(self.answers)
        before = self.acknowledged.copy().total()

        def has_answered():
            for future in self._futures:
                assert not future.done(), future.result()
            asked = Counter(each.node for each in self.answers[first:])
            return all(asked[port] > 20 for port in self.nodes) and self.acknowledged.copy().total() > before + 20

        eventually(has_answered, every_s=0.05, what="answers of all nodes")


def redirect_of(client, key):
    """Return the port to which WATCH is redirected, or None."""
    try:
        client.execute_command("WATCH", key)
    except MovedError as moved:
        return moved.port
    client.execute_command("UNWATCH")
    return None


def check_answers(answers, cluster, restarted, exited_at):
    """Check what the nodes have said about the primary of `cluster` during one restart."""
    ports = {cluster_port(node) for node in cluster}
    answers = [each for each in answers if each.primary in ports]
    old = answers[0].primary
    new = answers[-1].primary
    assert (old == new) == (old != restarted)
    assert [each for each in answers if each.primary not in (old, new)] == []
    assert [each for each in answers if each.primary == restarted and each.asked_at > exited_at] == []
    if old != new:      # the shard's own nodes switch together
        own = [each for each in answers if each.node in ports]
        switched_at = min(each.answered_at for each in own if each.primary == new)
        assert [each for each in own if each.primary == old and each.asked_at > switched_at] == []


def restart(node, observers, clusters):
    observers.answers.clear()
    observers.wait_for_rounds()
    assert node.stop() == 0
    exited_at = time.monotonic()
    node.start()
    eventually(lambda: node.listens() and node.request("GET", "/readyz")[0] == 200, what="the restart")
    observers.wait_for_rounds()
    for cluster in clusters:
        check_answers(list(observers.answers), cluster, cluster_port(node), exited_at)


def primary_of(cluster, observers):
    with observers.connect(cluster_port(cluster.leader())) as client:
        primaries = ask_slots(client)
    return next(node for node in cluster if cluster_port(node) in primaries)


def restart_all(clusters):
    """Restart each node, and then each primary. Return the observers."""
    with Observers(clusters).running() as observers:
        for cluster in [each for each in clusters if len(each.nodes) > 1]:
            for node in cluster:
                restart(node, observers, clusters)
            restart(primary_of(cluster, observers), observers, clusters)
    return observers


@pytest.mark.sample
def test_a_restarted_primary_names_its_successor(tmp_path):
    with Deployment(tmp_path, settings=SETTINGS) as deployment:
        cluster = deployment.add("a", 3)
        cluster.start()
        with Observers([cluster]).running() as observers:
            restart(primary_of(cluster, observers), observers, [cluster])
        assert observers.detours == []


@pytest.mark.parametrize(
    ("sizes", "secure"),
    [({}, False), ({"a": 3, "b": 3}, False), ({"a": 3, "b": 1}, True)],
    ids=["unsharded", "two shards", "secure"],
)
def test_all_nodes_name_one_primary(tmp_path, sizes, secure):
    with Deployment(tmp_path, secure=secure, settings=SETTINGS) as deployment:
        if sizes:
            clusters = deployment.start(**sizes)
        else:
            clusters = [deployment.add("a", 3)]
            clusters[0].start()
        observers = restart_all(clusters)
        assert observers.detours == []
        with deployment.redis() as client:
            assert len(observers.acknowledged) == 2 * len(observers.nodes)
            for key, count in observers.acknowledged.items():
                assert count <= int(client.get(key)) <= count + observers.unknown[key]


def test_a_node_without_a_majority_names_the_same_primary_as_other_shards(deployment):
    a, (other,) = deployment.start(a=3, b=1)
    connect = Observers(deployment.clusters).connect
    with connect(cluster_port(other)) as witness:
        assert [node.stop() for node in a] == [0, 0, 0]       # a killed node needs a leader to apply its record again
        eventually(lambda: states(other)["a"] == "unreachable")
        named = ask_slots(witness)
    alone = next(node for node in a if cluster_port(node) not in named)
    alone.start()
    with connect(cluster_port(alone)) as client:
        assert eventually(lambda: ask_slots(client), ignoring=redis.ConnectionError) == named
