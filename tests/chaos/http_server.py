"""An HTTP server with scripted responses."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from fastkv.chaos.local.ports import free_ports

Serve = Callable[[bytes], Awaitable[bytes | None]]


@asynccontextmanager
async def server(serve: Serve) -> AsyncIterator[str]:
    """Answers the head of each request with what `serve` makes of it; None hangs up."""
    serving: dict[asyncio.Task[object], asyncio.StreamWriter] = {}

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        serving[task] = writer
        try:
            while True:
                answer = await serve(await reader.readuntil(b"\r\n\r\n"))
                if answer is None:
                    break
                writer.write(answer)
        except (EOFError, ConnectionError):
            pass
        finally:
            writer.close()

    (port,) = free_ports(1)
    listening = await asyncio.start_server(handle, "127.0.0.1", port)
    try:
        yield f"127.0.0.1:{port}"
    finally:
        listening.close()
        await listening.wait_closed()
        for writer in serving.values():
            writer.transport.abort()
        await asyncio.gather(*serving)


def answer(status: int, body: bytes) -> bytes:
    return b"HTTP/1.1 %d Whatever\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body)
