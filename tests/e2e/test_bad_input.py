"""A node that cannot start says why and changes nothing, and one that receives invalid bytes keeps serving."""

import os
import socket
from contextlib import suppress
from pathlib import Path

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.chaos.local.ports import free_ports
from fastkv.storage.directory import DataDirectory
from tests.fixtures.raw_client import HEADER, HELLO_7, RawClient
from tests.framework.cluster import Cluster, Node, eventually, unconfigured_node

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    with unconfigured_node(tmp_path_factory.mktemp("single")) as node:
        node.start()
        eventually(lambda: node.status().get("is_leader"), what="a leader")
        yield node


def check_failed_start(node, status, *texts):
    node.start()
    try:
        assert node.exit_status() == status
    finally:
        node.kill()
    assert all(text in node.log_text() for text in texts), node.log_text()


def test_it_listens_on_loopback_only(single):
    files = set()
    for link in Path(f"/proc/{single.process.pid}/fd").iterdir():
        with suppress(FileNotFoundError):       # closed since
            files.add(os.readlink(link))
    rows = [line.split() for table in ("tcp", "tcp6") for line in Path("/proc/net", table).read_text().splitlines()]
    listening = [row[1].split(":")[0] for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in files]
    assert len(listening) == 2
    assert set(listening) <= {"0100007F", "00000000000000000000000001000000"}


@pytest.mark.long
def test_a_port_or_a_directory_in_use(single, tmp_path):
    rival = Node("node-1", None, single.http_port, *free_ports(1), tmp_path)
    check_failed_start(rival, 1, f"127.0.0.1:{single.http_port}", "in use")
    check_failed_start(Node("node-1", None, *free_ports(2), single.log_path.parent), 1, "DIRECTORY_IN_USE")
    assert single.put("still", "serving")[0] == 201


@pytest.mark.long
@pytest.mark.parametrize("field", ["cluster", "node_id"])
def test_a_directory_of_another_node_or_cluster(tmp_path, field):
    (node,) = cluster = Cluster(tmp_path, 1)
    DataDirectory.open(node.data_path, **{"cluster": cluster.name, "node_id": "node-1", field: "foreign"}).close()
    check_failed_start(node, 1, "WRONG_DIRECTORY", "foreign")


@pytest.mark.long
@pytest.mark.parametrize(("text", "expected"), [
    ("raft:\n  election_timeout: 100\n", ["election_timeout", ":2"]),
    ("raft: [\n", ["YAML"]),
    ("server: {host: 0.0.0.0}\n", ["insecure: true"]),
])  # fmt: skip
def test_an_invalid_configuration(tmp_path, text, expected):
    (config := tmp_path / "bad.yaml").write_text(f"{text}cluster: {{data_dir: {tmp_path}}}\n")
    check_failed_start(Node("node-1", config, *free_ports(2), tmp_path), 2, *expected)


def test_a_corrupt_log_is_refused_and_a_torn_tail_is_not(single):
    for number in range(50):
        assert single.put(f"k{number}", "v" * 100)[0] == 201
    single.kill()
    segment = min((single.data_path / "wal").glob("*.wal"))
    intact = segment.read_bytes()
    middle, end = intact.index(b"k25"), len(intact.rstrip(b"\0"))
    segment.write_bytes(corrupt := intact[:middle] + b"K" + intact[middle + 1 :])
    check_failed_start(single, 1, "repair from peers")
    assert segment.read_bytes() == corrupt
    segment.write_bytes(intact[: end + 16] + b"\x5a" * 100 + intact[end + 116 :])
    single.start()
    eventually(lambda: single.status().get("is_leader"), what="a leader")
    assert all(single.get(f"k{number}")[0] == 200 for number in range(50))


@pytest.mark.parametrize(("hello", "opcode", "nbytes", "body", "text"), [
    (None, Opcode.HELLO, 1 << 31, b"", b"limit"),
    (None, Opcode.PUT, 8, b"no hello", b"HELLO"),
    (None, Opcode.HELLO, 8, b"nonsense", b"HELLO"),
    (HELLO_7, Opcode.PUT, 1 << 30, b"", b"limit"),
])  # fmt: skip
def test_an_invalid_frame_gets_an_error_and_a_close(single, hello, opcode, nbytes, body, text):
    with RawClient(single.raft_port, hello) as raw:
        raw.socket.sendall(HEADER.pack(nbytes, opcode, 0, 0, 7) + body)
        answer = raw.read()
        assert (answer.opcode, text in answer.body, raw.at_end()) == (Opcode.ERROR, True, True)


def test_an_unknown_opcode_is_answered_and_the_connection_stays_open(single):
    with RawClient(single.raft_port) as raw:
        assert raw.ask(0x3F, b"what").code == Status.UNKNOWN_OPCODE
        assert raw.ask(Opcode.PING, b"ping").body == b"ping"


def test_http_at_the_wrong_port_gets_an_error_and_a_close(single):
    """It begins like a Redis command, but none of its lines is executed."""
    with socket.create_connection(("127.0.0.1", single.raft_port), timeout=60) as raw, raw.makefile("rb") as stream:
        raw.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nSET http yes\r\n\r\n")
        answer = stream.read()
    assert answer.startswith(b"HTTP/1.1 400 ")
    assert answer.endswith(b"this node's HTTP port is %d\n" % single.http_port)
    assert single.get("http")[0] == 404
