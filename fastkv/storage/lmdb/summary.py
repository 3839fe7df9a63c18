"""The store's summary, which saves a start from reading the records (docs/adr/0193).

It maps each expiring key to its lease field, and has the entries of `_core/state/capacity/usage.pyx`, whose keys come
after those. The `meta` tree holds it, in the blocks of `_core/state/store/summary_blocks.pyx`:

| Key | Value |
|---|---|
| `s`, a block's bound | the block |
| `digest` | u64: the sum of the xxh3 of the meta record, and of each block with its key |

A writer that ignores the summary changes the meta record, so the digest exposes an outdated summary as well as a
corrupt one. The summary is then computed from the records, and the next checkpoint stores it.
"""

import heapq
import logging
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import batched, chain, dropwhile, pairwise, takewhile

from xxhash import xxh3_64_intdigest

from fastkv._core.state.capacity.usage import FIRST_USAGE_KEY, Usage, usage_entries
from fastkv._core.state.store.summary_blocks import BlockEntries, BlockMerger
from fastkv.kv.store import Items, StoreMeta, SummaryChanges, SummaryEntries
from fastkv.storage.lmdb.extended import TrieReader
from fastkv.storage.lmdb.format import META_KEY, encode_meta
from fastkv.storage.lmdb.views import StoreTrees

log = logging.getLogger(__name__)

BLOCK_PREFIX = b"s"
DIGEST_KEY = b"digest"
LEASE_FIELD = slice(24, 32)
BATCH_ENTRIES = 256
"""The changes that are merged without releasing the GIL."""
_END = b"\xff\xff\xff"
"""Above all keys of the summary."""

Blocks = Iterable[tuple[bytes, bytes]]
"""(bound, block) pairs, in order."""
Computed = dict[bytes, bytes] | None
"""The blocks by their bounds, or None if the store has the current ones."""
Walk = Callable[[Usage], list[SummaryEntries]]
"""Adds the records to a `Usage`, and returns their lease fields in sorted runs; see `verify.summarize_keys`."""


class Summary:
    """The summary of one store. Each method takes the `trees` of the newest checkpoint, which `walk` reads too."""

    def __init__(self, walk: Walk) -> None:
        self._walk = walk
        self._is_checked = self._is_abandoned = False
        self._computed: Computed = None

    def leased(self, trees: StoreTrees) -> SummaryEntries:
        """Return (key, lease field) for each key that has a lease or a TTL."""
        entries = chain.from_iterable(BlockEntries(block) for _, block in self._blocks(trees))
        return takewhile(lambda entry: entry[0] < FIRST_USAGE_KEY, entries)

    def measure(self, trees: StoreTrees, usage: Usage) -> None:
        """Load the live bytes into an empty `usage`."""
        bounded = pairwise(chain(self._blocks(trees), [(_END, b"")]))
        blocks = (block for (_, block), (end, _) in bounded if end > FIRST_USAGE_KEY)
        entries = chain.from_iterable(map(BlockEntries, blocks))
        usage.load(dropwhile(lambda entry: entry[0] < FIRST_USAGE_KEY, entries))

    def _blocks(self, trees: StoreTrees) -> Blocks:
        self._check(trees)
        return _stored_blocks(trees) if self._computed is None else self._computed.items()

    def _check(self, trees: StoreTrees) -> None:
        """Compute the summary from the records, unless the stored one belongs to them."""
        if not self._is_checked and _digest_of_blocks(trees) != _digest(_stored_blocks(trees)):
            if trees.sizes[b"data"]:
                log.info("reading all keys, because the store has no current summary")
            usage = Usage()
            runs = [*self._walk(usage), _summarize_long_keys(trees, usage)]
            entries = chain(heapq.merge(*runs), usage_entries(usage.take_changes()))
            merger = BlockMerger(b"", b"")
            self._computed = dict(merger.add(entries) + merger.finish())
        self._is_checked = True

    def update(self, trees: StoreTrees, changes: SummaryChanges | None, meta: StoreMeta) -> Callable[[], Items]:
        """Return the `Changes.summary_records` of the next checkpoint. `trees` must stay pinned while they are read."""
        if changes is None or self._is_abandoned:
            self._computed, self._is_checked = None, False
            return lambda: [(DIGEST_KEY, None)] if trees.meta.get(DIGEST_KEY) else []
        self._check(trees)
        return partial(_records, trees, self._computed, changes, meta)

    def size_bytes(self, trees: StoreTrees) -> int:
        """Return about how much a checkpoint rewrites if it changes every block."""
        return trees.sizes[b"meta"] + sum(map(len, (self._computed or {}).values()))

    def note_stored(self) -> None:
        """Continue from a checkpoint that has written the result of `update`."""
        self._computed = None

    def abandon(self) -> None:
        """Leave the summary out of all further checkpoints, so that it takes no space that deletions need."""
        self._is_abandoned = True


