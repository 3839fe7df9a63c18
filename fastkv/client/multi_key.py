"""Atomic multi-key reads and range deletes. Ranges that are too large for one command are deleted in chunks."""

from collections.abc import Callable, Sequence
from itertools import pairwise

from fastkv.client.marshalling import ITEMS, error_from_reply, number_of
from fastkv.client.results import Item, Number
from fastkv.client.router import Route, Router
from fastkv.client.scan import Scan, scan_request
from fastkv.codec import MAX_KEYS_PER_ENTRY, Consistency, FrameFlag, Kind, Opcode, Status, encode_command
from fastkv.errors import (
    CrossSlot,
    FastKVError,
    NotDone,
    OutcomeUnknown,
    PartlyDone,
    ProtocolError,
    TooLarge,
)
from fastkv.model.shard_map import slot_of, slot_of_range
from fastkv.wire.client import decode_write_result
from fastkv.wire.transactions import decode_outcome, encode_reads

DELETE_CHUNK_KEYS = MAX_KEYS_PER_ENTRY // 2
"""Keys per chunk of a range that is too large for one request. A chunk that is refused too is split again."""
ONE_SHARD_ONLY = "but only on one shard; to cover all, connect with follow_leader=True"

RemainingTimeout = Callable[[], float | None]
"""Returns the seconds left for the call's next request, or None for the client's default timeout."""


async def read_atomically(router: Router, keys: Sequence[bytes], timeout_s: float | None) -> list[Item] | None:
    """Read keys at one revision. Raises TooLarge if the keys or their values exceed the limits of one request.

    Returns None if the cluster is sharded and the keys are in several slots.
    """
    if router.shards and len(set(map(slot_of, keys))) > 1:
        return None
    command = encode_command(Kind.ENTRY_TXN, b"", encode_reads(keys))
    try:
        reply = await router.send(keys[0], timeout_s, Route.read, Opcode.TXN, command)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
    except CrossSlot:
        return None
    except TooLarge as error:
        raise type(error)(f"cannot read {len(keys)} keys atomically, so read fewer in each call: {error}") from None
    try:
        records = [result.answer for result in decode_outcome(decode_write_result(reply.body)[1]).results]
        return [
            ITEMS.from_record(key, record) if record else Item(key, None)
            for key, record in zip(keys, records, strict=True)
        ]
    except ValueError as error:
        raise ProtocolError(f"invalid transaction response from the server: {error}") from None


class RangeDeletion:
    """One call that deletes a range, on as many shards and in as many chunks as that takes."""

    def __init__(self, router: Router, remaining_s: RemainingTimeout) -> None:
        self._router, self._remaining_s = router, remaining_s
        self._deleted = self._revision = 0
        self._spans_shards = False

    async def run(self, first: bytes, end: bytes) -> Number:
        """Delete the keys in [first, end) and return their number. An empty `end` means no upper bound.

        Raises PartlyDone if only some keys were deleted.
        """
        router = self._router
        try:
            await router.discover(self._remaining_s())      # a node would report less about each shard's outcome
            if router.shards and slot_of_range(first, end) is None:
                self._spans_shards = True
            else:
                await self._delete(router.route(first), first, end, DELETE_CHUNK_KEYS)
            if self._spans_shards and router.follows:
                await router.on_all(self._remaining_s(), lambda each: self._delete_on_shard(each, first, end))
        except FastKVError as error:
            if not self._deleted:
                raise
            raise PartlyDone(f"{self._deleted} deleted before an error: {error}", done=self._deleted) from error
        if self._spans_shards and not router.follows:
            raise PartlyDone(f"{self._deleted} deleted, {ONE_SHARD_ONLY}", done=self._deleted)
        total = Number(self._deleted)
        total.revision = self._revision
        return total

    async def _delete_on_shard(self, route: Route, first: bytes, end: bytes) -> None:
        try:
            await self._delete(route, first, end, DELETE_CHUNK_KEYS)
        except (NotDone, OutcomeUnknown) as error:
            outcome = "not done" if isinstance(error, NotDone) else "unknown"
            raise type(error)(f"shard {route.cluster.name} ({outcome}): {error}") from None

    async def _delete(self, route: Route, first: bytes, end: bytes, chunk_keys: int) -> None:
        """Delete a range, or if that is too large for one command, its chunks, and recursively smaller ones."""
        command = Opcode.DELETE_RANGE, Kind.ENTRY_DELETE_RANGE, first, end
        if slot_of_range(first, end) is None:
            reply = await route.write(self._remaining_s(), *command)
        else:
            reply = await self._router.send(first, self._remaining_s(), Route.write, *command)
            route = self._router.route(first)
        if reply.status == Status.OK:
            count = number_of(reply)
            self._deleted, self._revision = self._deleted + count, count.revision
            self._spans_shards |= bool(reply.flags & FrameFlag.ONE_SHARD)
        elif reply.status != Status.TOO_MANY_KEYS or not chunk_keys:
            raise error_from_reply(reply)
        else:
            request = scan_request(None, first, end, None, False, True, Consistency.LINEARIZABLE)
            bounds = await _split_keys(Scan(route.cluster, request, None, self._remaining_s()), chunk_keys)
            for start, stop in pairwise([first, *bounds, end]):
                await self._delete(route, start, stop, chunk_keys // 2)


async def _split_keys(keys: Scan, chunk_keys: int) -> list[bytes]:
    """Return the keys that split a range into chunks of `chunk_keys` keys."""
    bounds = []
    left = chunk_keys
    while page := await keys.next_page():
        while left < len(page):
            bounds.append(page[left].key)
            left += chunk_keys
        left -= len(page)
    return bounds
