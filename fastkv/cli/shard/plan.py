"""Decides, without I/O, which cluster gets which slots from `fastkv shard init`, and which shards that replaces.

A running shard keeps its slots. The others go to the newest claims of restored and retired shards, and new clusters
get what is left. A restored claim may be older than what another cluster knows; `_displaced` finds those cases.
"""

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations
from typing import NamedTuple

from fastkv.errors import ChangeRefused
from fastkv.model.shard_map import (
    MAX_SHARDS,
    SLOT_COUNT,
    Shard,
    ShardRecord,
    ShardStage,
    format_slots,
    missing_slots,
    newest_retired,
    resolve,
    slot_range,
)
from fastkv.wire.shards import ACTIVE, RESTORED, STANDBY, Description

EPOCH_GAP = 1000
"""A replaced shard may have raised its epoch by splits that no listed cluster knows. Its successor's must be higher."""


@dataclass(frozen=True)
class Decisions:
    """What only the operator can know."""

    destroyed: frozenset[str] = frozenset()
    """The names of shards that will never serve again."""
    prefer: str = ""
    """The name of the shard that keeps the slots that another one claims too."""
    is_one_backup: bool = False
    """Whether the clusters were restored from one backup of all shards, so that no shard is missing."""


class Step(NamedTuple):
    """The new record of one cluster."""

    found: Description
    record: ShardRecord

    @property
    def lost_slots(self) -> int:
        """The slots whose keys the cluster deletes."""
        return claim_of(self.found).slots & ~self.record.own.slots


class Displaced(NamedTuple):
    """An unlisted shard whose slots a listed cluster gets."""

    shard: Shard
    successor: str
    is_accepted: bool
    """Whether the successor is its restored copy, or the operator has declared it destroyed."""


class Plan(NamedTuple):
    """The steps, in an order in which no slot ever has two owners, and the shards that must no longer run."""

    steps: list[Step]
    displaced: list[Displaced]


def is_serving(found: Description) -> bool:
    """Return whether a cluster is a running shard with slots."""
    return found.role == ACTIVE and found.cluster.slots != 0


def claim_of(found: Description) -> Shard:
    """Return the cluster, with the slots whose keys it has and their epoch."""
    claim = found.record.claim if found.record is not None else found.cluster
    return replace(found.cluster, slots=claim.slots, epoch=claim.epoch)


def plan(found: Sequence[Description], followed: Mapping[str, int], decisions: Decisions) -> Plan:
    """Return the new record of each cluster. Raise ChangeRefused if they do not fit together.

    `followed` has the slots of the copies of a Redis Cluster. Their sweep deletes the import's state.
    """
    _check_list(found, decisions)
    records = [each.record for each in found if each.record is not None]
    deployments = {record.deployment for record in records} or {secrets.token_hex(8)}
    if len(deployments) > 1:
        names = ", ".join(each.cluster.name for each in found if each.record is not None)
        raise ChangeRefused(f"clusters {names} were not initialized together, and shards never merge")
    known = _known_claims(found)
    slots = _assign(found, followed, known, decisions) if records or followed else _equal_shares(found)
    _check_unfinished_splits(found, slots, known, decisions)
    displaced = _displaced(found, slots, known, decisions)

    old_retired = [entry for record in records for entry in record.retired]
    epoch = max((each.epoch for each in (*known, *map(claim_of, found), *old_retired)), default=0)
    epoch += EPOCH_GAP if displaced else 1
    running = [claim_of(each) for each in found if each.role == ACTIVE]
    retired = newest_retired([
        *(entry for entry in old_retired if not any(map(entry.retires, running))),
        *(Shard(each.shard.name, each.shard.slots, epoch) for each in displaced),
    ])  # fmt: skip
    shards = [replace(each.cluster, slots=slots[each.cluster.name], epoch=epoch, disk=_disk(each)) for each in found]
    first, steps = _choose_first(found), []
    for each, own in zip(found, shards, strict=True):
        others = tuple(resolve(shards, own.slots))
        record = ShardRecord(min(deployments), first, own, others, sweeping=own.name in followed, retired=retired)
        steps.append(Step(each, record))
    return Plan(sorted(steps, key=_order), displaced)


def _order(step: Step) -> int:
    """Let running shards give up slots, and then learn of the others, before any cluster starts to serve."""
    if is_serving(step.found):
        return 0 if step.lost_slots else 1
    return 2 if step.record.first == step.record.own.name else 3        # the others copy its users


def _disk(found: Description) -> str:
    return found.cluster.disk or next(iter(found.disks), "")


