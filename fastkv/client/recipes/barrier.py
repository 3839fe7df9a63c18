"""Barriers, at which a fixed number of parties wait for each other.

Each party creates a key with a lease, and the last one to arrive deletes all keys in one transaction. All parties thus
proceed at the same revision, and a party that dies while waiting is not counted. A party whose key is deleted
without all others, as by FLUSHDB, arrives again.
"""

import asyncio
import contextlib

from fastkv.client.marshalling import seconds
from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lease import LeaseKeeper
from fastkv.client.recipes.lease_holder import process_name
from fastkv.client.results import Duration, Item
from fastkv.client.transaction import Transaction
from fastkv.client.watch import Watch
from fastkv.errors import LeaseNotFound, PreconditionFailed, Timeout

MAX_PARTIES = 1000
"""The transaction that opens the barrier needs one comparison per party."""


class Barrier:
    """A reusable barrier for a fixed number of parties. Created by `AsyncClient.barrier`."""

    def __init__(self, store: RecipeClient, home: bytes, parties: int, *, ttl: Duration, wait: Duration | None) -> None:
        if not 1 <= parties <= MAX_PARTIES:
            raise ValueError(f"a barrier must have 1 to {MAX_PARTIES} parties, got {parties}")
        self._store = store
        self._home = home
        self._keys = [b"%s%d" % (home, number) for number in range(parties)]
        self._ttl_s = seconds(ttl)
        self._wait_s = None if wait is None else seconds(wait)

    async def wait(self) -> int:
        """Wait until all parties have arrived.

        Returns:
            The revision at which the barrier opened, which is the same for all parties.

        Raises:
            Timeout: Not all parties arrived within the barrier's `wait`. This party is then no longer counted.

        Example:
            await kv.barrier("ready", 3).wait()
        """
        until_s = None if self._wait_s is None else asyncio.get_running_loop().time() + self._wait_s
        while True:
            lease = await LeaseKeeper.grant(self._store, self._ttl_s)
            try:
                key, arrived = await self._arrive(lease)
                if revision := await self._wait_for_opening(key, arrived, until_s):
                    return revision
            except LeaseNotFound:
                continue                    # paused for too long: arrive again
            finally:
                await lease.end()

    async def _arrive(self, lease: LeaseKeeper) -> tuple[bytes, int]:
        """Create a party key and return it with its revision. The last party to arrive opens the barrier."""
        key = self._keys[0]
        while True:
            arrival = Transaction()
            arrival.require(key, exists=False)
            arrival.put(key, process_name(), lease=lease.id)
            arrival.scan(self._home, keys_only=True)
            arrival.otherwise.scan(self._home, keys_only=True)
            await self._store.commit(arrival)
            present: list[Item] = arrival.results[-1]
            free = [each for each in self._keys if each not in {item.key for item in present}]
            if not free:
                await self._open()
            if arrival.succeeded:
                return key, arrival.revision
            key = free[0] if free else key

    async def _open(self) -> None:
        """Delete the keys of all parties, if all still exist."""
        opening = Transaction()
        for key in self._keys:
            opening.require(key, exists=True)
        opening.delete_prefix(self._home)
        with contextlib.suppress(PreconditionFailed):       # a party left, or the barrier already opened
            await self._store.commit(opening)

    async def _wait_for_opening(self, key: bytes, arrived: int, until_s: float | None) -> int:
        """Wait until the key changes. Return that revision if it has opened the barrier, and otherwise 0."""
        async with self._store.watch(prefix=self._home, after=arrived) as changes:
            try:
                async with asyncio.timeout_at(until_s):
                    return await self._next_opening(changes, key)
            except TimeoutError:
                withdrawal = Transaction()
                withdrawal.require(key, revision=arrived)
                withdrawal.delete(key)
                with contextlib.suppress(PreconditionFailed):
                    await self._store.commit(withdrawal)
                    raise Timeout(f"timed out after {self._wait_s} s waiting for {len(self._keys)} parties") from None
                return await self._next_opening(changes, key)       # the key changed just before the withdrawal

    async def _next_opening(self, changes: Watch, key: bytes) -> int:
        while True:
            page = await changes.next_page()        # it has whole revisions
            if revision := next((change.revision for change in page if change.key == key), 0):
                deleted = {change.key for change in page if change.revision == revision and change.kind == "delete"}
                return revision if deleted.issuperset(self._keys) else 0
