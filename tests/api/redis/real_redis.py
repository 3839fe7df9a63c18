"""A real Redis process for comparison. It listens on a Unix socket and persists nothing."""

import socket
import subprocess
from collections.abc import Sequence
from io import BytesIO
from pathlib import Path

import pytest

from tests.programs import find_program
from tests.reference.resp import encode as request
from tests.reference.resp import read_reply

REFERENCE = "redis-server-7.4"
"""The release whose replies a node gives."""
installed = pytest.mark.needs(REFERENCE)
both_installed = pytest.mark.needs(REFERENCE, "redis-server")
"""For tests that also run the system's Redis or its tools."""

REDIS_8, VALKEY_9 = "redis-server-8.8", "valkey-server-9.1"
NEWER_SERVERS = [pytest.param(name, marks=[pytest.mark.long, pytest.mark.needs(name)]) for name in (REDIS_8, VALKEY_9)]


class RealRedis:
    """Starts Redis, sends commands to it and returns the raw replies."""

    def __init__(
        self, directory: Path, databases: int = 1, options: Sequence[str] = (), program: str = REFERENCE
    ) -> None:
        self.directory = directory
        path = directory / "redis.sock"
        stores = ["--save", "", "--databases", str(databases), "--dir", str(directory)]
        self._process = subprocess.Popen(
            [find_program(program), "--port", "0", "--unixsocket", path, *stores, *options],
            stdout=subprocess.PIPE,
            text=True,
        )
        self.wait_for_log("ready to accept connections")
        self._path = str(path)
        self._connections: dict[int, socket.socket] = {}
        self._unread: dict[int, bytes] = {}

    def _connect(self, connection: int) -> socket.socket:
        talk = self._connections.get(connection)
        if talk is None:
            talk = self._connections[connection] = socket.socket(socket.AF_UNIX)
            talk.settimeout(30)
            talk.connect(self._path)
        return talk

    def __call__(self, *arguments: bytes, connection: int = 0) -> bytes:
        """Send a command on the given connection, and return the reply."""
        talk = self._connect(connection)
        talk.sendall(request(arguments))
        answer = b""
        while not complete(answer):
            more = talk.recv(1 << 20)
            assert more, f"Redis has closed the connection behind {answer!r}"
            answer += more
        return answer

    def wait_for_log(self, text: str) -> None:
        """Read the log up to a line that contains `text`, in any case."""
        assert self._process.stdout is not None
        assert any(text.lower() in line.lower() for line in self._process.stdout), "redis-server ended"

    def messages(self, connection: int) -> bytes:
        """Return the messages that a RESP2 subscriber has received since the last call."""
        pong = request((b"pong", b""))
        return self.until(pong, [b"ping"], connection=connection).removesuffix(pong)

    def until(self, end: bytes, *commands: Sequence[bytes], connection: int) -> bytes:
        """Send commands, and return all output up to and including `end`."""
        talk, received = self._connect(connection), self._unread.pop(connection, b"")
        talk.sendall(b"".join(request(tuple(command)) for command in commands))
        while end not in received:
            more = talk.recv(1 << 20)
            assert more, f"Redis has closed the connection after {received!r}"
            received += more
        before, _, self._unread[connection] = received.rpartition(end)      # a key may have expired meanwhile
        return before + end

    def close(self) -> None:
        """Close the connections and kill the process."""
        for connection in self._connections.values():
            connection.close()
        self._process.kill()        # it has nothing to save, and may be busy
        self._process.communicate(timeout=30)


def redis_7_0(directory: Path, databases: int = 1, options: Sequence[str] = ()) -> RealRedis:
    """Start Debian 12's Redis, which is the oldest release that data can move both from and to."""
    return RealRedis(directory, databases, options, "redis-server")


def complete(answer: bytes) -> bool:
    """Return whether `answer` holds a complete RESP2 or RESP3 reply."""
    try:
        return bool(read_reply(BytesIO(answer)))
    except EOFError:
        return False
