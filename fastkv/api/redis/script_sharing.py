"""Fetches scripts from other nodes, so that a SHA-1 stays valid when a client moves or its node restarts."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field

from fastkv.api.redis.script_flushes import ScriptFlushes
from fastkv.service.node_service import NodeService

CHANNEL = b"\0scripts"
"""The internal channel on which nodes share loaded scripts."""
FLUSH_CHANNEL = b"\0script-flush"
"""Replaced by `script_flushes` in protocol version 11."""
REQUEST_CHANNEL = b"\0script-request"
"""Carries a SHA-1."""
RESPONSE_CHANNEL = b"\0script-response"
"""Carries the SHA-1, followed by the script's source if the sender has it."""
SHA_BYTES = 40
FETCH_TIMEOUT_S = 0.5
MAX_FETCHES = 64
"""How many scripts one command fetches at a time."""


@dataclass(slots=True)
class _Fetch:
    missing_responses: int
    done: asyncio.Event = field(default_factory=asyncio.Event)


class ScriptSharing:
    """Requests scripts from the peers, and answers their requests."""

    def __init__(self, service: NodeService) -> None:
        self._service = service
        self._scripts = scripts = service.commands.scripts
        self._fetches: dict[bytes, _Fetch] = {}
        self.flushes = ScriptFlushes(scripts, service.peers)
        self._service.internal_channels[CHANNEL] = self._add
        self._service.internal_channels[REQUEST_CHANNEL] = self._on_request
        self._service.internal_channels[RESPONSE_CHANNEL] = self._on_response
        self._service.internal_channels[FLUSH_CHANNEL] = lambda _: scripts.flush()

    async def fetch(self, names: Sequence[bytes]) -> None:
        """Cache the scripts that this node lacks and a peer has. Return when all peers have responded, or time out."""
        missing = {name.lower() for name in names if self._scripts.source(name) is None}
        peers = sum(map(self._service.peers.is_responsive, self._service.peers.link_states)) if missing else 0
        if peers and self._service.capabilities.internal_channels:
            await asyncio.gather(*(self._fetch_one(name, peers) for name in missing if len(name) == SHA_BYTES))

    async def _fetch_one(self, name: bytes, peers: int) -> None:
        fetch = self._fetches.get(name)
        if fetch is not None:
            await fetch.done.wait()
            return
        fetch = self._fetches[name] = _Fetch(peers)
        timer = asyncio.get_running_loop().call_later(FETCH_TIMEOUT_S, fetch.done.set)
        try:
            self._service.publish(REQUEST_CHANNEL, name)
            await fetch.done.wait()
        finally:
            timer.cancel()
            self._fetches.pop(name).done.set()

    def _add(self, source: bytes) -> None:
        if not self.flushes.spreading:
            self._scripts.add(source)

    def _on_request(self, name: bytes) -> None:
        if len(name) == SHA_BYTES:
            source = None if self.flushes.spreading else self._scripts.source(name)
            self._service.publish(RESPONSE_CHANNEL, name + (source or b""))

    def _on_response(self, message: bytes) -> None:
        name, text = message[:SHA_BYTES], message[SHA_BYTES:]
        fetch = self._fetches.get(name)
        if fetch is None:
            return
        fetch.missing_responses -= 1
        if text and hashlib.sha1(text).hexdigest().encode() == name:
            self._add(text)
            fetch.done.set()
        elif fetch.missing_responses <= 0:
            fetch.done.set()
