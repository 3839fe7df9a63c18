"""Setting damaged files aside, so that a node gets them back from the other members. Nothing is ever deleted.

What may be given up is decided by what the node has promised with it (docs/adr/0010):

| damaged | set aside | the node comes back as |
|---|---|---|
| a snapshot on its way | that snapshot | itself; another one is made or fetched |
| the store, and its log goes back to the beginning | the store | itself: it makes the state anew from its log |
| the store, and its log has been cut | the store | itself: with its log, term and vote; it fetches a snapshot |
| the log, or whose directory it is | everything | a new member: it has forgotten what it acknowledged and voted |

Each step leaves a directory that a node refuses to start with, or may start with: also where a crash comes in between.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path

from fastkv.offline.check import COPY, IDENTITY, LOG, STORE, CheckReport
from fastkv.storage.directory import AWAITS_SNAPSHOT_FILE
from fastkv.storage.file_permissions import chown_to_owner
from fastkv.storage.fsync import sync_directory
from fastkv.storage.identity import FORMAT, IDENTITY_FILE, generate_disk_id, write_identity

NOTHING, COPIES, REPLAY, FETCH, NEW_MEMBER = "nothing", "copies", "replay", "fetch", "new member"


@dataclass(frozen=True, slots=True)
class RepairPlan:
    """What is to be done, and what the node will do then."""

    kind: str
    quarantine: tuple[Path, ...]
    """In the order in which they go."""
    then: str


def plan_repair(report: CheckReport) -> RepairPlan:
    """What the damages of a directory ask for."""
    path, parts = report.path, report.corrupt_parts
    snapshots = tuple(sorted({_top_level_entry(path, found.path) for found in report.corruptions if found.part == COPY}))
    if parts & {LOG, IDENTITY}:
        # First what says whose data it is: without that, a node refuses what is still there.
        names = (IDENTITY_FILE, "wal", "store", "store.part", "store.ready", "store.old", "snapshots")
        existing = tuple(path / name for name in names if (path / name).exists())
        return RepairPlan(NEW_MEMBER, existing, "remove the node from the cluster, then add it as a new member")
    if STORE in parts and report.log.base_index == 0:
        return RepairPlan(REPLAY, (*snapshots, path / "store"), "the node rebuilds its store from its log")
    if STORE in parts:
        index = report.log.base_index
        then = f"the node keeps its log and its vote, and fetches a snapshot of entry {index} or later from the others"
        return RepairPlan(FETCH, (*snapshots, path / "store"), then)
    if snapshots:
        return RepairPlan(COPIES, snapshots, "the node is unaffected; a new snapshot is created or fetched if needed")
    return RepairPlan(NOTHING, (), "there is nothing to repair")


def _top_level_entry(path: Path, corrupt: Path) -> Path:
    """What is moved as a whole: a directory of the data directory."""
    return path / corrupt.relative_to(path).parts[0]


def execute_repair(report: CheckReport, plan: RepairPlan) -> Path | None:
    """Set aside what the plan names, durably; where it is now. OSError where the disk fails or is full."""
    path = report.path
    if plan.kind == NOTHING:
        return None
    destination = _create_quarantine_directory(path)
    for source in plan.quarantine:
        source.rename(destination / source.name)
        sync_directory(destination)
        sync_directory(path)
    if plan.kind in (REPLAY, FETCH):
        (path / "store").mkdir()
        chown_to_owner(path, path / "store")
        if plan.kind == FETCH:
            (path / "store" / AWAITS_SNAPSHOT_FILE).touch()
            chown_to_owner(path, path / "store" / AWAITS_SNAPSHOT_FILE)
            sync_directory(path / "store")
        sync_directory(path)
    elif plan.kind == NEW_MEMBER:
        known = report.identity or _store_identity(report)
        if known:
            names = {name: known[name] for name in ("cluster", "node_id")}
            write_identity(path / IDENTITY_FILE, {"format": FORMAT, **names, "disk": generate_disk_id(), "joins": True})
            chown_to_owner(path, path / IDENTITY_FILE)
    return destination


def _create_quarantine_directory(path: Path) -> Path:
    stamp = time.strftime("damaged-%Y-%m-%d-%H%M%S", time.gmtime())
    number = 1
    while (destination := path / (stamp if number == 1 else f"{stamp}-{number}")).exists():
        number += 1
    destination.mkdir()
    chown_to_owner(path, destination)
    sync_directory(path)
    return destination


def _store_identity(report: CheckReport) -> dict[str, object]:
    """Cluster and node as the store knows them; empty where it does not."""
    cluster, _, node_id = report.store.identity.decode(errors="replace").partition("\0")
    return {"cluster": cluster, "node_id": node_id} if node_id else {}


