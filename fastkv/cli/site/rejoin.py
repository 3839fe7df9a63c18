"""`fastkv site rejoin`: saves what only a superseded site has, and then lets its nodes start over as members."""

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count, groupby, islice
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote

import orjson

from fastkv.cli.node_identity import Identity, is_current, send_admin
from fastkv.cli.output import as_fields
from fastkv.cli.polling import polls
from fastkv.cli.site.losses import Losses, resp_client_of
from fastkv.cli.site.status import find_conflict
from fastkv.cli.site.survey import (
    Cluster,
    Report,
    has_leader,
    is_serving,
    log_end,
    most_advanced,
    names_of,
    site_of,
    sites_of,
    timeline_of_node,
)
from fastkv.errors import ChangeRefused, OutcomeUnknown, StorageError, Timeout
from fastkv.import_export.formats.rdb import find_divergence, is_rdb, read_rdb
from fastkv.import_export.records import name_key
from fastkv.import_export.redis.rdb_download import download_rdb
from fastkv.model.sites import timeline_of
from fastkv.support.fsync import create_durably

PRINTED_DELETIONS = 20


class Rejoin:
    """The rejoin of a site's nodes in one cluster. Creating it changes nothing, and raises FastKVError if it cannot."""

    def __init__(self, cluster: Cluster, site: str, file: Path, report: Report) -> None:
        own = cluster.only(site)
        self._cluster = own.answering()
        self._report: Report = lambda line: report(cluster.label + line)
        answered = {member.node_id for member in self._cluster.members}
        self._missing = [member.node_id for member in own.members if member.node_id not in answered]
        self._file = file.with_stem(f"{file.stem}-{quote(cluster.name, safe='')}") if cluster.is_shard else file
        self.diverged, active = _find_diverged(cluster.answering(), site)
        """The nodes to empty."""
        self._timeline = timeline_of_node(active)
        if self.diverged:
            _check_file(self._file, active)
        # Within a timeline, the most advanced log has all acknowledged writes.
        ordered = sorted(self.diverged, key=log_end, reverse=True)
        by_timeline = groupby(ordered, lambda node: timeline_of(log_end(node)[0]))
        sources = [most_advanced(nodes) for _, nodes in by_timeline]
        self._losses = [(node, Losses(node, active, cluster.timeout_s)) for node in sources]
        self._saved: list[tuple[Path, int]] = []

    def announce(self) -> None:
        """Report what `start` would save and discard."""
        if self.diverged:
            self._report(f"{names_of(self.diverged)} cannot follow the active site, and must delete their data")
        if conflict := find_conflict(self.diverged):
            self._report(conflict)
        for node, losses in self._losses:
            self._report(f"to be saved: {losses.changed_keys:,} keys that {node.node_id} has changed")
            if losses.deletion_count:
                self._report(f"to be discarded: {losses.deletion_count:,} deletions, whose keys the active site has")
            for key in islice(losses.deletions(), PRINTED_DELETIONS):
                self._report(f"  deleted {name_key(key.name, key.db)}")
            if losses.deletion_count > PRINTED_DELETIONS:
                self._report(f"  and {losses.deletion_count - PRINTED_DELETIONS:,} more")
            if losses.differences:
                self._report("to be replaced by the active site's state:")
            for name, relation in losses.differences.items():
                self._report(f"  {name} {relation} the active site")

    def start(self) -> Rejoin:
        """Save the keys and the list of what is discarded, and then let the nodes empty themselves."""
        for node, losses in self._losses:
            file = _unused_name(self._file)
            self._saved.append((file, self._save(node, file)))
            if losses.deletion_count or losses.differences:
                _save_discarded(losses, _discarded_file(file))
                self._report(f"{_discarded_file(file)} lists what is discarded")
        for node in self.diverged:
            try:
                send_admin(node, {"do": "site_rejoin", "last_index": log_end(node)[1]}, self._cluster.timeout_s)
            except OutcomeUnknown as error:      # `wait` shows the outcome
                self._report(str(error))
        return self

    def _save(self, node: Identity, file: Path) -> int:
        """Save the keys that only this node's site has changed, and return their number."""
        with resp_client_of(node, self._cluster.timeout_s) as client, _create_private(file) as out:
            summary = download_rdb(client, out, lambda nbytes: None, target=None, lost_keys=True)
        self._report(
            f"saved {summary.keys:,} keys that {node.node_id} had changed after revision "
            f"{site_of(node)['lost_after_revision']}; restore them with `fastkv import {shlex.quote(str(file))}`"
        )
        for warning in summary.warnings:
            self._report(f"warning: {warning}")
        return summary.keys

    def wait(self, wait_s: float) -> None:
        """Wait until each node serves the active site's state. Raises FastKVError, also if a node has not answered."""
        cluster = self._cluster
        left = {member.node_id for member in cluster.members}
        for _ in polls(wait_s):
            ready = [node for node in cluster.ask() if is_serving(node) and timeline_of_node(node) >= self._timeline]
            left -= {node.node_id for node in ready if node.node_id in left and is_current(node, cluster.timeout_s)}
            if not left:
                break
        else:
            raise (OutcomeUnknown if self.diverged else Timeout)(       # a Timeout says that nothing was done
                f"timed out waiting for {', '.join(sorted(left))} to catch up. Repeat the command to wait longer"
            )
        self._report(f"{', '.join(member.node_id for member in cluster.members)} have caught up with the active site")
        if self._missing:
            raise ChangeRefused(f"no answer from {', '.join(self._missing)}; repeat the command when they are back")

    def to_json(self) -> dict[str, Any]:
        """Describe what was done."""
        emptied = [node.node_id for node in self.diverged]
        result: dict[str, Any] = {"cluster": self._cluster.name, "emptied": emptied, "missing": self._missing}
        if self._saved:
            files = [file for file, _ in self._saved]
            result |= {
                "file": str(files[0]),
                "files": list(map(str, files)),
                "keys": sum(keys for _, keys in self._saved),
                "deletions": sum(losses.deletion_count for _, losses in self._losses),
                "differences": sorted({name for _, losses in self._losses for name in losses.differences}),
            }
            if _discarded_file(files[0]).exists():
                result["report"] = str(_discarded_file(files[0]))
        return result


