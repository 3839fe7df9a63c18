"""Quarantines corrupt files, so that the node recovers them from its log or its peers. Nothing is deleted.

What a node may lose depends on what it has promised to its peers (docs/adr/0010):

| Corrupt | Quarantined | The node returns as |
|---|---|---|
| a snapshot in transit | that snapshot | itself; a new snapshot is created or fetched |
| the history | all its files | itself; it copies the history from its peers |
| the store, with a complete log | the store | itself; it rebuilds the store from its log |
| the store, with a compacted log | the store | itself, with its log, term and vote; it fetches a snapshot |
| the log or the identity | everything | a new member, because it has lost its votes and acknowledged entries |

After a crash at any step, the node either refuses the directory or can safely start with it.
"""

import time
from dataclasses import dataclass
from pathlib import Path

from fastkv.offline.check import COPY, IDENTITY, LOG, STORE, CheckReport
from fastkv.storage.directory import AWAITS_SNAPSHOT_FILE, HISTORY_NAME
from fastkv.storage.file_permissions import chown_to_owner
from fastkv.storage.identity import FORMAT, IDENTITY_FILE, generate_disk_id, write_identity
from fastkv.support.fsync import sync_directory

NOTHING, COPIES, REPLAY, FETCH, NEW_MEMBER = "nothing", "copies", "replay", "fetch", "new member"
DATA = ("wal", "store", "store.part", "store.ready", "store.old", "snapshots", HISTORY_NAME)
"""What a node has stored under its disk ID."""


@dataclass(frozen=True, slots=True)
class RepairPlan:
    """The files to quarantine, and what happens afterwards (`then`)."""

    kind: str
    quarantine: tuple[Path, ...]
    """In the order in which they are moved."""
    then: str


def plan_repair(report: CheckReport) -> RepairPlan:
    """Return the repair plan for the corruptions in a report."""
    path, parts = report.path, report.corrupt_parts
    corrupt_copies = [corruption.path for corruption in report.corruptions if corruption.part == COPY]
    copies = tuple(sorted({_top_level_entry(path, file) for file in corrupt_copies}))
    if parts & {LOG, IDENTITY}:
        # The identity goes first: without it, a node refuses to start with the remaining files.
        existing = tuple(path / name for name in (IDENTITY_FILE, *DATA) if (path / name).exists())
        return RepairPlan(NEW_MEMBER, existing, "remove the node from the cluster, then add it as a new member")
    if STORE in parts and report.log.base_index == 0:
        return RepairPlan(REPLAY, (*copies, path / "store"), "the node rebuilds its store from its log")
    if STORE in parts:
        index = report.log.base_index
        then = f"the node keeps its log and its vote, and fetches a snapshot of entry {index} or later from the others"
        return RepairPlan(FETCH, (*copies, path / "store"), then)
    if path / HISTORY_NAME in copies:
        return RepairPlan(COPIES, copies, "the node keeps its state, and copies the history from the other members")
    if copies:
        return RepairPlan(COPIES, copies, "the node is unaffected; a new snapshot is created or fetched if needed")
    return RepairPlan(NOTHING, (), "there is nothing to repair")


def _top_level_entry(path: Path, corrupt: Path) -> Path:
    """Return the child of the data directory that contains `corrupt`. It is moved as a whole."""
    return path / corrupt.relative_to(path).parts[0]


def execute_repair(report: CheckReport, plan: RepairPlan) -> Path | None:
    """Durably quarantine the plan's files, and return their new directory. Raises OSError on a disk error."""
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
        known = report.identity or store_identity(report)
        if known:
            renew_identity(path, known)
    return destination


def renew_identity(path: Path, known: dict[str, object]) -> None:
    """Give a data directory a new disk ID, with which its node waits to be added. It keeps the `known` names."""
    names = {name: known[name] for name in ("cluster", "node_id")}
    write_identity(path / IDENTITY_FILE, {"format": FORMAT, **names, "disk": generate_disk_id(), "joins": True})
    chown_to_owner(path, path / IDENTITY_FILE)


def quarantine_path(path: Path) -> Path:
    """Return an unused name in a data directory for quarantined files."""
    stamp = time.strftime("damaged-%Y-%m-%d-%H%M%S", time.gmtime())
    number = 1
    while (destination := path / (stamp if number == 1 else f"{stamp}-{number}")).exists():
        number += 1
    return destination


def _create_quarantine_directory(path: Path) -> Path:
    destination = quarantine_path(path)
    destination.mkdir()
    chown_to_owner(path, destination)
    sync_directory(path)
    return destination


def store_identity(report: CheckReport) -> dict[str, object]:
    """Return the cluster and node ID from the store; empty if it has none."""
    cluster, _, node_id = report.store.identity.decode(errors="replace").partition("\0")
    return {"cluster": cluster, "node_id": node_id} if node_id else {}
