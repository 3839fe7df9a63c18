"""Decodes the collections of an RDB file into the rows of `elements`, which lack the time of a consumer."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from fastkv.rdb import values
from fastkv.rdb.cursor import Cursor
from fastkv.rdb.values import PRODUCERS as PRODUCERS
from fastkv.rdb.values import UNOWNED as UNOWNED
from fastkv.rdb.values import Decoder, Row


def _stream(decode: Decoder, cursor: Cursor) -> Iterator[Row]:
    return (row[:3] if row[0] == b"consumer" else row for row in decode(cursor))


DECODERS: dict[int, tuple[str, Decoder]] = {
    kind: (name, partial(_stream, decode) if name == "stream" else decode)
    for kind, (name, decode) in values.DECODERS.items()
}
"""The type and the decoder for each kind of record."""
