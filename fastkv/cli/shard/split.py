"""The steps of a split, as the command line drives them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from fastkv.cli.shard.clusters import Clusters, endpoints_of
from fastkv.errors import ChangeRefused, FastKVError, NotDone, OutcomeUnknown
from fastkv.shard_map import Shard
from fastkv.wire.shards import ACTIVE, STANDBY, START_AGAIN, UNUSED, Description

T = TypeVar("T")

POLL_S = 0.1


class NotYet(NotDone):
    """A step waits for the clusters."""


async def until_done(step: Callable[[], Awaitable[T]], wait_s: float, report: Callable[[str], None]) -> T:
    """Repeat a step through failovers and `NotYet`, and report the reason every few seconds."""
    deadline, report_at = time.monotonic() + wait_s, time.monotonic() + 2
    while True:
        try:
            return await step()
        except (NotDone, OutcomeUnknown) as error:
            if time.monotonic() >= deadline:
                raise OutcomeUnknown(
                    f"timed out after {wait_s:g} s: {error}; see `fastkv shard status`, and repeat the command"
                ) from None
            if time.monotonic() >= report_at:
                report(f"waiting: {error}")
                report_at = time.monotonic() + 5
        await asyncio.sleep(POLL_S)


class Finish:
    """Moves the slots to a standby."""

    def __init__(self, clusters: Clusters, standby: str, max_lag_ms: int) -> None:
        self._clusters, self._standby, self._max_lag_ms = clusters, standby, max_lag_ms

    async def step(self) -> Shard:
        """Return the new shard once it serves its slots. Until then, release them if possible, and raise NotYet."""
        clusters, found = self._clusters, await self._clusters.describe(self._standby)
        name, self._standby = found.cluster.name, endpoints_of(found.cluster)
        if found.role == ACTIVE and found.cluster.slots:
            return found.cluster
        if found.role != STANDBY or found.record is None:
            raise ChangeRefused(f"cluster {name!r} is {found.state}, not a standby: restore it with --standby")
        progress = await clusters.change(found.cluster, "progress")
        if problem := progress["problem"]:
            raise (ChangeRefused if problem.endswith((START_AGAIN, UNUSED)) else NotYet)(f"standby {name!r}: {problem}")
        if not found.record.released:
            if progress["lag_ms"] is None or progress["lag_ms"] > self._max_lag_ms:
                lag = "" if progress["lag_ms"] is None else f" and {progress['lag_ms']:,} ms"
                raise NotYet(f"standby {name!r} lags by {progress['entries_left']:,} entries{lag}")
            await clusters.change(found.record.own, "release", standby=found.cluster.addresses)
        raise NotYet(f"the slots are released, and wait for standby {name!r} to take them over")


async def cancel(clusters: Clusters, source: Shard, *, force: bool) -> None:
    """End the source's split, or raise NotYet while it has to take its slots back."""
    record = (await clusters.describe(endpoints_of(source))).record
    if record is None or not record.released:
        if record is not None and record.sweeping:
            raise ChangeRefused(f"the split of {source.name!r} is complete, and shards never merge")
        await clusters.change(source, "cancel")
        return
    standby = next(shard for shard in record.others if shard.slots & record.released)
    found: Description | None = None
    try:
        if (found := await clusters.describe(endpoints_of(standby))).role == STANDBY:
            await clusters.change(standby, "cancel")
    except FastKVError as error:
        if not force or found is not None:
            raise NotYet(f"standby {standby.name!r} must confirm, unless it is destroyed (--force): {error}") from None
    assert record.split is not None
    if found is None or record.split.standby not in found.disks:
        await clusters.change(source, "cancel", force=force)
    elif found.cluster.slots:
        raise ChangeRefused(f"{standby.name!r} has taken the slots over, and shards never merge")
    raise NotYet(f"shard {source.name!r} has yet to take its slots back")
