"""The operator's changes of the shard record: `{"do": "shard", "action", …}`. The leader executes them.

| Action | Fields | Effect |
|---|---|---|
| `init` | `record`, `if_version`; optionally `give_up` and `new` | makes the cluster a shard, or updates it |
| `undo` | | makes it an ordinary cluster |
| `begin` | `slots`, optionally | records a split |
| `progress` | `source`, its addresses, optionally | reports a standby's replay |
| `release` | `standby`, its addresses | gives the split's slots to that cluster |
| `cancel` | `force`, optionally | ends a split. A standby commits that it will never take over |

`give_up` lets a running shard lose slots. `new` names the listed clusters that are not shards yet.

Each is safe to repeat.
"""

from collections.abc import Mapping
from contextlib import closing
from dataclasses import replace
from typing import Any

from fastkv._core.state.apply import Table
from fastkv._core.state.shards.slots import Slots
from fastkv.errors import ChangeRefused, FastKVError, Unavailable
from fastkv.model.shard_map import (
    ALL_SLOTS,
    MAX_SHARDS,
    TRANSITIONS,
    Shard,
    ShardRecord,
    ShardStage,
    Split,
    field,
    format_slots,
    missing_slots,
    newest_retired,
    parse_slots,
    resolve,
    upper_half,
)
from fastkv.node import NodeState
from fastkv.service.cluster.site_copies import SiteCopies
from fastkv.service.shards.local import LocalShard, stage_of
from fastkv.service.shards.remote import Connect, lacking_sites
from fastkv.service.shards.standby import cancelled
from fastkv.service.shards.topology import Topology
from fastkv.service.shards.users import SharedUsers
from fastkv.wire.shards import ACTIVE, RETRY, SITES_WAIT_S, STANDBY, Ask, Description, describe_lacking

Request = Mapping[str, Any]


def roll_back_release(record: ShardRecord) -> ShardRecord:
    """Return the record of a source that has its released slots again."""
    own = replace(record.own, slots=record.own.slots | record.released, epoch=record.own.epoch + 1)
    return replace(record, own=own, others=tuple(resolve(record.others, own.slots)), split=None)


