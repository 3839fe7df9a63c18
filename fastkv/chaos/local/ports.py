"""Ports for servers that are about to start, chosen so that nothing else takes them in the meantime.

The kernel assigns port 0 from the ephemeral range, where an outgoing connection may take a port before its server is
up, or while a killed server is down. These ports therefore come from below that range.

That range is divided into blocks. A process claims a block by keeping its first port bound until the process exits, and
allocates the other ports in rotation. Concurrent processes, such as pytest-xdist workers, never receive the same port.
"""

import errno
import random
import socket
import threading
from pathlib import Path

LOWEST = 10_000
BLOCK_SIZE = 500
HOST = "127.0.0.1"
EPHEMERAL_RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
LINUX_FIRST_EPHEMERAL = 32_768


class _Block:
    """A range of ports that this process has claimed."""

    def __init__(self, ports: range) -> None:
        self._ports = ports
        self._next = 0

    def allocate(self, count: int) -> list[int] | None:
        """Return the next `count` consecutive free ports, or None if the block has no such run."""
        for index in (*range(self._next, len(self._ports)), *range(self._next)):
            run = self._ports[index : index + count]
            if len(run) == count and all(map(_is_free, run)):
                self._next = index + count
                return list(run)
        return None


_blocks: list[_Block] = []
_lock = threading.Lock()


def free_ports(count: int) -> list[int]:
    """Return `count` consecutive free loopback ports. Raises OSError if there are none."""
    with _lock:
        for block in _blocks:
            if (ports := block.allocate(count)) is not None:
                return ports
        while count < BLOCK_SIZE and (claimed := _claim_block()) is not None:
            _blocks.insert(0, claimed)
            if (ports := claimed.allocate(count)) is not None:
                return ports
    raise OSError(errno.EADDRINUSE, f"cannot find {count} free ports between {LOWEST} and {_first_ephemeral()}")


def _claim_block() -> _Block | None:
    firsts = list(range(LOWEST, _first_ephemeral() - BLOCK_SIZE + 1, BLOCK_SIZE))
    random.SystemRandom().shuffle(firsts)       # servers of an earlier process may still dial its ports
    for first in firsts:
        with socket.socket() as claim:
            if _bind(claim, first):
                claim.detach()      # stays bound until the process exits
                return _Block(range(first + 1, first + BLOCK_SIZE))
    return None


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        return _bind(probe, port)


def _bind(unbound: socket.socket, port: int) -> bool:
    try:
        unbound.bind((HOST, port))
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            return False
        raise
    return True


def _first_ephemeral() -> int:
    try:
        return int(EPHEMERAL_RANGE.read_text().split()[0])
    except FileNotFoundError:       # not Linux
        return LINUX_FIRST_EPHEMERAL
