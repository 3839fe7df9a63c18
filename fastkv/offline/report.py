"""Describes a stopped node's data directory for `check` and `repair`: its content, corruption and repair plan."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from fastkv.node.cluster.members import describe_member
from fastkv.offline.check import LOG, STORE, CheckReport, Corruption, SnapshotFile, check, locked
from fastkv.offline.repair import NEW_MEMBER, RepairPlan, execute_repair, plan_repair, store_identity
from fastkv.raft import Membership
from fastkv.storage.backup.backup_format import Stage, silent_stage
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.wal.check import LogReport
from fastkv.wire.members import MemberOnDisk

Description = dict[str, Any]


def examine(path: Path, stage: Stage = silent_stage) -> Description:
    """Check a data directory and describe it, without changing it. `damages` is empty if it is intact.

    Raises NoDataDirectory if it is not a data directory, and DirectoryInUse if a node is running on it.
    """
    with locked(path):
        return describe(check(path, stage))


def repair(path: Path, decide: Callable[[Description], bool], stage: Stage = silent_stage) -> Description:
    """Quarantine corrupt files if `decide` approves the description. The result then includes `set_aside_in`.

    Raises the same errors as `examine`, and OSError if the disk fails or is full.
    """
    with locked(path):
        report = check(path, stage)
        described = describe(report)
        described["identity"] = report.identity or store_identity(report) or None       # the member to replace
        if described["damages"] and decide(described):
            destination = execute_repair(report, plan_repair(report))
            described["set_aside_in"] = str(destination) if destination else None
        return described


def describe(report: CheckReport) -> Description:
    """Return a report as JSON-compatible values."""
    plan = plan_repair(report)
    members = _members(report)
    return {
        "path": str(report.path),
        "whole": not report.corruptions,
        "identity": report.identity or None,
        "members": members,
        "log": _log(report.log, report.path),
        "store": _store(report),
        "snapshots": [_snapshot(snapshot, report.path) for snapshot in report.snapshots],
        "damages": [_corruption(corruption, report.path) for corruption in report.corruptions],
        "repair": _repair(plan, report, members),
    }


def _members(report: CheckReport) -> list[MemberOnDisk]:
    try:
        membership = Membership.decode(report.membership)
    except ValueError:
        return []
    return [{**describe_member(member, membership), "disk": member.disk} for member in membership.members]


def _log(log: LogReport, path: Path) -> Description:
    segments = [
        {
            "file": _name(segment.path, path),
            "bytes": segment.nbytes,
            "begun": segment.begun,
            "records": segment.records,
            "first_index": segment.first_index,
            "last_index": segment.last_index,
            "first_term": segment.first_term,
            "last_term": segment.last_term,
            "end": segment.end,
        }
        for segment in log.segments
    ]
    torn = log.torn
    return {
        "segments": segments,
        "base_index": log.base_index,
        "last_index": log.last_index,
        "term": log.hard_state.term,
        "vote": log.hard_state.vote,
        "commit_index": log.hard_state.commit,
        "torn": None if torn is None else {"file": _name(torn.path, path), "offset": torn.offset, "means": torn.means},
    }


def _store(report: CheckReport) -> Description:
    store = report.store
    meta = store.meta
    return {
        "file": f"store/{DATA_FILE}",
        "bytes": store.nbytes,
        "pages": store.pages,
        "used_pages": store.used_pages,
        "free_pages": store.free_pages,
        "applied_index": meta.applied_index if meta else 0,
        "applied_term": meta.applied_term if meta else 0,
        "revision": meta.revision if meta else 0,
        "keys": store.user_keys,
        "state_hash": f"{meta.state_hash:016x}" if meta else None,
        "content_checked": store.content_checked,
        "awaits_snapshot": report.awaits_snapshot,
    }


def _snapshot(snapshot: SnapshotFile, path: Path) -> Description:
    return {
        "file": _name(snapshot.path, path),
        "bytes": snapshot.nbytes,
        "applied_index": snapshot.applied_index,
        "state": snapshot.state,
    }


def _corruption(corruption: Corruption, path: Path) -> Description:
    return {
        "part": corruption.part,
        "file": _name(corruption.path, path),
        "offset": corruption.offset,
        "what": corruption.what,
        "means": corruption.means,
    }


def _repair(plan: RepairPlan, report: CheckReport, members: list[MemberOnDisk]) -> Description:
    """Describe the repair plan. `refused` is set if it needs data that no other member has."""
    own = report.identity.get("node_id")
    alone = bool(members) and {member["id"] for member in members} == {own}
    from_others = plan.kind == NEW_MEMBER or (report.corrupt_parts & {STORE, LOG} and report.log.base_index > 0)
    refused = "this node is its cluster's only member, so no peer has the lost data; restore a backup"
    return {
        "kind": plan.kind,
        "set_aside": [_name(path, report.path) for path in plan.quarantine],
        "then": plan.then,
        "refused": refused if alone and from_others else "",
        "new_member": plan.kind == NEW_MEMBER,
    }


def _name(path: Path, root: Path) -> str:
    return str(path.relative_to(root)) if path.is_relative_to(root) else str(path)
