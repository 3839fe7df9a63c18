"""An etcd snapshot as the source of a restore. The state depends only on the file, not on the node or the time."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from fastkv._core.codes import ETCD_MIN_VERSION
from fastkv._core.internal_key import internal_key
from fastkv._core.state.state_hash import hash_of
from fastkv.codec.record import encode_record
from fastkv.config import NodeConfig
from fastkv.errors import RestoreRefused
from fastkv.kv.store import Changes, StoreMeta
from fastkv.node.members import initial_membership
from fastkv.node.versions import check_version_supported
from fastkv.offline.etcd_snapshot import MAX_TTL_S, EtcdSnapshot
from fastkv.storage.lmdb.store import LmdbStore

COMMIT_BYTES = 16 << 20
"""The store is written in transactions of about this size, because LMDB keeps a transaction's pages in memory."""
_PAIR_OVERHEAD_BYTES = 128


class EtcdSource:
    """The constructor raises RestoreRefused if the snapshot exceeds a limit, and NewerVersion for a pinned node."""

    cluster = ""
    time_lag_ms = 0

    def __init__(self, snapshot: EtcdSnapshot, config: NodeConfig) -> None:
        self.snapshot, self._config = snapshot, config
        self.index = self.revision = snapshot.revision      # no entry adds more than one to the revision
        self._members = replace(initial_membership(config.cluster), version=ETCD_MIN_VERSION)
        check_version_supported(self._members, config.cluster.protocol_version, f"the data of {snapshot.path}")
        if obstacles := snapshot.find_obstacles(config.limits.value_bytes):
            raise RestoreRefused("\n  ".join([f"{snapshot.path} exceeds fastkv's limits:", *obstacles]))

    def copy_store(self, path: Path) -> None:
        """Write all keys, the leases and the compaction revision into a new store."""
        config = self._config
        store = LmdbStore(
            path,
            cluster=config.cluster.name,
            node_id=config.node_id,
            map_bytes=config.storage.lmdb_map_bytes,
            post_to_loop=lambda callback, *arguments: None,
        )
        try:
            records = self._system_records()
            meta = StoreMeta(self.index, 1, self.revision, 0, hash_of((), records), self._members.encode())
            store.fill(Changes(tuple, records.copy), meta)
            for batch in self._batches():
                state_hash = (meta.state_hash + hash_of(batch)) % (1 << 64)
                meta = replace(meta, key_count=meta.key_count + len(batch), state_hash=state_hash)
                store.fill(Changes(batch.copy), meta)
        finally:
            store.close()

    def _system_records(self) -> list[tuple[bytes, bytes]]:
        """Encode the records of `_core/state/system_records.pyx`. The leases start with the first time entry."""
        records = [
            (b"L" + lease_id.to_bytes(8, "big"), struct.pack("<QQ", min(ttl_s, MAX_TTL_S) * 1000, 0))
            for lease_id, ttl_s in self.snapshot.leases.items()
        ]
        if records:
            records.append((b"T", struct.pack("<Q", 1)))    # a node looks for leased keys only if the time is set
        if self.snapshot.compaction_revision:
            records.append((b"C", struct.pack("<Q", self.snapshot.compaction_revision)))
        return sorted(records)

    def _batches(self) -> Iterator[list[tuple[bytes, bytes]]]:
        batch: list[tuple[bytes, bytes]] = []
        nbytes = 0
        for key, record in self.snapshot.records():
            batch.append((internal_key(0, key), encode_record(record)))
            nbytes += len(key) + len(record.value) + _PAIR_OVERHEAD_BYTES
            if nbytes >= COMMIT_BYTES:
                yield batch
                batch, nbytes = [], 0
        if batch:
            yield batch
