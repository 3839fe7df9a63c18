"""Queues: first in, first out, and each item for one taker.

The items of a queue called NAME, and who has taken them:

    fastkv/queue/NAME#last                      the number of the newest item
    fastkv/queue/NAME#item/0000000000000001     an item, until it is done
    fastkv/queue/NAME#taken/0000000000000001    its taker; if the taker's lease ends, the item can be taken again
"""

from __future__ import annotations

from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lease import LeaseKeeper
from fastkv.client.recipes.lease_holder import Acquired, Held, process_name, wait_for_change
from fastkv.client.results import Change, Item, Text
from fastkv.client.transaction import Transaction
from fastkv.errors import LockLost, PreconditionFailed

SCAN_MARGIN = 16
"""So many more items are looked at than there were takers: that many may have come meanwhile."""


class Queue:
    """A queue. Made by `AsyncClient.queue`."""

    def __init__(self, store: RecipeClient, home: bytes) -> None:
        self._store = store
        self._home = home

    async def put(self, value: Text) -> int:
        """Put an item at the end, and return its number, which grows with each."""
        step = Transaction()
        step.incr(self._home + b"last")
        number: int = (await self._store.commit(step)).results[0]
        item = Transaction()
        item.put(b"%sitem/%016x" % (self._home, number), value)
        await self._store.commit(item)
        return number

    def take(self, *, ttl: float = 10.0, wait: float | None = None) -> Job:
        """Take the first item that nobody has: `async with queue.take() as job:`.

        At the end of the block the item is done, and gone. If the block ends with an error, or its process dies, the
        item is the first one again. `ttl` and `wait` as for a lock.
        """
        return Job(self._store, self._home, ttl=ttl, wait=wait)


class Job(Held):
    """An item of a queue that nobody else has."""

    def __init__(self, store: RecipeClient, home: bytes, *, ttl: float, wait: float | None) -> None:
        super().__init__(store, ttl=ttl, wait=wait)
        self.value = b""
        """The item."""
        self._home, self._items, self._takers = home, home + b"item/", home + b"taken/"
        self._item = b""

    async def _acquire_key(self, lease: LeaseKeeper, *, waits: bool) -> Acquired | None:
        limit = SCAN_MARGIN
        while True:
            look = Transaction()
            look.scan(self._takers, keys_only=True)
            look.scan(self._items, limit=limit, keys_only=True)
            await self._store.commit(look)
            takers: list[Item] = look.results[0]
            items: list[Item] = look.results[1]
            taken = {item.key.removeprefix(self._takers) for item in takers}
            free = [key for item in items if (key := item.key.removeprefix(self._items)) not in taken]
            if free:
                if revision := await self._claim(free[0], lease):
                    return Acquired(self._takers + free[0], revision)
            elif len(items) == limit:
                limit = len(taken) + SCAN_MARGIN
            elif not waits:
                return None
            else:
                await wait_for_change(self._frees_one, self._store.watch(prefix=self._home, after=look.revision))

    def _frees_one(self, change: Change) -> bool:
        return change.key.startswith(self._items if change.kind == "put" else self._takers)

    async def _claim(self, number: bytes, lease: LeaseKeeper) -> int:
        """Take an item, and return the revision of that; 0 if somebody was faster."""
        claim = Transaction()
        claim.require(self._takers + number, exists=False)
        claim.require(self._items + number, exists=True)
        claim.put(self._takers + number, process_name(), lease=lease.id)
        claim.get(self._items + number)
        try:
            await self._store.commit(claim)
        except PreconditionFailed:
            return 0
        self._item = self._items + number
        self.value = claim.results[1].value
        return claim.revision

    async def done(self) -> None:
        """Delete the item, for good. LockLost if it was lost before: then it is somebody else's, or waits again."""
        end = Transaction()
        end.require(self.key, revision=self.token)
        end.delete(self._item)
        try:
            await self._store.commit(end)
        except PreconditionFailed:
            raise LockLost from None
        finally:
            await super().leave(LockLost())

    async def leave(self, error: BaseException | None) -> None:
        """End a block: the item is done, or with an `error` the first one again."""
        if error is None and self._lease is not None:
            await self.done()
        else:
            await super().leave(error)
