"""Real nodes behave as one Sentinel deployment, and the clients of `sentinel_models` follow its master."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis

from fastkv.chaos.injection.proxy import BLOCKED, PASS
from fastkv.chaos.local.ports import free_ports
from tests.cli.import_export.following import running_redis, running_replica, running_sentinel
from tests.fixtures import checkouts
from tests.framework.cluster import Cluster, Node, eventually, paused
from tests.redis.clients.writers import Writer
from tests.redis.sentinel_models import MODELS, Address, Jedis, Model, StackExchangeRedis, addresses_of, fields_of

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

HOST = "127.0.0.1"
PATIENCE_S = 60


def wait_for(probe: Callable[[], Any], what: str) -> Any:
    return eventually(probe, within_s=PATIENCE_S, what=what)


def call(address: Address, *command: str) -> Any:
    with closing(Model("", [])) as client:
        return client.call(address, *command)


def data_port(node: Node) -> Address:
    return HOST, node.raft_port


class Deployment:
    """Three nodes with Sentinel ports."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.name = cluster, cluster.name
        self.sentinels = {node: (HOST, port) for node, port in zip(cluster, free_ports(3), strict=True)}
        self.start(*cluster)

    def start(self, *nodes: Node, **variables: str) -> None:
        for node in nodes:
            own = {"KV_SENTINEL_PORT": str(self.sentinels[node][1]), "KV_REDIS_ADVERTISE_ADDRESS": node.endpoint}
            node.start(environment=own | variables)
        self.cluster.leader()
        self.master()

    def ask(self, node: Node, subcommand: str) -> Any:
        return call(self.sentinels[node], "SENTINEL", subcommand, self.name)

    def master(self) -> Node:
        """Wait until the running nodes name one of them as the master and the others as its replicas."""
        running = {data_port(node): node for node in self.cluster if node.running}

        def agreed() -> Node | None:
            try:
                replies = [[self.ask(node, "MASTER"), *self.ask(node, "REPLICAS")] for node in running.values()]
            except redis.RedisError:
                return None
            view, *others = {tuple(addresses_of(each, "s_down")) for each in replies}
            return running[view[0]] if not others and set(view) == set(running) else None

        return wait_for(agreed, "the sentinels to agree")

    def sentinels_from(self, first: Node) -> list[Address]:
        """Return the sentinels in the worst order for the clients if `first` fails."""
        return [self.sentinels[node] for node in (first, *self.others(first))]

    def others(self, node: Node) -> list[Node]:
        return [each for each in self.cluster if each is not node]


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    with Cluster(tmp_path_factory.mktemp("sentinels"), extra="raft: {election_timeout_ms: 1000}") as cluster:
        yield Deployment(cluster)


@pytest.fixture
def deployment(started: Deployment) -> Deployment:
    started.start(*(node for node in started.cluster if not node.running))
    return started


@contextmanager
def writing(name: str, sentinels: list[Address]) -> Iterator[list[Model]]:
    """Let all models write, each on a thread."""
    stopped, clients = threading.Event(), [model(name, sentinels) for models in MODELS.values() for model in models]

    def write(client: Model) -> None:
        while not stopped.wait(0.05):
            client.step()

    with ExitStack() as stack, ThreadPoolExecutor(len(clients)) as threads:
        for client in clients:
            stack.enter_context(closing(client)).start()
        writers = [threads.submit(write, client) for client in clients]
        try:
            wait_for_writes(clients)
            yield clients
        finally:
            stopped.set()
            for writer in writers:
                writer.result()


def wait_for_writes(clients: list[Model], count: int = 2, *, not_on: Address | None = None) -> None:
    for client, goal in [(client, client.acknowledged + count) for client in clients]:
        wait_for(lambda c=client, n=goal: c.acknowledged >= n and c.masters[-1] != not_on, type(client).__name__)


def check_moved_once(clients: list[Model], old: Address) -> None:
    wait_for_writes(clients, 10, not_on=old)
    for client in clients:
        assert client.masters[:-1] == [old], client


@contextmanager
def listening(sentinel: Address, command: str = "PSUBSCRIBE *") -> Iterator[Callable[[str], list[str]]]:
    """Yield a function that waits for an event with some prefix, and returns all events so far."""
    events: list[str] = []

    def received(prefix: str) -> list[str] | None:
        events.extend(map(" ".join, listener.events()))
        return events if any(event.startswith(prefix) for event in events) else None

    with closing(Model("", [])) as listener:
        listener.subscribe(sentinel, command)
        yield lambda prefix: wait_for(lambda: received(prefix), prefix)


