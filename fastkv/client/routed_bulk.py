"""Bulk calls whose keys may be on several shards. Each shard's part runs concurrently."""

from fastkv.client.batch_sender import BatchReader, BatchWriter
from fastkv.client.bulk_writes import BulkWriter, EncodedPairs, RemainingTimeout, WriteTally, read_all
from fastkv.client.results import Item
from fastkv.client.router import Route, Router, gather_all
from fastkv.errors import FastKVError, Moved


async def put_all(router: Router, pairs: EncodedPairs, lease: int | None, remaining_s: RemainingTimeout) -> WriteTally:
    """Write all pairs, and return their outcomes."""
    tally = WriteTally()

    async def write(route: Route, part: EncodedPairs, deadline: float) -> None:
        writer = BulkWriter(BatchWriter(route.cluster, route.sessions, lease))
        await writer.execute(part, remaining_s, tally)
        moved = [key for key, error in tally.failed.items() if isinstance(error, Moved) and key in part]
        if moved and router.follows:
            try:
                deadline = deadline or route.cluster.deadline(remaining_s())
                await router.follow(moved[0], route, deadline)
            except FastKVError as error:
                tally.failed.update(dict.fromkeys(moved, error))
                return
            for key in moved:
                del tally.failed[key]
            await distribute(moved, deadline)

    async def distribute(keys: list[bytes], deadline: float) -> None:
        groups = router.group(keys).items()
        await gather_all(write(route, {key: pairs[key] for key in part}, deadline) for route, part in groups)

    await (distribute(list(pairs), 0.0) if router.shards else write(router.seed, pairs, 0.0))
    return tally


async def get_all(router: Router, keys: list[bytes], consistency: int, remaining_s: RemainingTimeout) -> list[Item]:
    """Read all keys, not atomically."""

    async def read(route: Route, part: list[bytes], deadline: float) -> list[Item]:
        try:
            return await read_all(BatchReader(route.cluster, consistency), part, remaining_s)
        except Moved:
            if not router.follows:
                raise
        deadline = deadline or route.cluster.deadline(remaining_s())
        await router.follow(part[0], route, deadline)
        return await distribute(part, deadline)

    async def distribute(wanted: list[bytes], deadline: float) -> list[Item]:
        parts = await gather_all(read(route, part, deadline) for route, part in router.group(wanted).items())
        found = {item.key: item for part in parts for item in part}
        return [found[key] for key in wanted]

    return await (distribute(keys, 0.0) if router.shards else read(router.seed, keys, 0.0))
