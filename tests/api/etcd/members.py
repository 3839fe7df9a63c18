"""Starts a node that has been added to a `TemporaryCluster`."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from types import SimpleNamespace

import yaml

from fastkv.chaos.ports import HOST
from tests.framework.clients import wait_for_port


@contextlib.contextmanager
def joining(cluster, name, ports, directory):
    """Run a new member on three ports, and yield its URLs."""
    raft, http, etcd = ports
    config = yaml.safe_load(cluster.nodes[0].log_path.with_name("cluster.yaml").read_text())
    config["cluster"]["nodes"][name] = {"raft": f"{HOST}:{raft}", "http": f"{HOST}:{http}"}
    (directory / "joining.yaml").write_text(yaml.safe_dump(config))
    options = ["--config", directory / "joining.yaml", "--node-id", name, "--join", "--etcd-port", str(etcd)]
    with subprocess.Popen([sys.executable, "-m", "fastkv", "serve", *options]) as process:
        try:
            wait_for_port(etcd)
            yield SimpleNamespace(http_url=f"http://{HOST}:{http}", etcd_url=f"http://{HOST}:{etcd}")
        finally:
            process.kill()


def pid_of(node):
    return int((node.log_path.parent / node.name / "LOCK").read_text())
