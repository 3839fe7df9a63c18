"""Imports Redis' function libraries, which belong to no database."""

from __future__ import annotations

from fastkv.cli.import_export.records import Refused
from fastkv.cli.import_export.resp_client import RespClient
from fastkv.cli.output import escape_bytes
from fastkv.wire.resp import ReplyError


def load_library(client: RespClient, source: bytes) -> Refused | None:
    """Load a library, replacing one with the same name. Return the reason if the cluster refuses it."""
    command = "FUNCTION", "LOAD", "REPLACE", source
    try:
        for slot in [shard.slots.bit_length() - 1 for shard in client.shards if shard.slots] or [0]:
            client.run(0, lambda to: to.call(*command), writes=True, what="a function library", slot=slot)
    except ReplyError as error:
        return Refused(0, f"the function library {escape_bytes(source[:80].splitlines()[0])!r}: {error}")
    return None
