"""A minimal RESP2 client for one node. Its errors distinguish *not done* from *outcome unknown*."""

import asyncio
from collections.abc import Sequence
from typing import Any, Self

from fastkv.wire.resp import ReplyError, RespReader, encode_command

RECEIVE_BYTES = 64 << 10
TIMEOUT_S = 8.0
"""Longer than a node takes to report a failure."""


class RespError(Exception):
    """A command got an error, or no reply."""

    def __init__(self, reason: str, *, may_be_done: bool) -> None:
        super().__init__(reason)
        self.may_be_done = may_be_done


class RespClient:
    """Sends one command at a time on one connection. It must not be used after an error."""

    def __init__(self, address: str, db: int = 0) -> None:
        self._db = db
        self._host, _, self._port = address.rpartition(":")
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Disconnect."""
        if self._streams is not None:
            self._streams[1].transport.abort()

    async def execute(self, command: Sequence[str]) -> list[str]:
        """Return the strings and numbers of a command's reply; none for nil. Raises RespError on failure."""
        is_sent = False
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if self._streams is None:
                    self._streams = await asyncio.open_connection(self._host, int(self._port))
                    # A proxy also accepts connections for a node that is down.
                    await self._request(*self._streams, ["SELECT", str(self._db)])
                if self._streams[0].at_eof() or self._streams[1].is_closing():
                    raise EOFError("the node has closed the connection")
                is_sent = True
                return await self._request(*self._streams, command)
        except (OSError, EOFError) as error:
            raise RespError(repr(error), may_be_done=is_sent) from None

    async def _request(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, command: Sequence[str]
    ) -> list[str]:
        writer.write(encode_command(command))
        parser = RespReader()
        while data := await reader.read(RECEIVE_BYTES):
            if replies := parser.feed(data):
                return _flatten(replies[0][0])
        raise EOFError("the node has closed the connection")


def _flatten(reply: Any) -> list[str]:
    if isinstance(reply, ReplyError):
        raise RespError(str(reply), may_be_done=str(reply).startswith("UNCERTAIN"))
    if reply is None or isinstance(reply, list):
        return [value for each in reply or () for value in _flatten(each)]
    return [reply.decode() if isinstance(reply, bytes) else str(reply)]