def _find_diverged(cluster: Cluster, site: str) -> tuple[list[Identity], Identity]:
    """Wait until each of the site's nodes knows whether it can follow the leader.

    Return those that cannot, and a node whose leader a quorum has confirmed.
    """
    for _ in polls(cluster.timeout_s):
        nodes = cluster.require_answers()
        own = [node for node in nodes if site_of(node)["name"] == site]
        latest = [node for node in own if timeline_of_node(node) == max(map(timeline_of_node, nodes))]
        diverged = [node for node in latest if site_of(node)["lost_after_revision"] is not None]
        undecided = [node for node in own if node not in diverged and not (node in latest and has_leader(node))]
        if conflict := find_conflict([node for node in own if site_of(node).get("promoted_at_ms") is not None]):
            cause = conflict
        elif undecided:
            cause = f"{names_of(undecided)} have no contact with the leader of a promoted site; restore the link"
        elif (active := cluster.confirm(nodes)) is None:
            cause = "no node of the active site answers with a quorum; list the nodes of both sites in --endpoints"
        elif not diverged and sites_of(active)[site]["state"] == "active":
            cause = f"site {site!r} is active as far as its nodes know. If another site was promoted, restore the link"
        else:
            return diverged, active
    raise ChangeRefused(f"{cause}. Nothing was changed")


def _check_file(file: Path, active: Identity) -> None:
    """Raise ChangeRefused if the file exists, unless an earlier run of this rejoin has saved it."""
    if not file.exists():
        return
    fields: dict[bytes, bytes] = {}
    with file.open("rb") as source:
        if is_rdb(source):
            next(read_rdb(source, verify=False, partial=True, expired=True, fields=fields), None)
    found = find_divergence(fields)
    if found is None or (found.cluster, found.timeline) != (active.cluster, timeline_of_node(active)):
        raise ChangeRefused(f"{file} exists, and may have the only copy of some keys: pass another file to --save")


def _unused_name(file: Path) -> Path:
    names = (file.with_stem(f"{file.stem}-{number}") if number > 1 else file for number in count(1))
    return next(name for name in names if not name.exists() and not _discarded_file(name).exists())


def _discarded_file(file: Path) -> Path:
    return file.with_name(file.name + ".discarded.jsonl")


def _save_discarded(losses: Losses, file: Path) -> None:
    with _create_private(file) as out:
        for name, relation in losses.differences.items():
            out.write(orjson.dumps({"replaced": f"{name} {relation} the active site"}) + b"\n")
        for key in losses.deletions():
            out.write(orjson.dumps({"deleted": {"db": key.db, **as_fields("key", key.name)}}) + b"\n")


@contextmanager
def _create_private(file: Path) -> Iterator[BinaryIO]:
    """Yield a file that only its owner can read, and that gets its name once it is complete. Raises StorageError."""
    try:
        with create_durably(file, 0o600) as out:
            yield out
    except OSError as error:
        raise StorageError(f"cannot write {file}: {error.strerror}. The nodes keep their data") from None
