"""Watches of a real cluster: what is told is what was written, while nodes die, stand still and change places."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest

import fastkv
from tests.framework.cluster import FAST_ELECTIONS, Cluster, eventually, paused, running_cluster

pytestmark = pytest.mark.e2e

Told = dict[int, dict[bytes, bytes | None]]
"""The changes of each revision; None for a key that was deleted."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with running_cluster(tmp_path, extra=FAST_ELECTIONS) as started:
        yield started


async def write(kv: fastkv.AsyncClient, name: str, written: Told, stop: asyncio.Event) -> None:
    """Note what is written at which revision: puts, deletes and transactions, until it is time to stop."""
    number = 0
    while not stop.is_set():
        number += 1
        key, value = f"watched/{name}/{number % 7}", b"%d" % number
        if number % 5 == 3:
            async with kv.txn() as both:
                both.put(key, value)
                both.put(f"{key}/more", value)
            written[both.revision] = {key.encode(): value, f"{key}/more".encode(): value}
        elif number % 5 == 4:
            before = await kv.get_and_delete(key)
            if before.replaced_at is not None:
                written[before.replaced_at] = {key.encode(): None}
        else:
            written[await kv.put(key, value)] = {key.encode(): value}


async def listen(kv: fastkv.AsyncClient, after: int, stopped: asyncio.Event, written: Told) -> Told:
    """What a watcher is told, from a revision up to the last one that is written."""
    told: Told = defaultdict(dict)
    newest = after
    async with kv.watch(prefix="watched/", after=after) as watch:
        while not stopped.is_set() or newest < max(written):
            for change in await watch.next_page(timeout=0.5):
                assert change.revision >= newest, "changes come in order"
                assert change.key not in told[change.revision], "each comes once"
                told[change.revision][change.key] = change.value
                newest = change.revision
    return told


def trouble(cluster: Cluster) -> None:
    """Kill the leader and start it again, and let the next one stand still."""
    victim = cluster.leader()
    victim.kill()
    cluster.leader()
    victim.start()
    leader = cluster.leader()
    with paused(leader):
        cluster.leader(among=[node for node in cluster if node is not leader])
    cluster.leader()


def test_events_match_the_writes(cluster: Cluster) -> None:
    async def check() -> None:
        written: Told = {}
        stop, stopped = asyncio.Event(), asyncio.Event()
        async with (
            fastkv.AsyncClient(cluster.endpoints, timeout=60) as kv,
            fastkv.AsyncClient(cluster.endpoints, follow_leader=False, timeout=60) as anywhere,
            asyncio.TaskGroup() as tasks,
        ):
            begin = await kv.put("begin", "")
            listeners = [tasks.create_task(listen(each, begin, stopped, written)) for each in (kv, kv, anywhere)]
            writers = [asyncio.create_task(write(kv, str(number), written, stop)) for number in range(4)]
            await asyncio.to_thread(trouble, cluster)
            await asyncio.to_thread(eventually, lambda: len(written) > 100, within_s=60, what="100 writes")
            stop.set()
            await asyncio.gather(*writers)
            stopped.set()
            for listener in listeners:
                assert await listener == written

    asyncio.run(check())
