"""MONITOR for the whole cluster. A node with a monitoring client polls all nodes, which record only while polled."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from fastkv.api.redis.messaging.subscriber import Subscriber
from fastkv.service.diagnostics.fields import Json
from fastkv.service.node_service import NodeService

PERMISSION = "log"
POLL_S = 0.05
RECORDING_S = 3.0
"""How long a node records after a poll."""
MAX_BUFFER_BYTES = 512 << 10
ESCAPES = {byte: f"\\x{byte:02x}" for byte in range(256) if not 32 <= byte < 127} | {
    ord(char): f"\\{letter}" for char, letter in zip('\\"\n\r\t\a\b', '\\"nrtab', strict=True)
}


@dataclass(slots=True)
class _Buffer:
    """What one node will get with its next poll."""

    timer: asyncio.TimerHandle
    lines: list[str] = field(default_factory=list)
    nbytes: int = 0
    dropped: int = 0


class Monitor:
    """Records this node's commands, and serves its viewers. `on_switched` is called when `is_recording` changes."""

    def __init__(self, service: NodeService, on_switched: Callable[[], None]) -> None:
        self._service, self._on_switched = service, on_switched
        self.viewers: set[Subscriber] = set()
        self._buffers: dict[str, _Buffer] = {}
        self._poller: asyncio.Task[None] | None = None
        service.diagnostics.sources["monitor"] = self._take

    @property
    def is_recording(self) -> bool:
        """Whether any node has a viewer."""
        return bool(self._buffers)

    def record(self, db: int, words: list[bytes], sender: str = "lua") -> None:
        """Record an abbreviated command."""
        line = ""
        for buffer in self._buffers.values():
            if buffer.nbytes < MAX_BUFFER_BYTES:
                buffer.lines.append(line := line or _format(db, sender, words))
                buffer.nbytes += len(line)
            else:
                buffer.dropped += 1

    def _take(self, request: Json) -> Json:
        poller = request["node"]
        taken = self._buffers.get(poller)
        self._buffers[poller] = _Buffer(asyncio.get_running_loop().call_later(RECORDING_S, self._expire, poller))
        if taken is None:
            self._switch()
            return {"lines": []}
        taken.timer.cancel()
        if taken.dropped:
            taken.lines.append(_format(0, "?:0", [b"... (%d more commands)" % taken.dropped]))
        return {"lines": taken.lines}

    def _expire(self, poller: str) -> None:
        del self._buffers[poller]
        self._switch()

    def _switch(self) -> None:
        self._service.activity.on_script_command = self.record if self._buffers else None
        self._on_switched()

    async def poll(self) -> None:
        """Make the reachable nodes record, and send what they have to the viewers."""
        results = await self._service.diagnostics.gather("monitor", {"node": self._service.config.node_id})
        lines = sorted((line for each in results.values() for line in each["lines"]), key=lambda line: line[:17])
        output = "".join(f"+{line}\r\n" for line in lines).encode()
        for viewer in list(self.viewers):
            caller = viewer.connection.caller
            has_right = caller.has_redis_permission(PERMISSION) and not caller.find_denied(b"monitor")
            if not has_right or not caller.may_read_everything:
                viewer.drop("it has lost the permissions for MONITOR")
            elif output:
                viewer.push(output)

    def add_viewer(self, viewer: Subscriber) -> None:
        """Send a session the results of later polls."""
        self.viewers.add(viewer)
        if self._poller is None or self._poller.done():
            self._poller = self._service.peers.spawn(self._keep_polling())

    async def _keep_polling(self) -> None:
        while self.viewers:
            await asyncio.sleep(POLL_S)
            await self.poll()


def _format(db: int, sender: str, words: list[bytes]) -> str:
    quoted = " ".join(f'"{word.decode("latin-1").translate(ESCAPES)}"' for word in words)
    return f"{time.time():.6f} [{db} {sender}] {quoted}"
