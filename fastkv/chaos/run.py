"""A chaos run: start a cluster, apply a workload and faults, then check the history and the replicas.

A run writes `history.jsonl`, `queues.jsonl`, `verdict.json`, `timeline.json` and `timeline.png` to its directory, along
with each node's log, configuration and data.
"""

import asyncio
import json
import random
import shutil
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from fastkv.chaos.checks.convergence import check_convergence
from fastkv.chaos.checks.election_checker import LEADER_FAULTS, LeaderLoss, check_elections
from fastkv.chaos.checks.linearizability import Verdict
from fastkv.chaos.checks.queue_checker import check_queues, read_queue_history
from fastkv.chaos.checks.run_checker import RunResult, check_run, missing_coverage
from fastkv.chaos.checks.watch_checker import WatchLog
from fastkv.chaos.display.chart import draw
from fastkv.chaos.display.progress import Progress
from fastkv.chaos.display.report import check_history
from fastkv.chaos.display.timeline import timeline
from fastkv.chaos.history import Recorder, read_history
from fastkv.chaos.injection.faults import FAULTS, FaultContext, FaultStep
from fastkv.chaos.injection.namespaces import NamespaceNetwork
from fastkv.chaos.injection.network import Network, PrerequisiteError, ProxyNetwork
from fastkv.chaos.local.cluster import ClusterError
from fastkv.chaos.local.polling import WaitTimeoutError
from fastkv.chaos.monitor import ClusterMonitor
from fastkv.chaos.operations import Operation
from fastkv.chaos.run_cluster import RunCluster
from fastkv.chaos.run_record import InjectedFault, LeaderKill, RunRecord
from fastkv.chaos.scenarios import MODES, schedule
from fastkv.chaos.site_loss import lose_active_site
from fastkv.chaos.workloads.compactor import Compactor
from fastkv.chaos.workloads.etcd_adapter import EtcdAdapter, why_unavailable
from fastkv.chaos.workloads.keys import name_of
from fastkv.chaos.workloads.queue_workload import QueueWorkload
from fastkv.chaos.workloads.watchers import Watchers
from fastkv.chaos.workloads.workload import HOT_DATABASES, HOT_PREFIX, Workload
from fastkv.errors import FastKVError

HISTORY = "history.jsonl"
QUEUE_HISTORY = "queues.jsonl"
OTHER_SHARD = "other-shard"
WARM_UP_S = 0.5
"""How long the clients run before the first fault."""
MAX_EXTENSION_S = 120.0
"""How long a run may be extended to reach enough faults and operations, for example on a slow machine."""
POLL_INTERVAL_S = 0.1


@dataclass(frozen=True, slots=True)
class RunPlan:
    """The parameters of a run and its output directory."""

    mode: str
    seconds: float
    seed: int
    nodes: int
    network: str
    directory: Path
    pop_recovery: bool = True


async def run(plan: RunPlan, progress: Progress) -> RunResult:
    """Execute a run and check its results.

    Raises ClusterError if the cluster does not start, and PrerequisiteError if a tool is missing. If cancelled, it
    kills all processes and writes no verdict.
    """
    sites, has_shards = MODES[plan.mode].sites, MODES[plan.mode].has_shards
    if has_shards and plan.network == "namespaces":
        raise PrerequisiteError(f"{plan.mode} does not support --network namespaces; use --network proxies")
    names = [f"node-{number}" for number in range(1, plan.nodes * (len(sites) or 1) + 1)]
    network: Network = NamespaceNetwork(names) if plan.network == "namespaces" else ProxyNetwork(names, seed=plan.seed)
    record = RunRecord(plan.mode, plan.seed, names, plan.network)
    if (no_etcd := "shards have no etcd API" if has_shards else why_unavailable()) is not None:
        progress.log(f"running without etcd clients: {no_etcd}")
    watch_logs = [WatchLog(name_of(db, HOT_PREFIX)) for db in HOT_DATABASES if not has_shards]
    async with AsyncExitStack() as running:
        running.push_async_callback(network.close)
        await network.start()
        cluster = running.enter_context(RunCluster(
            plan.directory, network, log_bytes=MODES[plan.mode].log_bytes, etcd=no_etcd is None,
            pop_recovery=plan.pop_recovery, sites=sites,
        ))  # fmt: skip
        progress.log(f"{plan.mode}, seed {plan.seed}: starting {len(names)} nodes in {plan.directory}")
        await _start_all(cluster)
        clusters = [cluster, await _add_shard(plan, cluster, running)] if has_shards else [cluster]
        with Recorder(plan.directory / HISTORY) as recorder, (plan.directory / QUEUE_HISTORY).open("wb") as jobs:
            async with AsyncExitStack() as stack:
                compactor = _start_compactor(cluster, plan.seed, stack) if cluster.serves_etcd else None
                watchers = [Watchers(cluster.endpoints, watch_log, plan.seed, compactor) for watch_log in watch_logs]
                for pair in watchers:
                    pair.start()
                    stack.push_async_callback(pair.stop)
                endpoints = [address for each in clusters for address in each.endpoints.split(",")]
                queues = QueueWorkload(endpoints, jobs, plan.seed, kept=plan.pop_recovery)
                await _Run(plan, record, cluster, recorder, queues, progress).execute()
                if not record.convergence.divergence:
                    for pair in watchers:
                        await pair.catch_up()
        if sites and not (record.convergence.divergence or record.errors):
            progress.log("cutting off the active site, and promoting the other")
            await _lose_site(cluster, record)
        for each in clusters:
            await _stop_all(each, record)
    progress.update("checking the history for linearizability")
    history = read_history(plan.directory / HISTORY)
    record.linearizable, record.explanation = check_linearizability(history)
    record.changes_told = sum(len(watch_log.changes) for watch_log in watch_logs)
    record.past_reads = sum(watch_log.past_reads for watch_log in watch_logs)
    record.watch_violations = [text for watch_log in watch_logs for text in watch_log.violations(history)]
    record.queues = check_queues(read_queue_history(plan.directory / QUEUE_HISTORY))
    result = check_run(record)
    _write_results(plan, record, result, progress)
    return result


