"""Deterministic benchmark data: keys of 16 bytes, values of 128 bytes and tables of 100,000 keys.

Requests visit every key before repeating one, so that results include realistic cache misses. Repeating a few thousand
keys would be several times faster.
"""

import random
import struct
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import cycle, islice

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder, EntryBatch
from fastkv._core.state.apply import Table

KEYS = 100_000
VALUE_BYTES = 128
SIZES = (1, 16, 1024)
"""Entries per batch under light, moderate and full load."""

_RESULT = struct.Struct("<HBBIQ")
_VALUES = [random.Random(number).randbytes(VALUE_BYTES) for number in range(256)]


def key(number: int) -> bytes:
    """Return a key in the load generator's format, with a common prefix."""
    return b"key-%012d" % number


def value(number: int) -> bytes:
    """Return a pseudo-random value."""
    return _VALUES[number % len(_VALUES)]


def put(number: int, *, compare: int | None = None, session: tuple[int, int] | None = None) -> bytes:
    """Return the body of a PUT of key `number`."""
    return encode_command(Kind.ENTRY_PUT, key(number), value(number), compare=compare, session=session)


def numbers(count: int, *, below: int = KEYS, seed: int = 1) -> list[int]:
    """Return uniformly random key numbers."""
    rng = random.Random(seed)
    return [rng.randrange(below) for _ in range(count)]


def distinct_numbers(count: int, *, first: int = 0, seed: int = 1) -> list[int]:
    """Return distinct key numbers from `first` to `first + KEYS`, in random order."""
    return random.Random(seed).sample(range(first, first + KEYS), count)


@cache
def puts() -> tuple[bytes, ...]:
    """Return a PUT body for each key, in random order."""
    return tuple(map(put, distinct_numbers(KEYS, seed=2)))


def endless_puts() -> Iterator[bytes]:
    """Cycle through `puts()`."""
    return cycle(puts())


def endless_keys() -> Iterator[bytes]:
    """Cycle through all keys in random order."""
    return cycle(list(map(key, distinct_numbers(KEYS, seed=2))))


def batches_of(bodies: Iterable[bytes], size: int, kind: int = Kind.ENTRY_PUT) -> list[EntryBatch]:
    """Return batches of up to `size` entries, not yet indexed, as the ingress builds them."""
    builder = BatchBuilder()
    batches = []
    for body in bodies:
        builder.append(kind, body)
        if len(builder) == size:
            batches.append(builder.take())
    if len(builder):
        batches.append(builder.take())
    return batches


def batch_of(size: int) -> EntryBatch:
    """Return one batch of PUTs."""
    return batches_of(islice(puts(), size), size)[0]


def no_store(_: bytes) -> bytes | None:
    """Look up a key in an empty store."""
    return None


@cache
def _filling() -> Sequence[EntryBatch]:
    # The fill order determines the memory layout, so it must differ from every benchmark's access order.
    return batches_of(map(put, distinct_numbers(KEYS, seed=0)), 1024)


class TableState:
    """A table and its applied index. By default, the active memtable holds every key."""

    def __init__(self, table: Table | None = None) -> None:
        self.table = table or Table(no_store)
        self.index = 0
        self.results = WriteBuffer()
        if table is None:
            self.apply(_filling())

    def apply(self, batches: Iterable[EntryBatch]) -> list[bytes]:
        """Apply batches in order, as a node does, and return the results of each."""
        taken = []
        for batch in batches:
            count = batch.count
            self.table.apply(batch, 0, count, self.index + 1, self.results)
            self.index += count
            taken.append(self.results.take())
        return taken


def statuses(results: Iterable[bytes]) -> Counter[int]:
    """Count the results by status."""
    return Counter(status for part in results for status, *_ in _RESULT.iter_unpack(part))
