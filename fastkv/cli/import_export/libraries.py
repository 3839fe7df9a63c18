"""Imports Redis' function libraries, which belong to no database."""

from collections.abc import Sequence
from contextlib import closing

from fastkv.cli.import_export.shard_sources import each_shard
from fastkv.cli.output import escape_bytes
from fastkv.import_export.records import Refused
from fastkv.import_export.redis.resp_client import RespClient
from fastkv.wire.resp import ReplyError


def load_libraries(endpoints: str, timeout_s: float, sources: Sequence[bytes]) -> list[Refused]:
    """Load libraries on every shard, replacing those with the same names. Return the ones that a shard refuses.

    Raises ChangeRefused if a shard splits meanwhile, because the new shard may lack them.
    """
    if not sources:
        return []
    refused: dict[bytes, Refused] = {}
    with closing(each_shard(endpoints, timeout_s, b"")) as shards:
        for _, client in shards:
            for source in sources:
                try:
                    _load(client, source)
                except ReplyError as error:
                    name = escape_bytes(source[:80].splitlines()[0])
                    refused[source] = Refused(0, f"the function library {name!r}: {error}")
    return list(refused.values())


def _load(client: RespClient, source: bytes) -> None:
    client.run(0, lambda to: to.call("FUNCTION", "LOAD", "REPLACE", source), writes=True, what="a function library")
