"""Blocking wrappers for the recipes, and the `Client` methods that create them."""

import contextlib
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from types import TracebackType
from typing import Any, Protocol, Self

from fastkv.client.aio import AsyncClient
from fastkv.client.recipes.barrier import Barrier
from fastkv.client.recipes.cache import Cache, View
from fastkv.client.recipes.election import Election
from fastkv.client.recipes.lease_holder import Held
from fastkv.client.recipes.lock import Lock
from fastkv.client.recipes.queue import Job, Queue
from fastkv.client.results import Duration, Item, Text
from fastkv.client.transport_errors import ClientClosed

CLEANUP_TIMEOUT_S = 2.0
"""How long Ctrl-C waits for the client to leave the wait queue. After that, its entry expires with its lease."""


class Runner(Protocol):
    """A thread with an event loop."""

    def call[T](self, make: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine on that thread and return its result."""


class Host(Protocol):
    """The internals of `Client`: an async client and its loop thread. Both are replaced after a fork."""

    @property
    def _client(self) -> AsyncClient: ...

    @property
    def _thread(self) -> Runner: ...


def _wait_in_queue[T](host: Host, wait: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Run `wait` on the client's thread. After Ctrl-C, let it leave the queue, so that no other client is delayed."""
    settled = threading.Event()

    async def run() -> T:
        try:
            return await wait()
        finally:
            settled.set()

    try:
        return host._thread.call(run)
    except KeyboardInterrupt:
        settled.wait(CLEANUP_TIMEOUT_S)
        raise


class Blocking[H: Held]:
    """A lock, leadership term or queue item, held in a `with` block or between `acquire` and `release`.

    The block is not interrupted if ownership is lost. Instead, `check` and leaving the block raise LockLost.
    """

    def __init__(self, host: Host, held: H) -> None:
        self._host = host
        self._held = held

    @property
    def token(self) -> int:
        """The fencing token, which is greater than that of every previous holder."""
        return self._held.token

    @property
    def key(self) -> bytes:
        """The key that exists while this is held; see `Lock.key`."""
        return self._held.key

    @property
    def left(self) -> float:
        """The seconds for which ownership cannot expire, though it can be revoked; 0 if lost or not held."""
        return self._held.left

    def check(self) -> None:
        """Raise LockLost unless this is still held. See `Lock.check`.

        Example:
            lock.check()
        """
        self._held.check()

    def acquire(self) -> bool:
        """Acquire ownership and return True, or return False after `wait` seconds. See `Lock.acquire`.

        Example:
            lock = kv.lock("jobs/nightly", wait=0)
            if lock.acquire():
                lock.release()
        """
        return _wait_in_queue(self._host, self._held.acquire)

    def release(self) -> None:
        """Release ownership. Raises LockLost if it was already lost or is not held. See `Lock.release`.

        Example:
            lock.release()
        """
        self._host._thread.call(self._held.release)

    def __enter__(self) -> Self:
        _wait_in_queue(self._host, self._held.begin)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._host._thread.call(lambda: self._held.leave(error))


class BlockingElection:
    """A leader election. Created by `Client.election`."""

    def __init__(self, host: Host, election: Election) -> None:
        self._host = host
        self._election = election

    def campaign(self, candidate: Text, *, ttl: Duration = 10.0, wait: Duration | None = None) -> Blocking[Lock]:
        """Create a candidacy, whose `with` block is entered on becoming the leader. See `Election.campaign`.

        Example:
            with election.campaign("host-1") as term:
                lead(fence=term.token)
        """
        return Blocking(self._host, self._election.campaign(candidate, ttl=ttl, wait=wait))

    def leader(self) -> Item:
        """Return the current leader as an item, which is false if there is no leader. See `Election.leader`.

        Example:
            print(election.leader().text)
        """
        return self._host._thread.call(self._election.leader)

    def observe(self) -> Iterator[Item]:
        """Yield the current leader, and then the leader after each change, indefinitely. See `Election.observe`.

        Example:
            for leader in election.observe():
                print(leader.text)
        """
        leaders: AsyncGenerator[Item] = self._election.observe()

        async def following() -> Item | None:
            return await anext(leaders, None)

        try:
            while (leader := self._host._thread.call(following)) is not None:
                yield leader
        finally:
            with contextlib.suppress(ClientClosed):
                self._host._thread.call(leaders.aclose)


class BlockingBarrier:
    """A reusable barrier for a fixed number of parties. Created by `Client.barrier`."""

    def __init__(self, host: Host, barrier: Barrier) -> None:
        self._host = host
        self._barrier = barrier

    def wait(self) -> int:
        """Wait until all parties have arrived, and return the revision of that moment. See `Barrier.wait`.

        Example:
            kv.barrier("ready", 3).wait()
        """
        return _wait_in_queue(self._host, self._barrier.wait)


class BlockingJob(Blocking[Job]):
    """An exclusive claim on a queue item. Created by `BlockingQueue.take`."""

    @property
    def value(self) -> bytes:
        """The item's value."""
        return self._held.value

    def done(self) -> None:
        """Remove the item from the queue permanently, and release the claim. See `Job.done`.

        Example:
            job.done()
        """
        self._host._thread.call(self._held.done)


class BlockingQueue:
    """A FIFO work queue. Created by `Client.queue`."""

    def __init__(self, host: Host, queue: Queue) -> None:
        self._host = host
        self._queue = queue

    def put(self, value: Text) -> int:
        """Append an item and return its sequence number. See `Queue.put`.

        Example:
            queue.put("to ann")
        """
        return self._host._thread.call(lambda: self._queue.put(value))

    def take(self, *, ttl: Duration = 10.0, wait: Duration | None = None) -> BlockingJob:
        """Create a claim, whose `with` block takes the first unclaimed item. See `Queue.take`.

        Example:
            with queue.take() as job:
                send(job.value)
        """
        return BlockingJob(self._host, self._queue.take(ttl=ttl, wait=wait))


class BlockingCache(View):
    """A local copy of the keys with a prefix, which any thread may read. Created by `Client.cache`."""

    def __init__(self, host: Host, cache: Cache) -> None:
        super().__init__(cache.state)
        self._host = host
        self._cache = cache

    def reach(self, revision: int, *, timeout: float | None = None) -> None:
        """Wait until the cache includes all changes up to `revision`. See `Cache.reach`.

        Example:
            flags.reach(kv.put("flags/beta", "on"))
        """
        self._host._thread.call(lambda: self._cache.reach(revision, timeout=timeout))

    def __enter__(self) -> Self:
        self._host._thread.call(self._cache.__aenter__)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._host._thread.call(self._cache.close)


class BlockingRecipesMixin:
    """The recipe methods of `Client`."""

    def lock(self: Host, name: Text, *, ttl: Duration = 10.0, wait: Duration | None = None) -> Blocking[Lock]:
        """Create a distributed lock. See `AsyncClient.lock`.

        If the lock is lost, the block is not interrupted; `lock.check()` and leaving the block raise LockLost.

        Example:
            with kv.lock("jobs/nightly") as lock:
                run(fence=lock.token)
        """
        return Blocking(self, self._client.lock(name, ttl=ttl, wait=wait))

    def semaphore(
        self: Host, name: Text, places: int, *, ttl: Duration = 10.0, wait: Duration | None = None
    ) -> Blocking[Lock]:
        """Create a lock that up to `places` clients can hold concurrently. See `AsyncClient.semaphore`.

        Example:
            with kv.semaphore("downloads", 3):
                download()
        """
        return Blocking(self, self._client.semaphore(name, places, ttl=ttl, wait=wait))

    def election(self: Host, name: Text) -> BlockingElection:
        """Create a leader election. See `AsyncClient.election`.

        Example:
            with kv.election("scheduler").campaign("host-1") as term:
                lead(fence=term.token)
        """
        return BlockingElection(self, self._client.election(name))

    def barrier(
        self: Host, name: Text, parties: int, *, ttl: Duration = 10.0, wait: Duration | None = None
    ) -> BlockingBarrier:
        """Create a barrier for `parties` clients. See `AsyncClient.barrier`.

        Example:
            kv.barrier("ready", 3).wait()
        """
        return BlockingBarrier(self, self._client.barrier(name, parties, ttl=ttl, wait=wait))

    def queue(self: Host, name: Text) -> BlockingQueue:
        """Create a FIFO work queue. See `AsyncClient.queue`.

        Example:
            queue = kv.queue("mail")
            queue.put("to ann")
            with queue.take() as job:
                send(job.value)
        """
        return BlockingQueue(self, self._client.queue(name))

    def cache(self: Host, prefix: Text) -> BlockingCache:
        """Create a local cache of the keys with a prefix. See `AsyncClient.cache`.

        Example:
            with kv.cache("flags/") as flags:
                print(flags["flags/beta"].text)
        """
        return BlockingCache(self, self._client.cache(prefix))
