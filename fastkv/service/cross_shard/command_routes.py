"""Batches the Redis requests that this node's clients have for other shards, as the ingress does for its own.

A *route* leads to one shard as one user. `_core/redis/connection/dispatcher.pyx` adds requests to its open batches,
`command_lane` closes them, and `command_exchange` has them executed. The shard keeps the copies of their pops while it
hears from the route.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from hashlib import blake2b
from itertools import count
from typing import Final, NamedTuple

from fastkv._core.codes import Status
from fastkv._core.redis.commands.scripting import Scripts
from fastkv._core.redis.connection.pop_tickets import PopTickets
from fastkv._core.redis.encoding.requests import CommandBatch, Unexecuted
from fastkv.config import NodeConfig
from fastkv.config.memory_budget import MemoryBudget
from fastkv.model.shard_map import SLOT_COUNT, Shard
from fastkv.node.redis.pending_commands import BlockedCommand
from fastkv.node.requests.pending_batch import DONE
from fastkv.service.cross_shard.access import Forwarder, RemoteAccess
from fastkv.service.cross_shard.command_exchange import Exchange
from fastkv.service.cross_shard.command_lane import Lane
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.cross_shard.route_pops import RoutePops
from fastkv.service.requests.redis_commands import RedisCommands
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.topology import Spawn, Topology
from fastkv.wire.forwarded_commands import Mode

TIMEOUT_SHARE: Final = 0.58
"""The part of the request timeout for a batch. Its connections wait at least 0.6, and could not tell *not done*."""
PAUSE_S: Final = 0.02
"""How long a request waits if no shard accepts its slot."""
TICK_S: Final = 0.25
IDLE_TICKS: Final = 120


class Pause:
    """Takes the place of a route while a slot is moving. It returns each request after a moment."""

    bitmap = None

    def __init__(self, flush: Callable[[], None]) -> None:
        self._flush = flush
        self._batch: CommandBatch | None = None

    def open(self, writes: bool) -> CommandBatch:
        """Return the batch to which to add a request."""
        if self._batch is None:
            self._batch = CommandBatch()
            asyncio.get_running_loop().call_later(PAUSE_S, self._end, self._batch)
        return self._batch

    def _end(self, batch: CommandBatch) -> None:
        self._batch = None
        batch.close()
        batch.fail(Unexecuted.SKIPPED, b"")
        self._flush()


class Budget:
    """The memory of the batches in progress. Each shard has an equal part, so that one that stalls stops no other."""

    def __init__(self, limit_bytes: int, topology: Topology) -> None:
        self._limit_bytes, self._topology = limit_bytes, topology
        self._used_bytes = Counter[str]()

    def take(self, shard: str, nbytes: int) -> bool:
        """Count a batch, unless it does not fit. The only one always does."""
        used = self._used_bytes[shard]
        if used and (used + nbytes) * len(self._topology.others) > self._limit_bytes:
            return False
        self._used_bytes[shard] += nbytes
        return True

    def give_back(self, shard: str, nbytes: int) -> None:
        """Undo `take`."""
        self._used_bytes[shard] -= nbytes


class Common(NamedTuple):
    """What all routes of a node use."""

    config: NodeConfig
    forwarder: Forwarder | None
    topology: Topology
    commands: RedisCommands
    scripts: Scripts
    tickets: PopTickets
    spawn: Spawn
    flush: Callable[[], None]
    """Sends the replies that have just been delivered."""
    on_tracked: Callable[[bytes], object]
    """Receives the requests of a batch with clients that cache keys, before it is sent."""


class CommandRoutes:
    """All routes of a node."""

    def __init__(self, common: Common, local: LocalShard) -> None:
        self._common, self._local, self._topology = common, local, common.topology
        self._budget = Budget(MemoryBudget.of(common.config.limits.memory_bytes).share(8), common.topology)
        self._numbers = count(1)
        self._routes: dict[tuple[str, Identity], Route] = {}
        self._pause = Pause(common.flush)
        self._shards: list[Shard] = []
        self._bitmaps: list[tuple[bytes, Shard]] = []

    def find(
        self, identity: Identity, slot: int, refused: Route | Pause | None = None, has_moved: bool = False
    ) -> Route | Pause | None:
        """Return the way to a slot, which is None for this shard. With `has_moved`, `refused` has replied MOVED."""
        slots, found = self._local.slots, None
        if slots is not None and slots.status(slot) == Status.MOVED:
            found = self._find_other(identity, slot)
        if not has_moved or found is not refused:
            return found
        for remote in self._topology.remotes.values():
            remote.poll_now()
        return self._pause

    def _find_other(self, identity: Identity, slot: int) -> Route | Pause:
        if self._shards is not self._topology.nearby:
            self._shards = self._topology.nearby
            self._bitmaps = [(each.slots.to_bytes(SLOT_COUNT // 8, "little"), each) for each in self._shards]
        for bitmap, shard in self._bitmaps:
            if bitmap[slot >> 3] >> (slot & 7) & 1 and shard.nodes:
                route = self._routes.get((shard.name, identity)) or self._open(identity, shard)
                route.bitmap, route.shard = bitmap, shard
                return route
        return self._pause

    def _open(self, identity: Identity, shard: Shard) -> Route:
        key = shard.name, identity
        route = self._routes[key] = Route(self._common, self._budget, self._numbers, identity, shard)
        self._common.spawn(route.run(lambda: self._routes.pop(key)))
        return route

    @property
    def busy(self) -> bool:
        """Whether any batch is in progress, or any shard has yet to learn the fate of a pop."""
        return any(route.busy for route in self._routes.values())


class Route:
    """One user's way to one shard."""

    def __init__(
        self, common: Common, budget: Budget, numbers: Iterator[int], identity: Identity, shard: Shard
    ) -> None:
        self._common, self._budget, self._identity, self.shard = common, budget, identity, shard
        self.bitmap = b""
        """The slots of the shard. Connections reuse the route for these, until it is emptied to make them ask again."""
        self.tickets = PopTickets()
        self._pops = RoutePops(self.tickets, common.commands, lambda: shard.name in common.topology.remotes)
        # A shard that has inherited copies of pops in a split must not take this route for their holder.
        name, salt = shard.name.encode() + identity.credentials, common.tickets.holder.to_bytes(8, "little")
        sender = int.from_bytes(blake2b(name, digest_size=8, salt=salt).digest(), "little")
        timeout_s = TIMEOUT_SHARE * common.config.limits.request_timeout_ms / 1000
        self._exchange = Exchange(self._access, sender, numbers, common.scripts, timeout_s)
        self._reads = Lane(common.config.raft.open_limit_bytes, common.spawn, self._send_reads)
        self._writes = Lane(common.config.raft.open_limit_bytes, common.spawn, self._send_writes)
        self._blocked_count = self._idle_ticks = 0

    def _access(self) -> RemoteAccess:
        return RemoteAccess(self._common.forwarder, self.shard, self._identity)

    @property
    def busy(self) -> bool:
        """Whether a batch is in progress, or the shard has yet to learn the fate of a pop."""
        return any((self._reads.running, self._writes.running, self._blocked_count, self._pops.busy))

    async def run(self, on_idle: Callable[[], object]) -> None:
        """Keep in touch with the leader while it may have pops of this node. End after a while without requests."""
        while self._idle_ticks < IDLE_TICKS:
            await asyncio.sleep(TICK_S)
            is_needed = self._blocked_count or self._pops.busy or self.tickets.is_held
            self.tickets.is_held, self.bitmap = False, b""
            self._idle_ticks = 0 if self.busy else self._idle_ticks + 1
            if is_needed and not self._writes.running:
                self._pops.add_keep_alive(self.open(True))
        on_idle()

    def open(self, writes: bool) -> CommandBatch:
        """Return the batch to which to add a request."""
        return (self._writes if writes else self._reads).open()

    async def _send_reads(self, batch: CommandBatch) -> None:
        batch.close()
        if len(batch):      # its members may have timed out
            await self._execute(batch, Mode.READS, batch.nbytes)

    async def _send_writes(self, batch: CommandBatch) -> None:
        self._common.tickets.end_group()
        self._pops.add_to(batch)
        batch.close()
        if len(batch):
            await self._execute(batch, Mode.WRITES, batch.nbytes)

    async def _execute(
        self, batch: CommandBatch, mode: Mode, nbytes: int, blocked: BlockedCommand | None = None
    ) -> int:
        common, name, self._idle_ticks = self._common, self.shard.name, 0
        if not self._budget.take(name, nbytes):
            text = f"overloaded: too many commands wait for shard {name}; nothing was done, retry later"
            batch.fail(Status.OVERLOADED, text.encode())
            common.flush()
            return Status.OVERLOADED
        if batch.is_tracked:
            common.on_tracked(batch.data)
        try:
            return await self._exchange.execute(batch, mode, common.flush, blocked)
        finally:
            self._budget.give_back(name, nbytes)

    def block(self, batch: CommandBatch, timeout_ms: int, memory_bytes: int) -> BlockedCommand:
        """Submit one command that may block, as `CommandPath.block` does."""
        blocked = BlockedCommand(batch, self._exchange.interrupt)
        blocked.memory_bytes = memory_bytes
        self._blocked_count += 1
        self._common.spawn(self._run_blocked(blocked, timeout_ms))
        return blocked

    async def _run_blocked(self, blocked: BlockedCommand, timeout_ms: int) -> None:
        timer = asyncio.get_running_loop().call_later(timeout_ms / 1000, blocked.cancel) if timeout_ms else None
        try:
            status = await self._execute(blocked.batch, Mode.MAY_BLOCK, blocked.excess_bytes, blocked)
        finally:
            self._blocked_count -= 1
            blocked.state = DONE
            if timer is not None:
                timer.cancel()
        if blocked.on_end is not None:
            blocked.on_end(status)
