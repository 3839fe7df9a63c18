"""An etcd snapshot as the source of a restore. The state depends only on the file, not on the node or the time."""

import struct
from dataclasses import replace
from pathlib import Path
from typing import Any

from fastkv._core.internal_key import internal_key
from fastkv.codec.record import encode_record
from fastkv.config import NodeConfig
from fastkv.errors import RestoreRefused
from fastkv.kv.auth import AuthDocument
from fastkv.kv.store import StoreMeta
from fastkv.node.cluster.members import initial_membership
from fastkv.offline.etcd_snapshot import MAX_TTL_S, EtcdSnapshot
from fastkv.offline.new_store import fill_store
from fastkv.storage.backup.backup_format import Progress
from fastkv.version import OLDEST_PROTOCOL_VERSION


class EtcdSource:
    """The constructor raises RestoreRefused if the snapshot exceeds a limit."""

    cluster = ""
    time_lag_ms = 0

    def __init__(self, snapshot: EtcdSnapshot, config: NodeConfig) -> None:
        self.snapshot, self._config = snapshot, config
        self.index = self.revision = snapshot.revision      # no entry adds more than one to the revision
        self._members = replace(initial_membership(config.cluster), version=OLDEST_PROTOCOL_VERSION)
        if obstacles := snapshot.find_obstacles(config.limits):
            raise RestoreRefused("\n  ".join([f"{snapshot.path} exceeds fastkv's limits:", *obstacles]))

    def describe(self) -> dict[str, Any]:
        """Return what the description of a restore adds for an etcd snapshot."""
        described = self.snapshot.describe()
        return {name: described[name] for name in ("compaction_revision", "leases", "warnings")}

    def copy_store(self, path: Path, progress: Progress) -> None:
        """Write all keys, the leases and the compaction revision into a new store."""
        records = ((internal_key(0, key), encode_record(record)) for key, record in self.snapshot.records())
        meta = StoreMeta(self.index, 1, self.revision, self.snapshot.keys, 0, self._members.encode())
        fill_store(path, self._config, records, self._system_records(), meta, progress)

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
        if self.snapshot.requires_auth:
            records.append((b"A", struct.pack("<Q", 1) + AuthDocument(is_secured=True).encode()))
        return sorted(records)
