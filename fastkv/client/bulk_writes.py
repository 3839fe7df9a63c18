"""Bulk calls that pipeline many separate reads or writes. Write errors are reported per key."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from itertools import islice

from fastkv.client.batch_sender import DEFAULT_BATCH_SIZE, BatchReader, BatchWriter
from fastkv.client.connection import Reply
from fastkv.client.marshalling import key_bytes, revision_of, text_bytes
from fastkv.client.results import Item, Pairs
from fastkv.codec import FrameFlag, Status, encode_pairs
from fastkv.errors import FastKVError, Moved, NotDone, OutcomeUnknown, PartlyDone

WORKERS = 4
"""The number of concurrent batches per call."""
MAX_BATCH_WRITES = 1024
"""The maximum number of writes per batch. Nodes have a fixed cost per batch, whatever its size."""
MAX_BATCH_BYTES = 1 << 20
"""The approximate limit on key and value bytes per batch. A single write may exceed it."""

EncodedPairs = Mapping[bytes, bytes]
"""Maps each key to its value."""
RemainingTimeout = Callable[[], float | None]
"""Returns the seconds left for the call's next request, or None for the client's default timeout."""
PLACEHOLDER = Item(b"", None)
"""Fills the position of an item that has not been read yet."""


def normalize_pairs(items: Pairs) -> dict[bytes, bytes]:
    """Convert keys and values to bytes, validating them as `put` does. For a duplicate key, the last value wins."""
    if isinstance(items, (list, tuple)) and items and isinstance(items[0], str):    # "ab" unpacks to ("a", "b")
        raise ValueError("put_many takes (key, value) pairs, but was given strings: use put(key, value) or a dict")
    pairs = items.items() if isinstance(items, Mapping) else items
    return encode_pairs(pairs, key_bytes, partial(text_bytes, what="a value"))


class WriteTally:
    """The outcomes of the writes so far."""

    def __init__(self) -> None:
        self.done = 0
        self.created = 0
        self.revision = 0
        self.failed: dict[bytes, FastKVError] = {}

    def finish(self) -> None:
        """Raise the error for the whole call, if any write failed.

        If all writes had the same outcome, raise the first write's error. Otherwise raise PartlyDone.
        """
        if not self.failed:
            return
        unknown = {key: error for key, error in self.failed.items() if isinstance(error, OutcomeUnknown)}
        first = next(iter(self.failed.values()))
        if not self.done and len(unknown) in (0, len(self.failed)):
            raise first
        not_done = {key: error for key, error in self.failed.items() if key not in unknown}
        raise PartlyDone(
            f"{self.done} done, {len(not_done)} not done, {len(unknown)} may or may not be done: {first}",
            done=self.done,
            created=self.created,
            not_done=not_done,
            unknown=unknown,
        ) from first


class _UnsentWrites:
    """The writes not yet started. Pairs are built batch by batch, while the nodes process earlier batches."""

    def __init__(self, pairs: EncodedPairs) -> None:
        self._pairs: Iterator[tuple[bytes, bytes]] = iter(pairs.items())
        self._count = len(pairs)

    def __len__(self) -> int:
        return self._count

    def take(self, max_count: int) -> list[tuple[bytes, bytes]]:
        """Remove and return up to `max_count` pairs."""
        part = list(islice(self._pairs, max_count))
        self._count -= len(part)
        return part


class BulkWriter:
    """Executes puts of many keys, in batches.

    The first write that the cluster cannot accept in time stops the call. Unsent writes are reported as not done.
    """

    def __init__(self, sender: BatchWriter) -> None:
        self._sender = sender
        self._stopped: FastKVError | None = None

    async def execute(self, pairs: EncodedPairs, remaining_s: RemainingTimeout, tally: WriteTally) -> None:
        """Write all (key, value) pairs and record their outcomes in `tally`."""
        left = _UnsentWrites(pairs)
        nbytes = sum(map(len, pairs)) + sum(map(len, pairs.values()))
        batch_size = max(1, min(MAX_BATCH_WRITES, MAX_BATCH_BYTES * len(left) // max(1, nbytes)))
        async with asyncio.TaskGroup() as workers:
            for _ in range(min(WORKERS, -(-len(left) // batch_size))):
                workers.create_task(self._work(left, batch_size, remaining_s, tally))
        for key, _ in left.take(len(left)):
            tally.failed[key] = NotDone(f"not sent, because another write failed: {self._stopped}")

    async def _work(
        self, left: _UnsentWrites, batch_size: int, remaining_s: RemainingTimeout, tally: WriteTally
    ) -> None:
        part: list[tuple[bytes, bytes]] = []

        def on_outcome(number: int, outcome: Reply | FastKVError) -> None:
            if isinstance(outcome, FastKVError):
                tally.failed[part[number][0]] = outcome
                if isinstance(outcome, (NotDone, OutcomeUnknown)) and not isinstance(outcome, Moved):
                    self._stopped = outcome
            elif outcome.status == Status.OK:
                tally.done += 1
                tally.created += bool(outcome.flags & FrameFlag.CREATED)
                tally.revision = max(tally.revision, revision_of(outcome))

        while left and self._stopped is None:
            part = []
            try:
                async with self._sender.permit(remaining_s(), batch_size) as permit:
                    if left and self._stopped is None:      # other workers may have taken the rest meanwhile
                        part = left.take(permit.max_count)
                        batch = await self._sender.send(permit, part, on_outcome)
                        tally.done += batch.succeeded
                        tally.created += batch.created
                        tally.revision = max(tally.revision, batch.revision)
            except FastKVError as error:
                self._stopped = error
                part = part or left.take(1)
                tally.failed.update(dict.fromkeys([key for key, _ in part], error))


async def read_all(reader: BatchReader, keys: list[bytes], remaining_s: RemainingTimeout) -> list[Item]:
    """Read many keys in batches, not atomically. The first error aborts the call."""
    items: list[Item] = [PLACEHOLDER] * len(keys)
    places = deque(range(len(keys)))

    async def work() -> None:
        first = 0
        failed: list[FastKVError] = []

        def on_outcome(number: int, outcome: Item | FastKVError) -> None:
            if isinstance(outcome, FastKVError):
                failed.append(outcome)
            else:
                items[first + number] = outcome

        while places:
            async with reader.permit(remaining_s()) as permit:
                part = [places.popleft() for _ in range(min(permit.max_count, len(places)))]
                if not part:
                    return
                first = part[0]
                batch = await reader.send(permit, keys[first : first + len(part)], on_outcome)
                if failed:
                    raise failed[0]
                for place, answer in zip(part, batch.results, strict=True):
                    if isinstance(answer, Item):
                        items[place] = answer

    workers = [asyncio.create_task(work()) for _ in range(min(WORKERS, -(-len(keys) // DEFAULT_BATCH_SIZE)))]
    try:
        await asyncio.gather(*workers)
    finally:
        for worker in workers:
            worker.cancel()             # after a failure, the other results are not needed
    return items
