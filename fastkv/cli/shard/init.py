"""`fastkv shard init`: checks the clusters, tells each its slots, and confirms that all nodes agree."""

import json
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from fastkv.cli.import_export.connections import resp_client
from fastkv.cli.shard.checks import check_joining, check_login, nodes_behind, require_kept
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.plan import Decisions, Displaced, Plan, Step, claim_of, is_serving, plan
from fastkv.cli.shard.waiting import NotYet, Report, Unconfirmed, until_done
from fastkv.errors import (
    ChangeRefused,
    FastKVError,
    NotDone,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    WrongType,
)
from fastkv.import_export.follow.target import STATE_KEY
from fastkv.model.shard_map import ALL_SLOTS, Shard, format_slots, parse_slots, resolve
from fastkv.wire.shards import ACTIVE, STANDBY, Description


async def initialize(
    clusters: Clusters, addresses: Sequence[str], decisions: Decisions, wait_s: float, report: Report
) -> list[Shard]:
    """Make the clusters at these addresses the shards of one deployment, and return them."""
    listed = [(await clusters.identify(each)).cluster for each in addresses]
    planned, warnings = await until_done(partial(_prepare, clusters, listed, decisions), wait_s, report)
    for text in warnings:
        report(f"warning: {text}")
    new = [step.record.own.name for step in planned.steps if step.found.record is None]
    for number, step in enumerate(planned.steps):
        try:
            await until_done(partial(_commit, clusters, step, new), wait_s, report)
        except FastKVError as error:
            if number == 0:
                raise
            done = ", ".join(each.record.own.name for each in planned.steps[:number])
            kind = OutcomeUnknown if isinstance(error, OutcomeUnknown) else ChangeRefused
            raise kind(f"{error}. Only these clusters are initialized so far: {done}; repeat the command") from None
        if step.lost_slots:
            report(f"{step.record.own.name} deletes its keys of slots {format_slots(step.lost_slots)}")
    shards = resolve(step.record.own for step in planned.steps)
    await until_done(partial(_confirm, clusters, shards), wait_s, report)
    await until_done(partial(_confirm_sites, clusters, shards), wait_s, report)
    return shards


async def undo(clusters: Clusters, endpoints: str, wait_s: float, report: Report) -> Shard:
    """Make the cluster at the endpoints an ordinary one, and return it."""
    cluster = (await clusters.identify(endpoints)).cluster
    await until_done(partial(clusters.change, cluster, "undo"), wait_s, report)
    if (await clusters.describe(cluster)).record is not None:
        raise ChangeRefused(f"another command has made {cluster.name!r} a shard again")
    await until_done(partial(_confirm_sites, clusters, [cluster]), wait_s, report)
    return cluster


# -- before ------------------------------------------------------------------------------------------------------------


async def _prepare(clusters: Clusters, listed: list[Shard], decisions: Decisions) -> tuple[Plan, list[str]]:
    """Return a plan that has passed all checks, and warnings."""
    found = [await clusters.describe(each) for each in listed]
    new = [each.cluster for each in found if each.record is None]
    followed = {}
    if len(found) > 1:
        followed = {each.name: _require_followed(clusters, each) for each in new if await _has_keys(clusters, each)}
    elif new:
        await _require_whole(clusters, new[0])
    planned = plan(found, followed, decisions)
    for displaced in planned.displaced:
        await _require_gone(clusters, displaced, found)
    serving = [each.cluster for each in found if is_serving(each)]
    joining = [step.found.cluster for step in planned.steps if not is_serving(step.found)]
    warnings = _compare_sites(joining, [each.cluster for each in found], is_new=len(new) == len(found))
    if len(found) == 1:
        warnings += await check_login(clusters, found[0].cluster)
    elif joining:       # after a disaster, a majority must be enough
        warnings += await check_joining(clusters, joining, serving, needs_all_nodes=len(new) == len(joining))
    return planned, warnings


def _compare_sites(joining: list[Shard], listed: list[Shard], *, is_new: bool) -> list[str]:
    """Refuse new shards with different sites. Otherwise return warnings: after a disaster, a site may be gone."""
    texts = [
        f"{cluster.name!r} has no node in site {site!r}, whose promotion would leave its slots without a shard"
        for cluster in joining
        for site in sorted({site for other in listed for site in cluster.missing_sites(other)})
    ]
    if texts and is_new:
        raise ChangeRefused(f"{texts[0]}: add nodes there")
    return texts


async def _has_keys(clusters: Clusters, cluster: Shard) -> bool:
    async with await clusters.client(cluster) as kv:
        return bool((await kv.status())["health"]["keys"])


def _read_import_state(clusters: Clusters, cluster: Shard) -> dict[str, Any] | None:
    """Return what `fastkv import --follow` has recorded in a cluster, if anything."""
    with resp_client(clusters.endpoints_of(cluster), clusters.timeout_s, cluster=cluster.name) as client:
        state = client.run(0, lambda connection: connection.call("HGET", STATE_KEY, "state"), what="the import's state")
    return None if state is None else dict(json.loads(state))


