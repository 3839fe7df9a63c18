"""Checks each node of a cluster before that gets slots, and what the shards know afterwards."""

import asyncio
import json
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.waiting import NotYet, Unconfirmed
from fastkv.errors import ChangeRefused, FastKVError, NotDone
from fastkv.model.shard_map import Shard
from fastkv.wire.shards import Description, NodeReport, describe_lacking

MUST_BE_EQUAL = frozenset({
    "auth.enabled", "tls.cert", "tls.required", "tls.verify_clients", "shards.user", "limits.databases",
    "server.redis_cluster_port", "server.redis_pop_recovery",
})  # fmt: skip
"""With another value, a shard would expose keys, hide them from clients, or lose jobs. Other settings only warn."""


@dataclass
class Findings:
    """What the checks have found, as sentences."""

    refusals: list[str] = field(default_factory=list)
    pending: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def conclude(self) -> list[str]:
        """Return the warnings. Raise ChangeRefused if the operator must act, and NotYet if waiting may help."""
        if self.refusals:
            raise ChangeRefused("; ".join(dict.fromkeys(self.refusals)) + ". No slot has moved")
        if self.pending:
            raise NotYet(self.pending[0])
        return list(dict.fromkeys(self.warnings))


async def check_joining(
    clusters: Clusters,
    joining: Sequence[Shard],
    serving: Sequence[Shard],
    *,
    neighbours: Sequence[Shard] = (),
    needs_all_nodes: bool,
) -> list[str]:
    """Check the clusters that are about to get slots, and conclude as `Findings` does.

    They must fit the `serving` shards or, if there are none, the first of themselves. That has the users.
    Of the `neighbours`, which are not asked, only the addresses count.
    """
    findings, models = Findings(), serving or joining[:1]
    reports = await asyncio.gather(*(clusters.report_nodes(each, models[0]) for each in joining))
    answers = await asyncio.gather(*map(clusters.report_nodes, models))
    model_reports = [report for each in answers for report in each.values() if isinstance(report, NodeReport)]
    if not model_reports:
        findings.warnings.append(f"no node of {models[0].name!r} has reported its settings, so they were not compared")
    for cluster, by_address in zip(joining, reports, strict=True):
        for node in cluster.nodes:
            label, report = f"{node.node_id} of {cluster.name!r}", by_address[node.raft]
            if isinstance(report, FastKVError):
                _note_silence(label, report, findings, is_needed=needs_all_nodes)
            else:
                _compare_settings(label, report, model_reports, findings)
                _check_health(label, report, models[0], findings)
    _check_addresses([*serving, *neighbours, *joining], joining, findings)
    return findings.conclude()


async def check_login(clusters: Clusters, cluster: Shard) -> list[str]:
    """Check a cluster that becomes the only shard, and conclude as `Findings` does. It may be full or degraded."""
    findings, reports = Findings(), await clusters.report_nodes(cluster, cluster)
    for node in cluster.nodes:
        label, report = f"{node.node_id} of {cluster.name!r}", reports[node.raft]
        if isinstance(report, FastKVError):
            _note_silence(label, report, findings, is_needed=False)
        elif report.login_problem:
            findings.refusals.append(_describe_login_problem(label, report, cluster))
    return findings.conclude()


def _note_silence(label: str, error: FastKVError, findings: Findings, *, is_needed: bool) -> None:
    texts = findings.pending if isinstance(error, NotDone) else findings.refusals
    (texts if is_needed else findings.warnings).append(f"cannot check {label}: {error}")


def _compare_settings(label: str, report: NodeReport, models: list[NodeReport], findings: Findings) -> None:
    for name, value in report.settings.items():
        known = [model for model in models if name in model.settings]
        if known and all(model.settings[name] != value for model in known):
            expected = f"{known[0].cluster!r} has {json.dumps(known[0].settings[name])}"
            text = f"{label} has {name}: {json.dumps(value)}, but {expected}"
            if name in MUST_BE_EQUAL:
                findings.refusals.append(f"{text}; make them equal, and restart it")
            else:
                findings.warnings.append(text)


def _check_health(label: str, report: NodeReport, login_at: Shard, findings: Findings) -> None:
    findings.refusals += [f"{label} cannot serve: {problem}" for problem in report.problems]
    findings.pending += [f"{label} is not ready: {reason}" for reason in report.pending]
    if report.login_problem:
        findings.refusals.append(_describe_login_problem(label, report, login_at))


def _describe_login_problem(label: str, report: NodeReport, login_at: Shard) -> str:
    return (
        f"{label} cannot use shard {login_at.name!r} as shards.user {report.settings.get('shards.user')!r} "
        f"({report.login_problem}); create that user there with the permission backup, and check shards.password_file"
    )


def _check_addresses(shards: Iterable[Shard], joining: Sequence[Shard], findings: Findings) -> None:
    """Refuse an address that two shards announce, as after copying a configuration. Redirects would loop."""
    owners: dict[str, str] = {}
    for shard in shards:
        for address in {address for node in shard.nodes for address in (node.http, node.redis, node.binary) if address}:
            if owners.setdefault(address, shard.name) != shard.name and shard in joining:
                findings.refusals.append(
                    f"{shard.name!r} and {owners[address]!r} both announce {address}; give each its own addresses"
                )


async def require_kept(clusters: Clusters, found: Description, change: str) -> None:
    """Raise Unconfirmed unless the promotion of any site keeps a change that a cluster has described."""
    if sites := await clusters.lacking_sites(found):
        raise Unconfirmed(describe_lacking(found.cluster.name, sites, change))


async def nodes_behind(
    clusters: Clusters, shards: Iterable[Shard], describe_lag: Callable[[Description], str]
) -> tuple[list[str], list[str]]:
    """Ask each node of the shards. Return what `describe_lag` says about them, and the shards that are silent."""
    behind, silent = [], []
    shards = list(shards)
    answers = await asyncio.gather(*map(clusters.describe_nodes, shards))
    for shard, by_address in zip(shards, answers, strict=True):
        # A node without a leader serves nothing, and learns the rest before it does.
        found = {address: each for address, each in by_address.items() if isinstance(each, Description) and each.leader}
        behind += [f"{address} of {shard.name!r} {lag}" for address in found if (lag := describe_lag(found[address]))]
        if not found:
            silent.append(shard.name)
    return behind, silent