async def _start_all(cluster: RunCluster) -> None:
    await cluster.set_rules({})
    for node in cluster:
        node.start()
    try:
        await cluster.wait_for_leader()
    except WaitTimeoutError as error:
        raise ClusterError(str(error)) from None


async def _add_shard(plan: RunPlan, cluster: RunCluster, running: AsyncExitStack) -> RunCluster:
    """Start a second shard of one node, which gets no faults. Each shard has one of the queues."""
    network, directory = ProxyNetwork(["node-1"]), plan.directory / OTHER_SHARD
    running.push_async_callback(network.close)
    await network.start()
    directory.mkdir()
    other = running.enter_context(RunCluster(directory, network, pop_recovery=plan.pop_recovery, name=OTHER_SHARD))
    await _start_all(other)
    try:
        await cluster.share_slots(other)
    except WaitTimeoutError as error:
        raise ClusterError(str(error)) from None
    return other


async def _lose_site(cluster: RunCluster, record: RunRecord) -> None:
    try:
        record.errors += await lose_active_site(cluster)
    except (WaitTimeoutError, FastKVError) as error:
        record.errors.append(f"{error}, after the loss of a site")
    else:
        record.convergence.divergence = (await check_convergence(cluster, {})).divergence


async def _stop_all(cluster: RunCluster, record: RunRecord) -> None:
    """Stop every node, and record those that have crashed or do not stop cleanly."""
    cluster.check_exits()
    for node in cluster:
        try:
            await cluster.stop(node)
        except WaitTimeoutError as error:
            record.unexpected_exits.append(str(error))
    record.unexpected_exits += cluster.unexpected_exits


def _start_compactor(cluster: RunCluster, seed: int, stack: AsyncExitStack) -> Compactor:
    gateways = [address.etcd for address in cluster.network.addresses.values()]
    compactor = Compactor(EtcdAdapter(gateways, random.Random(f"compactor {seed}")))
    task = asyncio.create_task(compactor.run())

    async def stop() -> None:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    stack.push_async_callback(stop)
    return compactor


def check_linearizability(history: Sequence[Operation]) -> tuple[bool | None, str]:
    """Return whether a history is linearizable (None if undecided), and the report if the check did not pass."""
    report = check_history(history)
    known = {Verdict.LINEARIZABLE: True, Verdict.VIOLATION: False}.get(report.verdict)
    return known, "" if known else "\n".join(report.lines())


def _write_results(plan: RunPlan, record: RunRecord, result: RunResult, progress: Progress) -> None:
    """Write the timeline, verdict and chart. Delete the nodes' data if the run passed."""
    drawn = timeline(record)
    (plan.directory / "timeline.json").write_text(json.dumps(drawn) + "\n")
    (plan.directory / "verdict.json").write_text(json.dumps(result.as_dict(), indent=2) + "\n")
    try:
        draw(drawn, plan.directory / "timeline.png")
    except PrerequisiteError as missing:
        progress.log(str(missing))
    if result.passed:
        for directory in plan.directory / "data", *plan.directory.glob(f"{OTHER_SHARD}/data"):
            shutil.rmtree(directory)