class Changes:
    """Validates and commits changes. The methods raise FastKVError, or ValueError for an invalid request."""

    def __init__(
        self, node: NodeState, table: Table, local: LocalShard, topology: Topology, users: SharedUsers,
        sites: SiteCopies, connect: Connect,
    ) -> None:  # fmt: skip
        self._node, self._table = node, table
        self._sites = sites
        self._local = local
        self._topology = topology
        self._users = users
        self._connect = connect

    async def execute(self, request: Request) -> None:
        """Execute any action but `progress`."""
        local = self._local
        slots = local.slots
        stage = stage_of(slots)
        action = request.get("action")
        record: ShardRecord | None
        if action == "init":
            record = self._init(slots, request)
            if stage in (ShardStage.UNSHARDED, ShardStage.RESTORED, ShardStage.RETIRED):
                await self._users.adopt(record, skipped=field(request, "new", list, []))
        elif action == "undo":
            record = None
            self._check_undo(slots)
        elif action not in ("begin", "release", "cancel"):
            raise ValueError('"action" must be init, undo, begin, progress, release or cancel')
        elif slots is not None and stage is ShardStage.STANDBY and action == "cancel":
            record = cancelled(slots.record, local.name)
        elif slots is None or local.role != ACTIVE:
            raise self._refusal(f"is {local.role}, and only an active shard splits; see `fastkv shard status`")
        elif action == "begin":
            record = self._begin(slots.record, request)
        elif action == "release":
            record = await self._release(slots.record, [str(each) for each in field(request, "standby", list)])
        else:
            record = self._cancel(slots.record, request)
        if record != (slots and slots.record) or action == "init":
            await local.replace(slots, record)

    def _refusal(self, reason: str) -> ChangeRefused:
        return ChangeRefused(f"cluster {self._local.name!r} {reason}")

    def _init(self, slots: Slots | None, request: Request) -> ShardRecord:
        local = self._local
        given = ShardRecord.from_json(request.get("record"))
        record = ShardRecord(given.deployment, given.first, given.own, given.others, retired=given.retired)
        shards = [given.own, *given.others]
        if record.own.name != local.name or missing_slots(shards) or len(shards) > MAX_SHARDS:
            raise ValueError(f"the record must be for {local.name!r}, and have all slots in up to {MAX_SHARDS} shards")
        if field(request, "if_version", int) != (slots.version if slots else 0):
            raise self._refusal(f"has changed concurrently; {RETRY}")
        if slots is None:
            self._check_shardable(given)
            return replace(record, sweeping=given.sweeping)
        old = slots.record
        stage = stage_of(slots)
        if stage is ShardStage.STANDBY or old.deployment != record.deployment:
            raise self._refusal("is a standby, or belongs to other shards; see `fastkv shard status`")
        if record.own.slots & ~(old.claim.slots | old.released):
            raise self._refusal(f"has slots {old.claim.slots_text}, which only a split changes")
        has_lost = record.own.slots != old.claim.slots
        if stage is ShardStage.RESTORED:
            has_other_keys = has_lost or old.stage in (ShardStage.RELEASED, ShardStage.SWEEPING)
            return replace(record, sweeping=has_other_keys, restored_from=old.own.name)
        if stage is ShardStage.RELEASED or (has_lost and stage is ShardStage.SPLITTING):
            raise self._refusal("is in the middle of a split; finish or cancel that first")
        if has_lost and request.get("give_up") is not True:
            raise self._refusal(f"has slots {old.claim.slots_text}, which only a split changes")
        return replace(
            old,
            first=record.first,
            own=record.own,
            others=record.others,
            retired=record.retired,
            former=None,
            sweeping=has_lost or stage in (ShardStage.SWEEPING, ShardStage.RETIRED, ShardStage.YIELDED),
        )

    def _check_shardable(self, record: ShardRecord) -> None:
        table = self._table
        if table.leases.count:
            raise self._refusal("has leases, which a shard cannot have; see `fastkv lease list`")
        if record.own.slots != ALL_SLOTS and table.user_key_count and not record.sweeping:
            raise self._refusal("has keys, so it must get all slots; initialize it alone, and then split it")

    def _check_undo(self, slots: Slots | None) -> None:
        stage = stage_of(slots)
        if slots is None or stage is ShardStage.RESTORED:
            return
        if slots.is_partial or (stage, ShardStage.UNSHARDED) not in TRANSITIONS:
            raise self._refusal("is splitting, or lacks some slots; shards never merge, so use `fastkv export`")

    def _begin(self, record: ShardRecord, request: Request) -> ShardRecord:
        wanted = parse_slots(field(request, "slots", str)) if request.get("slots") is not None else None
        if record.split is not None:
            if wanted not in (None, record.split.slots):
                raise self._refusal(f"is splitting off {format_slots(record.split.slots)}; finish or cancel that first")
            return record
        moving = upper_half(record.own.slots) if wanted is None else wanted
        if not moving or moving & ~record.own.slots or moving == record.own.slots:
            raise self._refusal(f"has slots {record.own.slots_text or 'none'}; a split must move some but not all")
        if record.stage is ShardStage.SWEEPING:
            raise self._refusal("is still deleting the keys of its last split; see `fastkv shard status`")
        if record.stage is ShardStage.YIELDED:
            raise self._refusal("still has keys of another shard's slots; see `fastkv shard status`")
        if len(self._topology.others) + 1 >= MAX_SHARDS:
            raise self._refusal(f"is one of {MAX_SHARDS} shards, which is the limit; use larger machines")
        return replace(record, own=self._local.describe()[0], split=Split(moving, self._node.applied_index))

    async def _release(self, record: ShardRecord, addresses: list[str]) -> ShardRecord:
        """Ask the standby itself, which also shows that this leader will learn of its takeover."""
        if (split := record.split) is None:
            raise self._refusal("has no split in progress; start one with `fastkv shard split begin`")
        try:
            with closing(self._connect("", addresses)) as link:
                found = Description.decode(await link.request(Ask.CURRENT_DESCRIPTION))
                lacking = await lacking_sites(link, found)
        except FastKVError as error:
            raise Unavailable(f"shard {self._local.name!r} cannot reach the standby: {error}") from None
        if split.standby in found.disks:
            return record
        name = found.cluster.name
        theirs = found.record
        if record.stage is ShardStage.RELEASED:
            raise self._refusal(f"has released its slots to another standby than {name!r}")
        is_ours = theirs is not None and (theirs.deployment, theirs.split) == (record.deployment, split)
        if found.role != STANDBY or not is_ours or not found.disks:
            raise self._refusal(f"has no standby {name!r}; restore one with --standby from a backup of this split")
        if name == record.own.name or name in self._topology.remotes:
            raise self._refusal(f"already knows a shard {name!r}; give the standby another cluster.name")
        await self._check_sites(found.cluster, lacking)
        own = replace(record.own, slots=record.own.slots & ~split.slots, epoch=record.own.epoch + 1)
        standby = replace(found.cluster, slots=split.slots, epoch=own.epoch, disk=found.disks[0])
        others = resolve([standby, *self._topology.others])
        return replace(record, own=own, others=tuple(others), split=replace(split, standby=standby.disk))

    async def _check_sites(self, standby: Shard, lacking: list[str]) -> None:
        """Refuse a release that would wait for a site, or after which a promotion would lack the new shard."""
        if missing := standby.missing_sites(self._local.describe()[0]):
            raise self._refusal(f"has site {missing[0]!r}, but its standby {standby.name!r} does not: add nodes there")
        name = standby.name if lacking else self._local.name
        if sites := lacking or await self._sites.lacking(SITES_WAIT_S):
            raise ChangeRefused(f"{describe_lacking(name, sites, 'the split')}; {RETRY}")

    def _cancel(self, record: ShardRecord, request: Request) -> ShardRecord:
        if record.stage is not ShardStage.RELEASED:
            return replace(record, split=None)
        if request.get("force") is not True:
            raise self._refusal("has released its slots, so its standby must cancel the split")
        taken_back = roll_back_release(record)
        standbys = [each for each in record.others if each.slots & record.released]
        retired = [Shard(each.name, record.released, taken_back.own.epoch) for each in standbys]
        return replace(taken_back, retired=newest_retired([*record.retired, *retired]))
