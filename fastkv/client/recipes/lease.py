"""A lease that is kept alive, and how long its holder may rely on it.

The holder and the cluster count by different clocks, and a keep-alive takes effect some time after it was sent. So the
holder counts from when it sent the last one that succeeded, and stops a little early. Whatever is delayed, the holder
gives up before the cluster lets anybody else have what hangs on the lease.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Callable
from typing import Self

from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.transport_errors import ClientClosed
from fastkv.errors import FastKVError, LeaseNotFound, NotDone, OutcomeUnknown

RELIABLE_FRACTION = 0.9
"""The part of its ttl for which a lease is relied on. The rest is to stop in, as clocks differ."""

_CLOCK: int | None = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
"""The clock that runs during suspend: CLOCK_BOOTTIME on Linux, CLOCK_MONOTONIC on macOS. Windows has neither."""


def monotonic_s() -> float:
    """Seconds by a clock that never jumps, and goes on while the process or the machine sleeps."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


class LeaseKeeper:
    """A lease with a task that keeps it alive until `end`."""

    def __init__(self, store: RecipeClient, lease_id: int, ttl_s: float, sent_s: float) -> None:
        self.id = lease_id
        self.on_change: Callable[[], None] = lambda: None
        """Called when `left_s` has become another than time alone would have made it."""
        self._store = store
        self._reliable_s = ttl_s * RELIABLE_FRACTION
        self._until_s = sent_s + self._reliable_s
        self._process = os.getpid()
        self._task = asyncio.create_task(self._keep())

    @classmethod
    async def grant(cls, store: RecipeClient, ttl_s: float) -> Self:
        """Grant a lease, and begin to keep it alive."""
        sent_s = monotonic_s()
        return cls(store, await store.grant(ttl_s), ttl_s, sent_s)

    @property
    def left_s(self) -> float:
        """For how long it can be relied on; 0 once it cannot, for good. A forked child has none of its parent's."""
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
                pause_s = self._reliable_s / 30     # the cluster has no leader, perhaps: soon again
                continue
            else:
                if self.left_s:
                    self._until_s = sent_s + self._reliable_s
                    pause_s = self._reliable_s / 3
            self.on_change()

    async def end(self) -> bool:
        """End the lease and all that hangs on it. Returns whether it could be relied on up to this call."""
        if os.getpid() != self._process:
            return False                    # it is the parent's, who goes on with it
        lasted = self.left_s > 0
        self._task.cancel()
        await asyncio.wait((self._task,))
        try:
            with contextlib.suppress(NotDone, OutcomeUnknown):      # then it ends by itself
                await self._store.revoke(self.id)
        except LeaseNotFound:
            return lasted and not self.left_s       # before its time: somebody else has ended it
        return lasted
