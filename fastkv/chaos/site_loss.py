"""The end of a run with two sites: the active one is cut off under writes, and the other is promoted.

That loses acknowledged writes, so it follows the checked history, and has its own writer and checks.
"""

import asyncio
import json
from contextlib import suppress
from itertools import count

from fastkv.chaos.injection.proxy import BLOCKED
from fastkv.chaos.local.polling import until
from fastkv.chaos.run_cluster import RunCluster
from fastkv.client import AsyncClient

PREFIX = "site-loss/"
PARTS = ("first", "second")
WRITES = 20
"""The number of transactions before the link fails, and again after it."""
TIMEOUT_S = 60.0


async def lose_active_site(cluster: RunCluster) -> list[str]:
    """Promote the other site, rejoin the old one, and return the violations. Raises WaitTimeoutError."""
    old = cluster.nodes[await cluster.wait_for_leader()].site
    new = cluster.other_site(old)
    revisions: list[int] = []
    writer = asyncio.create_task(_write(cluster.endpoints_in(old), revisions))
    try:
        await _wait_for_writes(revisions, writer)
        await cluster.network.set_rules(cluster.between_sites(BLOCKED))
        await _wait_for_writes(revisions, writer)
        await cluster.run_site_command(new, "promote", new, "--yes")
    finally:
        writer.cancel()
        with suppress(asyncio.CancelledError):
            await writer
        await cluster.set_rules({})
    async with AsyncClient(cluster.endpoints_in(new), timeout=TIMEOUT_S) as client:
        kept = [item.key.decode() async for item in client.scan(prefix=PREFIX)]
        revision = await client.put(f"{PREFIX}resumed", "")
    output = await cluster.run_site_command(old, "rejoin", old, "--save", str(cluster.directory / "lost.rdb"), "--yes")
    (rejoined,) = json.loads(output)["clusters"]
    lost = len(revisions) * len(PARTS) - len(kept)
    checks = {
        "the promoted site's keys are not those of the first transactions": kept == _keys(len(kept) // len(PARTS)),
        f"the promoted site has used revision {revision} again": revision > max(revisions),
        f"{lost} keys were lost, but fewer were saved": rejoined.get("keys", 0) >= lost,
    }
    return [text for text, holds in checks.items() if not holds]


def _keys(transactions: int, first: int = 0) -> list[str]:
    return [f"{PREFIX}{number:08}/{part}" for number in range(first, first + transactions) for part in PARTS]


async def _write(endpoints: str, revisions: list[int]) -> None:
    """Commit numbered transactions in order, and record the revision of each."""
    async with AsyncClient(endpoints, timeout=TIMEOUT_S) as client:
        for number in count():
            async with client.txn() as transaction:
                for key in _keys(1, number):
                    transaction.put(key, "")
            revisions.append(transaction.revision)
            await asyncio.sleep(0.01)


async def _wait_for_writes(revisions: list[int], writer: asyncio.Task[None]) -> None:
    wanted = len(revisions) + WRITES
    await until(lambda: len(revisions) >= wanted or writer.done(), what="writes in the active site")
