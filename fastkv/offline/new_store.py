"""Opens and fills the store that a restore builds. No node uses it yet, so only its last commit must be consistent."""

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from fastkv._core.state.state_hash import hash_of
from fastkv.config import NodeConfig
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.backup.backup_format import Progress
from fastkv.storage.lmdb.store import LmdbStore

COMMIT_BYTES = 16 << 20
"""The store is filled in transactions of about this size, because LMDB keeps a transaction's pages in memory."""
_PAIR_OVERHEAD_BYTES = 128

Pair = tuple[bytes, bytes]


def open_store(
    path: Path, config: NodeConfig, post_to_loop: Callable[..., object] = lambda callback, *arguments: None
) -> LmdbStore:
    """Open or create the store. Its map is as large as the file system if possible, so that it never has to grow."""
    return LmdbStore(
        path,
        cluster=config.cluster.name,
        node_id=config.node_id,
        map_bytes=config.storage.lmdb_map_bytes,
        early_map_bytes=sys.maxsize,
        post_to_loop=post_to_loop,
        verify_bytes=0,
    )


def fill_store(
    path: Path, config: NodeConfig, records: Iterable[Pair], system_records: list[Pair], meta: StoreMeta,
    progress: Progress,
) -> None:  # fmt: skip
    """Create a store with these records. Its meta record is `meta`, with the state hash of what was written."""
    with closing(open_store(path, config)) as store:
        state_hash, done = hash_of((), system_records), 0
        for batch in _batches(records):
            store.fill(Changes(batch.copy), meta)
            state_hash = (state_hash + hash_of(batch)) % (1 << 64)
            done += len(batch)
            progress(done, meta.key_count)
        store.fill(Changes(tuple, system_records.copy), replace(meta, state_hash=state_hash))


def _batches(records: Iterable[Pair]) -> Iterator[list[Pair]]:
    batch: list[Pair] = []
    nbytes = 0
    for key, record in records:
        batch.append((key, record))
        nbytes += len(key) + len(record) + _PAIR_OVERHEAD_BYTES
        if nbytes >= COMMIT_BYTES:
            yield batch
            batch, nbytes = [], 0
    if batch:
        yield batch
