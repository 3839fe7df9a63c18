"""A real datagram socket in systemd's place: what a node tells, when, and that nobody has to listen."""

import logging
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from fastkv.server.process import systemd
from tests.framework.cluster import Node, unconfigured_node

PATIENT_S = 60


@pytest.fixture
def manager(tmp_path: Path) -> socket.socket:
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    listening.bind(str(tmp_path / "notify"))
    listening.settimeout(PATIENT_S)
    return listening


def test_the_lines_arrive_as_one_datagram(
    manager: socket.socket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    assert systemd.notify(systemd.READY, "STATUS=serving")
    assert manager.recv(100) == b"READY=1\nSTATUS=serving"


def test_a_name_in_the_abstract_namespace(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listening:
        listening.settimeout(PATIENT_S)
        listening.bind(f"\0fastkv-test{tmp_path}")
        monkeypatch.setenv("NOTIFY_SOCKET", f"@fastkv-test{tmp_path}")
        assert systemd.notify(systemd.READY)
        assert listening.recv(100) == b"READY=1"


def test_without_a_manager_nothing_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    assert not systemd.notify(systemd.READY)


def test_a_missing_manager_is_logged_and_stops_nothing(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "nobody"))
    with caplog.at_level(logging.WARNING):
        assert not systemd.notify(systemd.READY)
    assert "cannot notify the service manager at NOTIFY_SOCKET=" in caplog.text


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with unconfigured_node(tmp_path) as made:
        yield made


@pytest.mark.e2e
def test_a_node_notifies_readiness_and_shutdown(
    manager: socket.socket, tmp_path: Path, node: Node
) -> None:
    node.start(environment={"NOTIFY_SOCKET": str(tmp_path / "notify")})
    assert manager.recv(1000) == b"READY=1\nSTATUS=serving"
    assert node.request("GET", "/livez")[0] == 200, "it listens already"
    assert node.stop() == 0
    assert manager.recv(1000) == b"STOPPING=1\nSTATUS=draining"


@pytest.mark.e2e
def test_a_node_that_cannot_start_is_never_ready(
    manager: socket.socket, tmp_path: Path, node: Node
) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", node.raft_port))
        taken.listen()
        node.start(environment={"NOTIFY_SOCKET": str(tmp_path / "notify")})
        assert node.exit_status() == 1
    manager.setblocking(False)
    with pytest.raises(BlockingIOError):
        manager.recv(1000)