def _check_list(found: Sequence[Description], decisions: Decisions) -> None:
    names = [each.cluster.name for each in found]
    if len(set(names)) < len(names) or len(names) > MAX_SHARDS:
        raise ChangeRefused(f"list up to {MAX_SHARDS} clusters once each, with distinct names, not {', '.join(names)}")
    if decisions.prefer and not any(each.cluster.name == decisions.prefer and each.role == ACTIVE for each in found):
        raise ChangeRefused(f"--prefer {decisions.prefer} names no listed shard that is running or retired")
    for each in found:
        name = each.cluster.name
        if each.role == STANDBY:
            raise ChangeRefused(f"cluster {name!r} is a standby: use `fastkv shard split finish`, or omit it")
        if each.state == ShardStage.RELEASED:
            raise ChangeRefused(f"shard {name!r} has released slots: finish or cancel its split first")
        if each.state == ShardStage.CANCELLED:
            raise ChangeRefused(f"cluster {name!r} was the standby of a cancelled split: omit it")


def _known_claims(found: Sequence[Description]) -> list[Shard]:
    """Return the newest owner of each slot that any listed cluster knows, and the rivals that they have noticed."""
    claims = [shard for each in found if each.record is not None for shard in each.record.others]
    return [*resolve(claims), *(shard for each in found for shard in each.conflicting)]


