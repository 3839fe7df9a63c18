"""`fastkv site rejoin`: saves what only a superseded site has, and then lets its nodes start over as members."""

import os
from pathlib import Path
from typing import Any
from urllib.parse import quote

from fastkv.cli.client_factory import client_tls, credentials, trusted_network
from fastkv.cli.node_identity import Identity, send_admin
from fastkv.cli.site.survey import Cluster, Report, is_serving, most_advanced, polls, site_of, sites_of
from fastkv.errors import ChangeRefused, OutcomeUnknown, Timeout
from fastkv.import_export.redis.rdb_download import download_rdb
from fastkv.import_export.redis.resp_client import RespClient


def rejoin(cluster: Cluster, site: str, file: Path, wait_s: float, report: Report) -> dict[str, Any]:
    """Rejoin the nodes of a site that answer, and describe the result."""
    own = cluster.only(site)
    answering = own.answering(own.require_answers())
    diverged = _find_diverged(answering, site)
    result: dict[str, Any] = {"cluster": cluster.name, "emptied": [node.node_id for node in diverged]}
    if diverged:
        file = file.with_stem(f"{file.stem}-{quote(cluster.name, safe='')}") if cluster.is_shard else file
        result |= {"file": str(file), "keys": _save(cluster, most_advanced(diverged), file, report)}
    for node in diverged:
        try:
            send_admin(node, {"do": "site_rejoin", "last_index": site_of(node)["last_index"]}, cluster.timeout_s)
        except OutcomeUnknown as error:      # the wait below shows the outcome
            report(f"{cluster.label}{error}")
    _wait_until_caught_up(answering, wait_s)
    answered = [member.node_id for member in answering.members]
    report(f"{cluster.label}{', '.join(answered)} have caught up with the active site")
    return result | {"missing": [member.node_id for member in own.members if member.node_id not in answered]}


def _find_diverged(cluster: Cluster, site: str) -> list[Identity]:
    """Wait until each node knows whether it can follow the leader, and return those that cannot."""
    undecided: list[str] = []
    for _ in polls(cluster.timeout_s):
        nodes = cluster.require_answers()
        diverged = [node for node in nodes if site_of(node)["lost_after_revision"] is not None]
        following = [node for node in nodes if node.status["leader"] and not site_of(node)["is_superseded"]]
        undecided = [node.node_id for node in nodes if node not in diverged and node not in following]
        is_active = any(sites_of(node)[site]["state"] == "active" for node in following)
        if not undecided and (diverged or not is_active):
            return diverged
    if undecided:
        raise ChangeRefused(
            f"{cluster.label}{', '.join(undecided)} have no contact with the leader of a promoted site; restore the "
            "link between the sites. Nothing was changed"
        )
    raise ChangeRefused(
        f"{cluster.label}site {site!r} is active as far as its nodes know. If another site was promoted, restore the "
        "link between the sites. Nothing was changed"
    )


def _save(cluster: Cluster, node: Identity, file: Path, report: Report) -> int:
    """Durably save the keys that only this node's site has changed, and return their number."""
    if file.exists():
        raise ChangeRefused(f"{file} exists, and may have the only copy of some keys: pass another file to --save")
    partial = file.with_name(file.name + ".partial")
    client = RespClient(
        str(node.address), cluster.timeout_s, cluster=cluster.name, tls=client_tls(), credentials=credentials(),
        trusted_network=trusted_network(), finds_members=False,
    )  # fmt: skip
    with client, partial.open("wb") as out:
        summary = download_rdb(client, out, lambda nbytes: None, target=None, lost_keys=True)
        out.flush()
        os.fsync(out.fileno())
    partial.replace(file)
    if os.name == "posix":
        directory = os.open(file.parent, os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
    revision = site_of(node)["lost_after_revision"]
    report(
        f"{cluster.label}saved {summary.keys:,} keys that {node.node_id} had changed after revision {revision} in "
        f"{file}, which `fastkv import` reads. Deletions and changes of users are not saved"
    )
    for warning in summary.warnings:
        report(f"warning: {warning}")
    return summary.keys


def _wait_until_caught_up(cluster: Cluster, wait_s: float) -> None:
    left = {member.node_id for member in cluster.members}
    for _ in polls(wait_s):
        left -= {node.node_id for node in cluster.ask() if is_serving(node)}
        if not left:
            return
    raise Timeout(
        f"{cluster.label}timed out waiting for {', '.join(sorted(left))} to catch up. They continue by themselves; "
        "`fastkv site status` shows when they are done"
    )