def test_sentinels_role_and_info_agree(deployment: Deployment) -> None:
    master = deployment.master()
    for node in deployment.cluster:
        others = deployment.others(node)
        assert addresses_of(deployment.ask(node, "SENTINELS")) == [deployment.sentinels[each] for each in others]
        on_data_port = call(data_port(node), "SENTINEL", "SENTINELS", deployment.name)
        assert addresses_of(on_data_port) == [*map(data_port, others)]
        assert f"status=ok,address={master.endpoint},slaves=2,sentinels=3" in call(deployment.sentinels[node], "INFO")
        assert deployment.ask(node, "CKQUORUM").startswith("OK 3 usable")
        role, info = call(data_port(node), "ROLE"), call(data_port(node), "INFO")
        if node is master:
            assert (role[0], [(host, int(port)) for host, port, _ in role[2]]) == ("master", [*map(data_port, others)])
            assert f"\nrole:master\r\nconnected_slaves:2\r\nslave0:ip={HOST},port={others[0].raft_port}," in info
        else:
            assert role[:4] == ["slave", *data_port(master), "connected"]
            assert f"\nrole:slave\r\nmaster_host:{HOST}\r\nmaster_port:{master.raft_port}\r\n" in info


def test_clients_that_look_for_a_master_accept_a_replica(deployment: Deployment) -> None:
    replica = data_port(deployment.others(deployment.master())[0])
    assert "role:master" in call(replica, "INFO", "replication"), "as GLIDE and HAProxy check it"
    with closing(StackExchangeRedis("", [])) as client:
        assert client.handshake(replica)["role"] == "master"
    with closing(Model("", [])) as without_config:
        without_config.call(replica, "CLIENT", "SETINFO", "lib-name", "SE.Redis")
        assert "\nrole:master" in without_config.call(replica, "INFO", "replication")


ROLE_CHECKS = {
    "Valkey GLIDE": 'GlideClient.create(GlideClientConfiguration([NodeAddress("127.0.0.1", PORT)]))',
    "ioredis": 'new Redis({sentinels: [{host: "127.0.0.1", port: PORT}], name: "NAME", role: "slave"})',
    "redis-client": 'RedisClient.sentinel(name: "NAME", sentinels: [{port: PORT}], role: :replica).new_client',
    "Predis": '$new = new Predis\\Client(["tcp://127.0.0.1:PORT"], ["replication" => "sentinel", "service" => "NAME"]);'
    '$new->get("from a replica"); return $new;',
}
"""GLIDE requires a master at the replica's PORT. The others ask there for a replica, and require that role."""


@pytest.mark.long
@pytest.mark.parametrize("library", ROLE_CHECKS)
def test_a_replica_passes_the_role_checks_of_real_clients(deployment: Deployment, library: str, tmp_path: Path) -> None:
    replica = deployment.others(deployment.master())[0]
    code = ROLE_CHECKS[library].replace("PORT", str(replica.raft_port)).replace("NAME", deployment.name)
    with Writer(library, code, tmp_path) as writer:
        writer.wait_for_writes()


def test_an_election_moves_no_client_but_an_operator_can(deployment: Deployment) -> None:
    master = deployment.master()
    follower, leader = deployment.others(master)
    with listening(deployment.sentinels[follower]) as until, listening(data_port(leader), "PSUBSCRIBE +slave") as added:
        with writing(deployment.name, deployment.sentinels_from(master)) as clients:
            for node in (follower, leader):
                deployment.cluster.transfer_leadership(node)
                wait_for_writes(clients, 10)
        assert [client.masters for client in clients] == [[data_port(master)]] * len(clients)
        assert call(data_port(follower), "PUBLISH", "news", "not for a sentinel's subscribers") == 0
        assert deployment.ask(follower, "FAILOVER") == "OK"
        assert deployment.master() is leader
        new = f"{HOST} {leader.raft_port}"
        assert until("+slave")[0] == f"+switch-master {deployment.name} {HOST} {master.raft_port} {new}"
        added(f"+slave slave {master.endpoint} {HOST} {master.raft_port} @ {deployment.name} {new}")


