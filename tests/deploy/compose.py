"""Runs the three containers of docker-compose.yml with a unique project name and free ports."""

import json
import re
import ssl
import uuid
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

import yaml

from fastkv.chaos.local.cluster import agreed_leader
from fastkv.chaos.local.ports import free_ports
from tests.deploy.engine import Engine, compose_command
from tests.framework.cluster import Node, eventually

ROOT = Path(__file__).parents[2]
WITHIN_S = 240.0
UNTIL_STOPPED_S = "120"
SERVICES = ("kvstore-node-1", "kvstore-node-2", "kvstore-node-3")
CERTS = "/var/lib/fastkv/certs"
PASSWORD = "correct-horse"


class Composed:
    """A running Compose project. Nodes are addressed by their published ports on 127.0.0.1."""

    def __init__(self, engine: Engine, image: str, directory: Path, *more: Path, cluster: str) -> None:
        """Prepare the project. `more` are additional Compose files, and `cluster` is the cluster name."""
        self.engine = engine
        self.project = f"fastkvtest{uuid.uuid4().hex[:8]}"
        ports = free_ports(6)
        self.nodes = {
            f"node-{n}": Node(f"node-{n}", None, ports[2 * n - 2], ports[2 * n - 1], directory) for n in (1, 2, 3)
        }
        self.ca_file = directory / f"{self.project}.crt"
        files = [ROOT / "docker-compose.yml", *more, _tolerant_override(directory, cluster)]
        self.command = [*compose_command(engine), "--project-name", self.project]
        self.command += [part for path in files for part in ("--file", str(path))]
        self.environment = {"KVSTORE_IMAGE": image, "KVSTORE_PASSWORD": PASSWORD}
        for n, node in enumerate(self.nodes.values(), 1):
            self.environment[f"KVSTORE_HTTP_PORT_{n}"] = str(node.http_port)
            self.environment[f"KVSTORE_RAFT_PORT_{n}"] = str(node.raft_port)

    def compose(self, *arguments: str) -> str:
        """Run a Compose command for this project."""
        return self.engine.run(*self.command, *arguments, **self.environment).stdout

    def fill(self, data: Path) -> None:
        """Copy the nodes' data directories from `data` into their volumes, as if an earlier project had left them."""
        for number, node_id in enumerate(self.nodes, 1):
            volume = f"{self.project}_kvstore-data-{number}:/var/lib/fastkv"
            take = f"cp -r /left/{node_id} /var/lib/fastkv/ && chown -R fastkv: /var/lib/fastkv/{node_id}"
            as_root = ("run", "--rm", "--network=none", "--user=root", "--entrypoint=bash")
            image = self.environment["KVSTORE_IMAGE"]
            self.engine.docker(*as_root, "--volume", volume, "--volume", f"{data}:/left:ro", image, "-c", take)

    def authenticate(self) -> None:
        """Authenticate requests as the first user, and trust the CA that the first start created."""
        self.ca_file.write_text(self.compose("exec", "-T", "kvstore-node-1", "cat", f"{CERTS}/ca.crt"))
        for node in self.nodes.values():
            node.tls = ssl.create_default_context(cafile=self.ca_file)
            node.headers = {"Authorization": "Basic " + b64encode(f"admin:{PASSWORD}".encode()).decode()}

    def container(self, node_id: str) -> str:
        """Return the ID of a node's container, even if it has stopped."""
        service = f"label=com.docker.compose.service=kvstore-{node_id}"
        project = f"label=com.docker.compose.project={self.project}"
        return self.engine.docker("ps", "--all", "--quiet", "--no-trunc", "--filter", service, "--filter", project)

    def state(self, node_id: str) -> dict[str, object]:
        """Return the state of a node's container: Status, ExitCode, Health and so on."""
        described: dict[str, object] = json.loads(
            self.engine.docker("inspect", "--format", "{{json .State}}", self.container(node_id))
        )
        return described

    def health(self, node_id: str) -> str:
        """Return "starting", "healthy" or "unhealthy"."""
        health = self.state(node_id)["Health"]
        assert isinstance(health, dict)
        return str(health["Status"])

    def seconds_until_healthy(self, node_id: str) -> float:
        """Return the time from the container's start to the end of its first successful health check."""
        state = self.state(node_id)
        health = state["Health"]
        assert isinstance(health, dict)
        passed = [_time(check["End"]) for check in health["Log"] if check["ExitCode"] == 0]
        return (min(passed) - _time(str(state["StartedAt"]))).total_seconds()

    def wait_until_healthy(self) -> None:
        for node_id in self.nodes:
            eventually(lambda node_id=node_id: self.health(node_id) == "healthy", within_s=WITHIN_S, what=node_id)

    def leader(self, *among: str) -> str:
        """Wait until the given nodes (by default all) agree that one of them is the leader, and return it."""
        asked = [self.nodes[name] for name in among or self.nodes]
        return eventually(lambda: agreed_leader({node: node.status() for node in asked}), within_s=WITHIN_S).node_id

    def shown(self, by: str, node_id: str) -> str:
        """Return the state of `node_id` as reported by node `by`, or "" if `by` does not respond."""
        nodes = self.nodes[by].status().get("nodes", {})
        return str(nodes[node_id]["state"]) if node_id in nodes else ""

    def logs(self) -> str:
        return self.compose("logs", "--no-color", "--tail", "40")


def _tolerant_override(directory: Path, cluster: str) -> Path:
    """Write a Compose override file that sets the cluster name and timeouts long enough for a busy machine."""
    config = yaml.safe_load((ROOT / "deploy" / "docker" / "compose.yaml").read_text())
    config["cluster"]["name"] = cluster
    config["raft"] = {"election_timeout_ms": 5000, "heartbeat_timeout_ms": 250}
    (directory / "patient.yaml").write_text(yaml.safe_dump(config))
    (directory / "patient.yaml").chmod(0o644)
    mounted = [f"{directory / 'patient.yaml'}:/etc/fastkv/compose.yaml:ro"]
    path = directory / "patient-compose.yml"
    path.write_text(yaml.safe_dump({"version": "3.8", "services": {name: {"volumes": mounted} for name in SERVICES}}))
    return path


def _time(text: str) -> datetime:
    """Parse a Docker timestamp, which has nanoseconds and a time zone."""
    return datetime.fromisoformat(re.sub(r"(\.\d{6})\d*", r"\1", text.replace("Z", "+00:00")))


@contextmanager
def composed(
    engine: Engine,
    image: str,
    directory: Path,
    *more: Path,
    cluster: str = "fastkv-compose",
    data: Path | None = None,
    **environment: str,
) -> Iterator[Composed]:
    """Start the project, on `data` if given, and wait until it is healthy. Remove it and its volumes on exit."""
    project = Composed(engine, image, directory, *more, cluster=cluster)
    project.environment |= environment
    try:
        if data is not None:
            project.fill(data)
        project.compose("up", "--detach", "--no-build")
        project.wait_until_healthy()
        project.authenticate()
        yield project
    finally:
        project.compose("down", "--volumes", "--timeout", UNTIL_STOPPED_S)
