"""The `AsyncClient` methods that create recipes."""

from fastkv.client.recipes.barrier import Barrier
from fastkv.client.recipes.cache import Cache
from fastkv.client.recipes.client_protocol import RecipeClient, recipe_prefix
from fastkv.client.recipes.election import Election
from fastkv.client.recipes.lock import Lock
from fastkv.client.recipes.queue import Queue
from fastkv.client.results import Duration, Text


class RecipesMixin:
    """The recipe methods of `AsyncClient`. They only create objects, without contacting the cluster."""

    def lock(self: RecipeClient, name: Text, *, ttl: Duration = 10.0, wait: Duration | None = None) -> Lock:
        """Create a distributed lock. Waiters acquire it in FIFO order.

        The lock's lease is renewed in the background. The lock is lost if the cluster is unreachable or the process is
        paused for most of `ttl`, or if the lease is revoked.

        Args:
            name: The name of the lock.
            ttl: The lease's TTL in seconds: how long the lock stays held if this process dies.
            wait: The maximum wait for the lock in seconds. By default, wait indefinitely; with 0, do not wait.

        Returns:
            A `Lock`, for use with `async with`, or with `acquire` and `release`.

        Raises:
            ValueError: `name` is empty.
            Timeout: On entering the block, if `wait` elapsed.
            LockLost: From the block, which is cancelled if the lock is lost.

        Example:
            async with kv.lock("jobs/nightly") as lock:
                await run(fence=lock.token)
        """
        return Lock(self, recipe_prefix("lock", name), ttl=ttl, wait=wait)

    def semaphore(
        self: RecipeClient, name: Text, places: int, *, ttl: Duration = 10.0, wait: Duration | None = None
    ) -> Lock:
        """Create a lock that several clients can hold concurrently.

        Args:
            name: The name of the semaphore.
            places: The maximum number of concurrent holders. All clients must pass the same number.
            ttl: The lease's TTL in seconds; see `lock`.
            wait: The maximum wait in seconds; see `lock`.

        Returns:
            A `Lock` for one place, which raises the same exceptions as one from `lock`.

        Raises:
            ValueError: `name` is empty, or `places` is less than 1.

        Example:
            async with kv.semaphore("downloads", 3):
                await download()
        """
        return Lock(self, recipe_prefix("semaphore", name), ttl=ttl, wait=wait, places=places)

    def election(self: RecipeClient, name: Text) -> Election:
        """Create a leader election.

        Args:
            name: The name of the election.

        Returns:
            An `Election`, with which to campaign or to observe the leader.

        Raises:
            ValueError: `name` is empty.

        Example:
            async with kv.election("scheduler").campaign("host-1") as term:
                await lead(fence=term.token)
        """
        return Election(self, recipe_prefix("election", name))

    def barrier(
        self: RecipeClient, name: Text, parties: int, *, ttl: Duration = 10.0, wait: Duration | None = None
    ) -> Barrier:
        """Create a reusable barrier.

        Args:
            name: The name of the barrier.
            parties: The number of clients that must arrive, from 1 to 1000.
            ttl: The seconds after which a waiting party that has died is no longer counted.
            wait: The time limit of `Barrier.wait` in seconds. By default, wait indefinitely.

        Returns:
            A `Barrier`.

        Raises:
            ValueError: `name` is empty, or `parties` is out of range.

        Example:
            await kv.barrier("ready", 3).wait()
        """
        return Barrier(self, recipe_prefix("barrier", name), parties, ttl=ttl, wait=wait)

    def queue(self: RecipeClient, name: Text) -> Queue:
        """Create a FIFO work queue, in which each item is claimed by one consumer at a time.

        Args:
            name: The name of the queue.

        Returns:
            A `Queue`.

        Raises:
            ValueError: `name` is empty.

        Example:
            queue = kv.queue("mail")
            await queue.put("to ann")
            async with queue.take() as job:
                await send(job.value)
        """
        return Queue(self, recipe_prefix("queue", name))

    def cache(self: RecipeClient, prefix: Text) -> Cache:
        """Create a local cache of the keys with a prefix.

        Args:
            prefix: The key prefix.

        Returns:
            A read-only mapping from full keys to items. Its `async with` block loads it and keeps it current.

        Raises:
            FastKVError: On entering the block, if the initial scan fails.

        Example:
            async with kv.cache("flags/") as flags:
                print(flags["flags/beta"].text)
        """
        return Cache(self, prefix)
