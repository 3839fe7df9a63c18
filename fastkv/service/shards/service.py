"""`ShardService`: a node's part in a sharded deployment. An ordinary cluster uses only `change_users`, for sites."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.frontend.denials import admin_denied
from fastkv._core.frontend.replies import status_message
from fastkv.config import NodeConfig
from fastkv.config.memory_budget import MemoryBudget
from fastkv.errors import FastKVError
from fastkv.kv.auth import changes_of
from fastkv.model.capabilities import Capabilities
from fastkv.model.shard_map import Endpoints, ShardStage, field, resolve
from fastkv.node import Node, NodeState
from fastkv.node.cluster.admin import AdminCallback, SubmitAdmin
from fastkv.node.cluster.auth_changes import NOT_FIRST_SHARD
from fastkv.service.access.principal import Caller
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.cluster.site_copies import SiteCopies
from fastkv.service.requests.encoded import EncodedService
from fastkv.service.requests.redis_commands import RedisCommands
from fastkv.service.shards.announcer import Announcer
from fastkv.service.shards.change_log import ChangeLog
from fastkv.service.shards.change_streams import ChangeStreams
from fastkv.service.shards.changes import Changes, Request
from fastkv.service.shards.conflicts import Conflicts
from fastkv.service.shards.duties import Duties
from fastkv.service.shards.listening import Listening
from fastkv.service.shards.local import LocalShard, stage_of
from fastkv.service.shards.node_report import NodeReporter
from fastkv.service.shards.receivers import Receivers
from fastkv.service.shards.remote import Connect
from fastkv.service.shards.site_users import SiteUsers
from fastkv.service.shards.standby import Standby
from fastkv.service.shards.stats import ShardStats
from fastkv.service.shards.sweep import Sweep
from fastkv.service.shards.topology import Topology
from fastkv.service.shards.users import SharedUsers
from fastkv.wire.shards import (
    ACTIVE,
    SITES_WAIT_S,
    START_AGAIN,
    Ask,
    Description,
    decode_claim,
    decode_messages,
    encode_sites,
)

DESCRIPTION_AGE_S = 0.25
"""Polls share a description for this long, so that their cost does not grow with the number of shards."""
USERS_WAIT_SHARE = 0.8
"""The part of the request timeout for which a change of users waits for the other shards and sites."""
RETIRED = "this shard was replaced, and serves no slots. It keeps its keys; see `fastkv shard status`"
YIELDED = "this shard has lost a split, and keeps keys of slots that it does not serve; see `fastkv shard status`"

Deliver = Callable[[int, bytes], None]


def _addresses(request: Request, name: str) -> list[str]:
    return [str(each) for each in field(request, name, list, [])]


class ShardService:
    """Answers the requests of other shards and of operators, and tells the APIs where a slot is.

    It also wires this package. `on_missed` is called when another shard reports that it has lost messages for this one.
    """

    def __init__(
        self, config: NodeConfig, node: Node, encoded: EncodedService, commands: RedisCommands, peers: PeerRequests,
        connect: Connect, on_relayed: Callable[[bytes, bytes, bool], None], on_missed: Callable[[int], None],
        list_nodes: Callable[[], dict[Endpoints, bool]],
    ) -> None:  # fmt: skip
        self._node: NodeState = node
        self._config, self._encoded, self._on_relayed, self._on_missed = config, encoded, on_relayed, on_missed
        self._shard_log, self._guard, self._time, self._versions = node.shard, node.guard, node.time, node.versions
        self._spawn, self._wake = peers.spawn, node.ingress.request_wake
        table, checkpointer = node.machine.table, node.machine.checkpointer
        queue_bytes = MemoryBudget.of(config.limits.memory_bytes).share(128)
        self.local = local = LocalShard(config.cluster.name, table, node.shard, node.ingress, list_nodes)
        self.topology = topology = Topology(node, node.sites, local, connect, peers.spawn, queue_bytes)
        self.users = SharedUsers(node.guard, node.shard, local, topology, connect, encoded.confirm)
        self._sites = SiteCopies(node, node.sites, peers)
        self.site_users = SiteUsers(node, node.sites, node.guard, local, self.users, peers, self._wake)
        self._conflicts = Conflicts(node, node.sites, local, topology, peers)
        self.announcer = Announcer(config.node_id, self.describe, topology, connect)
        self.receivers = Receivers(topology, peers.spawn)
        self.listening = Listening(node.peers, local, topology, self.announcer, peers.spawn, self.expire_description)
        self._reporter = NodeReporter(config, node, table, node.shard, node.guard, checkpointer, connect, self._wake)
        self._changes = Changes(node, table, local, topology, self.users, self._sites, connect)
        self._standby = Standby(table, node.shard, node.time, local, topology, connect)
        self._duties = Duties(node, node.shard, local, topology, self._standby, Sweep(table, local, commands))
        self._change_log = ChangeLog(local, node.watches, encoded, table, self._wake)
        self.streams = ChangeStreams(topology, connect, peers.spawn, config.limits.request_timeout_ms / 1000)
        self._task: asyncio.Task[None] | None = None
        self._description = b""
        self._description_until = 0.0
        """Polls get `_description` until this monotonic time."""
        self._users_version = 0
        """The version of the users in that description."""
        self.on_change = node.shard.on_change
        self.on_change.append(self._follow_record)
        node.add_admin_handler("shard", lambda request, deliver: peers.spawn(self._execute(request, deliver)))
        self._follow_record()

    def expire_description(self) -> None:
        """Give the next poll a new description."""
        self._description_until = 0.0

    def _follow_record(self) -> None:
        self.expire_description()
        self.topology.update()
        if self._task is None and self.local.slots is not None:
            self._task = self._spawn(self._run())

    async def _run(self) -> None:
        await asyncio.gather(self._duties.run(), self.users.run(), self._conflicts.run())

    def stop(self) -> None:
        """Stop the background work."""
        self.on_change.clear()
        self.topology.stop()
        self.site_users.stop()
        if self._task is not None:
            self._task.cancel()

    # -- redirects -----------------------------------------------------------------------------------------------------

    def locate(self, slot: int | None) -> Endpoints | None:
        """Return the preferred node of the other shard that has a slot or, without one, that has the users."""
        first = self.local.slots.record.first if self.local.slots else ""
        for shard in self.topology.nearby:
            if shard.nodes and (shard.name == first if slot is None else shard.owns(slot)):
                return shard.nodes[0]
        return None

    def redis_error(self, slot: int) -> bytes:
        """Return the Redis error for a slot that this shard does not serve."""
        if (owner := self.locate(slot)) is None:
            is_restored = stage_of(self.local.slots) is ShardStage.RESTORED
            return b"NOTDONE " + status_message(Status.NO_SLOTS if is_restored else Status.MOVED)
        return f"MOVED {slot} {owner.redis}".replace("[", "").replace("]", "").encode()      # as Redis writes IPv6

    # -- reports -------------------------------------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """This shard's name, or an empty string if the cluster is not sharded."""
        return "" if self.local.slots is None else self.local.name

    @property
    def common_capabilities(self) -> Capabilities:
        """What all other shards can do."""
        return self.users.common_capabilities

    def label(self, response: dict[str, Any]) -> dict[str, Any]:
        """Return a response that covers only this cluster, with the field `shard` if the cluster is one."""
        return {"shard": self.name, **response} if self.name else response

    def describe(self) -> Description:
        """Describe this cluster."""
        local = self.local
        slots = local.slots
        cluster, offline = local.describe()
        record = None if slots is None else slots.record
        if record is not None and local.role == ACTIVE:
            record = replace(record, others=tuple(self.topology.others))
        return Description(
            role=local.role,
            cluster=cluster,
            record=record,
            version=slots.version if slots else 0,
            hash_before=f"{slots.hash_before if slots else 0:016x}",
            disks=self._shard_log.disks,
            leader=self._node.leader,
            offline=offline,
            users=local.users,
            slots_revision=slots.revision if slots else 0,
            requires_auth=self._guard.auth_required,
            responding=tuple(self.topology.current),
            conflicting=self._conflicts.witnessed,
            is_unsubscribing=local.is_unsubscribing,
            protocol_version=self._versions.cluster,
            has_other_sites=bool(self._sites.sites),
            listening_shards=self.listening.shards,
        )

    def summarize(self) -> list[dict[str, Any]]:
        """Return all shards in slot order, each with its state and leader as far as this node knows."""
        if self.local.slots is None:
            return []
        own = self.describe()
        shards = resolve([own.cluster, *self.topology.others])
        if not own.cluster.slots:
            shards.append(own.cluster)
        return [shard.to_json() | self._state_of(shard.name, own) for shard in shards]

    def _state_of(self, name: str, own: Description) -> dict[str, str | None]:
        """Return the state and the leader of a shard, which is this one unless it is polled."""
        remote = self.topology.remotes.get(name)
        if remote is None:
            found = own
        elif remote.problem or remote.description is None:
            return {"state": "unreachable", "leader": None}
        else:
            found = remote.description
        return {"state": found.state, "leader": found.leader or None}

    def collect_stats(self) -> ShardStats:
        """Return the current values of the metrics."""
        if (slots := self.local.slots) is None or slots.is_restored:
            return ShardStats()
        stage = slots.record.stage      # a standby reports its source's
        return ShardStats(
            slots=0 if slots.is_standby else slots.record.own.slots.bit_count(),
            unreachable=sum(bool(each.problem) for each in self.topology.remotes.values()),
            splitting=stage in (ShardStage.SPLITTING, ShardStage.RELEASED, ShardStage.SWEEPING),
            stalled=stage is ShardStage.RELEASED or bool(self._duties.problem),
            has_outdated_users=bool(self.users.differing),
            conflicts=len(self._conflicts.current) + (stage in (ShardStage.RETIRED, ShardStage.YIELDED)),
            lost_messages=self.topology.lost_messages,
        )

    def problems(self) -> list[str]:
        """Describe what an operator should look at. Some of the texts are empty."""
        stage = stage_of(self.local.slots)
        if stage is ShardStage.RESTORED:
            return [status_message(Status.NO_SLOTS).decode()]
        remotes = self.topology.remotes.items()
        stalled = self._duties.problem
        return [
            RETIRED if stage is ShardStage.RETIRED else "",
            YIELDED if stage is ShardStage.YIELDED else "",
            *map(str, self._conflicts.current),
            *(f"shard {name} is unreachable: {each.problem}" for name, each in remotes if each.problem),
            *(f"shard {name} admits anonymous clients: set auth.enabled on it" for name in self.users.unprotected),
            stalled and f"this shard cannot proceed: {stalled}",
            self.users.problem,
        ]

    # -- requests ------------------------------------------------------------------------------------------------------

    def change_users(self, request: Request, submit: SubmitAdmin, deliver: AdminCallback) -> None:
        """Submit a change of users or roles. The response names the shards and sites that lack it (`wire.access`)."""
        slots = self.local.slots
        is_first = slots is None or slots.record.first == self.local.name
        if slots is not None and not (self._guard.auth_required or is_first or slots.is_restored):
            # One node without auth.enabled must not let anonymous clients create users on all shards.
            deliver(Status.MOVED, {"error": NOT_FIRST_SHARD.format(slots.record.first)})
            return

        def changed(status: int, response: dict[str, Any]) -> None:
            is_restored = status == Status.OK and slots is not None and slots.is_restored
            if slots is not None and is_restored and any("remove" in each for each in changes_of(request)):
                response = response | {"unreached": [each.name for each in slots.record.others]}
            if status == Status.OK and (self.topology.remotes or self._sites.sites):
                self._spawn(self._confirm_users(response, deliver))
            else:
                deliver(status, response)

        is_upgraded = self.users.common_capabilities.explicit_access
        known = {"time_ms": self._time.unix_ms, "are_shards_upgraded": is_upgraded}
        submit({**request, **known}, changed)

    async def _confirm_users(self, response: dict[str, Any], deliver: AdminCallback) -> None:
        shards, sites = list(self.topology.remotes), self._sites.sites
        has_shards, has_sites = bool(shards), bool(sites)
        timeout_s = USERS_WAIT_SHARE * self._config.limits.request_timeout_ms / 1000
        try:
            shards, sites = await self.users.unreached(self._sites, timeout_s)
        finally:
            response = response | ({"unreached": shards} if has_shards else {})
            deliver(Status.OK, response | ({"unreached_sites": sites} if has_sites else {}))
            self._wake()

    async def _execute(self, request: Request, deliver: AdminCallback) -> None:
        try:
            if not self._shard_log.leads:
                deliver(Status.NO_LEADER, {"error": "the leader is not ready yet; nothing was done"})
            elif request.get("action") == "progress":
                self._standby.source_addresses = _addresses(request, "source") or self._standby.source_addresses
                deliver(Status.OK, self._standby.progress() | {"problem": self._duties.problem})
            else:
                await self._changes.execute(request)
                deliver(Status.OK, {})
        except FastKVError as error:
            deliver(Status.__members__.get(error.code, Status.CHANGE_REFUSED), {"error": str(error)})
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, {"error": str(error)})
        self._wake()

    def handle_request(self, caller: Caller, body: bytes, deliver: Deliver) -> None:
        """Answer a SHARD request."""
        ask = body[0] if body else 0

        def confirmed(status: int, flags: int = 0, revision: int = 0, text: bytes = b"") -> None:
            if ask == Ask.LACKING_SITES and not status:
                self._spawn(self._report_sites(deliver))
                return
            try:
                answer = (status, text) if status else self._answer(caller, Ask(ask), body[1:])
            except ValueError as error:
                answer = Status.INVALID_REQUEST, f"invalid SHARD request: {error}".encode()
            deliver(*answer)

        if ask == Ask.NODE:
            self._spawn(self._report_node(caller, body[1:], deliver))
        elif ask == Ask.CHANGES and caller.has_permission("backup"):
            self._spawn(self._change_log.answer(body[1:], deliver))
        elif ask in (Ask.CURRENT_DESCRIPTION, Ask.USERS, Ask.ENTRIES, Ask.LACKING_SITES):
            self._encoded.confirm(confirmed)
        else:
            confirmed(Status.OK)

    async def _report_node(self, caller: Caller, body: bytes, deliver: Deliver) -> None:
        try:
            # The node sends its password to the addresses in the request.
            if not caller.has_permission("members"):
                deliver(Status.PERMISSION_DENIED, admin_denied(caller, "members"))
            else:
                deliver(Status.OK, (await self._reporter.report(decode_claim(body)[1] if body else None)).encode())
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, f"invalid SHARD request: {error}".encode())
        self._wake()

    async def _report_sites(self, deliver: Deliver) -> None:
        deliver(Status.OK, encode_sites(await self._sites.lacking(SITES_WAIT_S)))
        self._wake()

    def _cached_description(self, *, refresh: bool) -> bytes:
        users_version = self._guard.version       # a change of users waits until all shards show it
        if refresh or time.monotonic() >= self._description_until or users_version != self._users_version:
            self._description = self.describe().encode()
            self._users_version = users_version
            self._description_until = time.monotonic() + DESCRIPTION_AGE_S
        return self._description

    def _is_shard(self, caller: Caller) -> bool:
        return caller.has_permission("backup") and (caller.grants is None or caller.name == self._config.shards.user)

    def _answer(self, caller: Caller, ask: Ask, body: bytes) -> tuple[int, bytes]:
        if ask in (Ask.DESCRIPTION, Ask.CURRENT_DESCRIPTION):
            if body and self._is_shard(caller):
                self.topology.note_caller(body, has_news=ask == Ask.CURRENT_DESCRIPTION)
            return Status.OK, self._cached_description(refresh=ask == Ask.CURRENT_DESCRIPTION)
        if not caller.has_permission("backup"):
            return Status.PERMISSION_DENIED, admin_denied(caller, "backup")
        if ask == Ask.USERS:
            return Status.OK, self._guard.document
        if self.local.slots is None:
            return Status.CHANGE_REFUSED, b"this cluster is not sharded"
        if ask == Ask.ENTRIES:
            if (entries := self._shard_log.read_entries(first := int.from_bytes(body[:8], "little"))) is None:
                return Status.COMPACTED, f"the source no longer has entry {first} in its log; {START_AGAIN}".encode()
            return Status.OK, entries.encode()
        if not self._is_shard(caller):
            return Status.PERMISSION_DENIED, b"permission denied: only the user in shards.user may relay messages"
        if ask == Ask.MISSED:
            self._on_missed(int.from_bytes(body[:8], "little"))
            return Status.OK, b""
        for message in decode_messages(body):
            self._on_relayed(*message)
        return Status.OK, b""
