"""Starts a new cluster from a backup: on this machine, or through the operator's command."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from fastkv.cli.installation import require_server
from fastkv.cli.node_status import endpoint_statuses
from fastkv.config import load_config, load_file
from fastkv.errors import FastKVError, RestoreRefused

PROBE_TIMEOUT_S = 0.5


class NewCluster:
    """The cluster that a configuration file describes. The constructor raises ConfigError if that is invalid."""

    def __init__(self, config: Path) -> None:
        self._config, self._settings = config.absolute(), load_file(config)[0].cluster
        self.name = self._settings.name
        self.endpoints = ",".join(str(node.raft) for node in self._settings.nodes.values())

    def start(self, backup: Path, flags: list[str], command: str | None, redis_cluster_ports: Iterator[int]) -> None:
        """Restore and start the nodes that are not running. `flags` are for `fastkv snapshot restore`."""
        if command is None:
            self._start_here(backup, flags, redis_cluster_ports)
            return
        statuses = endpoint_statuses(self.endpoints, PROBE_TIMEOUT_S)
        for node_id, node in self._settings.nodes.items():
            if isinstance(statuses[str(node.raft)], FastKVError):
                variables = {"SHARD": self.name, "NODE": node_id, "HOST": node.raft.host, "FLAGS": " ".join(flags)}
                with backup.open("rb") as file:
                    status = subprocess.call(
                        command, shell=True, stdin=file, stdout=sys.stderr, env=os.environ | variables
                    )
                if status:
                    raise RestoreRefused(f"--deploy exited with status {status} for {node_id}; fix that, and repeat")

    def _start_here(self, backup: Path, flags: list[str], ports: Iterator[int]) -> None:
        require_server()
        from fastkv.cli.local_cluster import detached
        from fastkv.cli.local_cluster.plan import ClusterPlan, check_ports, node_environment
        from fastkv.cli.local_cluster.processes import running_nodes
        from fastkv.offline.restore import RestorePlan, is_restored_as, restore

        directory, nodes = self._settings.data_dir.absolute(), {}
        for name in self._settings.nodes:
            options = {"node_id": name, "data_dir": directory, "redis_cluster_port": next(ports, None)}
            node = load_config(self._config, node_environment(os.environ), options)
            if not is_restored_as(node):
                restore(RestorePlan(backup, node, keep_name="--keep-name" in flags, standby="--standby" in flags))
            if name not in running_nodes(directory):
                nodes[name] = node
        plan = ClusterPlan(self._config, directory, nodes)
        check_ports(plan)
        detached.start(plan)
