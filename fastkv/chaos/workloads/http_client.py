"""A minimal keep-alive HTTP client for one node, used by the workload and to query cluster status.

Errors report whether the request may have reached the node, which distinguishes *not done* from *outcome unknown*.
"""

import asyncio
from collections.abc import Mapping
from typing import Any, NamedTuple

import orjson

from fastkv.config import HostPort, parse_host_port

LINE_LIMIT_BYTES = 1 << 16


class Response(NamedTuple):
    """An HTTP response."""

    status: int
    body: bytes

    def json(self) -> dict[str, Any]:
        """Parse the body. Raises ValueError if it is not a JSON object."""
        parsed = orjson.loads(self.body)
        if not isinstance(parsed, dict):
            raise ValueError("the response body is not a JSON object")
        return parsed


class HttpClientError(Exception):
    """No response was received. `sent` is true if the node may have received the request."""

    def __init__(self, reason: BaseException | str, *, sent: bool) -> None:
        super().__init__(str(reason) or type(reason).__name__)
        self.sent = sent


class HttpClient:
    """Sends one request at a time to one node. After a failure, the next request reconnects."""

    def __init__(self, address: str) -> None:
        parsed = parse_host_port(address)
        assert parsed is not None, address
        self.address: HostPort = parsed
        self._reader: asyncio.StreamReader | None = None
        self._writer: asyncio.StreamWriter | None = None

    async def request(
        self,
        method: str,
        path: str,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        *,
        timeout_s: float = 1.0,
    ) -> Response:
        """Send a request and return the response. Raises HttpClientError on failure or timeout."""
        sent = False
        try:
            async with asyncio.timeout(timeout_s):
                reader, writer = await self._connect()
                sent = True
                writer.write(self._head(method, path, body, headers or {}) + body)
                return await self._read_response(reader)
        except (OSError, EOFError, ValueError, TimeoutError) as error:
            self.close()
            raise HttpClientError(error, sent=sent) from None
        except BaseException:
            self.close()        # a late response must not be matched to the next request
            raise

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if self._reader is None or self._writer is None or self._reader.at_eof():
            self.close()
            self._reader, self._writer = await asyncio.open_connection(*self.address, limit=LINE_LIMIT_BYTES)
        return self._reader, self._writer

    def _head(self, method: str, path: str, body: bytes, headers: Mapping[str, str]) -> bytes:
        fields = {"Host": str(self.address), "Content-Length": str(len(body)), **headers}
        lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        return f"{method} {path} HTTP/1.1\r\n{lines}\r\n".encode()

    async def _read_response(self, reader: asyncio.StreamReader) -> Response:
        head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
        status = int(head[0].split()[1])
        fields = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in head[1:])}
        if fields.get("transfer-encoding") == "chunked":
            body = await _read_chunks(reader)
        else:
            body = await reader.readexactly(int(fields["content-length"]))
        if fields.get("connection", "").lower() == "close":
            self.close()
        return Response(status, body)

    def close(self) -> None:
        """Close the connection."""
        if self._writer is not None:
            self._writer.transport.abort()
        self._reader = self._writer = None


async def _read_chunks(reader: asyncio.StreamReader) -> bytes:
    body = bytearray()
    while True:
        size = int(await reader.readuntil(b"\r\n"), 16)
        body += (await reader.readexactly(size + 2))[:size]
        if not size:
            return bytes(body)
