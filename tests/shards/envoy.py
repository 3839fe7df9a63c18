"""Runs Envoy with deploy/envoy/envoy.yaml in front of a deployment."""

import subprocess
from contextlib import closing
from pathlib import Path

from fastkv.chaos.local.ports import HOST, free_ports
from tests.api.redis.client import Client
from tests.cli.processes import ROOT
from tests.framework.cluster import eventually
from tests.redis.queues.packages import provide
from tests.shards.deployment import HIGH, LOW, Deployment, cluster_port

PASSWORD = "app-password"
CONFIG = (ROOT / "deploy/envoy/envoy.yaml").read_text()
GUIDE = ROOT / "docs/envoy.md"


def start_envoy(deployment: Deployment, config: str = CONFIG) -> int:
    """Start Envoy for the shards a and b, and return its port. With one worker, all clients share connections."""
    (port,) = free_ports(1)
    for cluster in deployment.clusters:
        seed = f"{HOST}, port_value: {cluster_port(next(iter(cluster)))}"
        config = config.replace(f"{cluster.name}1, port_value: 7000", seed)
    config = config.replace("port_value: 6379}", f"port_value: {port}}}")
    config = config.replace("/etc/envoy/ca.crt", deployment.ca)
    config = config.replace("/etc/envoy", str(deployment.directory))
    (deployment.directory / "password").write_text(PASSWORD)
    (program,) = Path(provide("envoy")["PYTHONPATH"]).glob("envoy/*/envoy")
    options = ["--concurrency", "1", "--disable-hot-restart", "--log-level", "warn"]
    deployment.callback(deployment.enter_context(subprocess.Popen([program, "--config-yaml", config, *options])).kill)
    return port


def wait_until_routing(port: int, *greeting: str) -> int:
    """Wait until Envoy reaches the first and the last slots, and return its port."""

    def is_routing() -> bool:
        with closing(Client(port)) as client:
            return client.replies(*greeting, f"exists {LOW}none", f"exists {HIGH}none")[-2:] == [0, 0]

    eventually(is_routing, ignoring=OSError, every_s=0.1, what="Envoy to reach the shards")
    return port
