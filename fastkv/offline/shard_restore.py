"""Marks a restored shard, so that it does not take the place of the cluster that it was copied from."""

from pathlib import Path

from fastkv._core.state.shards.shard_state import POSITION_KEY, RECORD_KEY, ShardState
from fastkv.errors import RestoreRefused
from fastkv.model.shard_map import ShardRecord, ShardStage
from fastkv.storage.lmdb.snapshot import edit_system_records


def mark_restored(store: Path, cluster: str, position: int) -> ShardRecord | None:
    """Make a shard's store a standby at `position` or, if that is 0, wait for `fastkv shard init`.

    Returns its record, or None if it is not sharded. Raises RestoreRefused if it cannot be a standby.
    """
    with edit_system_records(store) as records:
        state = ShardState()
        state.load([(key, found) for key in (POSITION_KEY, RECORD_KEY) if (found := records.get(key)) is not None])
        slots = state.slots
        is_copy = records.get(POSITION_KEY) is not None     # of a standby or a restored cluster
        if position and (slots is None or is_copy or slots.record.stage is not ShardStage.SPLITTING):
            raise RestoreRefused("--standby needs a backup of the source from after `fastkv shard split begin`")
        if slots is None:
            return None
        if position and cluster in [each.name for each in (slots.record.own, *slots.record.others)]:
            raise RestoreRefused(f"a shard is already named {cluster!r}: give the standby another cluster.name")
        records.put(POSITION_KEY, position.to_bytes(8, "little"))
        return slots.record
