"""Imports and exports Redis' function libraries."""

from collections.abc import Sequence
from contextlib import closing

from fastkv.cli.import_export.shard_sources import each_shard
from fastkv.import_export.bulk_load import Policy
from fastkv.import_export.libraries import LIST_LIBRARIES, library_name, sources_by_name
from fastkv.import_export.records import Refused
from fastkv.import_export.redis.resp_client import Connection, RespClient
from fastkv.wire.resp import ReplyError


def read_libraries(client: RespClient) -> dict[str, bytes]:
    """Return the source of each library by its name. Raises ReplyError or Unavailable."""
    try:
        return sources_by_name(client.run(0, lambda to: to.call(*LIST_LIBRARIES), what="the function libraries"))
    except ReplyError as error:
        if "unknown command" in str(error):     # the node's release has no functions
            return {}
        raise


def load_libraries(endpoints: str, timeout_s: float, sources: Sequence[bytes], policy: Policy) -> list[Refused]:
    """Load libraries on every shard, and return the ones that a shard refuses.

    Raises ChangeRefused if a shard splits meanwhile, because the new shard may lack them.
    """
    if not sources:
        return []
    refused: dict[bytes, Refused] = {}
    with closing(each_shard(endpoints, timeout_s, b"")) as shards:
        for _, client in shards:
            for source in sources:
                try:
                    _load(client, source, policy)
                except ReplyError as error:
                    refused[source] = Refused(0, f"the function library {library_name(source)!r}: {error}")
    return list(refused.values())


def _load(client: RespClient, source: bytes, policy: Policy) -> None:
    name = library_name(source)

    def load(connection: Connection) -> None:
        stored = sources_by_name(connection.call(*LIST_LIBRARIES, "LIBRARYNAME", name)).get(name)
        if stored not in (None, source) and not policy.replace:
            raise ReplyError("the stored library has other code; pass --replace to overwrite it")
        if stored != source and not policy.dry_run:
            connection.call("FUNCTION", "LOAD", *["REPLACE"] * policy.replace, source)

    client.run(0, load, writes=not policy.dry_run, what="a function library")
