"""Starts, records and stops nodes that run in the background.

The record is `<data-dir>/cluster.json`. `cluster stop` stops only a cluster that has a record, including nodes of it
that were restarted manually. It never stops a cluster that runs in the foreground or under systemd.
"""

import json
import os
import subprocess
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from fastkv.cli.local_cluster.plan import CannotStartError, ClusterPlan, node_environment
from fastkv.cli.local_cluster.processes import ProcessHandle, ProcessRecord, running_nodes, stop_all, wait_any
from fastkv.cli.local_cluster.readiness import PROBE_INTERVAL_S
from fastkv.cli.polling import polls
from fastkv.config import HostPort, parse_host_port
from fastkv.errors import FastKVError
from fastkv.support.fsync import write_durably

RECORD = "cluster.json"
STOP_DEADLINE_S = 15.0


class BadRecordError(FastKVError):
    """The record of a detached cluster cannot be read."""

    code = "BAD_RECORD"


@dataclass(frozen=True)
class DetachedNode:
    """One node in the record."""

    process: ProcessRecord
    raft: HostPort
    http: HostPort


def read_record(data_dir: Path) -> dict[str, DetachedNode]:
    """Return the recorded nodes; empty if there is no record. Raises BadRecordError if the file is invalid."""
    path = data_dir / RECORD
    try:
        nodes = json.loads(path.read_bytes())["nodes"]
        return {
            name: DetachedNode(ProcessRecord(**node["process"]), _address(node["raft"]), _address(node["http"]))
            for name, node in nodes.items()
        }
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise BadRecordError(f"{path} cannot be read ({error!r}); stop the nodes manually and remove it") from None


def _address(text: str) -> HostPort:
    address = parse_host_port(text)
    if address is None:
        raise ValueError(f"invalid address {text!r}")
    return address


def _write_record(data_dir: Path, nodes: Mapping[str, DetachedNode]) -> None:
    content = {
        name: {"process": asdict(node.process), "raft": str(node.raft), "http": str(node.http)}
        for name, node in nodes.items()
    }
    write_durably(data_dir / RECORD, json.dumps({"nodes": content}, indent=2).encode() + b"\n")


def check_not_running(data_dir: Path) -> None:
    """Raise CannotStartError if any node is running in `data_dir`, however it was started."""
    processes = {name: node.process for name, node in read_record(data_dir).items()} | running_nodes(data_dir)
    alive = [f"{name} (process {process.pid})" for name, process in processes.items() if process.running]
    if alive:
        raise CannotStartError(
            f"the cluster in {data_dir} is already running: {', '.join(alive)}; stop it first: "
            f"`fastkv cluster stop --data-dir {data_dir}`, or Ctrl-C if it runs in the foreground"
        )


def log_path(data_dir: Path, node_id: str) -> Path:
    """Return the path of a detached node's log file."""
    return data_dir / f"{node_id}.log"


def start(plan: ClusterPlan) -> None:
    """Start every node in a session of its own and record it. On failure, stop the cluster."""
    plan.data_dir.mkdir(parents=True, exist_ok=True)
    started: dict[str, DetachedNode] = {}
    try:
        for name in plan.nodes:
            with log_path(plan.data_dir, name).open("ab") as log:
                process = subprocess.Popen(
                    plan.command(name),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env=node_environment(os.environ),
                    start_new_session=True,
                )
            process.returncode = 0  # the node outlives this process: suppress Popen's ResourceWarning
            address = plan.nodes[name].cluster.nodes[name]
            started[name] = DetachedNode(ProcessRecord.of(process.pid), address.raft, address.http)
            # Write after each node, so that `stop` knows the started nodes even if this command gets SIGKILL.
            _write_record(plan.data_dir, started)
    except BaseException:
        stop(plan.data_dir)
        raise


def wait_for_leader(plan: ClusterPlan, *, deadline_s: float) -> str | None:
    """Wait until every running node knows the leader, and return it. Return None on timeout.

    Raises CannotStartError as soon as too few nodes are left for a majority.
    """
    nodes = read_record(plan.data_dir)
    handles: dict[str, ProcessHandle] = {}
    exited: set[str] = set()
    for name, node in nodes.items():
        try:
            handles[name] = ProcessHandle(node.process)
        except ProcessLookupError:
            exited.add(name)
    try:
        for _ in polls(deadline_s, interval_s=0):       # the pause below ends early if a node exits
            if not plan.has_majorities(handles):
                logs = ", ".join(str(log_path(plan.data_dir, name)) for name in sorted(exited))
                raise CannotStartError(f"{', '.join(sorted(exited))} exited during startup; see {logs}")
            leader = plan.find_leader(handles)
            if leader:
                return leader
            for name in wait_any(handles, PROBE_INTERVAL_S):
                handles.pop(name).close()
                exited.add(name)
    finally:
        for handle in handles.values():
            handle.close()
    return None


def stop(data_dir: Path, *, deadline_s: float = STOP_DEADLINE_S) -> dict[str, str]:
    """Stop the recorded cluster and return each node's outcome; empty if there is no record.

    The record is removed once all nodes have stopped.
    """
    nodes = read_record(data_dir)
    if not nodes:
        return {}
    started = {name: node.process for name, node in nodes.items()}
    outcome = stop_all(started | running_nodes(data_dir), deadline_s=deadline_s)
    if "still running" not in outcome.values():
        (data_dir / RECORD).unlink(missing_ok=True)
    return outcome
