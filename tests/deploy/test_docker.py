"""The image is built, and Compose brought up, by a real engine; then the README's walk, and faults of containers."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

import fastkv
from fastkv.chaos.local.node import NO_RESPONSE
from fastkv.chaos.local.ports import free_ports
from fastkv.version import __version__
from tests.deploy.compose import PASSWORD, ROOT, SERVICES, WITHIN_S, Composed, composed
from tests.deploy.engine import Engine
from tests.e2e.readme import walk_through
from tests.fixtures.release import content, keys_of, unpack
from tests.framework.cluster import eventually

# The image is made in the first test's setup: with debootstrap and a compiler, on a machine that may be busy.
pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(2400), pytest.mark.xdist_group("docker")]

IMAGE_LIMIT_BYTES = 170_000_000


@pytest.fixture(scope="module")
def cluster(engine: Engine, image: str, directory: Path) -> Iterator[Composed]:
    with composed(engine, image, directory) as up:
        yield up


@pytest.fixture(autouse=True)
def _report_logs(request: pytest.FixtureRequest) -> Iterator[None]:
    """What the containers said, with the report of a test that failed."""
    yield
    if "cluster" in request.fixturenames:
        print(request.getfixturevalue("cluster").logs())


def test_the_image_is_small_and_has_only_what_a_node_needs(engine: Engine, image: str) -> None:
    print(f"image: {engine.size(image) / 1e6:.1f} MB")
    assert engine.size(image) <= IMAGE_LIMIT_BYTES
    looked = engine.docker(
        "run", "--rm", "--network=none", "--entrypoint=bash", image, "-c",
        r"""id -u; command -v gcc cc pip pip3 curl; find /usr/local /src /build /wheels 2>/dev/null \( -name '*.pyx' \
        -o -name '*.c' -o -name pip -o -name setuptools -o -name Cython -o -name tests \) ; ls /var/lib/apt/lists; \
        find / -xdev -writable -type f 2>/dev/null | grep -Ev '^/(proc|sys|dev)/'; true""",
    )  # fmt: skip
    assert looked == "10001", "another user, a tool, a source, or a file that the node could change"


def test_the_image_has_identifying_metadata(engine: Engine, image: str) -> None:
    assert engine.docker("run", "--rm", "--network=none", image, "version").startswith(f"fastkv {__version__} ")
    config = json.loads(engine.docker("image", "inspect", "--format", "{{json .Config}}", image))
    assert (config["User"], config["StopSignal"]) == ("10001", "SIGTERM")
    assert config["Healthcheck"]["Test"] == ["CMD", "fastkv-healthcheck"]
    assert config["ExposedPorts"].keys() == {f"{port}/tcp" for port in (8081, 9001, 6379, 26379, 7000, 2379)}


def test_bad_settings_stop_a_container_with_an_error_message(engine: Engine, image: str) -> None:
    for arguments, said in (
        (("--env", "KV_HTTP_PORT=http"), "KV_HTTP_PORT"),
        (("--env", "KV_CONFIG=/etc/fastkv/compose.yaml"), "RAFT_NODE_ID"),
        (("--env", "KV_CONFIG="), "KV_CONFIG is empty"),
        (("--env", "KV_CONFIG=/dev/null", "--env", "KV_HOST=0.0.0.0"), "security.insecure"),
    ):
        done = engine.run("docker", "run", "--rm", "--network=none", *arguments, image, check=False)
        assert done.returncode == 2, done.stderr
        assert said in done.stderr


def test_the_readme_walkthrough(cluster: Composed) -> None:
    cluster.leader()
    for node_id in cluster.nodes:
        eventually(lambda node_id=node_id: "Unknown" not in states(cluster, node_id), within_s=WITHIN_S, what=node_id)
        print(f"{node_id}: healthy {cluster.seconds_until_healthy(node_id):.2f} s after its start")
    walk_through(cluster.nodes.values(), f"--cacert {cluster.ca_file} -u 'admin:{PASSWORD}'")
    endpoints = ",".join(node.endpoint for node in cluster.nodes.values())
    with fastkv.connect(endpoints, timeout=60, tls=cluster.ca_file, user="admin", password=PASSWORD) as kv:
        kv.put("from/outside", b"the leader's own name leads nowhere here")
        assert kv.get("from/outside").value == b"the leader's own name leads nowhere here"


def test_lua_scripts_run(cluster: Composed) -> None:
    cluster.leader()
    node = cluster.nodes["node-1"]
    tls = {"ssl": True, "ssl_ca_certs": str(cluster.ca_file)}
    with redis.Redis("127.0.0.1", node.raft_port, username="admin", password=PASSWORD, **tls) as client:
        assert client.eval("return {ARGV[1], 6 * 7}", 0, "answer") == [b"answer", 42]


def test_commands_within_a_container(engine: Engine, cluster: Composed) -> None:
    cluster.leader()
    inside = cluster.container("node-2")
    assert "node-3" in engine.docker("exec", inside, "fastkv", "member", "list")
    probe = ("docker", "exec", inside, "fastkv-healthcheck", "/readyz")
    eventually(lambda: engine.run(*probe, check=False).returncode == 0, within_s=WITHIN_S, what="node-2 is ready")
    refused = engine.run("docker", "exec", "--env", "KV_HTTP_PORT=1", inside, "fastkv-healthcheck", check=False)
    assert refused.returncode == 1
    neighbour = ("--env", "KV_HTTP_PORT=tcp://10.96.0.7:80")    # as a link or a Service called kv-http sets it
    assert engine.run("docker", "exec", *neighbour, cluster.container("node-1"), "fastkv-healthcheck").returncode == 0


def states(cluster: Composed, by: str) -> set[str]:
    """The states of all nodes as one of them shows them; Unknown while that does not answer."""
    return {str(one["state"]) for one in cluster.nodes[by].status().get("nodes", {}).values()} or {"Unknown"}


def put(cluster: Composed, by: str, key: str) -> None:
    """Write, as often as it takes: for a moment there may be no leader."""
    eventually(lambda: cluster.nodes[by].put(key, key)[0] in (200, 201), ignoring=NO_RESPONSE, within_s=WITHIN_S)


def wait_for(cluster: Composed, node_id: str, key: str) -> None:
    """Until the node itself has the key."""
    node = cluster.nodes[node_id]
    eventually(lambda: node.get(key, "?consistency=stale")[0] == 200, ignoring=NO_RESPONSE, within_s=WITHIN_S)


def test_a_killed_container_is_detected_and_recovers(engine: Engine, cluster: Composed) -> None:
    leader = cluster.leader()
    others = [name for name in cluster.nodes if name != leader]
    engine.docker("kill", cluster.container(leader))
    assert cluster.state(leader)["Running"] is False
    cluster.leader(*others)
    put(cluster, others[0], "while/killed")
    eventually(lambda: cluster.shown(others[0], leader) == "Unknown", within_s=WITHIN_S, what="it is missed")
    engine.docker("start", cluster.container(leader))
    wait_for(cluster, leader, "while/killed")
    eventually(lambda: cluster.health(leader) == "healthy", within_s=WITHIN_S, what="it is healthy again")


def test_a_partitioned_container_is_detected_and_recovers(engine: Engine, cluster: Composed) -> None:
    leader = cluster.leader()
    others = [name for name in cluster.nodes if name != leader]
    network, inside = f"{cluster.project}_kvstore", cluster.container(leader)
    engine.docker("network", "disconnect", network, inside)
    cluster.leader(*others)
    put(cluster, others[0], "while/cut-off")
    eventually(lambda: cluster.shown(others[0], leader) == "Unknown", within_s=WITHIN_S, what="it is missed")
    assert engine.run("docker", "exec", inside, "fastkv-healthcheck").returncode == 0, "alive, and not to be restarted"
    eventually(
        lambda: engine.run("docker", "exec", inside, "fastkv-healthcheck", "/readyz", check=False).returncode == 1,
        within_s=WITHIN_S,
        what="it knows that it cannot serve",
    )
    engine.docker("network", "connect", "--alias", f"kvstore-{leader}", network, inside)
    eventually(
        lambda: cluster.shown(others[0], leader) == "Follower", within_s=WITHIN_S, what="it follows, by its name"
    )
    look = ("fastkv", "get", "while/cut-off", "--consistency", "stale")
    eventually(
        lambda: engine.run("docker", "exec", inside, *look, check=False).returncode == 0,
        within_s=WITHIN_S,
        what="it catches up",
    )


def test_all_are_stopped_cleanly_and_taken_down(engine: Engine, image: str, directory: Path) -> None:
    """A project of its own, so that the order of tests does not matter."""
    with composed(engine, image, directory) as up:
        put(up, up.leader(), "kept")
        up.compose("stop", "--timeout", "120")
        assert [up.state(node_id)["ExitCode"] for node_id in up.nodes] == [0, 0, 0]
        up.compose("start")
        up.leader()
        for node_id in up.nodes:
            wait_for(up, node_id, "kept")
        project = up.project
    for listing in (("ps", "--all"), ("network", "ls"), ("volume", "ls")):
        assert engine.docker(*listing, "--quiet", "--filter", f"name={project}") == ""
    assert all(service in (ROOT / "docker-compose.yml").read_text() for service in SERVICES)


def test_the_volumes_of_an_open_cluster(engine: Engine, image: str, tmp_path: Path) -> None:
    """Those of 9a73eff, whose nodes had other addresses, too: the data is there, and there is a first user."""
    unpack("cluster", tmp_path / "data", "9a73eff")
    former = json.loads((tmp_path / "data" / "node-1" / "identity.json").read_text())["cluster"]
    with composed(engine, image, tmp_path, cluster=former, data=tmp_path / "data") as up:
        up.leader()
        signed_in = {"tls": up.ca_file, "user": "admin", "password": PASSWORD}
        assert keys_of(up.nodes["node-1"], **signed_in) == content("cluster", "9a73eff")["keys"]
        put(up, "node-2", "after/the/upgrade")


def test_clients_on_the_host_reach_the_addresses_that_the_nodes_announce(engine, image, directory):
    names = [f"KVSTORE_{api}_PORT_{n}" for api in ("REDIS", "SENTINEL", "CLUSTER", "ETCD") for n in (1, 2, 3)]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    environment = {name: str(port) for name, port in ports.items()}
    with composed(engine, image, directory, ROOT / "docker-compose.ports.yml", **environment) as cluster:
        cluster.leader()
        login = {"username": "admin", "password": PASSWORD, "ssl": True, "ssl_ca_certs": str(cluster.ca_file)}
        sentinel = redis.Sentinel([("localhost", ports["KVSTORE_SENTINEL_PORT_1"])], sentinel_kwargs=login, **login)
        assert sentinel.master_for("fastkv-compose").set("greeting", "hello")
        assert redis.RedisCluster("localhost", ports["KVSTORE_CLUSTER_PORT_2"], **login).get("greeting") == b"hello"
        url = f"https://localhost:{ports['KVSTORE_ETCD_PORT_3']}"
        members = engine.run("etcdctl", f"--cacert={cluster.ca_file}", f"--endpoints={url}", "member", "list")
        assert url in members.stdout
