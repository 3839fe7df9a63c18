"""Spreads SCRIPT FLUSH to all nodes (docs/adr/0118).

Flushes are numbered. A node that learns of a new one empties its cache, and passes the flush to all its peers. Until
they have replied, it exchanges no scripts. Links keep their order, so each reply follows the scripts that its sender
had shared before the flush. A new link starts with the latest flush, for a node that has missed it.
"""

import asyncio
import time

from fastkv._core.redis.commands.scripting import Scripts
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.wire.peer_requests import FlushScripts, PeerReply


class ScriptFlushes:
    """The latest flush that this node knows."""

    def __init__(self, scripts: Scripts, peers: PeerRequests) -> None:
        self._scripts = scripts
        self._peers = peers
        self._started_at = time.monotonic()
        self._number = 0
        self._flushed_at = self._started_at
        self.spreading = 0
        """The number of flushes that wait for the peers' replies."""
        peers.handlers[FlushScripts] = self._on_flush
        peers.link_listeners.append(self._on_link_changed)

    async def flush(self) -> None:
        """Empty the caches of all nodes. Wait for those that this node can reach, directly or through others."""
        await self._tell_all()      # a node that has restarted or was cut off learns the latest number
        await self._adopt(FlushScripts(self._number + 1, 0))

    async def _adopt(self, flush: FlushScripts) -> None:
        self._number = flush.number
        self._flushed_at = time.monotonic() - flush.age_ms / 1000
        if self._flushed_at < self._started_at:     # all of this node's scripts are newer
            return
        self._scripts.flush()
        self.spreading += 1
        try:
            await self._tell_all()
        finally:
            self.spreading -= 1
            self._scripts.flush()       # followers also send the leader scripts with their commands

    async def _tell_all(self) -> None:
        reachable = self._peers.reachable
        for peer in set(self._peers.linked).difference(reachable):
            self._peers.spawn(self._tell(peer))     # a paused node finds it when it resumes
        await asyncio.gather(*map(self._tell, reachable))

    async def _tell(self, peer: str) -> None:
        """Send the latest flush, until the peer replies or is unreachable."""
        while True:
            latest = FlushScripts(self._number, int(1000 * (time.monotonic() - self._flushed_at)))
            if await self._peers.ask(peer, latest) is not None or not self._peers.is_responsive(peer):
                return

    async def _on_flush(self, peer: str, flush: FlushScripts) -> PeerReply:
        if flush.number > self._number:
            await self._adopt(flush)
        elif flush.number < self._number:
            await self._tell(peer)
        return PeerReply()

    def _on_link_changed(self, peer: str) -> None:
        if self._number and peer in self._peers.linked:
            self._peers.spawn(self._tell(peer))
