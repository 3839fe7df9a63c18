"""The calls of `AsyncClient` that make recipes."""

from __future__ import annotations

from fastkv.client.recipes.barrier import Barrier
from fastkv.client.recipes.cache import Cache
from fastkv.client.recipes.client_protocol import RecipeClient, recipe_prefix
from fastkv.client.recipes.election import Election
from fastkv.client.recipes.lock import Lock
from fastkv.client.recipes.queue import Queue
from fastkv.client.results import Text


class RecipesMixin:
    """The part of `AsyncClient` for programs that work together."""

    def lock(self: RecipeClient, name: Text, *, ttl: float = 10.0, wait: float | None = None) -> Lock:
        """A lock, for one holder at a time: `async with kv.lock("jobs/nightly") as lock:`.

        It is kept alive. Only if the cluster cannot be reached for most of `ttl` seconds, or if the process was paused
        for so long, it is lost, and the block ends with LockLost.

        `wait` is for how many seconds to wait while others have it: by default as long as it takes, and with 0 not at
        all. After that, Timeout is raised, and the block is not begun.
        """
        return Lock(self, recipe_prefix("lock", name), ttl=ttl, wait=wait)

    def semaphore(self: RecipeClient, name: Text, places: int, *, ttl: float = 10.0, wait: float | None = None) -> Lock:
        """A lock for as many holders at a time as there are `places`. All of them have to name the same number."""
        return Lock(self, recipe_prefix("semaphore", name), ttl=ttl, wait=wait, places=places)

    def election(self: RecipeClient, name: Text) -> Election:
        """An election: `async with kv.election("scheduler").campaign("host-1") as term:`."""
        return Election(self, recipe_prefix("election", name))

    def barrier(
        self: RecipeClient, name: Text, parties: int, *, ttl: float = 10.0, wait: float | None = None
    ) -> Barrier:
        """A barrier: `await kv.barrier("ready", 3).wait()` returns once three are there.

        A party that was not heard from for `ttl` seconds is not counted. `wait` limits the waiting, in seconds.
        """
        return Barrier(self, recipe_prefix("barrier", name), parties, ttl=ttl, wait=wait)

    def queue(self: RecipeClient, name: Text) -> Queue:
        """A queue: `await queue.put("x")`, and `async with queue.take() as job:`, with the item in `job.value`."""
        return Queue(self, recipe_prefix("queue", name))

    def cache(self: RecipeClient, prefix: Text) -> Cache:
        """The keys with a prefix, kept here: `async with kv.cache("flags/") as flags:`, then `flags["flags/beta"]`."""
        return Cache(self, prefix)
