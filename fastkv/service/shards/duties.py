"""What a shard's leader does without a request. Each step starts from the applied record, so any leader continues."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from dataclasses import replace

from fastkv._core.state.shards.slots import Slots
from fastkv.errors import FastKVError
from fastkv.kv.auth import AuthDocument
from fastkv.service.shards.changes import roll_back_release
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.remote import POLL_S
from fastkv.service.shards.standby import Standby
from fastkv.service.shards.sweep import Sweep
from fastkv.service.shards.topology import Topology
from fastkv.shard_map import Shard, missing_slots
from fastkv.wire.shards import ACTIVE, Ask

log = logging.getLogger(__name__)

SPLIT_POLL_S = 0.02
"""How often a node looks for work while moved slots may be waiting for it."""


def _without_primaries(shards: Iterable[Shard]) -> list[Shard]:
    return [replace(shard, nodes=tuple(sorted(shard.nodes))) for shard in shards]


class Duties:
    """The loops of one node, which act while it leads."""

    def __init__(self, local: LocalShard, topology: Topology, standby: Standby, sweep: Sweep) -> None:
        self._local, self._topology, self._standby, self._sweep = local, topology, standby, sweep
        self.problem = self.users_problem = ""
        """Why the last step has failed."""

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            await asyncio.gather(self._maintain_record(), self._copy_users())
        finally:
            self._standby.stop()

    async def _maintain_record(self) -> None:
        while True:
            slots, has_worked, problem = self._local.slots, False, ""
            if slots is None or not (slots.is_standby and self._local.node.shard.leads):
                self._standby.stop()
            if slots is not None and not slots.is_restored and self._local.node.shard.leads:
                try:
                    has_worked = await self._step(slots)
                except (FastKVError, ValueError) as error:
                    problem = str(error)
            is_urgent = self._local.node.shard.is_splitting() and not (problem and self.problem)
            if problem and not self.problem:
                log.warning("%s shard %s: %s", self._local.role, self._local.name, problem)
            self.problem = problem
            if not has_worked:
                await asyncio.sleep(SPLIT_POLL_S if is_urgent else POLL_S)

    async def _step(self, slots: Slots) -> bool:
        """Do the next piece of work. Return False if there is none."""
        record, others = slots.record, self._topology.others
        if slots.is_standby:
            await self._standby.step(slots)
        elif slots.is_released:     # the standby compares this version of the record, so it must stay
            return await self._settle_release(slots)
        elif record.sweeping:
            await self._sweep.step(slots)
        elif _without_primaries(others) == _without_primaries(record.others) or missing_slots([record.own, *others]):
            return False
        else:
            await self._local.replace(slots, replace(record, others=tuple(others)))
        return True

    async def _settle_release(self, slots: Slots) -> bool:
        """End the split once the standby has taken the slots over, or has committed that it never will."""
        record = slots.record
        assert record.split is not None
        for found in [remote.description for remote in self._topology.remotes.values()]:
            if found is not None and found.role == ACTIVE and record.split.standby in found.disks:
                ended = replace(record, split=None, sweeping=True)
                await self._local.replace(slots, ended if found.cluster.slots else roll_back_release(record))
                return True
        return False

    @property
    def has_outdated_users(self) -> bool:
        """Whether the first shard was last seen with other users or roles."""
        slots = self._local.slots
        first = self._topology.remotes.get(slots.record.first) if slots and self._local.role == ACTIVE else None
        return first is not None and first.description is not None and first.description.users != self._local.users

    async def _copy_users(self) -> None:
        local = self._local
        while True:
            problem = ""
            if local.slots is not None and local.node.shard.leads and self.has_outdated_users:
                # The version is from before the read, so a slow response cannot replace a newer document.
                version, link = local.table.auth.version, self._topology.remotes[local.slots.record.first].link
                try:
                    document = await link.request(Ask.USERS)
                    AuthDocument.decode(document)
                    if document != local.table.auth.document:
                        local.node.shard.copy_users(version, document)
                except (FastKVError, ValueError) as error:
                    problem = f"cannot copy the users and roles of the first shard: {error}"
            self.users_problem = problem
            await asyncio.sleep(POLL_S)
