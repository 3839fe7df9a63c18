"""Locks and semaphores.

A *place* is a key that its holder creates with a lease. It can be created only if it does not exist, which gives mutual
exclusion. A client that finds no free place creates a waiter key and watches its predecessor's. Only the first waiter
watches the places, so a release wakes just one client.

The keys of a lock called NAME:

    fastkv/lock/NAME#held/0                     the holder; its revision is the fencing token
    fastkv/lock/NAME#line/0000000000000a3f      one per waiter, ordered by lease ID
"""

from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lease import LeaseKeeper
from fastkv.client.recipes.lease_holder import Acquired, Held, is_deletion, process_name, wait_for_change
from fastkv.client.results import Duration, Item, Text
from fastkv.client.transaction import Transaction
from fastkv.codec import CompareTarget, Relation
from fastkv.wire.transactions import Compare


class Lock(Held):
    """One place of a lock, a semaphore or an election. See `AsyncClient.lock`."""

    def __init__(
        self,
        store: RecipeClient,
        home: bytes,
        *,
        ttl: Duration,
        wait: Duration | None,
        places: int = 1,
        holder: Text | None = None,
    ) -> None:
        super().__init__(store, ttl=ttl, wait=wait)
        if places < 1:
            raise ValueError(f"places must be at least 1, got {places}")
        self._places = [b"%sheld/%d" % (home, number) for number in range(places)]
        self._held, self._waiters_prefix = home + b"held/", home + b"line/"
        self._holder = process_name() if holder is None else holder

    async def _acquire_key(self, lease: LeaseKeeper, *, waits: bool) -> Acquired | None:
        ticket, queued, place = b"%s%016x" % (self._waiters_prefix, lease.id), False, self._places[0]
        while True:
            attempt = Transaction()
            attempt.require(place, exists=False)
            attempt.compare(Compare(self._waiters_prefix, CompareTarget.VERSION_OF, Relation.EQUAL, 0, end=ticket))
            attempt.put(place, self._holder, lease=lease.id)
            attempt.delete(ticket)
            if waits and not queued:
                attempt.otherwise.put(ticket, self._holder, lease=lease.id)
            attempt.otherwise.get(ticket)
            attempt.otherwise.scan(self._held, keys_only=True)
            attempt.otherwise.scan(start=self._waiters_prefix, end=ticket, limit=1, reverse=True, keys_only=True)
            await self._store.commit(attempt)
            if attempt.succeeded:
                return Acquired(place, attempt.revision)
            queued = bool(attempt.results[-3])
            if waits and not queued:        # another client has deleted the waiter key
                continue
            before: list[Item] = attempt.results[-1]
            taken = {item.key for item in attempt.results[-2]}
            free = [key for key in self._places if key not in taken]
            if free and not before:
                place = free[0]
            elif not waits:
                return None
            else:
                one, any_place = (before[0].key, None) if before else (None, self._held)
                await wait_for_change(is_deletion, self._store.watch(one, prefix=any_place, after=attempt.revision))
