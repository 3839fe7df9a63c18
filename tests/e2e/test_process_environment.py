"""What a node is started by: a log that nobody reads, a terminal that is closed, SIGHUP for a daemon."""

import os
import pty
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from fastkv.server.runtime import EXIT_TEMPFAIL
from tests.e2e.shell import MAY_HAVE_NONE
from tests.framework.cluster import START_TIMEOUT_S, Node, eventually, unconfigured_node

pytestmark = pytest.mark.e2e

ANY_SHELL = ("env", "--default-signal=HUP")
"""Whatever the tests run under: nohup ignores the signal for all that it starts."""


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with unconfigured_node(tmp_path) as made:
        yield made


def leads(node: Node) -> None:
    eventually(lambda: node.status().get("is_leader"), within_s=START_TIMEOUT_S, what="a leader")


def test_a_daemon_with_an_unread_log_serves_ignores_sighup_and_stops(node: Node) -> None:
    os.mkfifo(node.log_path)
    reader = os.open(node.log_path, os.O_RDONLY | os.O_NONBLOCK)
    writer = os.open(node.log_path, os.O_WRONLY | os.O_NONBLOCK)
    with suppress(BlockingIOError):
        while True:
            os.write(writer, b"." * 4096)
    os.close(writer)
    node.start(wrap=(*ANY_SHELL, "setsid"))
    leads(node)
    node.signal(signal.SIGHUP)
    assert node.put("a", "1")[0] == 201
    assert node.get("a")[1]["value"] == "1"
    assert node.stop() == 0, "it does not wait for a reader either"
    os.close(reader)


def test_a_node_whose_terminal_is_closed_stops_cleanly(node: Node) -> None:
    terminal, other_end = pty.openpty()
    node.start(wrap=(*ANY_SHELL, "setsid", "sh", "-c", f'exec "$@" <{os.ttyname(other_end)}', "sh"))
    leads(node)
    os.close(other_end)
    os.close(terminal)
    assert node.exit_status() == 0
    assert "stopped" in node.log_text().splitlines()[-1]


NO_NETWORK = ("unshare", "--net")


@pytest.mark.parametrize(
    ("host", "within"),
    [
        pytest.param("192.0.2.1", (), id="address"),        # for documentation: no machine has it
        pytest.param(
            "db1.example.org", NO_NETWORK, id="name", marks=pytest.mark.skipif(not MAY_HAVE_NONE, reason="needs root")
        ),
    ],
)
def test_an_address_or_name_that_is_not_available_yet_may_be_retried(
    node: Node, tmp_path: Path, host: str, within: tuple[str, ...]
) -> None:
    config = tmp_path / "cluster.yaml"
    config.write_text(f'server: {{host: "{host}"}}\nsecurity: {{insecure: true}}\n')
    node.start(wrap=within, environment={"KV_CONFIG": str(config)})
    assert node.exit_status() == EXIT_TEMPFAIL
    assert f"cannot listen for the binary protocol on {host}" in node.log_text()
