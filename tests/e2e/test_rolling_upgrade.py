"""The previous release's cluster becomes one of this release, node by node, under writes; and goes back while it can.

Its data is the fixture's. The part of its nodes is played by this release's code, pinned to that release's version of
the protocol. While one of them is there, what came later is refused, and harms nothing.
"""

import shlex
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.errors import Unsupported
from fastkv.version import OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION, __version__
from fastkv.wire.client import CLIENT_ROLE, PEER_ROLE, encode_hello_body
from tests.cli.in_process import run
from tests.e2e.load import Writers
from tests.e2e.shell import console_commands
from tests.e2e.versions import WITHIN_S, cluster_versions
from tests.fixtures.checkouts import PREVIOUS_VERSION
from tests.fixtures.raw_client import Answer, RawClient
from tests.fixtures.release import PREVIOUS, SMALL, content, fixed_ports, keys_of, unpack
from tests.framework.cluster import Cluster, Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900), pytest.mark.real_start]

COMMANDS = [shlex.split(line) for line in console_commands("upgrades.md")]
PINNED = {"KV_PROTOCOL_VERSION": str(PREVIOUS_VERSION)}


@pytest.fixture
def former(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes of the previous release, on its data."""
    directory = tmp_path / "upgrade"
    directory.mkdir()
    unpack("cluster", directory / "data", PREVIOUS)
    with fixed_ports() as ports, Cluster(directory, 3, extra=SMALL, ports=ports) as cluster:
        for node in cluster:
            node.start(environment=PINNED)
        cluster.leader()
        yield cluster


def until_known(cluster: Cluster, versions: dict[str, int]) -> None:
    """Every node has heard from every other what it speaks at most."""

    def known(node: Node) -> bool:
        nodes = node.status().get("nodes", {})
        return {name: shown["protocol_version"] for name, shown in nodes.items()} == versions

    eventually(lambda: all(known(node) for node in cluster), within_s=WITHIN_S, what=f"all to know {versions}")


def replace(cluster: Cluster, node: Node, writers: Writers, environment: dict[str, str] | None = None) -> None:
    """Stop one node, and start another release on its data."""
    assert node.stop() == 0
    writers.until(20)
    node.start(environment=environment)
    cluster.leader(within_s=WITHIN_S)
    writers.until(20)


def hello(node: Node, body: bytes) -> Answer:
    with RawClient(node.raft_port, hello=None) as talk:
        answer = talk.ask(Opcode.HELLO, body)
        assert answer.opcode == Opcode.HELLO or talk.at_end(), "a refused connection is closed"
        return answer


def node_of(cluster: Path, version: int, older: int) -> bytes:
    """The HELLO of a node of that cluster that speaks the versions from `version - older` to `version`."""
    known = min(version, PROTOCOL_VERSION)
    body = encode_hello_body(PEER_ROLE, "node-9", f"test-{cluster.name}", disk=9, address="127.0.0.1:1", version=known)
    return body[:4] + struct.pack("<HBB", version, PEER_ROLE, older) + body[8:]


def ask_for_what_is_new(node: Node) -> None:
    """Use a feature of the newest version."""
    with fastkv.connect(node.endpoint, follow_leader=False, timeout=WITHIN_S) as kv:
        kv.put("later", "v", replace_type=True)


@pytest.mark.parametrize("order", ["the leader last", "the leader first"])
def test_node_by_node_under_writes(former: Cluster, order: str) -> None:
    said = content("cluster", PREVIOUS)
    eventually(
        lambda: former.wait_until_equal()["revision"] == said["revision"], within_s=WITHIN_S, what="all that was there"
    )
    assert keys_of(former.nodes["node-1"]) == said["keys"]
    nodes = [*former.followers(), former.leader()]
    first, second, third = nodes if order == "the leader last" else nodes[::-1]
    names = [node.node_id for node in (first, second, third)]
    old, new = PREVIOUS_VERSION, PROTOCOL_VERSION
    with Writers(former.endpoints, count=4) as writers:
        until_known(former, dict.fromkeys(names, old))
        replace(former, first, writers)
        until_known(former, dict(zip(names, (new, old, old), strict=True)))
        replace(former, second, writers)
        until_known(former, dict(zip(names, (new, new, old), strict=True)))
        assert cluster_versions(former) == {old}, "one node of the former release holds all back"
        for node in former:
            with pytest.raises(Unsupported):
                ask_for_what_is_new(node)
        if order == "the leader last":      # and so the upgraded ones can go back
            replace(former, second, writers, PINNED)
            until_known(former, dict(zip(names, (new, old, old), strict=True)))
            replace(former, second, writers)
        replace(former, third, writers)
        eventually(lambda: cluster_versions(former) == {new}, within_s=WITHIN_S, what="the cluster to go on")
        writers.until(50)
    kept = {key: value for key, value in keys_of(first).items() if not bytes.fromhex(key).startswith(b"writer-")}
    assert kept == said["keys"]
    for node in former:
        ask_for_what_is_new(node)
    former.wait_until_equal()
    _there_is_no_way_back(former, third, PINNED)


def _there_is_no_way_back(cluster: Cluster, node: Node, former: dict[str, str]) -> None:
    """Neither does the former release start on that data, nor does anybody talk to it."""
    assert node.stop() == 0
    refusing = next(other for other in cluster if other.running)
    answer = hello(refusing, node_of(cluster.directory, OLDEST_PROTOCOL_VERSION, 0))
    assert (answer.opcode, answer.code) == (Opcode.ERROR, Status.UNSUPPORTED_VERSION)
    assert f"this cluster uses protocol version {PROTOCOL_VERSION},".encode() in answer.body
    node.start(environment=former)
    assert node.exit_status() == 1
    last = [line for line in node.log_text().splitlines() if "critical" in line][-1]
    assert f"a cluster that uses protocol version {PROTOCOL_VERSION}, but this node" in last
    assert "NEWER_VERSION" in last
    node.start()
    cluster.leader(within_s=WITHIN_S)
    cluster.wait_until_equal()


@pytest.mark.sample
def test_the_page_s_commands(former: Cluster) -> None:
    """The procedure as it stands there, by hand: what it shows is waited for, as a person would."""
    assert len(COMMANDS) >= 12
    endpoints = ("--endpoints", former.endpoints)
    said = ""
    released: set[str] = set()
    with Writers(former.endpoints, count=4) as writers:
        for command in COMMANDS:
            match command:
                case ["fastkv", "check", directory]:
                    node = former.nodes[Path(directory).name]
                    assert node.stop() == 0
                    found = run("check", str(node.data_path))
                    assert found.exit_code == 0, found.stdout + found.stderr
                case ["fastkv", "serve", "--config", _, "--node-id", node_id, *held]:
                    node = former.nodes[node_id]
                    if node.running:
                        assert node.stop() == 0
                    node.start(environment={"KV_PROTOCOL_VERSION": held[1]} if held else None)
                    released |= set() if held else {node_id}
                    former.leader(within_s=WITHIN_S)
                case ["fastkv", "leader", "transfer", to]:
                    eventually(
                        lambda to=to: run("leader", "transfer", to, *endpoints).exit_code == 0
                        or former.leader(within_s=WITHIN_S).node_id == to,
                        within_s=WITHIN_S, what=f"{to} to lead",
                    )  # fmt: skip
                case _:
                    said = eventually(
                        lambda command=command: (done := run(*command[1:], *endpoints)).exit_code == 0 and done.stdout,
                        within_s=WITHIN_S, what=shlex.join(command),
                    )  # fmt: skip
            if command == ["fastkv", "cluster", "status"] and "node-1" not in released:
                assert f"cluster protocol version: {PREVIOUS_VERSION}" in said
            writers.until(20)
        eventually(lambda: cluster_versions(former) == {PROTOCOL_VERSION}, within_s=WITHIN_S, what="the new version")
        said = run("cluster", "status", *endpoints).stdout
    assert f"cluster protocol version: {PROTOCOL_VERSION}" in said
    assert said.count(__version__) == 3


def test_the_next_release_and_this_one(tmp_path: Path) -> None:
    """Who speaks a version more than there is: it is answered in ours, or told which those are."""
    ours, later = PROTOCOL_VERSION, PROTOCOL_VERSION + 1
    with running_cluster(tmp_path, 1) as cluster:
        node = cluster.nodes["node-1"]
        eventually(lambda: cluster_versions(cluster) == {ours}, within_s=WITHIN_S, what="today's version")
        client = b"fkv1" + struct.pack("<HBB", later, CLIENT_ROLE, later - 1) + bytes(6)
        for body in (node_of(tmp_path, later, 1) + b"what it has appended", client):
            answer = hello(node, body)
            assert (answer.opcode, answer.code) == (Opcode.HELLO, Status.OK)
            assert struct.unpack_from("<HH", answer.body) == (ours, ours)
        for body, oldest in (node_of(tmp_path, later, 0), OLDEST_PROTOCOL_VERSION), (client[:7] + bytes(7), 1):
            answer = hello(node, body)
            assert (answer.opcode, answer.code) == (Opcode.ERROR, Status.UNSUPPORTED_VERSION)
            known = f"versions {oldest} to {ours}"
            assert answer.body.decode() == f"this node supports protocol {known}, not version {later}"
        with RawClient(node.raft_port) as talk:      # and a client of the former version, as all are so far
            assert talk.hello is not None
            assert struct.unpack_from("<HH", talk.hello.body) == (1, ours)
