"""Downloads the RDB file that a node encodes, as `redis-cli --rdb` does."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import BinaryIO, NamedTuple

from fastkv.cli.import_export.collection_reader import ReplyError
from fastkv.cli.import_export.resp_client import Connection, Interrupted, RespClient
from fastkv.errors import FastKVError, PermissionDenied, Unauthenticated, Unavailable, Unsupported
from fastkv.rdb import SUMMARY_FIELD

TAIL_BYTES = 256
"""The end of the file, which contains the summary."""
ERRORS: dict[str, type[FastKVError]] = {"NOPERM": PermissionDenied, "NOAUTH": Unauthenticated}


class Summary(NamedTuple):
    """The number of keys in a file, and how many of them had a lease."""

    keys: int
    leased: int


def download_rdb(client: RespClient, out: BinaryIO, report: Callable[[int], object]) -> Summary:
    """Write the file to `out`, and report the bytes so far. Another node is tried only if nothing was written."""

    def download(connection: Connection) -> bytes:
        nbytes, tail = 0, b""
        try:
            for chunk in connection.sync():
                out.write(chunk)
                nbytes, tail = nbytes + len(chunk), (tail + chunk[-TAIL_BYTES:])[-TAIL_BYTES:]
                report(nbytes)
        except Interrupted as error:
            if not nbytes:
                raise
            raise Unavailable(
                f"the RDB transfer failed after {nbytes:,} bytes: {error}; see the node's log, and export again"
            ) from None
        return tail

    try:
        tail = client.run(0, download, subject="the RDB file")
    except ReplyError as error:
        code, _, text = str(error).partition(" ")
        if text.startswith("unknown command"):
            raise Unsupported("the node's release cannot write an RDB file; upgrade it") from None
        raise ERRORS.get(code, Unavailable)(f"the node refused the RDB transfer: {text}") from None
    summary = tail.rpartition(SUMMARY_FIELD)[2]
    fields = json.loads(summary[1 : 1 + summary[0]])        # a string with a one-byte length
    return Summary(fields["keys"], fields["leased"])
