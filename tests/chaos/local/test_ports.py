"""Ports that stay free until a server takes them."""

import errno
import socket
import subprocess
import sys

import pytest

from fastkv.chaos.local import ports
from fastkv.chaos.local.ports import free_ports


def test_they_differ_and_no_outgoing_connection_draws_them() -> None:
    given = free_ports(20)
    assert len(set(given)) == 20
    assert max(given) < int(ports.EPHEMERAL_RANGE.read_text().split()[0])


def test_ports_are_consecutive_and_not_reused_by_the_next_call() -> None:
    first, second = free_ports(6), free_ports(6)
    assert first == list(range(first[0], first[0] + 6))
    assert not set(first) & set(second)


def test_what_is_taken_is_not_given(monkeypatch: pytest.MonkeyPatch) -> None:
    claim, taken = free_ports(2)
    monkeypatch.setattr(ports, "_blocks", [])
    monkeypatch.setattr(ports, "BLOCK_SIZE", 2)
    monkeypatch.setattr(ports, "LOWEST", claim)
    monkeypatch.setattr(ports, "_first_ephemeral", lambda: taken + 1)
    with socket.socket() as held:
        held.bind(("127.0.0.1", taken))
        with pytest.raises(OSError, match="cannot find 1 free ports") as raised:
            free_ports(1)
    assert raised.value.errno == errno.EADDRINUSE
    assert free_ports(1) == [taken]


OTHER_PROCESS = """
import sys
from fastkv.chaos.local import ports
ports.LOWEST = int(sys.argv[1])
ports._first_ephemeral = lambda: ports.LOWEST + ports.BLOCK_SIZE
ports.free_ports(1)
"""


def test_another_process_gets_no_port_of_a_claimed_block() -> None:
    (port,) = free_ports(1)
    first = port - (port - ports.LOWEST) % ports.BLOCK_SIZE
    command = [sys.executable, "-c", OTHER_PROCESS, str(first)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert "cannot find 1 free ports" in done.stderr
