"""Many keys read or deleted in one command, at one revision. Too many for that are deleted in parts."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING

from fastkv.client.cluster import Cluster
from fastkv.client.marshalling import ITEMS, error_from_reply, number_of
from fastkv.client.results import Item, Number
from fastkv.codec import MAX_KEYS_PER_ENTRY, Kind, Opcode, Status, encode_command
from fastkv.errors import FastKVError, PartlyDone, ProtocolError, TooLarge, Unsupported
from fastkv.wire.client import decode_write_result
from fastkv.wire.transactions import decode_outcome, encode_reads

if TYPE_CHECKING:
    from fastkv.client.aio import AsyncClient

MAX_ATOMIC_READ_KEYS = 1024
"""A transaction has so many steps at most."""
DELETE_CHUNK_KEYS = MAX_KEYS_PER_ENTRY // 2
"""In each part of a range that has too many keys for one command: half as many as it takes, as others may add some."""

RemainingTimeout = Callable[[], float | None]
"""How long the next request of a call may take."""


async def read_atomically(cluster: Cluster, keys: Sequence[bytes], timeout_s: float | None) -> list[Item] | None:
    """The items of up to `MAX_ATOMIC_READ_KEYS` keys, all as of one moment. None if that cannot be.

    Either their values are too long for one answer, or the cluster does not speak of transactions yet.
    """
    command = encode_command(Kind.ENTRY_TXN, b"", encode_reads(keys))
    reply = await cluster.request(Opcode.TXN, command, writes=False, timeout_s=timeout_s)
    if reply.status != Status.OK:
        error = error_from_reply(reply)
        if isinstance(error, (TooLarge, Unsupported)):
            return None
        raise error
    try:
        records = [result.answer for result in decode_outcome(decode_write_result(reply.body)[1]).results]
        return [
            ITEMS.from_record(key, record) if record else Item(key, None)
            for key, record in zip(keys, records, strict=True)
        ]
    except ValueError as error:
        raise ProtocolError(f"invalid transaction response from the server: {error}") from None


async def delete_range(
    kv: AsyncClient, first: bytes, end: bytes, remaining_s: RemainingTimeout, chunk_keys: int = 0
) -> Number:
    """Delete the keys from one up to another, and count them. An empty `end` is no bound.

    If they are too much for one command, each part has `chunk_keys` of them, by default DELETE_CHUNK_KEYS, and fewer where
    even that is too much. PartlyDone if only some were deleted. Unsupported if the cluster does not speak of it yet.
    """
    reply = await kv._write(Opcode.DELETE_RANGE, Kind.ENTRY_DELETE_RANGE, first, end, None, remaining_s())
    if reply.status == Status.OK:
        return number_of(reply)
    if reply.status != Status.TOO_MANY_KEYS:
        raise error_from_reply(reply)
    deleted, revision, chunk_keys = 0, 0, chunk_keys or DELETE_CHUNK_KEYS
    try:
        for start, stop in pairwise([first, *await _split_keys(kv, first, end, remaining_s, chunk_keys), end]):
            part = await delete_range(kv, start, stop, remaining_s, max(1, chunk_keys // 2))
            deleted, revision = deleted + part, part.revision
    except FastKVError as error:
        deleted += error.done if isinstance(error, PartlyDone) else 0
        if not deleted:
            raise
        raise PartlyDone(f"{deleted} deleted before an error: {error}", done=deleted) from error
    total = Number(deleted)
    total.revision = revision
    return total


async def _split_keys(
    kv: AsyncClient, first: bytes, end: bytes, remaining_s: RemainingTimeout, chunk_keys: int
) -> list[bytes]:
    """Keys that cut a range into parts which can be deleted at once."""
    bounds = []
    left = chunk_keys
    keys = kv.scan(start=first, end=end, keys_only=True, timeout=remaining_s())
    while page := await keys.next_page():
        while left < len(page):
            bounds.append(page[left].key)
            left += chunk_keys
        left -= len(page)
    return bounds
