"""What a shard's leader does without a request. Each step starts from the applied record, so any leader continues."""

import logging
from collections.abc import Iterable
from dataclasses import replace

from fastkv._core.state.shards.slots import Slots
from fastkv.errors import FastKVError, Unavailable
from fastkv.model.shard_map import Shard, ShardRecord, ShardStage, format_slots, missing_slots, resolve
from fastkv.node import NodeState
from fastkv.node.shard_log import ShardLog
from fastkv.service.shards.changes import roll_back_release
from fastkv.service.shards.local import LocalShard, stage_of
from fastkv.service.shards.remote import POLL_S, Link, lacking_sites
from fastkv.service.shards.standby import Standby
from fastkv.service.shards.sweep import Sweep
from fastkv.service.shards.topology import Topology
from fastkv.wire.shards import ACTIVE, TAKEOVER, Ask, Description, describe_lacking

log = logging.getLogger(__name__)

SPLIT_POLL_S = 0.02
"""How often a node looks for work while moved slots may be waiting for it."""


def _without_primaries(shards: Iterable[Shard]) -> list[Shard]:
    return [replace(shard, nodes=tuple(sorted(shard.nodes))) for shard in shards]


class Duties:
    """The loop of one node, which acts while it leads."""

    def __init__(
        self, node: NodeState, shard_log: ShardLog, local: LocalShard, topology: Topology, standby: Standby,
        sweep: Sweep,
    ) -> None:  # fmt: skip
        self._node, self._shard_log, self._local = node, shard_log, local
        self._topology, self._standby, self._sweep = topology, standby, sweep
        self.problem = ""
        """Why the last step has failed."""
        self._members = b""
        """The membership whose addresses the record is known to have."""

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            await self._maintain_record()
        finally:
            self._standby.stop()

    async def _maintain_record(self) -> None:
        while True:
            slots = self._local.slots
            stage = stage_of(slots)
            leads = self._local.leads
            has_worked = False
            problem = ""
            if not (leads and stage is ShardStage.STANDBY):
                self._standby.stop()
            if leads and slots is not None and stage is not ShardStage.RESTORED:
                try:
                    has_worked = await self._step(slots)
                except (FastKVError, ValueError) as error:
                    problem = str(error)
            is_urgent = self._shard_log.is_splitting() and not (problem and self.problem)
            if problem and not self.problem:
                log.warning("%s shard %s: %s", self._local.role, self._local.name, problem)
            self.problem = problem
            if not has_worked:
                await self._topology.wait_for_news(SPLIT_POLL_S if is_urgent else POLL_S)

    async def _step(self, slots: Slots) -> bool:
        """Do the next piece of work. Return False if there is none."""
        record = slots.record
        stage = stage_of(slots)
        if stage is ShardStage.STANDBY:
            await self._standby.step(slots)
        elif self._is_retired(record.own):
            await self._retire(slots)
        elif stage is ShardStage.RELEASED:
            return await self._settle_release(slots)
        elif self._node.capabilities.site_copies and (successors := self._topology.successors):
            await self._yield(slots, successors)
        elif stage is ShardStage.SWEEPING:
            await self._sweep.step(slots)
        elif (updated := self._with_news(record)) != record:
            await self._local.replace(slots, updated)
        else:
            return False
        return True

    def _is_retired(self, own: Shard) -> bool:
        """Return whether another shard has recorded that an operator has replaced this one."""
        records = [each.record for each in self._topology.current.values() if each.record is not None]
        return any(entry.retires(own) for record in records for entry in record.retired)

    async def _retire(self, slots: Slots) -> None:
        """Stop serving, and keep the keys: they may be the only copy of some writes."""
        record = slots.record
        own = replace(record.own, slots=0)
        await self._local.replace(slots, replace(record, own=own, former=record.claim, split=None, sweeping=False))
        log.error("shard %s was replaced, and has stopped serving; run `fastkv shard status`", own.name)

    async def _yield(self, slots: Slots, successors: list[Shard]) -> None:
        """Stop serving the slots that were split off, and keep their keys: clients may have written to them since."""
        record = slots.record
        own = replace(record.own, slots=record.own.slots & missing_slots(successors))
        others = tuple(resolve([*successors, *self._topology.others], own.slots))
        yielded = replace(record, own=own, others=others, former=record.claim, split=None, sweeping=False)
        await self._local.replace(slots, yielded)
        moved = format_slots(record.own.slots & ~own.slots)
        log.error("shard %s has lost a split, and has stopped serving %s; run `fastkv shard status`", own.name, moved)

    def _with_news(self, record: ShardRecord) -> ShardRecord:
        """Return the record with the other shards and the members as they are now, for restarts and for a standby."""
        others = self._topology.others
        if _without_primaries(others) != _without_primaries(record.others) and not missing_slots([record.own, *others]):
            record = replace(record, others=tuple(others))
        if (members := self._shard_log.membership) != self._members:
            own = self._local.describe()[0]
            if set(own.addresses) != set(record.own.addresses):
                return replace(record, own=own)
            self._members = members
        return record

    async def _settle_release(self, slots: Slots) -> bool:
        """End the split once all sites of the standby have its takeover, or it has committed that none will come."""
        record = slots.record
        assert record.split is not None
        for remote in list(self._topology.remotes.values()):
            found = remote.description
            if found is not None and found.role == ACTIVE and record.split.standby in found.disks:
                if found.cluster.slots and len(found.cluster.sites) > 1:
                    await self._require_kept(remote.link)
                ended = replace(record, split=None, sweeping=True)
                await self._local.replace(slots, ended if found.cluster.slots else roll_back_release(record))
                return True
        return False

    async def _require_kept(self, standby: Link) -> None:
        """Raise unless a promotion keeps the takeover. Otherwise the sweep could delete the only copy of the keys."""
        found = Description.decode(await standby.request(Ask.CURRENT_DESCRIPTION))
        if not found.cluster.slots:
            raise Unavailable(f"a promotion has undone the takeover by {found.cluster.name!r}")
        if sites := await lacking_sites(standby, found):
            raise Unavailable(describe_lacking(found.cluster.name, sites, TAKEOVER))
