"""Keeps the users, roles and tokens of all shards equal. Each leader merges those of the others into its own."""

import asyncio
import time
from collections.abc import Callable, Collection
from contextlib import closing

from fastkv._core.codes import Status
from fastkv.errors import ChangeRefused, FastKVError, NotDone, Unavailable
from fastkv.kv.auth import AuthDocument
from fastkv.kv.auth_history import begin_history, merge
from fastkv.model.capabilities import Capabilities, capabilities_of
from fastkv.model.shard_map import Shard, ShardRecord
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.shard_log import ShardLog
from fastkv.service.cluster.site_copies import SiteCopies
from fastkv.service.shards.local import LocalShard, result_of
from fastkv.service.shards.remote import POLL_S, Connect, Link
from fastkv.service.shards.topology import Topology
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.shards import ACTIVE, Ask, Description

APPLY_POLL_S = 0.01
APPLY_TIMEOUT_S = 3.0


async def _fetch(link: Link) -> bytes:
    """Return a shard's document. Raise FastKVError, or ValueError if it is invalid."""
    document = await link.request(Ask.USERS)
    AuthDocument.decode(document)
    return document


class SharedUsers:
    """One node's part in sharing the users. `confirm` calls back with a status after a read round."""

    def __init__(
        self, guard: AuthGuard, shard_log: ShardLog, local: LocalShard, topology: Topology, connect: Connect,
        confirm: Callable[[Callable[..., None]], None],
    ) -> None:  # fmt: skip
        self._guard, self._shard_log = guard, shard_log
        self._local, self._topology, self._connect = local, topology, connect
        self._confirm = confirm
        self.problem = ""
        """Why the last merge has failed."""
        self._begun = "", b""
        """The last deployment and document that were seen to have a history. This saves decoding them again."""

    @property
    def differing(self) -> list[str]:
        """The names of the responding shards that have other users or roles."""
        if self._local.role != ACTIVE:
            return []
        own = self._local.users
        return [name for name, found in self._topology.current.items() if found.users != own]

    @property
    def unprotected(self) -> list[str]:
        """The names of the shards that admit anonymous clients although this node does not."""
        if not self._guard.auth_required:
            return []
        return [name for name, found in self._topology.current.items() if found.requires_auth is False]

    @property
    def common_capabilities(self) -> Capabilities:
        """What all other shards can do. One that has never responded may run any release."""
        found = [remote.description for remote in self._topology.remotes.values()]
        return capabilities_of(min((each.protocol_version if each else 0 for each in found), default=PROTOCOL_VERSION))

    async def run(self) -> None:
        """Merge while this node leads, until cancelled."""
        while True:
            slots, problem = self._local.slots, ""
            if slots is not None and self._local.role == ACTIVE and self._local.leads:
                problem = await self._merge_all(slots.record)
            self.problem = problem
            await self._topology.wait_for_news(POLL_S)

    async def _merge_all(self, record: ShardRecord) -> str:
        """Merge the documents that differ, and return why one could not be merged."""
        problem = ""
        for name in self.differing:
            if (remote := self._topology.remotes.get(name)) is None:
                continue
            try:
                await self.install(record.deployment, await _fetch(remote.link), prefer_theirs=name == record.first)
            except (FastKVError, ValueError) as error:
                problem = f"cannot copy the users and roles of shard {name}: {error}"
        try:
            await self._begin_history(record)
        except FastKVError as error:
            problem = str(error)
        return problem

    async def adopt(self, record: ShardRecord, skipped: Collection[str]) -> None:
        """Get the newest users before this cluster serves with this record. Raise FastKVError if that fails.

        A new shard takes those of the first. A restored one has missed changes, which any other shard may have.
        The `skipped` clusters are new, so it may not be able to log in to them yet.
        """
        is_new = self._local.slots is None
        for shard in record.others:
            if (shard.name == record.first) if is_new else (shard.name not in skipped):
                found, document = await self._ask(shard)
                await self.install(record.deployment, document, prefer_theirs=is_new or found.role == ACTIVE)
        await self._begin_history(record)

    async def _ask(self, shard: Shard) -> tuple[Description, bytes]:
        try:
            with closing(self._connect(shard.name, shard.addresses)) as link:
                return Description.decode(await link.request(Ask.CURRENT_DESCRIPTION)), await _fetch(link)
        except (FastKVError, ValueError) as error:
            text = f"cluster {self._local.name!r} cannot copy the users of {shard.name!r} as shards.user: {error}"
            raise (Unavailable if isinstance(error, NotDone) else ChangeRefused)(text) from None

    async def _begin_history(self, record: ShardRecord) -> None:
        """On the first shard, begin the history, from which the others learn that it merges their changes."""
        local, own = self._local, self._guard.document
        if record.first != local.name:
            return
        if own and self._begun != (record.deployment, own):
            begun = begin_history(own, record.deployment, from_backup=bool(record.restored_from))
            await self.install(record.deployment, begun, prefer_theirs=False)
            self._begun = record.deployment, self._guard.document

    async def install(self, deployment: str, theirs: bytes, *, prefer_theirs: bool) -> None:
        """Merge a document into this cluster's, and wait until that is applied. Raise Unavailable if it is not."""
        local, deadline = self._local, time.monotonic() + APPLY_TIMEOUT_S
        while (ours := self._guard.document) != theirs:
            if (merged := merge(ours, theirs, deployment, prefer_theirs=prefer_theirs)) == ours:
                return
            if not local.leads or time.monotonic() > deadline:
                raise Unavailable(f"cluster {local.name!r} cannot store the merged users and roles")
            self._shard_log.copy_users(self._guard.version, merged)
            await asyncio.sleep(APPLY_POLL_S)

    async def unreached(self, sites: SiteCopies, timeout_s: float) -> tuple[list[str], list[str]]:
        """Wait until the other shards and sites have this cluster's users, and return those of each that do not."""
        deadline = time.monotonic() + timeout_s
        while not await self._catch_up():       # applying a change of users ends the reads in flight
            if time.monotonic() >= deadline:
                return list(self._topology.remotes), sites.sites
            await asyncio.sleep(APPLY_POLL_S)
        return await asyncio.gather(self._unreached_shards(deadline), sites.lacking(deadline - time.monotonic()))

    async def _unreached_shards(self, deadline: float) -> list[str]:
        while True:
            own, remotes = self._local.users, self._topology.remotes
            behind = [name for name, each in remotes.items() if each.current is None or each.current.users != own]
            if time.monotonic() >= deadline or all(remotes[name].problem for name in behind):
                return behind
            await self._topology.wait_for_news(POLL_S)

    async def _catch_up(self) -> bool:
        """Wait until this node has applied all committed changes, and return False if that fails."""
        status: int = await result_of(lambda done: self._confirm(lambda status, *_: done(status)))
        return status == Status.OK
