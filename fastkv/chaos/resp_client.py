"""A minimal RESP2 client for one node. Its errors distinguish *not done* from *outcome unknown*."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Self

TIMEOUT_S = 8.0
"""Longer than a node takes to report a failure."""


class RespError(Exception):
    """A command got an error, or no reply."""

    def __init__(self, reason: str, *, may_be_done: bool) -> None:
        super().__init__(reason)
        self.may_be_done = may_be_done


class RespClient:
    """Sends one command at a time on one connection. It must not be used after an error."""

    def __init__(self, address: str) -> None:
        self._host, _, self._port = address.rpartition(":")
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        if self._streams is not None:
            self._streams[1].transport.abort()

    async def execute(self, command: Sequence[str]) -> list[str]:
        """Return the strings and numbers of a command's reply; none for nil. Raises RespError on failure."""
        is_sent = False
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if self._streams is None:
                    self._streams = await asyncio.open_connection(self._host, int(self._port))
                    # A proxy also accepts connections for a node that is down. It reads a frame header first.
                    await self._request(*self._streams, ["ECHO", "ready"])
                if self._streams[0].at_eof() or self._streams[1].is_closing():
                    raise EOFError("the node has closed the connection")
                is_sent = True
                return await self._request(*self._streams, command)
        except (OSError, EOFError) as error:
            raise RespError(repr(error), may_be_done=is_sent) from None

    async def _request(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, command: Sequence[str]
    ) -> list[str]:
        words = [word.encode() for word in command]
        writer.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words))
        return await _read_reply(reader)


async def _read_reply(reader: asyncio.StreamReader) -> list[str]:
    line = (await reader.readuntil(b"\r\n")).decode()
    kind, text = line[0], line[1:-2]
    if kind == "-":
        raise RespError(text, may_be_done=text.startswith("UNCERTAIN"))
    if kind == "*":
        return [value for _ in range(int(text)) for value in await _read_reply(reader)]
    if kind == "$":
        return [] if int(text) < 0 else [(await reader.readexactly(int(text) + 2))[:-2].decode()]
    return [text]
