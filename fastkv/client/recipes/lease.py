"""Renews a lease in the background, and tracks how long its holder may rely on it.

The holder and the cluster use different clocks, and a keep-alive takes effect some time after it is sent. The holder
therefore counts from when it sent the last successful keep-alive, and stops slightly early. Whatever the delays, it
gives up before the cluster lets another client acquire what the lease protects.

A deleted key gives no such warning, and leaves its lease intact. So the keeper also watches the key of a lock.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable
from typing import Self

from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.transaction import Transaction
from fastkv.client.transport_errors import ClientClosed
from fastkv.errors import FastKVError, LeaseNotFound, NotDone, OutcomeUnknown, PermissionDenied

RELIABLE_FRACTION = 0.9
"""The fraction of its TTL for which a lease is relied on. The rest allows for clock drift and for stopping work."""
MAX_REWATCH_S = 1.0
"""The longest delay before a failed watch is retried."""

_CLOCK: int | None = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
"""The clock that runs during suspend: CLOCK_BOOTTIME on Linux, CLOCK_MONOTONIC on macOS. Windows has neither."""


def monotonic_s() -> float:
    """Return the seconds of a monotonic clock that keeps running while the process or the machine is suspended."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


class LeaseKeeper:
    """A lease with a task that renews it until `end` is called."""

    def __init__(self, store: RecipeClient, lease_id: int, ttl_s: float, sent_s: float) -> None:
        self.id = lease_id
        self.on_change: Callable[[], None] = lambda: None
        """Called when `left_s` changes other than by the passage of time."""
        self._store = store
        self._reliable_s = ttl_s * RELIABLE_FRACTION
        self._until_s = sent_s + self._reliable_s
        self._process = os.getpid()
        self._tasks = [asyncio.create_task(self._keep())]
        self._guarded: tuple[bytes, int] | None = None

    @classmethod
    async def grant(cls, store: RecipeClient, ttl_s: float) -> Self:
        """Grant a lease and start renewing it."""
        sent_s = monotonic_s()
        return cls(store, await store.grant(ttl_s), ttl_s, sent_s)

    @property
    def left_s(self) -> float:
        """The seconds for which the lease can be relied on. Once 0, it stays 0. Always 0 in a forked child."""
        return max(0.0, self._until_s - monotonic_s()) if os.getpid() == self._process else 0.0

    async def _keep(self) -> None:
        pause_s = self._reliable_s / 3
        while True:
            await asyncio.sleep(min(pause_s, self.left_s))
            sent_s, left_s = monotonic_s(), self.left_s
            if not left_s:
                return
            try:
                await self._store.keep_alive(self.id, timeout=left_s)
            except LeaseNotFound:
                self._until_s = 0.0
            except ClientClosed:
                return
            except FastKVError:
                pause_s = self._reliable_s / 30     # perhaps there is no leader: retry soon
                continue
            else:
                if self.left_s:
                    self._until_s = sent_s + self._reliable_s
                    pause_s = self._reliable_s / 3
            self.on_change()

    def guard(self, key: bytes, revision: int) -> None:
        """Stop relying on the lease once `key`, which was written at `revision`, is deleted or replaced."""
        self._guarded = key, revision
        self._tasks.append(asyncio.create_task(self._watch(key, revision)))

    async def _watch(self, key: bytes, after: int) -> None:
        while self.left_s:
            try:
                async with self._store.watch(key, after=after) as changes:
                    await anext(changes, None)
                break
            except ClientClosed:
                return
            except FastKVError:             # the history has a gap, or no node accepts the watch
                if (confirmed := await self._confirm_key()) is None:
                    break
                after = max(after, confirmed)
            await asyncio.sleep(min(self._reliable_s / 30, MAX_REWATCH_S))
        self._until_s = 0.0
        self.on_change()

    async def _confirm_key(self) -> int | None:
        """Return a revision at which the guarded key was unchanged, or None if it has changed or may not be read."""
        assert self._guarded is not None
        key, revision = self._guarded
        read = Transaction()
        read.get(key)
        if left_s := self.left_s:
            try:
                await self._store.commit(read, timeout=left_s)
            except PermissionDenied:
                return None
            except FastKVError:
                return revision             # without a cluster, the lease's time decides
            return read.revision if read.results[0].revision == revision else None
        return revision

    async def end(self) -> bool:
        """Revoke the lease, which deletes its keys. Return whether it was reliable up to this call."""
        if os.getpid() != self._process:
            return False                    # the lease belongs to the parent, which still uses it
        lasted = self.left_s > 0
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        if self._guarded is not None and await self._confirm_key() is None:     # the watch may lag
            lasted = False
        try:
            with contextlib.suppress(NotDone, OutcomeUnknown):      # the lease then expires by itself
                await self._store.revoke(self.id)
        except LeaseNotFound:
            return lasted and not self.left_s       # if time is left, another client revoked the lease
        return lasted
