"""Starts a new cluster from a backup: on this machine, or through the operator's command.

That something answers at a node's address proves nothing. Each node must say that it was restored from that backup.
"""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from fastkv.cli import umask
from fastkv.cli.installation import require_server
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.waiting import NotYet
from fastkv.config import NodeConfig, load_config, load_file
from fastkv.errors import FastKVError, NotDone, RestoreRefused
from fastkv.model.shard_map import Endpoints, Shard, Split
from fastkv.model.sites import DEFAULT_SITE
from fastkv.offline.backup_files import read_trailer
from fastkv.wire.shards import STANDBY, Description, NodeReport

STDERR = 2
START_EMPTY = "stop it, and move its data directory away"


@dataclass(frozen=True)
class Launch:
    """How to start the nodes."""

    flags: list[str]
    """For `fastkv snapshot restore`."""
    command: str | None
    """The value of --deploy."""
    redis_cluster_ports: Iterator[int]


class NewCluster:
    """The cluster that a configuration file describes. The constructor raises ConfigError if that is invalid."""

    def __init__(self, clusters: Clusters, config: Path) -> None:
        self._clusters = clusters
        self._config = config.absolute()
        self._settings = load_file(config)[0].cluster
        self.name = self._settings.name
        self.addresses = {node_id: str(node.raft) for node_id, node in self._settings.nodes.items()}
        self.endpoints = ",".join(self.addresses.values())
        nodes = tuple(
            Endpoints(node_id, str(node.raft), http="", redis="", site=node.site or DEFAULT_SITE)
            for node_id, node in self._settings.nodes.items()
        )
        self._cluster = Shard(self.name, nodes=nodes)

    def require_sites(self, source: Shard) -> None:
        """Raise RestoreRefused unless the cluster has all sites of the shard that it is split off."""
        if missing := self._cluster.missing_sites(source):
            raise RestoreRefused(
                f"shard {source.name!r} has site {missing[0]!r}, but {self._config} does not: add nodes there"
            )

    async def replays(self, split: Split) -> bool:
        """Return whether all nodes already run as a standby of this split. The replay then verifies their state."""
        answers = await self._clusters.describe_nodes(self._cluster)
        return all(
            isinstance(each, Description) and each.role == STANDBY and each.record and each.record.split == split
            for each in answers.values()
        )

    async def survey(self, backup: Path) -> dict[str, NodeReport | FastKVError]:
        """Return each node's report, or why it is not running. Raise RestoreRefused if anything else answers."""
        identity = read_trailer(backup).identity
        answers = await self._clusters.report_nodes(self._cluster)
        reports = {node_id: answers[address] for node_id, address in self.addresses.items()}
        for node_id, report in reports.items():
            if problem := self._describe_mismatch(node_id, report, identity):
                raise RestoreRefused(f"{node_id} of {self.name!r} at {self.addresses[node_id]} {problem}")
        return reports

    def _describe_mismatch(self, node_id: str, report: NodeReport | FastKVError, identity: str) -> str:
        if isinstance(report, FastKVError):
            return "" if isinstance(report, NotDone) else f"cannot prove which backup it holds: {report}"
        if report.node_id != node_id:
            return f"is {report.node_id}: correct {self._config}"
        if report.backup != identity:
            return f"{_describe_other_backup(report.backup, identity)}: {START_EMPTY}"
        if report.members != sorted(self.addresses):
            return f"has the members {', '.join(report.members)}, unlike {self._config}: {START_EMPTY}"
        return ""

    async def prove(self, backup: Path) -> list[NodeReport]:
        """Return the reports once every node has shown that it holds the backup. Until then, raise NotYet."""
        reports = []
        for node_id, report in (await self.survey(backup)).items():
            if isinstance(report, FastKVError):
                raise NotYet(f"{node_id} of {self.name!r} has not started: {report}")
            reports.append(report)
        return reports

    def start(self, backup: Path, launch: Launch) -> None:
        """Restore and start the nodes that are not running. Call `prove` afterwards."""
        reports = asyncio.run(self.survey(backup))
        stopped = [node_id for node_id, report in reports.items() if isinstance(report, FastKVError)]
        if launch.command is None:
            self._start_here(stopped, backup, launch)
            return
        for node_id in stopped:
            self._deploy(node_id, backup, launch.command, launch.flags)

    def _deploy(self, node_id: str, backup: Path, command: str, flags: list[str]) -> None:
        host = self._settings.nodes[node_id].raft.host
        variables = {"SHARD": self.name, "NODE": node_id, "HOST": host, "FLAGS": " ".join(flags)}
        with backup.open("rb") as file:
            status = subprocess.call(
                command, shell=True, stdin=file, stdout=STDERR, env=os.environ | variables, umask=umask.inherited()
            )
        if status:
            raise RestoreRefused(
                f"--deploy exited with status {status} for {node_id} of {self.name!r}; fix that, and repeat"
            )

    def _start_here(self, stopped: list[str], backup: Path, launch: Launch) -> None:
        require_server()
        from fastkv.cli.local_cluster import detached
        from fastkv.cli.local_cluster.plan import ClusterPlan, check_ports, node_environment
        from fastkv.cli.local_cluster.processes import running_nodes

        directory, nodes = self._settings.data_dir.absolute(), {}
        for node_id in self._settings.nodes:
            port = next(launch.redis_cluster_ports, None)
            if node_id in stopped:
                options = {"node_id": node_id, "data_dir": directory, "redis_cluster_port": port}
                nodes[node_id] = load_config(self._config, node_environment(os.environ), options)
                _restore_once(backup, nodes[node_id], launch.flags)
        starting = running_nodes(directory)     # an interrupted command has started them
        plan = ClusterPlan(self._config, directory, {name: nodes[name] for name in nodes if name not in starting})
        check_ports(plan)
        detached.start(plan)


def _restore_once(backup: Path, node: NodeConfig, flags: list[str]) -> None:
    """Restore a node, unless an interrupted command has restored it from the same backup."""
    from fastkv.offline.repeated_restore import restored_backup
    from fastkv.offline.restore import RestorePlan, restore

    found, identity = restored_backup(node), read_trailer(backup).identity
    if found is None:
        restore(RestorePlan(backup, node, keep_name="--keep-name" in flags, standby="--standby" in flags))
    elif found != identity:
        raise RestoreRefused(f"{node.data_dir} {_describe_other_backup(found, identity)}: move that directory away")


def _describe_other_backup(found: str, expected: str) -> str:
    if found:
        return f"holds the backup of {found}, not that of {expected}"
    return f"was not restored from the backup of {expected}"
