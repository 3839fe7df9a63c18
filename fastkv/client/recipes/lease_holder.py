"""The base class of locks and queue claims, which are held for as long as a lease lasts."""

import asyncio
import os
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable
from types import TracebackType
from typing import NamedTuple, Self

from fastkv.client.marshalling import seconds
from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lease import LeaseKeeper
from fastkv.client.results import Change, Duration
from fastkv.client.watch import Watch
from fastkv.errors import AnswerLost, LeaseNotFound, LockLost, NotDone, OutcomeUnknown, OutOfHistory, Timeout


class Acquired(NamedTuple):
    """A successful acquisition."""

    key: bytes
    """The holder's key."""
    token: int
    """The revision at which the key was created."""


class Held(ABC):
    """Ownership of a key whose lease is renewed in the background.

    If ownership is lost, the task of the `async with` block is cancelled, and the block raises LockLost. That happens
    if the cluster is unreachable or the process is paused for most of `ttl`, and before another client can become the
    holder. It also happens if another client deletes or replaces the key, or revokes the lease. A watch reports that,
    so the next holder may start slightly earlier.
    """

    def __init__(self, store: RecipeClient, *, ttl: Duration, wait: Duration | None) -> None:
        self.token = 0
        """The fencing token, which is greater than that of every previous holder."""
        self.key = b""
        """The key that exists while this is held.

        `t.require(lock.key, revision=lock.token)` makes a transaction fail once ownership is lost.
        """
        self._store = store
        self._ttl_s = seconds(ttl)
        self._wait_s = None if wait is None else seconds(wait)
        self._lease: LeaseKeeper | None = None
        self._limit: asyncio.Timeout | None = None

    @abstractmethod
    async def _acquire_key(self, lease: LeaseKeeper, *, waits: bool) -> Acquired | None:
        """Create the holder's key, waiting for earlier waiters. If `waits` is false, return None instead of waiting."""

    @property
    def left(self) -> float:
        """The seconds for which ownership cannot expire, though it can be revoked; 0 if lost or not held."""
        return 0.0 if self._lease is None else self._lease.left_s

    def check(self) -> None:
        """Check ownership without contacting the cluster. Call this right before an action that requires it.

        Raises:
            LockLost: Ownership was lost, released or never acquired.

        Example:
            for part in parts:
                lock.check()
                await run(part, fence=lock.token)
        """
        if not self.left:
            raise LockLost

    async def acquire(self) -> bool:
        """Acquire ownership without an `async with` block. Waiters for a lock are served in FIFO order.

        Returns:
            True on success, or False if `wait` seconds elapsed.

        Raises:
            RuntimeError: This object already holds ownership.
            FastKVError: A request failed. Ownership was not acquired.

        Example:
            lock = kv.lock("jobs/nightly", wait=0)
            if await lock.acquire():
                await lock.release()
        """
        if self._lease is not None:
            raise RuntimeError("already acquired through this object: create one object per holder")
        try:
            async with asyncio.timeout(self._wait_s or None):
                while True:
                    lease = await LeaseKeeper.grant(self._store, self._ttl_s)
                    try:
                        taken = await self._acquire_key(lease, waits=self._wait_s != 0)
                        if taken is None:
                            return False
                        if lease.left_s:
                            self.key, self.token = taken
                            lease.guard(*taken)
                            self._lease, lease.on_change = lease, self._update_timeout
                            self._update_timeout()
                            return True
                    except (LeaseNotFound, AnswerLost, OutcomeUnknown):
                        continue        # paused too long, or outcome unknown: revoking the lease undoes it
                    finally:
                        if self._lease is None:
                            await lease.end()
        except TimeoutError:
            return False

    async def begin(self) -> None:
        """Acquire ownership on entering a block. Raises Timeout if `wait` seconds elapse."""
        if not await self.acquire():
            raise Timeout(f"timed out after {self._wait_s} s waiting to acquire the lock or queue item")

    async def release(self) -> None:
        """Release ownership. A queue item that is released without `done` returns to the queue.

        Raises:
            LockLost: Ownership was already lost, or is not held.

        Example:
            await lock.release()
        """
        lease, self._lease = self._lease, None
        self._update_timeout()
        if lease is None or not await lease.end():
            raise LockLost

    async def leave(self, error: BaseException | None) -> None:
        """Release ownership, if still held, on leaving a block. Raises LockLost if it was lost and `error` is None."""
        if self._lease is None:
            return
        try:
            await self.release()
        except LockLost:
            if error is None:
                raise

    def _update_timeout(self) -> None:
        """Schedule the cancellation of the block for when the lease stops being reliable."""
        if self._limit is not None and not self._limit.expired():
            now = asyncio.get_running_loop().time()
            self._limit.reschedule(None if self._lease is None else now + self.left)

    async def __aenter__(self) -> Self:
        await self.begin()
        limit = asyncio.timeout(None)
        await limit.__aenter__()
        self._limit = limit
        self._update_timeout()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        limit, self._limit = self._limit, None
        assert limit is not None
        try:
            await limit.__aexit__(kind, error, traceback)
        except TimeoutError:
            await self.leave(error)
            raise LockLost from error
        await self.leave(error)


async def wait_for_change(wanted: Callable[[Change], bool], changes: Watch) -> None:
    """Wait for a change that matches `wanted`. Return early if the watch fails, so the caller must check again."""
    try:
        async with changes:
            async for change in changes:
                if wanted(change):
                    return
    except (NotDone, OutOfHistory):
        return


def is_deletion(change: Change) -> bool:
    """Return whether the key was deleted or has expired."""
    return change.kind != "put"


def process_name() -> str:
    """Return the default name of a holder, `hostname:pid`."""
    return f"{socket.gethostname()}:{os.getpid()}"
