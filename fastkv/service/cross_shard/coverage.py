"""Runs an action on shards until it has covered each wanted slot exactly once.

A node's list of the shards may be outdated, and slots may move during the action. So each shard describes itself before
and after it. If the epoch is the same, the action has covered that shard's slots. Otherwise it is repeated.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Protocol

from fastkv.errors import CursorExpired, FastKVError, Moved, NoSlots, Timeout, Unavailable, WrongCluster
from fastkv.model.shard_map import ALL_SLOTS, Shard, format_slots, resolve
from fastkv.service.cross_shard.access import Access
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.topology import Topology
from fastkv.wire.shards import ACTIVE, RESTORED, STANDBY, UNSHARDED, Description

RETRY_S = 0.05


class Action[T](Protocol):
    """What to do on each shard."""

    def run(self, access: Access) -> Awaitable[T]:
        """Act on one shard. Raise FastKVError if that fails."""

    def accept(self, result: T, slots: int, shard: Description) -> None:
        """Take the result of `run`, which is complete for these slots. No slot is passed twice."""


class Coverage[T]:
    """One action's progress through the slots. `turn` is held from `run` to `accept`, to limit memory."""

    def __init__(
        self,
        local: LocalShard,
        topology: Topology,
        access_to: Callable[[Shard], Access],
        action: Action[T],
        wanted: int,
        turn: AbstractAsyncContextManager[object] | None = None,
    ) -> None:
        self._local, self._topology = local, topology
        self._access_to = access_to
        self._action = action
        self._turn = turn or nullcontext()
        self._wanted = wanted
        """The slots that are not covered yet."""
        self._learned: dict[str, Shard] = {}
        """The newest claim of each shard that a description has named."""
        self._failures: dict[str, FastKVError] = {}
        self._timeout_s: float | None = None

    async def run(self, patience_s: float, timeout_s: float | None = None) -> dict[str, FastKVError]:
        """Return the error of each shard that was not covered. Wait up to `patience_s` for moving slots.

        `timeout_s` shortens the wait for a shard that is down.
        """
        self._timeout_s = timeout_s
        loop = asyncio.get_running_loop()
        await self._visit_owners()
        deadline = loop.time() + patience_s
        while self._pending_slots() and loop.time() < deadline:
            await asyncio.sleep(RETRY_S)
            await self._visit_owners()
        if pending := self._pending_slots():
            error = Unavailable(f"timed out waiting for slots {format_slots(pending)}; see `fastkv shard status`")
            owners = [shard.name for shard in self._owners() if shard.slots & pending]
            self._failures.update(dict.fromkeys(owners or [self._local.name], error))
        return self._failures

    def _owners(self) -> list[Shard]:
        local = self._local
        own = Shard(local.name, ALL_SLOTS) if local.slots is None or local.role == RESTORED else local.describe()[0]
        return resolve([own, *self._topology.others, *self._learned.values()])

    def _pending_slots(self) -> int:
        """Return the slots that are not covered, except those of the shards that have failed."""
        pending = self._wanted
        for shard in self._owners() if pending else ():
            if shard.name in self._failures:
                pending &= ~shard.slots
        return pending

    async def _visit_owners(self) -> None:
        owners = [shard for shard in self._owners() if shard.slots & self._wanted and shard.name not in self._failures]
        await asyncio.gather(*map(self._visit, owners))

    async def _visit(self, shard: Shard) -> None:
        access = self._access_to(shard)
        try:
            before = await self._describe(access)
            if not _slots_of(before) & self._wanted:
                return
            async with self._turn:
                result = await self._action.run(access)
                after = await self._describe(access)
                if (after.role, after.cluster.epoch) == (before.role, before.cluster.epoch):
                    self._action.accept(result, _slots_of(after) & self._wanted, after)
                    self._wanted &= ~_slots_of(after)
        except (Moved, CursorExpired):
            return      # the shard has split, and the next visit learns how
        except FastKVError as error:
            self._failures[shard.name] = error

    async def _describe(self, access: Access) -> Description:
        """Describe a shard, and learn about the others from it."""
        try:
            async with asyncio.timeout(self._timeout_s):
                found = await access.describe()
        except TimeoutError:
            raise Timeout("timed out waiting for a node that has a leader; see `fastkv shard status`") from None
        if found.role == RESTORED:
            raise NoSlots
        local = self._local
        ours = local.slots.record.deployment if local.slots else None
        if access.name != local.name and (found.record is None or found.record.deployment != ours):
            raise WrongCluster("the cluster at its addresses is not one of these shards; see `fastkv shard status`")
        for claim in found.shards if found.role == ACTIVE else ():
            known = self._learned.get(claim.name)
            if known is None or claim.epoch > known.epoch or claim.name == access.name:
                self._learned[claim.name] = claim
        return found


def _slots_of(found: Description) -> int:
    if found.role == STANDBY:
        return 0
    return ALL_SLOTS if found.role == UNSHARDED else found.cluster.slots
