"""FIFO work queues, in which each item is claimed by one consumer at a time.

The keys of a queue called NAME:

    fastkv/queue/NAME#last                      the sequence number of the newest item
    fastkv/queue/NAME#item/0000000000000001     an item, until it is done
    fastkv/queue/NAME#taken/0000000000000001    its consumer; if that lease ends, the item can be claimed again
"""

import contextlib

from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lease import LeaseKeeper
from fastkv.client.recipes.lease_holder import Acquired, Held, process_name, wait_for_change
from fastkv.client.results import Change, Duration, Item, Text
from fastkv.client.transaction import Transaction
from fastkv.errors import LockLost, PreconditionFailed

SCAN_MARGIN = 16
"""How many items to scan beyond the number of claims, to allow for claims made in the meantime."""


class Queue:
    """A FIFO work queue. Created by `AsyncClient.queue`."""

    def __init__(self, store: RecipeClient, home: bytes) -> None:
        self._store = store
        self._home = home

    async def put(self, value: Text) -> int:
        """Append an item to the queue.

        Args:
            value: The item's value.

        Returns:
            The item's sequence number, which increases with each item.

        Raises:
            ValueTooLarge: The value exceeds the cluster's limit.
            OutcomeUnknown: The item may or may not have been added.

        Example:
            await queue.put("to ann")
        """
        while True:
            step = Transaction()
            step.incr(self._home + b"last")
            number: int = (await self._store.commit(step)).results[0]
            key, item = b"%sitem/%016x" % (self._home, number), Transaction()
            item.require(key, exists=False)         # the numbers start again if the counter is deleted
            item.put(key, value)
            with contextlib.suppress(PreconditionFailed):
                await self._store.commit(item)
                return number

    def take(self, *, ttl: Duration = 10.0, wait: Duration | None = None) -> Job:
        """Create a claim, whose `async with` block takes the first unclaimed item.

        Leaving the block normally removes the item. If the block raises or the process dies, the item returns to the
        front of the queue, so it may be processed more than once.

        Args:
            ttl: The lease's TTL in seconds: how long the item stays claimed if this process dies.
            wait: The maximum wait for an item in seconds. By default, wait indefinitely; with 0, do not wait.

        Returns:
            A `Job`, which has the item in `value` once it is acquired.

        Raises:
            Timeout: On entering the block, if `wait` elapsed.
            LockLost: From the block, if the claim was lost.

        Example:
            async with queue.take() as job:
                await send(job.value)
        """
        return Job(self._store, self._home, ttl=ttl, wait=wait)


class Job(Held):
    """An exclusive claim on a queue item. Created by `Queue.take`."""

    def __init__(self, store: RecipeClient, home: bytes, *, ttl: Duration, wait: Duration | None) -> None:
        super().__init__(store, ttl=ttl, wait=wait)
        self.value = b""
        """The item's value."""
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
        """Claim an item and return the revision of the claim, or 0 if another consumer was faster."""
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
        """Remove the item from the queue permanently, and release the claim. Leaving the block calls this method.

        Raises:
            LockLost: The claim was lost. The item is back in the queue, or another consumer has it.

        Example:
            job = queue.take(wait=0)
            if await job.acquire():
                await send(job.value)
                await job.done()
        """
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
        """Complete the item on leaving a block, or return it to the queue if there is an `error`."""
        if error is None and self._lease is not None:
            await self.done()
        else:
            await super().leave(error)
