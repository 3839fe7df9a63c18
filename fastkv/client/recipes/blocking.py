"""Recipes for programs without an event loop, and the calls of `Client` that make them."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from types import TracebackType
from typing import Any, Generic, Protocol, Self, TypeVar

from fastkv.client.aio import AsyncClient
from fastkv.client.recipes.barrier import Barrier
from fastkv.client.recipes.cache import Cache, View
from fastkv.client.recipes.election import Election
from fastkv.client.recipes.lease_holder import Held
from fastkv.client.recipes.lock import Lock
from fastkv.client.recipes.queue import Job, Queue
from fastkv.client.results import Item, Text
from fastkv.client.transport_errors import ClientClosed

T = TypeVar("T")
H = TypeVar("H", bound=Held)


CLEANUP_TIMEOUT_S = 2.0
"""How long a Ctrl-C waits at most until a place in line is given back. After that it ends with its lease."""


class Runner(Protocol):
    """A thread with an event loop."""

    def call(self, make: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine there, and wait for its result."""


class Host(Protocol):
    """What `Client` has: an asynchronous client, and the thread on which that lives. A forked child has others."""

    @property
    def _client(self) -> AsyncClient: ...

    @property
    def _thread(self) -> Runner: ...


class Blocking(Generic[H]):
    """What is held in a `with` block, or between `acquire` and `release`: a lock, a term or an item of a queue.

    Nothing can interrupt the block if it is lost: `check` says so, and the end of the block.
    """

    def __init__(self, host: Host, held: H) -> None:
        self._host = host
        self._held = held

    @property
    def token(self) -> int:
        """The fencing token: greater than that of every holder before."""
        return self._held.token

    @property
    def key(self) -> bytes:
        """Its key, which is there while it is held; see `Lock.key`."""
        return self._held.key

    @property
    def left(self) -> float:
        """For how many seconds it cannot expire, although it can be revoked; 0 if it is lost or not held."""
        return self._held.left

    def check(self) -> None:
        """LockLost unless it is held. Call it right before what only the holder may do."""
        self._held.check()

    def acquire(self) -> bool:
        """Take it, and return True; False if there was none to have for `wait` seconds. See `Lock.acquire`."""
        settled = threading.Event()

        async def acquire() -> bool:
            try:
                return await self._held.acquire()
            finally:
                settled.set()

        try:
            return self._host._thread.call(acquire)
        except KeyboardInterrupt:
            settled.wait(CLEANUP_TIMEOUT_S)       # who comes next in line is not to wait for us
            raise

    def release(self) -> None:
        """Give it back. LockLost if it was lost before."""
        self._host._thread.call(self._held.release)

    def __enter__(self) -> Self:
        self._host._thread.call(self._held.begin)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._host._thread.call(lambda: self._held.leave(error))


class BlockingElection:
    """Who leads. Made by `Client.election`."""

    def __init__(self, host: Host, election: Election) -> None:
        self._host = host
        self._election = election

    def campaign(self, candidate: Text, *, ttl: float = 10.0, wait: float | None = None) -> Blocking[Lock]:
        """Lead, once those who came before do not: `with election.campaign("host-1") as term:`."""
        return Blocking(self._host, self._election.campaign(candidate, ttl=ttl, wait=wait))

    def leader(self) -> Item:
        """The leader: the item's value is the candidate, its revision the term's token. False while nobody leads."""
        return self._host._thread.call(self._election.leader)

    def observe(self) -> Iterator[Item]:
        """The leader, as from `leader`, and again after each change. Without an end."""
        leaders: AsyncGenerator[Item, None] = self._election.observe()

        async def following() -> Item | None:
            return await anext(leaders, None)

        try:
            while (leader := self._host._thread.call(following)) is not None:
                yield leader
        finally:
            with contextlib.suppress(ClientClosed):
                self._host._thread.call(leaders.aclose)


class BlockingBarrier:
    """A place where a number of parties wait for each other. Made by `Client.barrier`."""

    def __init__(self, host: Host, barrier: Barrier) -> None:
        self._host = host
        self._barrier = barrier

    def wait(self) -> int:
        """Wait until all are there. See `Barrier.wait`."""
        return self._host._thread.call(self._barrier.wait)


class BlockingJob(Blocking[Job]):
    """An item of a queue that nobody else has."""

    @property
    def value(self) -> bytes:
        """The item."""
        return self._held.value

    def done(self) -> None:
        """Delete the item, for good. See `Job.done`."""
        self._host._thread.call(self._held.done)


class BlockingQueue:
    """A queue. Made by `Client.queue`."""

    def __init__(self, host: Host, queue: Queue) -> None:
        self._host = host
        self._queue = queue

    def put(self, value: Text) -> int:
        """Put an item at the end, and return its number, which grows with each."""
        return self._host._thread.call(lambda: self._queue.put(value))

    def take(self, *, ttl: float = 10.0, wait: float | None = None) -> BlockingJob:
        """Take the first item that nobody has: `with queue.take() as job:`. See `Queue.take`."""
        return BlockingJob(self._host, self._queue.take(ttl=ttl, wait=wait))


class BlockingCache(View):
    """The keys with a prefix, kept here. Any number of threads may read it. Made by `Client.cache`."""

    def __init__(self, host: Host, cache: Cache) -> None:
        super().__init__(cache.state)
        self._host = host
        self._cache = cache

    def reach(self, revision: int, *, timeout: float | None = None) -> None:
        """Wait until all changes up to a revision are here. See `Cache.reach`."""
        self._host._thread.call(lambda: self._cache.reach(revision, timeout=timeout))

    def __enter__(self) -> Self:
        self._host._thread.call(self._cache.__aenter__)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._host._thread.call(self._cache.close)


class BlockingRecipesMixin:
    """The part of `Client` for programs that work together."""

    def lock(self: Host, name: Text, *, ttl: float = 10.0, wait: float | None = None) -> Blocking[Lock]:
        """A lock, for one holder at a time: `with kv.lock("jobs/nightly") as lock:`. See `AsyncClient.lock`.

        If it is lost, `lock.check()` raises LockLost, and so does the end of the block.
        """
        return Blocking(self, self._client.lock(name, ttl=ttl, wait=wait))

    def semaphore(
        self: Host, name: Text, places: int, *, ttl: float = 10.0, wait: float | None = None
    ) -> Blocking[Lock]:
        """A lock for as many holders at a time as there are `places`. See `AsyncClient.semaphore`."""
        return Blocking(self, self._client.semaphore(name, places, ttl=ttl, wait=wait))

    def election(self: Host, name: Text) -> BlockingElection:
        """An election: `with kv.election("scheduler").campaign("host-1") as term:`. See `AsyncClient.election`."""
        return BlockingElection(self, self._client.election(name))

    def barrier(
        self: Host, name: Text, parties: int, *, ttl: float = 10.0, wait: float | None = None
    ) -> BlockingBarrier:
        """A barrier: `kv.barrier("ready", 3).wait()` returns once three are there. See `AsyncClient.barrier`."""
        return BlockingBarrier(self, self._client.barrier(name, parties, ttl=ttl, wait=wait))

    def queue(self: Host, name: Text) -> BlockingQueue:
        """A queue: `queue.put("x")`, and `with queue.take() as job:`, with the item in `job.value`."""
        return BlockingQueue(self, self._client.queue(name))

    def cache(self: Host, prefix: Text) -> BlockingCache:
        """The keys with a prefix, kept here: `with kv.cache("flags/") as flags:`. See `AsyncClient.cache`."""
        return BlockingCache(self, self._client.cache(prefix))
