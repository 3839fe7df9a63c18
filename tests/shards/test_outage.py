"""Redis Cluster clients that start while a shard is down can use the other shards."""

from contextlib import ExitStack, closing

import pytest
import redis

from fastkv.chaos.local.ports import HOST
from tests.api.redis.client import Client
from tests.framework.clients import ADMIN, TIMEOUT_S, messages, redis_client, subscribed, wait_until_closed
from tests.framework.cluster import eventually, paused
from tests.redis.clients.guide import CLUSTER, ROWS, RUNS_CLIENT
from tests.redis.clients.writers import Writer
from tests.shards.deployment import LOW, Deployment, cluster_port, cluster_port_client, states

pytestmark = [pytest.mark.e2e, pytest.mark.long]

CLIENTS = [row for row in ROWS if (row.method, row.test) == (CLUSTER, RUNS_CLIENT)]


def cluster_info(node) -> dict[str, str]:
    with closing(Client(cluster_port(node))) as client:
        lines = client("CLUSTER INFO").decode().split()
    return dict(line.removeprefix("cluster_").split(":") for line in lines)


def wait_for_info(node, **fields) -> None:
    expected = {name: str(value) for name, value in fields.items()}
    eventually(lambda: expected.items() <= cluster_info(node).items(), every_s=0.1, what=f"{expected} in CLUSTER INFO")


def check_new_clients(deployment, seeds) -> None:
    """Start each client with the settings of the guides, and wait until it writes to the first shard."""
    ports = list(map(cluster_port, seeds))
    with ExitStack() as stack:
        writers = []
        for row in CLIENTS:
            code = row.code_for("", ports).replace("createCluster({", "createCluster({minimizeConnections: true, ")
            writer = Writer(row.client, code, deployment.directory, recreate=row.recreate, tag=LOW)
            writers.append(stack.enter_context(writer))
        for writer in writers:
            writer.wait_for_writes()


@pytest.mark.needs("node", "php", "ruby")
@pytest.mark.parametrize(("sizes", "field", "slots"), [
    pytest.param({"a": 1, "b": 3}, "slots_pfail", 8192, id="suspected"),
    pytest.param({"a": 1, "b": 3, "c": 1}, "slots_fail", 5461, id="failed"),
])  # fmt: skip
def test_new_clients_use_the_healthy_shards(deployment, sizes, field, slots):
    (healthy,), failing, *_ = deployment.start(**sizes)
    survivor, *others = failing
    for node in others:
        node.kill()
    wait_for_info(healthy, state="ok", slots_assigned=16384, **{field: slots})
    wait_for_info(survivor, state="fail", slots_assigned=16384, slots_fail=slots)
    check_new_clients(deployment, [*failing, healthy])

    survivor.kill()
    check_new_clients(deployment, [*failing, healthy])

    failing.start()
    wait_for_info(healthy, state="ok", slots_ok=16384)


@pytest.mark.sample
def test_a_shard_that_refuses_the_login_is_not_flagged(tmp_path):
    """Its clients still reach it, and some would stop using it."""
    with Deployment(tmp_path, secure=True) as deployment:
        a, (node,) = deployment.start(a=1, b=1)
        a.password_file.write_text("outdated\n")
        node.kill()
        login = {"username": ADMIN.name, "password": ADMIN.password, "ssl": True, "ssl_ca_certs": deployment.ca}
        with redis.Redis(HOST, cluster_port(*a), socket_timeout=TIMEOUT_S, **login) as client:

            def suspected_slots() -> int:
                return int(client.execute_command("CLUSTER INFO")["cluster_slots_pfail"])

            eventually(suspected_slots, every_s=0.1)
            node.start()
            eventually(lambda: not suspected_slots(), every_s=0.1)
        assert states(*a)["b"] == "unreachable"


def test_all_nodes_of_a_shard_disconnect_their_subscribers_after_missing_a_message(deployment) -> None:
    a, b = deployment.start(a=1, b=3)
    with ExitStack() as stack:
        publisher = stack.enter_context(cluster_port_client(*a))
        subscribers = [stack.enter_context(subscribed(redis_client(node), "news")) for node in b]
        publisher.publish("news", "first")
        assert [messages(each, 1) for each in subscribers] == [[b"first"]] * 3
        with paused(*b):
            eventually(lambda: "shard b is unreachable" in a.leader().problems(), what="the shard to be given up")
            publisher.publish("news", "lost")
        assert [wait_until_closed(each) for each in subscribers] == [[]] * 3
        assert all("could not pass on a message" in node.log_text() for node in b)