def _require_followed(clusters: Clusters, cluster: Shard) -> int:
    """Return the slots of the Redis shard from which a cluster's keys are. Raise ChangeRefused if there is none."""
    if (state := _read_import_state(clusters, cluster)) is None:
        raise ChangeRefused(f"cluster {cluster.name!r} has keys: initialize it alone, and use `fastkv shard split`")
    if not state.get("slots"):
        raise ChangeRefused(f"cluster {cluster.name!r} has not finished `fastkv import --cutover --allow-partial`")
    return parse_slots(state["slots"])


async def _require_whole(clusters: Clusters, cluster: Shard) -> None:
    """Refuse to give all slots to the copy of one shard of a Redis Cluster."""
    async with await clusters.client(cluster) as kv:
        try:
            has_state = await kv.get(STATE_KEY) is not None
        except WrongType:       # it is a hash
            has_state = True
        except PermissionDenied:        # an import needs it, and `init` alone does not
            has_state = False
    slots = (_read_import_state(clusters, cluster) or {}).get("slots") if has_state else None
    if slots and parse_slots(slots) != ALL_SLOTS:
        raise ChangeRefused(
            f"cluster {cluster.name!r} has only slots {slots} of a Redis Cluster: list the copies of all primaries. "
            f"If these keys are all that you want, delete the key {STATE_KEY.decode()}"
        )


async def _require_gone(clusters: Clusters, displaced: Displaced, found: list[Description]) -> None:
    """Raise ChangeRefused unless a shard may lose its slots, and NotYet while a listed shard can reach it."""
    shard, running = displaced.shard, [each for each in found if each.role == ACTIVE]
    if displaced.is_accepted and all(_has_retired(each, shard) for each in running):
        return      # a copy of all shards may run beside the original, and never contacts it
    takes = f"{displaced.successor!r} would take slots of shard {shard.name!r}"
    listed = {address for each in found for address in each.cluster.addresses}
    unlisted = tuple(node for node in shard.nodes if node.raft not in listed)
    for address, answer in (await clusters.describe_nodes(replace(shard, nodes=unlisted))).items():
        if _may_serve(answer):
            raise ChangeRefused(f"{takes}, which still runs at {address}: list it too, or stop all its nodes for good")
    if not displaced.is_accepted:
        endpoints = clusters.endpoints_of(shard)
        raise ChangeRefused(
            f"{takes}, whose data is newer. List {shard.name!r} ({endpoints}), or a cluster restored from "
            f"its own backup. If it is lost for good, pass --destroyed {shard.name}"
        )
    if unlisted == shard.nodes and shard.name not in {each.cluster.name for each in found if is_serving(each)}:
        for each in running:
            if shard.name in each.responding:
                raise NotYet(f"{takes}, which {each.cluster.name!r} can still reach: stop all its nodes for good")


def _has_retired(found: Description, shard: Shard) -> bool:
    """Return whether an earlier run, perhaps an interrupted one, has recorded in a cluster that a shard is replaced."""
    return found.record is not None and any(entry.retires(shard) for entry in found.record.retired)


def _may_serve(answer: Description | FastKVError) -> bool:
    """Return whether a node that has the name of a shard serves slots, is about to, or does not say."""
    if isinstance(answer, Description):
        return is_serving(answer) or answer.role == STANDBY
    return isinstance(answer, (Unauthenticated, PermissionDenied))


# -- the change, and after it ------------------------------------------------------------------------------------------


async def _commit(clusters: Clusters, step: Step, new: list[str]) -> None:
    """Give a cluster its record, unless its slots have changed since the plan. Its list of the others may have."""
    own, before = step.record.own, claim_of(step.found)
    found = await clusters.describe(own)
    now = claim_of(found)
    if is_serving(found) and (now.slots, now.epoch) == (own.slots, own.epoch):
        return      # the response to an earlier attempt was lost
    if (found.role, now.slots, now.epoch) != (step.found.role, before.slots, before.epoch):
        raise ChangeRefused(f"another command has changed cluster {own.name!r} meanwhile")
    fields = {"record": step.record.to_json(), "if_version": found.version, "give_up": step.lost_slots != 0}
    await clusters.change(own, "init", new=new, **fields)


async def _confirm_sites(clusters: Clusters, changed: list[Shard]) -> None:
    """Raise Unconfirmed until the promotion of any site keeps the records of these clusters."""
    for cluster in changed:
        try:
            await require_kept(clusters, await clusters.describe(cluster), "this change")
        except NotDone as error:
            raise Unconfirmed(f"the change is done, but the sites of {cluster.name!r} are unknown: {error}") from None


async def _confirm(clusters: Clusters, shards: list[Shard]) -> None:
    """Raise Unconfirmed until the nodes know these shards, can reach them, and have the same users."""
    expected, users = {each.name: each.slots for each in shards}, set()

    def describe_lag(found: Description) -> str:
        users.add(found.users)
        if found.role != ACTIVE or {each.name: each.slots for each in found.shards} != expected:
            return "does not know these slots yet"
        if unreached := expected.keys() - {found.cluster.name, *found.responding}:
            return f"cannot reach shard {min(unreached)!r}"
        return ""

    behind, silent = await nodes_behind(clusters, shards, describe_lag)
    behind += [f"shard {name!r} has no leader" for name in silent]
    if behind or len(users) > 1:
        raise Unconfirmed(f"the shards are initialized, but {behind[0] if behind else 'their users differ'}")
