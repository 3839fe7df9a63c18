"""A minimal idle node on uvloop, which only sends or echoes heartbeats.

    python -m bench.cluster.bare_heartbeats follower PORT
    python -m bench.cluster.bare_heartbeats leader FOLLOWER_PORT...

`bench.cluster.idle` starts three of these to measure the cost of the kernel and the event loop without Raft.
"""

import asyncio
import sys
from typing import cast

import uvloop

HEARTBEAT = bytes(88)
HEARTBEAT_S = 0.025


class Follower(asyncio.Protocol):
    """Echoes everything that it receives."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._transport.write(data)


async def serve(role: str, ports: list[int]) -> None:
    """Run until the process is terminated."""
    loop = asyncio.get_running_loop()
    if role == "follower":
        await loop.create_server(Follower, "127.0.0.1", ports[0])
    else:
        beat([(await loop.create_connection(asyncio.Protocol, "127.0.0.1", port))[0] for port in ports], loop)
    print("ready", flush=True)
    await loop.create_future()


def beat(followers: list[asyncio.Transport], loop: asyncio.AbstractEventLoop) -> None:
    """Send each follower a heartbeat, and schedule the next one."""
    for follower in followers:
        follower.write(HEARTBEAT)
    loop.call_later(HEARTBEAT_S, beat, followers, loop)


if __name__ == "__main__":
    uvloop.run(serve(sys.argv[1], [int(port) for port in sys.argv[2:]]))