def _equal_shares(found: Sequence[Description]) -> dict[str, int]:
    bounds = [SLOT_COUNT * number // len(found) for number in range(len(found) + 1)]
    return {each.cluster.name: slot_range(bounds[i], bounds[i + 1] - 1) for i, each in enumerate(found)}


def _assign(
    found: Sequence[Description], followed: Mapping[str, int], known: list[Shard], decisions: Decisions
) -> dict[str, int]:
    """Return the slots by name."""
    claims = {each.cluster.name: _claim_to_assign(each, followed, known) for each in found}
    for one, other in combinations(found, 2):
        _check_overlap(one, other, claims, decisions)

    def precedence(each: Description) -> tuple[bool, bool, int]:
        name = each.cluster.name
        return name == decisions.prefer, is_serving(each) or name in followed, claims[name].epoch

    slots, taken = {}, 0
    for each in sorted(found, key=precedence, reverse=True):
        slots[each.cluster.name] = claims[each.cluster.name].slots & ~taken
        taken |= slots[each.cluster.name]
    missing = _assign_unclaimed(slots, missing_slots(claims.values()), found, known, decisions)
    if missing:
        raise ChangeRefused(f"no listed cluster has slots {format_slots(missing)}: {_advise_missing(missing, known)}")
    for each in found:
        _check_share(each, slots[each.cluster.name], decisions)
    return slots


def _assign_unclaimed(
    slots: dict[str, int], missing: int, found: Sequence[Description], known: list[Shard], decisions: Decisions
) -> int:
    """Add to `slots` those of lost shards that have no backup, and return the slots that are still missing."""
    for each in found:
        if each.role == RESTORED and each.record is not None:       # it still has the keys that it had released
            slots[each.cluster.name] |= each.record.released & missing
            missing &= ~each.record.released
    empty = [each.cluster.name for each in found if each.record is None and not slots[each.cluster.name]]
    for name in empty:
        lost = [each for each in known if each.name in decisions.destroyed and each.slots & missing]
        if lost:
            replaced = next((each for each in lost if each.name == name), lost[0])
            slots[name] = replaced.slots & missing
            missing &= ~replaced.slots
    return missing


def _check_share(found: Description, slots: int, decisions: Decisions) -> None:
    name, deleted = found.cluster.name, claim_of(found).slots & ~slots
    if not slots:
        raise ChangeRefused(f"cluster {name!r} would get no slots: {_advise_unused(found)}")
    if deleted and found.role == ACTIVE and not decisions.prefer:
        raise ChangeRefused(
            f"shard {name!r} would delete its keys of slots {format_slots(deleted)}, which may have writes that no "
            f"other cluster has: omit it, or pass --prefer {name}"
        )


def _claim_to_assign(found: Description, followed: Mapping[str, int], known: list[Shard]) -> Shard:
    if found.record is not None:
        return claim_of(found)
    if found.cluster.name in followed:
        return replace(found.cluster, slots=followed[found.cluster.name])
    # An interrupted run has promised it slots.
    return next((each for each in known if _is_cluster(each, found)), found.cluster)


def _is_cluster(claim: Shard, found: Description) -> bool:
    """Return whether a claim is about this very cluster, and not about an earlier one of its name."""
    if claim.name != found.cluster.name:
        return False
    return claim.disk in found.disks or (found.role == ACTIVE and claim.disk in ("", found.cluster.disk))


def _check_overlap(one: Description, other: Description, claims: dict[str, Shard], decisions: Decisions) -> None:
    """Refuse slots of two clusters, unless one has merely an older copy of them."""
    names = one.cluster.name, other.cluster.name
    if not (shared := claims[names[0]].slots & claims[names[1]].slots):
        return
    both = f"{names[0]!r} and {names[1]!r} both have slots {format_slots(shared)}"
    if one.role == other.role == ACTIVE:
        # A yielded shard may have keys of several newer ones, and only one of them can be named.
        has_yielded = ShardStage.YIELDED in (one.state, other.state) and not one.cluster.slots & other.cluster.slots
        if decisions.prefer not in names and not (has_yielded and decisions.prefer):
            raise ChangeRefused(
                f"{both}, and each may have writes that the other lacks. Back up both, and pass --prefer with the one "
                "whose keys to keep; `fastkv shard status` has the commands"
            )
    elif not (is_serving(one) or is_serving(other)) and claims[names[0]].epoch == claims[names[1]].epoch:
        raise ChangeRefused(f"{both}: omit one")


def _advise_missing(missing: int, known: list[Shard]) -> str:
    if not (owners := [each.name for each in known if each.slots & missing]):
        return "list all shards"
    return (
        f"list all shards, including {owners[0]!r} or a cluster restored from its backup. If it has none, list an "
        f"empty cluster, and pass --destroyed {owners[0]}"
    )


def _advise_unused(found: Description) -> str:
    if is_serving(found):
        return f"stop its nodes, omit it, and pass --destroyed {found.cluster.name}"
    return "omit it" if found.record is not None else "omit it, or add it with `fastkv shard split`"


def _displaced(
    found: Sequence[Description], slots: Mapping[str, int], known: list[Shard], decisions: Decisions
) -> list[Displaced]:
    """Return the unlisted shards that are known to have a listed cluster's slots.

    What a running shard knows always counts. What only a backup knows counts unless the cluster's own claim is newer.
    """
    displaced: dict[str, Displaced] = {}
    current = [shard for each in found if is_serving(each) for shard in (*each.shards, *each.conflicting)]
    for each in found:
        name, record = each.cluster.name, each.record
        claims = [*current, *(claim for claim in known if claim.epoch >= claim_of(each).epoch)]
        original = "" if record is None else record.restored_from
        if record is not None and each.role == RESTORED:
            original = record.claim.name
            claims.append(record.claim)
        for claim in claims:
            if claim.slots & slots[name] and not _is_listed(claim, found):
                is_accepted = claim.name in (original, *decisions.destroyed)
                if claim.name not in displaced or not is_accepted:
                    displaced[claim.name] = Displaced(claim, name, is_accepted)
    return list(displaced.values())


def _is_listed(claim: Shard, found: Sequence[Description]) -> bool:
    """Return whether a claim's cluster is listed. A restored one has the disk IDs of its original, but is another."""

    def is_original(each: Description) -> bool:
        return each.role == RESTORED and each.record is not None and each.record.own.name == claim.name

    return any(_is_cluster(claim, each) and not is_original(each) for each in found)


def _check_unfinished_splits(
    found: Sequence[Description], slots: Mapping[str, int], known: list[Shard], decisions: Decisions
) -> None:
    """Refuse a backup from the middle of a split if no running shard can tell how that has ended."""
    names_standby = decisions.destroyed - {each.name for each in known}
    if decisions.is_one_backup or names_standby or any(map(is_serving, found)):
        return
    for each in found:
        if each.record is None or each.record.stage is not ShardStage.SPLITTING:
            continue
        split = each.record.split
        if split is not None and split.slots & slots[each.cluster.name]:
            raise ChangeRefused(
                f"the backup of {each.cluster.name!r} was taken while slots {format_slots(split.slots)} were being "
                "split off. List the new shard too. If there is none, pass --destroyed with the name of the standby"
            )


def _choose_first(found: Sequence[Description]) -> str:
    """Return the name of the first shard, or of the cluster that replaces it."""
    newest_first = sorted(found, key=lambda each: (is_serving(each), claim_of(each).epoch), reverse=True)
    records = {each.cluster.name: each.record for each in newest_first if each.record is not None}
    if not records:
        return found[0].cluster.name
    first = next(iter(records.values())).first
    if first in records:
        return first
    return next((name for name, record in records.items() if record.own.name == first), next(iter(records)))
