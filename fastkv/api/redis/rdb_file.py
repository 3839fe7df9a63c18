"""Encodes a checkpoint as an RDB file. It runs on the thread of a backup stream, so it may wait for the disk."""

import json
import logging
from collections.abc import Callable

from fastkv._core.codes import PRIVATE_DB, KeyType
from fastkv._core.internal_key import internal_key, split_key
from fastkv._core.log.command import prefix_end
from fastkv._core.redis.commands.functions import SOURCE_PREFIX
from fastkv._core.redis.helpers.rdb_writer import RdbWriter, is_unportable_stream
from fastkv._core.redis.staging.workspace import Pages
from fastkv._core.state.leases import TIME_KEY, Leases, stored_offset_ms
from fastkv._core.state.shards.shard_state import RECORD_KEY, ShardState
from fastkv.rdb import FIELD_TTLS, SHARD_FIELD, SUMMARY_FIELD, UNPORTABLE
from fastkv.rdb.lost_keys import DIVERGENCE_FIELD, EXISTED_FIELD, Divergence
from fastkv.rdb.target import Target
from fastkv.storage.lmdb.backup_stream import PinnedCheckpoint

log = logging.getLogger(__name__)

TIMER_PREFIX = internal_key(PRIVATE_DB, b"x")
"""See `_core/state/field_timers.pxd`."""


class _CheckpointPages(Pages):
    def __init__(self, checkpoint: PinnedCheckpoint, on_read: Callable[[], object] = lambda: None) -> None:
        self._checkpoint, self._on_read = checkpoint, on_read

    def read(self, key: bytes) -> bytes | None:
        self._on_read()
        for _, record in self._checkpoint.records(key, key + b"\0"):
            return record.value
        return None


def has_field_ttls(checkpoint: PinnedCheckpoint) -> bool:
    """Return whether a field of any hash has a TTL."""
    return any(checkpoint.records(TIMER_PREFIX, prefix_end(TIMER_PREFIX)))


def has_unportable_stream(checkpoint: PinnedCheckpoint, on_progress: Callable[[], object]) -> bool:
    """Return whether the encoding of any stream depends on the target. This reads all keys and streams."""
    pages = _CheckpointPages(checkpoint, on_progress)
    for _, record in checkpoint.records(b"", internal_key(PRIVATE_DB, b"")):
        on_progress()
        if record.key_type == KeyType.TYPE_STREAM and is_unportable_stream(record.value, pages):
            return True
    return False


def write_rdb(
    checkpoint: PinnedCheckpoint,
    write: Callable[[bytes], object],
    *,
    time_ms: int,
    target: Target | None,
    is_unportable: bool,
    divergence: Divergence | None = None,
) -> None:
    """Write all keys, or those that have changed since a divergence.

    `time_ms` is the cluster's Unix time.
    """
    offset_ms = stored_offset_ms(checkpoint.system_record(TIME_KEY))
    writer = RdbWriter(write, _CheckpointPages(checkpoint), target=target, offset_ms=offset_ms)
    keys = leased = 0
    after_revision = divergence.shared_revision if divergence else 0
    writer.begin_file(has_field_ttls=has_field_ttls(checkpoint), is_unportable=is_unportable)
    writer.write_field(b"ctime", b"%d" % (time_ms // 1000))
    if divergence is not None:
        writer.write_field(DIVERGENCE_FIELD, divergence.encode())
    for _, library in checkpoint.records(SOURCE_PREFIX, prefix_end(SOURCE_PREFIX)):
        if not 0 < library.mod_revision <= after_revision:
            writer.write_library(library.value)
    shard = ShardState()
    shard.load([(RECORD_KEY, stored)] if (stored := checkpoint.system_record(RECORD_KEY)) else [])
    if shard.slots is not None and shard.slots.is_partial:
        writer.write_field(SHARD_FIELD, shard.slots.record.own.name.encode())
    for internal, record in checkpoint.records(b"", internal_key(PRIVATE_DB, b"")):
        if shard.slots is not None and not shard.slots.serves(split_key(internal)[1]):
            continue
        if 0 < record.mod_revision <= after_revision:
            continue
        if 0 < record.create_revision <= after_revision:
            writer.write_field(EXISTED_FIELD, b"1")
        deadline_ms = record.deadline_ms
        if record.lease and not deadline_ms:
            deadline_ms, leased = _lease_deadline_ms(checkpoint, record.lease, time_ms - offset_ms), leased + 1
        writer.write_key(*split_key(internal), record.key_type, record.value, deadline_ms)
        keys += 1
    reader = str(target or "Redis 8.8 or later")
    summary = {"keys": keys, "leased": leased, "unportable": writer.unportable, "target": reader}
    if target is None and not is_unportable and has_field_ttls(checkpoint):
        summary["field_ttls"] = True
        log.warning("wrote an RDB file: %s", FIELD_TTLS)
    writer.write_field(SUMMARY_FIELD, json.dumps(summary).encode())
    writer.end_file()
    if writer.unportable:       # redis-cli cannot show a warning
        log.warning("wrote an RDB file: %s", UNPORTABLE.format(count=writer.unportable, target=reader))


def _lease_deadline_ms(checkpoint: PinnedCheckpoint, lease_id: int, time_ms: int) -> int:
    """Return when a lease expires unless it is renewed."""
    leases, key = Leases(), b"L" + lease_id.to_bytes(8)
    leases.load([(key, checkpoint.system_record(key) or b"")])
    summary = leases.summarize_lease(lease_id)
    assert summary is not None, "`load` raises ValueError for a missing record"
    ttl_ms, deadline_ms, _ = summary
    return deadline_ms or time_ms + ttl_ms      # the TTL of a restored lease may not have started