class _Run:
    """The active phase of a run, followed by the convergence check."""

    def __init__(
        self, plan: RunPlan, record: RunRecord, cluster: RunCluster, recorder: Recorder, queues: QueueWorkload,
        progress: Progress,
    ) -> None:  # fmt: skip
        self._plan = plan
        self._mode = MODES[plan.mode]
        self._record = record
        self._cluster = cluster
        self._progress = progress
        self._began = time.monotonic()
        self._context = FaultContext(cluster)
        self._workload = Workload(cluster, self._mode.workload, recorder, seed=plan.seed, seconds=plan.seconds)
        self._queues = queues
        self._monitor = ClusterMonitor(cluster, self._now)
        self._last_fault = ""
        self._leader_losses: list[LeaderLoss] = []

    def _now(self) -> float:
        return time.monotonic() - self._began

    async def execute(self) -> None:
        """Run the workload and the faults, then check convergence."""
        record, cluster = self._record, self._cluster
        self._began = time.monotonic()
        self._workload.start()
        self._queues.start()
        self._monitor.start()
        try:
            await self._run_faults()
            record.seconds = self._now()
            self._progress.update("waiting for in-flight operations")
            await self._workload.stop()
            await self._queues.stop()
        except BaseException:
            await self._workload.abort()
            await self._queues.abort()
            raise
        finally:
            await self._monitor.stop()
        self._record_observations()
        self._progress.update("checking that all nodes have converged")
        record.convergence = await check_convergence(cluster, self._workload.once)
        if not record.convergence.divergence:
            await self._workload.read_back(cluster)
            await self._queues.read_rest()

    def _record_observations(self) -> None:
        """Add the observations to the record, with times relative to the start of the run."""
        record, began = self._record, self._began
        record.samples = [s._replace(began=s.began - began, ended=s.ended - began) for s in self._workload.samples]
        record.kills = [LeaderKill(killed - began, again - began) for killed, again in self._context.leader_kills]
        record.overlapping = self._workload.overlapping
        record.election_violations = check_elections(self._leader_losses, self._workload.unknown_outcomes)
        record.leaders, record.resources = self._monitor.leaders, self._monitor.samples

    # -- faults --------------------------------------------------------------------------------------------------------

    async def _run_faults(self) -> None:
        """Inject faults until the time is up and the run is conclusive, reporting progress meanwhile."""
        faults = asyncio.create_task(self._inject_faults())
        try:
            while not faults.done():
                self._workload.raise_if_failed()
                self._show_progress()
                await asyncio.wait((faults,), timeout=POLL_INTERVAL_S)
            await faults
        except WaitTimeoutError as error:
            self._record.errors.append(f"{error}, {self._last_fault}")
        finally:
            faults.cancel()
            await asyncio.gather(faults, return_exceptions=True)

    async def _inject_faults(self) -> None:
        plan = self._plan
        await asyncio.sleep(WARM_UP_S)
        for step in schedule(self._mode, plan.seed, self._cluster.network.capabilities):
            if self._now() + step.gap_s + step.hold_s > plan.seconds and self._is_conclusive():
                break
            if self._now() > plan.seconds + MAX_EXTENSION_S:
                break
            await asyncio.sleep(step.gap_s)
            await self._inject(step)
        await asyncio.sleep(max(0.0, plan.seconds - self._now()))

    def _is_conclusive(self) -> bool:
        """Return whether there have been enough faults and operations for a verdict."""
        record = self._record
        record.seconds = max(self._now(), self._plan.seconds)
        record.overlapping = self._workload.overlapping
        record.convergence.acknowledged = len(self._workload.once)
        return not missing_coverage(record)

    async def _inject(self, step: FaultStep) -> None:
        """Inject one fault, and wait until the cluster has recovered."""
        fault, network = FAULTS[step.kind], self._cluster.network
        snapshots = await self._cluster.count_snapshots() if step.kind in LEADER_FAULTS else {}
        before, began = await network.count_withheld(), self._now()
        self._last_fault = f"after {step.kind} at {began:.1f} s"
        began_ns = time.monotonic_ns()
        who = await fault.inject(self._context, step)
        withheld = await network.count_withheld() - before
        await self._cluster.wait_for_leader()
        self._queues.record_fault(step.kind, began_ns)
        if snapshots:
            await self._record_leader_loss(step.kind, began_ns / 1e9, snapshots)
        counts = withheld > 0 or not fault.needs_traffic
        injected = InjectedFault(step.kind, who, began, self._now(), withheld, counts)
        self._record.injected.append(injected)
        note = "" if counts else ", no traffic affected"
        self._progress.log(f"{began:7.1f} s  {step.kind} ({who}), {injected.ended - began:.1f} s{note}")

    async def _record_leader_loss(self, kind: str, began: float, snapshots: dict[tuple[str, int], int]) -> None:
        ended, addresses = time.monotonic(), self._cluster.network.addresses
        names = [name for (name, _), _ in snapshots.items() & (await self._cluster.count_snapshots()).items()]
        survivors = {address: name for name in names for address in (addresses[name].http, addresses[name].etcd)}
        if (other := self._cluster.other_shard) is not None:
            survivors[other.endpoints] = OTHER_SHARD
        self._leader_losses.append(LeaderLoss(kind, began, ended, survivors))

    def _show_progress(self) -> None:
        counted = self._workload.outcomes
        leaders = self._monitor.leaders
        self._progress.update(
            f"{self._now():6.0f} of {self._plan.seconds:.0f} s, {len(self._workload.samples):,} operations "
            f"({counted['failed']} failed, {counted['unknown']} unknown), {len(self._record.injected)} faults, "
            f"leader {(leaders[-1].leader if leaders else '') or 'none'}"
        )
