"""The leader of a standby: it replays the source's log, and takes over the slots that the source releases to it.

A step fetches entries, commits copies of them, and compares the state hashes if that has reached the source's state.
The replay stops at the release. Taking over and cancelling both replace that record, so only one of them happens.
The takeover waits until all sites of the source have the release, so that no promotion gives it the slots again.
"""

import asyncio
import logging
import time
from dataclasses import replace
from typing import Any

from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.apply import Table
from fastkv._core.state.shards.slots import Slots
from fastkv.errors import ChangeRefused, Unavailable
from fastkv.model.shard_map import Shard, ShardRecord, ShardStage, Split, resolve
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.shard_log import ShardLog
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.remote import Connect, Link, lacking_sites
from fastkv.service.shards.topology import Topology
from fastkv.wire.shards import START_AGAIN, UNUSED, Ask, Description, Entries, describe_lacking

log = logging.getLogger(__name__)

MIN_STEP_S = 0.005
FETCH_TIMEOUT_S = 30.0


def cancelled(record: ShardRecord, name: str) -> ShardRecord:
    """Return the record of a standby that will never take over: that of a shard without slots."""
    source = replace(record.own, slots=record.own.slots | record.released)
    return ShardRecord(record.deployment, record.first, Shard(name), tuple(resolve([source, *record.others])))


class Standby:
    """The replay of one node. Each method raises FastKVError or ValueError with the reason why it cannot proceed."""

    def __init__(
        self, table: Table, shard_log: ShardLog, time: ClusterTime, local: LocalShard, topology: Topology,
        connect: Connect,
    ) -> None:  # fmt: skip
        self._table, self._shard_log, self._time = table, shard_log, time
        self._local, self._topology, self._connect = local, topology, connect
        self._link: Link | None = None
        self._matched_at: float | None = None
        """When the fetch began after which the state hashes were last equal."""
        self._source_index = 0
        """The source's applied index at the last fetch."""
        self._diverged_at = 0
        """The entry at which the state hashes have differed, or 0. The replay then stops."""
        self.source_addresses: list[str] = []
        """From the operator, in case all members of the source were replaced while the standby was down."""

    def progress(self) -> dict[str, Any]:
        """Return the entries that are left, and the age of the last state that was equal to the source's."""
        lag_ms = None if self._matched_at is None else round(1000 * (time.monotonic() - self._matched_at))
        return {"entries_left": max(0, self._source_index - self._table.shard.position), "lag_ms": lag_ms}

    async def step(self, slots: Slots) -> None:
        """Replay some entries, or take the slots over."""
        shard = self._shard_log
        source = slots.record.own
        is_released = slots.record.stage is ShardStage.RELEASED
        if slots.record.split is None:
            raise ChangeRefused(UNUSED)
        if self._diverged_at:
            raise ChangeRefused(f"its state differs from the source's at entry {self._diverged_at}; {START_AGAIN}")
        if problem := shard.limits_problem:
            raise ChangeRefused(f"{problem}; give its nodes the source's memory and `limits`")
        link = self._link = self._link or self._connect(source.name, [])
        link.addresses = list(dict.fromkeys([*self.source_addresses, *self._topology.addresses_of(source.name)]))
        began_at = time.monotonic()
        position = self._table.shard.position
        if is_released:
            await self._require_kept(link, slots.record.split)
        request = (0 if is_released else position + 1).to_bytes(8, "little")
        entries = Entries.decode(await link.request(Ask.ENTRIES, request, FETCH_TIMEOUT_S))
        if is_released:
            await self._take_over(slots, Description.decode(await link.request(Ask.CURRENT_DESCRIPTION)), entries)
            return
        self._source_index = entries.applied_index
        if entries.entry_count:
            await self._local.copy(EntryBatch(entries.data, entries.entry_count), position + 1)
        is_comparable = self._table.shard.position == entries.applied_index and entries.state_hash != 0
        if is_comparable and shard.state_hash is not None:
            if shard.state_hash == entries.state_hash:
                self._matched_at = began_at
            else:
                self._matched_at = None
                self._diverged_at = entries.applied_index
        if self._local.slots is slots:
            await asyncio.sleep(began_at + MIN_STEP_S - time.monotonic())

    async def _require_kept(self, link: Link, split: Split) -> None:
        """Raise unless the source has the release, and a promotion of any of its sites keeps it."""
        source = Description.decode(await link.request(Ask.CURRENT_DESCRIPTION))
        if source.split != split:
            raise ChangeRefused(UNUSED)
        if sites := await lacking_sites(link, source):
            raise Unavailable(describe_lacking(source.cluster.name, sites, "the release of the slots"))

    async def _take_over(self, slots: Slots, source: Description, entries: Entries) -> None:
        record = slots.record
        local = self._local
        assert record.split is not None
        if not self._is_chosen(record.split.standby) or source.record is None or source.record.split != record.split:
            raise ChangeRefused(UNUSED)
        if source.hash_before != f"{slots.hash_before:016x}":
            raise ChangeRefused(f"its state differs from the source's at the release; {START_AGAIN}")
        if not entries.time_ms or not local.leads or local.slots is not slots:
            await asyncio.sleep(MIN_STEP_S)
            return
        self._time.inherit(entries.time_ms)
        own = replace(local.describe()[0], slots=record.released, epoch=record.own.epoch, disk=record.split.standby)
        others = tuple(resolve([source.cluster, *record.others], own.slots))
        taken = ShardRecord(
            deployment=record.deployment,
            first=record.first,
            own=own,
            others=others,
            sweeping=True,
            lag_ms=entries.lag_ms,
            retired=record.retired,
            split_from=source.cluster.name,
        )
        await local.replace(slots, taken)
        log.info("took slots %s over from shard %s", own.slots_text, source.cluster.name)

    def _is_chosen(self, disk: str) -> bool:
        return disk in self._shard_log.disks

    def stop(self) -> None:
        """Disconnect from the source."""
        if self._link is not None:
            self._link.close()
        self._link = None
        self._matched_at = None
