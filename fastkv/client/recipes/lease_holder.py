"""What somebody holds for as long as a lease lasts, in a block or between `acquire` and `release`."""

from __future__ import annotations

import asyncio
import os
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable
from types import TracebackType
from typing import NamedTuple, Self

from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lease import LeaseKeeper
from fastkv.client.results import Change
from fastkv.client.watch import Watch
from fastkv.errors import AnswerLost, LeaseNotFound, LockLost, NotDone, OutcomeUnknown, OutOfHistory, Timeout


class Acquired(NamedTuple):
    """What was taken."""

    key: bytes
    """The holder's key."""
    token: int
    """The revision at which it was made."""


class Held(ABC):
    """The holder's key, whose lease is kept alive.

    If it is lost, the task of the `async with` block is cancelled, and the block ends with LockLost. It is lost before
    anybody else can have it: if the cluster could not be reached for most of `ttl` seconds, or if the process was
    paused for so long. A revoked lease is the exception: the next keep-alive notices it, when another client may
    already be the holder.
    """

    def __init__(self, store: RecipeClient, *, ttl: float, wait: float | None) -> None:
        self.token = 0
        """The fencing token: greater than that of every holder before."""
        self.key = b""
        """Its key, which is there while it is held. `t.require(lock.key, revision=lock.token)` in a transaction sees to
        it that nothing is done once it is lost."""
        self._store = store
        self._ttl_s = ttl
        self._wait_s = wait
        self._lease: LeaseKeeper | None = None
        self._limit: asyncio.Timeout | None = None

    @abstractmethod
    async def _acquire_key(self, lease: LeaseKeeper, *, waits: bool) -> Acquired | None:
        """Make the holder's key, in turn. Unless it `waits`, None if that cannot be now."""

    @property
    def left(self) -> float:
        """For how many seconds it cannot expire, although it can be revoked; 0 if it is lost or not held."""
        return 0.0 if self._lease is None else self._lease.left_s

    def check(self) -> None:
        """LockLost unless it is held. Call it right before what only the holder may do."""
        if not self.left:
            raise LockLost

    async def acquire(self) -> bool:
        """Take it, and return True; False if there was none to have for `wait` seconds.

        Who has waited longest gets it first. The errors of any write; then it is not held.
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
                            self._lease, lease.on_change = lease, self._update_timeout
                            self._update_timeout()
                            return True
                    except (LeaseNotFound, AnswerLost, OutcomeUnknown):
                        continue        # paused for too long, or in doubt: what was done ends with the lease
                    finally:
                        if self._lease is None:
                            await lease.end()
        except TimeoutError:
            return False

    async def begin(self) -> None:
        """Begin a block. Timeout if there was none to have for `wait` seconds."""
        if not await self.acquire():
            raise Timeout(f"timed out after {self._wait_s} s waiting to acquire the lock or queue item")

    async def release(self) -> None:
        """Give it back. LockLost if it was lost before."""
        lease, self._lease = self._lease, None
        self._update_timeout()
        if lease is None or not await lease.end():
            raise LockLost

    async def leave(self, error: BaseException | None) -> None:
        """End a block: give it back, unless that was done within. LockLost if it was lost and there is no `error`."""
        if self._lease is None:
            return
        try:
            await self.release()
        except LockLost:
            if error is None:
                raise

    def _update_timeout(self) -> None:
        """Have the block end when the lease does."""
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
    """Wait for a change that is wanted. It may return early, where a watch cannot go on: look again."""
    try:
        async with changes:
            async for change in changes:
                if wanted(change):
                    return
    except (NotDone, OutOfHistory):
        return


def is_deletion(change: Change) -> bool:
    """Whether the key was deleted, or has expired."""
    return change.kind != "put"


def process_name() -> str:
    """What a holder is called that has no other name."""
    return f"{socket.gethostname()}:{os.getpid()}"