@pytest.mark.parametrize(
    ("fault", "leads"),
    [
        ("kill", True),
        ("stop", True),
        pytest.param("freeze", True, marks=pytest.mark.long),
        *(pytest.param(fault, False, marks=pytest.mark.long) for fault in ("kill", "stop", "freeze")),
    ],
)
def test_clients_leave_a_master_that_fails(deployment: Deployment, fault: str, leads: bool) -> None:
    old = deployment.master()
    survivor = deployment.others(old)[0]
    deployment.cluster.transfer_leadership(old if leads else survivor)
    with listening(deployment.sentinels[survivor]) as until, listening(deployment.sentinels[old]) as own_events:
        with ExitStack() as stack, writing(deployment.name, deployment.sentinels_from(old)) as clients:
            {"kill": old.kill, "stop": old.stop, "freeze": lambda: stack.enter_context(paused(old))}[fault]()
            check_moved_once(clients, data_port(old))
        new = deployment.master()
        switch = f"+switch-master {deployment.name} {HOST} {old.raft_port} {HOST} {new.raft_port}"
        if fault != "kill":
            own_events(switch)
        if not old.running:
            deployment.start(old)
        assert deployment.master() is new
        assert [each for each in until(f"-sdown slave {old.endpoint}") if each.startswith("+switch")] == [switch]


@pytest.mark.long
def test_a_lost_replica_moves_no_client_and_may_return_at_another_address(deployment: Deployment) -> None:
    master = deployment.master()
    lost = deployment.others(master)[0]
    deployment.cluster.transfer_leadership(lost)
    with listening(deployment.sentinels[master]) as until:
        with writing(deployment.name, deployment.sentinels_from(lost)) as clients:
            lost.kill()
            until(f"+sdown slave {lost.endpoint}")
            assert "s-down-time" in fields_of(deployment.ask(master, "REPLICAS")[0])
            wait_for_writes(clients, 10)
        assert [client.masters for client in clients] == [[data_port(master)]] * len(clients)
        deployment.start(lost, KV_SENTINEL_ADVERTISE_ADDRESS="localhost:1")
        until(f"+sentinel sentinel {call(deployment.sentinels[lost], 'SENTINEL', 'MYID')} localhost 1 @")
        assert addresses_of(deployment.ask(master, "SENTINELS"))[0] == ("localhost", 1)
        lost.kill()


@pytest.mark.long
@pytest.mark.parametrize("blocked", ["in out", "in", "out"])
def test_clients_leave_a_master_that_is_cut_off(tmp_path: Path, blocked: str) -> None:
    with Cluster(tmp_path, proxied=True, extra="raft: {election_timeout_ms: 500}") as cluster:
        deployment = Deployment(cluster)
        old = deployment.master()
        others = deployment.others(old)
        with writing(deployment.name, deployment.sentinels_from(old)) as clients:
            for direction in blocked.split():
                cluster.network.set_between(*{"in": (others, [old]), "out": ([old], others)}[direction], BLOCKED)
            check_moved_once(clients, data_port(old))
        assert "role:master" not in call(data_port(old), "INFO", "replication")
        cluster.network.set_around(old, others, PASS)
        assert deployment.master() is not old


@pytest.mark.long
def test_events_guide_a_client_through_an_upgrade(tmp_path: Path) -> None:
    previous = checkouts.build(checkouts.PREVIOUS)
    with Cluster(tmp_path) as cluster:
        for node in cluster:
            checkouts.start(node, previous)
        cluster.leader()
        with closing(Jedis(f"test-{tmp_path.name}", [*map(data_port, cluster)])) as client:
            client.start()
            for node in cluster:
                assert node.stop() == 0
                wait_for(lambda before=client.acknowledged: client.step() or client.acknowledged > before, "a write")
                node.start()
                wait_for(lambda: client.step() or len(client.subscriptions) == 3, "the new sentinel")
            assert {client.ask_master(each) for each in client.sentinels} == {client.master}


def is_connected_to_all(sentinel: Address) -> bool:
    """Return whether a Redis Sentinel reaches both replicas and both peers. It counts them before it does."""
    peers, replicas = (call(sentinel, "SENTINEL", kind, "main") for kind in ("SENTINELS", "SLAVES"))
    following = [each for each in replicas if fields_of(each)["master-link-status"] == "ok"]
    return all(len(addresses_of(each, "s_down", "disconnected")) == 2 for each in (peers, following))


@pytest.mark.long
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP])
def test_the_models_follow_redis_sentinel_too(fault: signal.Signals) -> None:
    with ExitStack() as stack:
        primary = stack.enter_context(running_redis())
        for _ in range(2):
            stack.enter_context(running_replica(primary))
        sentinels = [(HOST, stack.enter_context(running_sentinel(primary)).port) for _ in range(3)]
        for each in sentinels:
            wait_for(lambda each=each: is_connected_to_all(each), "the sentinels to meet")
            call(each, "SENTINEL", "SET", "main", "down-after-milliseconds", "2000", "failover-timeout", "5000")
        with writing("main", sentinels) as clients:
            os.kill(pid := int(primary.info("process_id")), fault)
            stack.callback(os.kill, pid, signal.SIGKILL)
            check_moved_once(clients, (HOST, primary.port))
