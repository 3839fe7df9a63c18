"""A Redis client that sends exactly what a test gives it, and never retries."""

import socket
import ssl
from typing import Any

import hiredis

from fastkv.chaos.local.polling import PATIENCE_S, eventually
from tests.reference.resp import read_reply

OK = b"OK"
END = b"-ERR unknown command 'end', with args beginning with: \r\n"
"""The reply to `end`, in every state of a connection."""

Command = str | bytes | tuple[str | bytes | int, ...]
"""Space-separated words, raw bytes, or separate arguments."""


def pack(command: Command) -> bytes:
    if isinstance(command, bytes):
        return command
    return hiredis.pack_command(tuple(command.split()) if isinstance(command, str) else command)


def parse(output: bytes) -> list[Any]:
    """Decode complete replies. An error is returned as an exception."""
    reader = hiredis.Reader(notEnoughData=...)
    reader.feed(output)
    return list(iter(reader.gets, ...))


class Client:
    """One connection to a port of this machine."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.address = "{}:{}".format(*self.socket.getsockname())
        self.input = self.socket.makefile("rb")

    def __call__(self, *arguments: str | bytes | int) -> Any:
        """Execute a command, given as one string or as separate arguments, and return its reply."""
        return parse(self.raw(*arguments))[0]

    def raw(self, *arguments: str | bytes | int) -> bytes:
        """Execute a command, and return its encoded reply."""
        self.send(arguments[0] if len(arguments) == 1 and isinstance(arguments[0], str) else arguments)
        return read_reply(self.input)

    def replies(self, *commands: Command) -> list[Any]:
        """Execute a pipeline. Return its replies, and of each error only the code."""
        self.send(*commands)
        return [str(each).split()[0] if isinstance(each, Exception) else each for each in self.answers(len(commands))]

    def output(self, *commands: Command) -> bytes:
        """Execute a pipeline, and return all unread output: messages, and any number of replies to each command."""
        self.send(*commands, "end")
        return b"".join(iter(lambda: read_reply(self.input), END))

    def messages(self) -> list[bytes]:
        """Return the texts of the pub/sub messages that have arrived."""
        return [each[-1] for each in parse(self.output())]

    def send(self, *commands: Command) -> None:
        self.socket.sendall(b"".join(map(pack, commands)))

    def answer(self) -> Any:
        """Return the next reply or message."""
        return parse(read_reply(self.input))[0]

    def answers(self, count: int) -> list[Any]:
        return [self.answer() for _ in range(count)]

    def ended(self) -> bool:
        """Return whether the node closes the connection without further output."""
        try:
            return self.input.read(1) == b""
        except ConnectionError:
            return True

    def until_blocked(self, count: int) -> None:
        """Wait until the node has `count` blocked clients."""
        eventually(lambda: b"blocked_clients:%d\r" % count in self("INFO clients"), every_s=0.001)

    def close(self) -> None:
        self.input.close()
        self.socket.close()


def store(client: Client, keys) -> None:
    assert client("mset", *(word for key in keys for word in (key, "v"))) == OK


def scanned(client: Client, *options: str) -> list[bytes]:
    cursor, found = client("scan", 0, *options)
    while cursor != b"0":
        cursor, keys = client("scan", cursor, *options)
        found += keys
    return found
