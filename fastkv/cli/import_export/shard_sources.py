"""The clusters that an export or an import visits in turn: the only one, or each shard."""

import asyncio
from collections.abc import Generator, Iterator
from contextlib import contextmanager

from fastkv.cli.client_factory import connect
from fastkv.cli.import_export.connections import resp_client
from fastkv.cli.shard.clusters import Clusters
from fastkv.client import Client
from fastkv.codec import prefix_end
from fastkv.import_export.redis.resp_client import RespClient
from fastkv.model.shard_map import Shard, slot_of_range


@contextmanager
def find_shards(endpoints: str, timeout_s: float, *, stale: bool = False) -> Iterator[dict[Shard, str]]:
    """Yield the shards and their endpoints if there are several. Afterwards, raise ChangeRefused if one has split."""
    clusters = Clusters(timeout_s)
    shards = asyncio.run(clusters.current_shards(endpoints, stale=stale))
    yield {shard: clusters.endpoints_of(shard) for shard in shards} if len(shards) > 1 else {}
    asyncio.run(clusters.require_unchanged(endpoints, shards))


def each_shard(
    endpoints: str, timeout_s: float, prefix: bytes, *, stale: bool = False
) -> Generator[tuple[Client, RespClient]]:
    """Yield the clients for each cluster that may have keys with a prefix."""
    slot = slot_of_range(prefix, prefix_end(prefix))
    with find_shards(endpoints, timeout_s, stale=stale) as shards:
        chosen = {shard.name: each for shard, each in shards.items() if slot is None or shard.owns(slot)}
        for name, each in (chosen or {"": endpoints}).items():
            with (
                connect(each, timeout=timeout_s, follow_leader=not shards, cluster=name) as kv,
                resp_client(each, timeout_s, cluster=name) as resp,
            ):
                yield kv, resp