def _records(trees: StoreTrees, computed: Computed, changes: SummaryChanges, meta: StoreMeta) -> Items:
    """Yield the records of the `meta` tree that differ after these changes."""
    digest = _digest_of_blocks(trees) if computed is None else 0
    assert digest is not None, "a checked summary has a digest"
    for low, high, merged in _merge(trees, computed, changes()):
        old = dict(_stored_blocks(trees, low, high))
        digest -= _digest(old.items()) if computed is None else 0
        for bound, block in merged:
            digest += _digest([(bound, block)])
            if old.pop(bound, None) != block:
                yield BLOCK_PREFIX + bound, block
        yield from ((BLOCK_PREFIX + bound, None) for bound in old)
    yield DIGEST_KEY, ((digest + xxh3_64_intdigest(encode_meta(meta))) % (1 << 64)).to_bytes(8, "little")


def _merge(trees: StoreTrees, computed: Computed, changes: SummaryEntries) -> Iterator[tuple[bytes, bytes, Blocks]]:
    """Yield the range of each block that may change, and its successors. Consume those before the next range."""
    batches = batched(changes, BATCH_ENTRIES, strict=False)
    batch = next(batches, ())

    def merge(merger: BlockMerger, end: bytes) -> Blocks:
        nonlocal batch
        while count := bisect_left(batch, (end,)):
            yield from merger.add(batch[:count])
            batch = batch[count:] or next(batches, ())
        yield from merger.finish()

    bounds = (bound for bound, _ in _stored_blocks(trees, large_values=False)) if computed is None else computed
    for low, high in pairwise(chain([b""], filter(None, bounds), [_END])):
        if computed is not None or (batch and batch[0][0] < high):
            block = trees.meta.get(BLOCK_PREFIX + low) if computed is None else computed.get(low)
            yield low, high, merge(BlockMerger(low, block or b""), high)


def _stored_blocks(trees: StoreTrees, low: bytes = b"", high: bytes = _END, *, large_values: bool = True) -> Blocks:
    entries = trees.meta.entries(BLOCK_PREFIX + low, BLOCK_PREFIX + high, large_values=large_values)
    return ((key[len(BLOCK_PREFIX) :], block) for key, block in entries)


def _digest(blocks: Blocks) -> int:
    return sum(xxh3_64_intdigest(block, xxh3_64_intdigest(bound)) for bound, block in blocks) % (1 << 64)


def _digest_of_blocks(trees: StoreTrees) -> int | None:
    """Return the `_digest` that the blocks must have to belong to the meta record, or None if there is no summary."""
    if (stored := trees.meta.get(DIGEST_KEY)) is None:
        return None
    return (int.from_bytes(stored, "little") - xxh3_64_intdigest(trees.meta.get(META_KEY) or b"")) % (1 << 64)


def _summarize_long_keys(trees: StoreTrees, usage: Usage) -> SummaryEntries:
    """Do the same as a `Walk` for the keys that it omits."""
    leased = []
    for key, record in () if trees.extended is None else TrieReader(trees.extended).linked():
        usage.add_records([(key, record)])
        if lease := int.from_bytes(record[LEASE_FIELD], "little"):
            leased.append((key, lease))
    return leased
