"""Fetches scripts from other nodes, so that a SHA-1 stays valid when a client moves or its node restarts."""

import asyncio
import hashlib
from collections.abc import Callable, Sequence

from fastkv._core.codes import Status
from fastkv._core.redis.commands.scripting import Scripts
from fastkv.api.redis.scripts.script_flushes import ScriptFlushes
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.wire.peer_requests import SHA_BYTES, FetchScript, PeerReply

CHANNEL = b"\0scripts"
"""The internal channel on which nodes share loaded scripts."""
FETCH_TIMEOUT_S = 0.5
MAX_FETCHES = 64
"""How many scripts one command fetches at a time."""


class ScriptSharing:
    """Requests scripts from the peers, and answers their requests."""

    def __init__(
        self, scripts: Scripts, peers: PeerRequests, internal_channels: dict[bytes, Callable[[bytes], object]]
    ) -> None:
        self._scripts, self._peers = scripts, peers
        self._fetches: dict[bytes, asyncio.Task[None]] = {}
        """The fetch in progress for each name, which all commands that need the script share."""
        self.flushes = ScriptFlushes(scripts, peers)
        internal_channels[CHANNEL] = self._add
        peers.handlers[FetchScript] = self._serve

    async def fetch(self, names: Sequence[bytes]) -> None:
        """Cache the scripts that this node lacks and a peer has. Return when all peers have responded, or time out."""
        missing = {name.lower() for name in names if len(name) == SHA_BYTES and self._scripts.source(name) is None}
        if not missing or not self._peers.reachable:
            return
        for name in missing.difference(self._fetches):
            self._fetches[name] = self._peers.spawn(self._fetch_from_any(name))
        await asyncio.wait([self._fetches[name] for name in missing])

    async def _fetch_from_any(self, name: bytes) -> None:
        attempts = [asyncio.create_task(self._fetch_from(peer, name)) for peer in self._peers.reachable]
        try:
            for attempt in asyncio.as_completed(attempts):
                if await attempt:
                    return
        finally:
            del self._fetches[name]
            for task in attempts:
                task.cancel()

    async def _fetch_from(self, peer: str, name: bytes) -> bool:
        """Ask one peer for a script, and return whether it had it."""
        reply = await self._peers.ask(peer, FetchScript(name), FETCH_TIMEOUT_S)
        if reply is None or reply.status != Status.OK or hashlib.sha1(reply.body).hexdigest().encode() != name:
            return False
        # Without another await: `flushes` relies on replies taking effect in the order of their link.
        self._add(reply.body)
        return True

    async def _serve(self, peer: str, request: FetchScript) -> PeerReply:
        try:
            async with asyncio.timeout(FETCH_TIMEOUT_S):        # by then, the peer has given up
                await self._peers.wait_for_room(peer, len(self._source_to_share(request.name) or b""))
        except TimeoutError:
            return PeerReply(Status.KEY_NOT_FOUND)
        source = self._source_to_share(request.name)        # it may have been flushed meanwhile
        return PeerReply(Status.KEY_NOT_FOUND) if source is None else PeerReply(Status.OK, source)

    def _source_to_share(self, name: bytes) -> bytes | None:
        return None if self.flushes.spreading else self._scripts.source(name)

    def _add(self, source: bytes) -> None:
        if not self.flushes.spreading:
            self._scripts.add(source)
