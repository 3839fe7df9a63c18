"""Downloads the RDB file that a node encodes, as `redis-cli --rdb` does."""

import json
from collections.abc import Callable
from io import BytesIO
from typing import BinaryIO, NamedTuple

from fastkv.errors import FastKVError, PermissionDenied, Unauthenticated, Unavailable, Unsupported
from fastkv.import_export.redis.resp_client import Connection, Interrupted, RespClient
from fastkv.rdb import FIELD_TTLS, SUMMARY_FIELD, UNPORTABLE
from fastkv.rdb.cursor import Cursor
from fastkv.rdb.lost_keys import LOST_KEYS_OPTION
from fastkv.wire.resp import ReplyError

TAIL_BYTES = 256
"""The end of the file, which contains the summary."""
ERRORS: dict[str, type[FastKVError]] = {"NOPERM": PermissionDenied, "NOAUTH": Unauthenticated, "ERR": Unsupported}
WARNINGS = {
    "leased": "Redis has no leases, so the keys with a lease ({count:,}) expire when it would have",
    "unportable": UNPORTABLE,
    "field_ttls": FIELD_TTLS,
}


class Summary(NamedTuple):
    """The number of keys in a file, and what its user should know."""

    keys: int
    warnings: list[str]


def download_rdb(
    client: RespClient, out: BinaryIO, report: Callable[[int], object], *, target: str | None, lost_keys: bool = False
) -> Summary:
    """Write the file to `out`, and report the bytes so far. Another node is tried only if nothing was written.

    With `lost_keys`, it has only the keys that a superseded node has changed, and the promoted site lacks.
    """

    def download(connection: Connection) -> bytes:
        nbytes, tail = 0, b""
        if lost_keys:
            connection.call("REPLCONF", LOST_KEYS_OPTION, 1)
        if target is not None:
            connection.call("REPLCONF", "fastkv-target", target)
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
        tail = client.run(0, download, what="the RDB file")
    except ReplyError as error:
        code, _, text = str(error).partition(" ")
        raise ERRORS.get(code, Unavailable)(f"the node refused the RDB transfer: {text}") from None
    return _read_summary(tail)


def _read_summary(tail: bytes) -> Summary:
    cursor = Cursor(BytesIO(tail.rpartition(SUMMARY_FIELD)[2]))
    counts = json.loads(cursor.string())
    target = counts["target"]
    warnings = [text.format(count=counts[name], target=target) for name, text in WARNINGS.items() if counts.get(name)]
    return Summary(counts["keys"], warnings)
