"""Atomic multi-key reads and range deletes. Ranges that are too large for one command are deleted in chunks."""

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
"""The maximum number of keys that `get_many` reads in one transaction."""
DELETE_CHUNK_KEYS = MAX_KEYS_PER_ENTRY // 2
"""Keys per chunk of a range that is too large: half the limit of a cluster of 0.3, since others may add keys."""

RemainingTimeout = Callable[[], float | None]
"""Returns the seconds left for the call's next request, or None for the client's default timeout."""


async def read_atomically(cluster: Cluster, keys: Sequence[bytes], timeout_s: float | None) -> list[Item] | None:
    """Read up to `MAX_ATOMIC_READ_KEYS` keys at one revision.

    Returns None if the keys or the values are too large for one frame, or the cluster has no transactions yet.
    """
    command = encode_command(Kind.ENTRY_TXN, b"", encode_reads(keys))
    try:
        reply = await cluster.request(Opcode.TXN, command, writes=False, timeout_s=timeout_s)
    except TooLarge:
        return None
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
    """Delete the keys in [first, end) and return their number. An empty `end` means no upper bound.

    A range that is too large for one command is split into chunks of `chunk_keys` (by default DELETE_CHUNK_KEYS), and
    recursively into smaller ones. Raises PartlyDone if only some keys were deleted, and Unsupported if the cluster does
    not support range deletes yet.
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
    """Return the keys that split a range into chunks of `chunk_keys` keys."""
    bounds = []
    left = chunk_keys
    keys = kv.scan(start=first, end=end, keys_only=True, timeout=remaining_s())
    while page := await keys.next_page():
        while left < len(page):
            bounds.append(page[left].key)
            left += chunk_keys
        left -= len(page)
    return bounds
