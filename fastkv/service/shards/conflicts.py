"""Notices clusters that claim the same slots, after an operator's mistake or a loss of data.

A node learns claims from its own record, from its polls, and from the polls of other shards. So a shard that
`fastkv shard init` has left out is noticed although no record lists it.

Only the leader can give up slots, and it may not be the node that a shard polls. So the other nodes pass on the claims
that may show that their shard has gone back to before a split.
"""

import asyncio
import logging
import time
from itertools import combinations
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv.model.shard_map import Shard, format_slots
from fastkv.node import NodeState
from fastkv.node.cluster.sites import Sites
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.remote import POLL_S
from fastkv.service.shards.topology import CALLER_TTL_S, Topology
from fastkv.wire.peer_requests import NoteClaim, PeerReply
from fastkv.wire.shards import ACTIVE, encode_claim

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

    def __init__(
        self, node: NodeState, sites: Sites, local: LocalShard, topology: Topology, peers: PeerRequests
    ) -> None:
        self._node, self._sites, self._local, self._topology, self._peers = node, sites, local, topology, peers
        peers.handlers[NoteClaim] = self._note_claim
        self._since: dict[tuple[str, str], float] = {}
        self.current: list[Conflict] = []
        self.witnessed: tuple[Shard, ...] = ()
        """Their parties that this node has heard itself. If it passed on the others, a report would never end."""

    async def run(self) -> None:
        """Compare the claims, until cancelled."""
        while True:
            self._update(time.monotonic())
            await self._tell_leader()
            await asyncio.sleep(POLL_S)

    async def _tell_leader(self) -> None:
        """Send the leader the claims that it may lack. A superseded node cannot tell which splits the leader knows."""
        node, topology = self._node, self._topology
        if (slots := self._local.slots) is not None and self._peers.capabilities_of(node.leader).site_copies:
            claims = topology.descendants if self._sites.is_superseded else topology.successors
            requests = [NoteClaim(encode_claim(slots.record.deployment, each)) for each in claims]
            await asyncio.gather(*(self._peers.ask(node.leader, each) for each in requests))

    async def _note_claim(self, peer: str, request: NoteClaim) -> PeerReply:
        try:
            self._topology.note_caller(request.claim)
        except ValueError as error:
            return PeerReply(Status.INVALID_REQUEST, str(error).encode())
        return PeerReply()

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
        if local.slots is None or local.role != ACTIVE or not self._node.leader:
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
