"""`CrossShardService`: the requests of the APIs that reach other shards."""

import asyncio
from dataclasses import replace
from functools import partial

from fastkv._core.codes import Consistency
from fastkv._core.frontend.denials import read_denied
from fastkv.config import NodeConfig
from fastkv.errors import FastKVError, Moved, PermissionDenied, Unavailable
from fastkv.model.shard_map import ALL_SLOTS, Shard, slot_of_range
from fastkv.service.cross_shard.access import Access, Forwarder, LocalAccess, RemoteAccess
from fastkv.service.cross_shard.coverage import Action, Coverage
from fastkv.service.cross_shard.deletion import RangeDeletion
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.cross_shard.scan import PageMerge, remaining_range
from fastkv.service.requests.key_value import KeyValueService
from fastkv.service.requests.results import Page
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.service import ShardService
from fastkv.service.shards.topology import Topology
from fastkv.wire.requests import Range

MAX_UNMERGED_PAGES = 16
"""The pages that a node reads from shards concurrently, for all scans together."""
MAX_LARGE_RESULTS = 4
"""The same for results that only the limit on a Redis reply bounds."""


class CrossShardService:
    """Executes a client's request on each shard, with that client's permissions. Works in an ordinary cluster too."""

    def __init__(
        self, config: NodeConfig, kv: KeyValueService, shards: ShardService, local: LocalShard, topology: Topology,
        forwarder: Forwarder | None,
    ) -> None:  # fmt: skip
        self._limits = config.limits
        self._kv = kv
        self._shards, self._local, self._topology = shards, local, topology
        self._forwarder = forwarder
        self._patience_s = config.limits.request_timeout_ms / 1000
        self._unmerged_pages = asyncio.Semaphore(MAX_UNMERGED_PAGES)
        self._large_results = asyncio.Semaphore(MAX_LARGE_RESULTS)

    def local_access(self, identity: Identity) -> Access:
        """Return a client's access to this cluster."""
        return LocalAccess(self._kv, self._local.name, self._shards, identity)

    def access(self, identity: Identity, shard: Shard) -> Access:
        """Return a client's access to any shard."""
        if shard.name == self._local.name:
            return self.local_access(identity)
        return self._remote_access(identity, shard)

    def _remote_access(self, identity: Identity, shard: Shard) -> RemoteAccess:
        return RemoteAccess(self._forwarder, self._topology.in_own_site(shard), identity)

    def owner_of(self, slot: int, identity: Identity) -> RemoteAccess:
        """Return a client's access to the other shard that has a slot. Raise Moved if this node knows of none."""
        for shard in self._topology.nearby:
            if shard.nodes and shard.owns(slot):
                return self._remote_access(identity, shard)
        raise Moved(f"this node does not know the shard of slot {slot} yet")

    def knows(self, name: str) -> bool:
        """Return whether another shard has this name."""
        return any(shard.name == name for shard in self._topology.nearby)

    def named(self, name: str, identity: Identity) -> RemoteAccess:
        """Return a client's access to another shard. Raise Unavailable if this node knows none of its nodes."""
        for shard in self._topology.nearby:
            if shard.nodes and shard.name == name:
                return self._remote_access(identity, shard)
        raise Unavailable(f"this node knows no node of shard {name}")

    async def delete(self, identity: Identity, deletion: RangeDeletion) -> None:
        """Complete a deletion on all shards. Its tallies have the results and the errors."""
        slots = _slots_of_range(deletion.keys.start, deletion.keys.end)
        coverage = Coverage(self._local, self._topology, partial(self.access, identity), deletion, slots)
        for name, error in (await coverage.run(self._patience_s)).items():
            deletion.tally_of(name).error = error

    async def cover[T](
        self, identity: Identity, action: Action[T], timeout_s: float, *, is_large: bool
    ) -> dict[str, FastKVError]:
        """Run an action on all shards, and return the error of each that was not covered; see `Coverage.run`."""
        turn = self._large_results if is_large else None
        coverage = Coverage(self._local, self._topology, partial(self.access, identity), action, ALL_SLOTS, turn)
        return await coverage.run(timeout_s, timeout_s)

    async def scan(self, identity: Identity, request: Range, timeout_s: float | None = None) -> Page:
        """Read a page of all shards. Raise FastKVError, which names the shard, unless each of them has responded."""
        caller, db = identity.caller, request.db or 0
        if not caller.may_read(request.start, request.end, db):
            raise PermissionDenied(read_denied(caller, request.start, request.end, db).decode())
        # A stale page could be from before the description that proves which slots it has.
        request = replace(request, consistency=Consistency.LINEARIZABLE, limit_bytes=self._limits.scan_page_bytes)
        rest = remaining_range(request)
        slots = 0 if rest is None else _slots_of_range(rest.start, rest.end)
        shard_count = len(self._topology.others) + 1 if slots == ALL_SLOTS else 1
        merge = PageMerge(rest or request, shard_count)
        access_to = partial(self.access, identity)
        coverage = Coverage(self._local, self._topology, access_to, merge, slots, self._unmerged_pages)
        for name, error in (await coverage.run(timeout_s or self._patience_s, timeout_s)).items():
            raise type(error)(f"cannot read shard {name}: {error}")
        return merge.page()


def _slots_of_range(start: bytes, end: bytes) -> int:
    slot = slot_of_range(start, end)
    return ALL_SLOTS if slot is None else 1 << slot
