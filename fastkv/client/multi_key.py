"""Many keys read or deleted in one command, at one revision. Too many for that are deleted in parts."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING

from fastkv.client.cluster import Cluster
from fastkv.client.marshalling import ITEMS, answer_error, number_of
from fastkv.client.results import Item, Number
from fastkv.codec import KEYS_AT_ONCE, Kind, Opcode, Status, encode_command
from fastkv.errors import FastKVError, PartlyDone, ProtocolError, TooLarge, Unsupported
from fastkv.wire.client import decode_told
from fastkv.wire.transactions import decode_outcome, encode_reads

if TYPE_CHECKING:
    from fastkv.client.aio import AsyncClient

READ_TOGETHER = 1024
"""A transaction has so many steps at most."""
DELETED_TOGETHER = KEYS_AT_ONCE // 2
"""In each part of a range that has too many keys for one command: half as many as it takes, as others may add some."""

Part = Callable[[], float | None]
"""How long the next request of a call may take."""


async def read_together(cluster: Cluster, keys: Sequence[bytes], timeout_s: float | None) -> list[Item] | None:
    """The items of up to `READ_TOGETHER` keys, all as of one moment. None if that cannot be.

    Either their values are too long for one answer, or the cluster does not speak of transactions yet.
    """
    command = encode_command(Kind.ENTRY_TXN, b"", encode_reads(keys))
    reply = await cluster.request(Opcode.TXN, command, writes=False, timeout_s=timeout_s)
    if reply.status != Status.OK:
        error = answer_error(reply)
        if isinstance(error, (TooLarge, Unsupported)):
            return None
        raise error
    try:
        records = [result.answer for result in decode_outcome(decode_told(reply.body)[1]).results]
        return [
            ITEMS.from_record(key, record) if record else Item(key, None)
            for key, record in zip(keys, records, strict=True)
        ]
    except ValueError as error:
        raise ProtocolError(f"the server's answer to a transaction cannot be read: {error}") from None


async def delete_together(kv: AsyncClient, first: bytes, end: bytes, part_s: Part, together: int = 0) -> Number:
    """Delete the keys from one up to another, and count them. An empty `end` is no bound.

    If they are too much for one command, each part has `together` of them, by default DELETED_TOGETHER, and fewer where
    even that is too much. PartlyDone if only some were deleted. Unsupported if the cluster does not speak of it yet.
    """
    reply = await kv._write(Opcode.DELETE_RANGE, Kind.ENTRY_DELETE_RANGE, first, end, None, part_s())
    if reply.status == Status.OK:
        return number_of(reply)
    if reply.status != Status.TOO_MANY_KEYS:
        raise answer_error(reply)
    deleted, revision, together = 0, 0, together or DELETED_TOGETHER
    try:
        for start, stop in pairwise([first, *await _bounds(kv, first, end, part_s, together), end]):
            part = await delete_together(kv, start, stop, part_s, max(1, together // 2))
            deleted, revision = deleted + part, part.revision
    except FastKVError as error:
        deleted += error.done if isinstance(error, PartlyDone) else 0
        if not deleted:
            raise
        raise PartlyDone(f"{deleted} deleted, and then: {error}", done=deleted) from error
    total = Number(deleted)
    total.revision = revision
    return total


async def _bounds(kv: AsyncClient, first: bytes, end: bytes, part_s: Part, together: int) -> list[bytes]:
    """Keys that cut a range into parts which can be deleted at once."""
    bounds = []
    left = together
    keys = kv.scan(start=first, end=end, keys_only=True, timeout=part_s())
    while page := await keys.next_page():
        while left < len(page):
            bounds.append(page[left].key)
            left += together
        left -= len(page)
    return bounds
