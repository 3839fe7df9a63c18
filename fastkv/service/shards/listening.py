"""Which shards need the messages of all shard channels: those with a node that has had a subscriber for any slot.

A node reports that to its peers until it restarts, and the other shards learn it from their polls. Without such
subscribers, the messages of a shard channel stay on its shard.
"""

import asyncio
from collections.abc import Callable

from fastkv.node.peers import Peers
from fastkv.service.shards.announcer import Announcer
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.topology import Spawn, Topology

REPORT_FIELD = "listens"


class Listening:
    """This node's knowledge of that. `on_change` is called when its own shard begins or ceases to listen."""

    def __init__(
        self, peers: Peers, local: LocalShard, topology: Topology, announcer: Announcer, spawn: Spawn,
        on_change: Callable[[], None],
    ) -> None:  # fmt: skip
        self._peers, self._local, self._topology, self._announcer = peers, local, topology, announcer
        self._spawn, self._on_change = spawn, on_change
        self.report: dict[str, bool] = {}
        """The fields for this node's report to its peers."""
        self._announcing: asyncio.Task[None] | None = None
        peers.watch_reports(REPORT_FIELD, on_change)

    @property
    def shards(self) -> tuple[str, ...]:
        """The names of the shards that listen."""
        others = tuple(name for name, remote in self._topology.remotes.items() if remote.is_listening)
        return (self._local.name, *others) if self.report or self._peers.has_reported(REPORT_FIELD) else others

    def note_subscriber(self) -> None:
        """Make this cluster listen."""
        if not self.report:
            self.report = {REPORT_FIELD: True}
            self._on_change()
            self._peers.broadcast_status_soon()

    async def begin(self) -> None:
        """Make this shard listen, and wait until the nodes that respond know it."""
        self.note_subscriber()
        if self._topology.relays_shard_channels:
            self._announcing = self._announcing or self._spawn(self._announce())
            await asyncio.shield(self._announcing)

    async def _announce(self) -> None:
        what = "this shard's subscribers of shard channels"
        await self._announcer.announce(lambda found: self._local.name in found.listening_shards, what)
