"""Notices clusters that claim the same slots, which only an operator's mistake causes.

A node learns claims from its own record, from its polls, and from the polls of other shards. So a shard that
`fastkv shard init` has left out is noticed although no record lists it.
"""

import asyncio
import logging
import time
from itertools import combinations
from typing import NamedTuple

from fastkv.model.shard_map import Shard, format_slots
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.remote import POLL_S
from fastkv.service.shards.topology import CALLER_TTL_S, Topology
from fastkv.wire.shards import ACTIVE

log = logging.getLogger(__name__)

REPORT_AFTER_S = 2 * CALLER_TTL_S
"""After a split, nodes briefly hold claims from before it."""


class Conflict(NamedTuple):
    """Two clusters that claim the same slots, in the order of their names."""

    one: Shard
    other: Shard

    def __str__(self) -> str:
        slots = format_slots(self.one.slots & self.other.slots)
        return f"shards {self.one.name} and {self.other.name} both claim slots {slots}, and their data diverges"


class Conflicts:
    """The conflicts that this node knows."""

    def __init__(self, local: LocalShard, topology: Topology) -> None:
        self._local, self._topology = local, topology
        self._since: dict[tuple[str, str], float] = {}
        self.current: list[Conflict] = []
        self.witnessed: tuple[Shard, ...] = ()
        """Their parties that this node has heard itself. If it passed on the others, a report would never end."""

    async def run(self) -> None:
        """Compare the claims, until cancelled."""
        while True:
            self._update(time.monotonic())
            await asyncio.sleep(POLL_S)

    def _update(self, now: float) -> None:
        first_hand = self._first_hand_claims()
        claims = sorted([*first_hand, *self._reported_claims()] if first_hand else [], key=lambda each: each.name)
        found = {
            (one.name, other.name): Conflict(one, other)
            for one, other in combinations(claims, 2)
            if one.name != other.name and one.slots & other.slots
        }
        self._since = {names: self._since.get(names, now) for names in found}
        lasting = [each for names, each in found.items() if now - self._since[names] >= REPORT_AFTER_S]
        for text in sorted(set(map(str, lasting)) - set(map(str, self.current))):
            log.error("%s; run `fastkv shard status`", text)
        names = {shard.name for each in lasting for shard in each}
        self.current = lasting
        self.witnessed = tuple({each.name: each for each in first_hand if each.name in names}.values())

    def _first_hand_claims(self) -> list[Shard]:
        """Return what running shards say about themselves. A node without a leader may have missed a split."""
        local = self._local
        if local.slots is None or local.role != ACTIVE or not local.node.leader:
            return []
        polled = [each.cluster for each in self._topology.current.values()]
        return [local.slots.record.own, *polled, *self._topology.callers]

    def _reported_claims(self) -> list[Shard]:
        """Return what other shards say about this one's slots. An older claim in their lists is merely outdated."""
        assert self._local.slots is not None
        own, polled = self._local.slots.record.own, self._topology.current.values()
        claims = [shard for each in polled for shard in each.shards if shard.epoch >= own.epoch]
        claims += [shard for each in polled for shard in each.conflicting]
        return [shard for shard in claims if shard.slots & own.slots]
