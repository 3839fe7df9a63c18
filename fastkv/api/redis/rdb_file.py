"""Encodes a checkpoint as an RDB file. It runs on the thread of a backup stream, so it may wait for the disk."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable

from fastkv._core.codes import PRIVATE_DB
from fastkv._core.internal_key import internal_key, split_key
from fastkv._core.redis.rdb_writer import RdbWriter
from fastkv._core.redis.workspace import Pages
from fastkv._core.state.leases import Leases
from fastkv.rdb import SUMMARY_FIELD, UNPORTABLE
from fastkv.storage.lmdb.backup_stream import PinnedCheckpoint

log = logging.getLogger(__name__)


class _CheckpointPages(Pages):
    def __init__(self, checkpoint: PinnedCheckpoint) -> None:
        self._checkpoint = checkpoint

    def read(self, key: bytes) -> bytes | None:
        for _, record in self._checkpoint.records(key, key + b"\0"):
            return record.value
        return None


def write_rdb(
    checkpoint: PinnedCheckpoint, write: Callable[[bytes], object], *, time_ms: int, wall_ms: int, new_listpacks: bool
) -> None:
    """Write all keys. `time_ms` and `wall_ms` are the cluster time and the wall clock at the same moment."""
    # Deadlines count in cluster time. Correcting only whole seconds keeps them exact while the two clocks agree.
    lag_ms = int((wall_ms - time_ms) / 1000) * 1000
    writer, keys, leased = RdbWriter(write, _CheckpointPages(checkpoint), new_listpacks=new_listpacks), 0, 0
    writer.begin_file()
    writer.write_field(b"ctime", b"%d" % (wall_ms // 1000))
    for internal, record in checkpoint.records(b"", internal_key(PRIVATE_DB, b"")):
        deadline_ms = record.deadline_ms
        if record.lease and not deadline_ms:
            deadline_ms, leased = _lease_deadline_ms(checkpoint, record.lease, time_ms), leased + 1
        writer.write_key(*split_key(internal), record.key_type, record.value, deadline_ms and deadline_ms + lag_ms)
        keys += 1
    summary = {"keys": keys, "leased": leased, "unportable": writer.unportable}
    writer.write_field(SUMMARY_FIELD, json.dumps(summary).encode())
    writer.end_file()
    if writer.unportable:       # redis-cli cannot show a warning
        log.warning("wrote an RDB file: %s", UNPORTABLE.format(count=writer.unportable))


def _lease_deadline_ms(checkpoint: PinnedCheckpoint, lease_id: int, time_ms: int) -> int:
    """Return when a lease expires unless it is renewed."""
    leases, key = Leases(), b"L" + lease_id.to_bytes(8)
    leases.load([(key, checkpoint.system_record(key) or b"")])
    summary = leases.summarize_lease(lease_id)
    assert summary is not None, "`load` raises ValueError for a missing record"
    ttl_ms, deadline_ms, _ = summary
    return deadline_ms or time_ms + ttl_ms      # the TTL of a restored lease may not have started
