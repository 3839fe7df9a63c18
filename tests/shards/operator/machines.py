"""The clusters of one run, and the processes of the operator's commands. All run the code in one directory."""

import json
import os
import shlex
import shutil
import signal
import ssl
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.cli.local_cluster.postgres import postgres_settings
from fastkv.cli.local_cluster.processes import ProcessHandle, ProcessRecord, wait_any
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.framework.clients import ADMIN, PASSWORD
from tests.framework.cluster import Cluster, eventually
from tests.framework.security import secure_cluster

LAUNCHER = Path(__file__).with_name("launcher.py")
SHARDS_USER = "shards"
COMMAND_TIMEOUT_S = 300
FASTKV = f"{shlex.quote(sys.executable)} -m fastkv"
NODE = '--config "$PWD/$SHARD/cluster.yaml" --node-id "$NODE"'
DEPLOY = f'{FASTKV} snapshot restore - {NODE} $FLAGS && ({FASTKV} serve {NODE} >>"$SHARD/$NODE.log" 2>&1 &)'


@dataclass(frozen=True)
class Result:
    words: tuple[str, ...]
    status: int
    stdout: str
    stderr: str

    @property
    def succeeded(self) -> bool:
        return self.status == 0

    @property
    def was_killed(self) -> bool:
        return self.status == -signal.SIGKILL

    @property
    def text(self) -> str:
        return self.stdout + self.stderr

    @property
    def json(self) -> Any:
        return json.loads(self.stdout)

    def option(self, name: str) -> str | None:
        return self.words[self.words.index(name) + 1] if name in self.words else None


class Machines(ExitStack):
    """Each cluster has authentication, and either one node with a Redis Cluster port, or several with TLS.

    With `postgres`, a connection string, each has a schema in that database.
    """

    def __init__(self, directory: Path, code: Path, nodes: int, postgres: str = "") -> None:
        super().__init__()
        self.directory = directory
        self.postgres = postgres
        self.clusters: dict[str, Cluster] = {}
        self.journal: list[str] = []
        self._nodes = nodes
        self._began_at = time.monotonic()
        self._code = {"PYTHONPATH": str(code), "PYTHONSAFEPATH": "1"}
        self._authority = CertificateAuthority.create(directory / "certs", "tests", days=90) if nodes > 1 else None
        self._ca = str(directory / "certs" / "ca.crt")
        (directory / "password").write_text(PASSWORD)

    def note(self, text: str) -> None:
        self.journal.append(f"{time.monotonic() - self._began_at:6.1f}  {text}")
        print(self.journal[-1], flush=True)

    # -- clusters ------------------------------------------------------------------------------------------------------

    def add(self, name: str) -> None:
        """Write the configuration of a new cluster."""
        settings: dict[str, Any] = {"cluster": {"name": name}, }
        directory = self.directory / name
        directory.mkdir()
        if self._authority is None:
            settings["server"] = {"redis_cluster_port": free_ports(1)[0]}
        else:
            issued = self._authority.node(name, WILDCARD_NODE, [HOST], days=90)
            cert, key = (str(issued.with_suffix(end).replace(directory / f"node{end}")) for end in (".crt", ".key"))
            settings["tls"] = {"ca": self._ca, "cert": cert, "key": key}
        cluster = secure_cluster(directory, self._nodes, tls=False, settings=settings, environment=self._code)
        for node in cluster if self._authority else ():
            node.tls = ssl.create_default_context(cafile=self._ca)
        self.clusters[name] = self.enter_context(cluster)
        self.callback(self._kill, cluster)
        self.configure(name)
        self.note(f"# {name} is at {cluster.endpoints}")

    def configure(self, name: str, *, auth: bool = True, user: str = SHARDS_USER, schema_of: str = "") -> None:
        """Write a cluster's settings. The defaults are correct."""
        cluster = self.clusters[name]
        cluster.configure(
            auth={"enabled": auth},
            shards={"user": user, "password_file": str(self.directory / "password")},
        )
        if self.postgres:
            storage = postgres_settings(self.postgres, self.directory)
            storage["postgres"]["schema"] = f"operator_{self.clusters[schema_of or name].ports[0]}"
            cluster.configure(storage=storage)

    def start(self, name: str) -> None:
        """Start the nodes that are not running, and wait until they listen or exit."""
        cluster = self.clusters[name]
        running = _processes(cluster)
        stopped = [node for node in cluster if node.node_id not in running]
        if stopped:
            self.note(f"# start {name}")
        for node in stopped:
            node.start()
        for node in stopped:
            eventually(lambda node=node: node.listens() or not node.running, what=f"{name} to start")

    def stop(self, name: str) -> None:
        self._kill(self.clusters[name])
        self.note(f"# stop {name}")

    def erase(self, name: str) -> None:
        """Stop a cluster, and delete its data."""
        self._kill(self.clusters[name])
        shutil.rmtree(self.clusters[name].directory / "data", ignore_errors=True)
        self.note(f"# erase {name}")

    def is_running(self, name: str) -> bool:
        return bool(_processes(self.clusters[name]))

    def has_data(self, name: str) -> bool:
        return all(node.data_path.exists() for node in self.clusters[name])

    @staticmethod
    def _kill(cluster: Cluster) -> None:
        cluster.close()
        for process in _processes(cluster).values():
            with suppress(ProcessLookupError):
                handle = ProcessHandle(process)
                handle.send(signal.SIGKILL)
                wait_any({"node": handle}, COMMAND_TIMEOUT_S)
                handle.close()

    # -- addresses -----------------------------------------------------------------------------------------------------

    def address(self, name: str) -> str:
        return self.clusters[name].endpoints

    def other_ports(self, name: str) -> list[str]:
        """Return addresses of a cluster that do not serve the binary protocol."""
        cluster = self.clusters[name]
        ports = [cluster.ports[1], cluster.settings.get("server", {}).get("redis_cluster_port"), *free_ports(1)]
        return [f"{HOST}:{port}" for port in ports if port]

    def named_in(self, words: tuple[str, ...]) -> list[str]:
        """Return the clusters whose addresses or configurations are among a command's arguments."""
        names = {node.endpoint: name for name, cluster in self.clusters.items() for node in cluster}
        names |= {config_of(name): name for name in self.clusters}
        return list(dict.fromkeys(names[part] for word in words for part in word.split(",") if part in names))

    # -- commands ------------------------------------------------------------------------------------------------------

    def run(self, words: tuple[str, ...], *, kill_at: int = 0, stdin: str = "") -> Result:
        """Run `fastkv` as the administrator."""
        environment = os.environ | self._code | {"FASTKV_USER": ADMIN.name, "FASTKV_PASSWORD": ADMIN.password}
        environment |= {"FASTKV_CA": self._ca} if self._authority else {}
        done = subprocess.run(
            [sys.executable, LAUNCHER, str(kill_at), *words],
            cwd=self.directory, env=environment, input=stdin, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S,
        )  # fmt: skip
        result = Result(words, done.returncode, done.stdout, done.stderr)
        outcome = f"killed before step {kill_at}" if result.was_killed else f"status {result.status}"
        self.note(f"fastkv {self._abbreviate(shlex.join(words))}  # {outcome}")
        if not result.succeeded and result.text and "status" not in words:
            self.note(f"    {self._abbreviate(result.stdout or result.stderr).strip()}")
        return result

    def _abbreviate(self, text: str) -> str:
        text = text.replace(shlex.quote(DEPLOY), "…")
        for name, cluster in self.clusters.items():
            text = text.replace(cluster.endpoints, f"${name}")
        return text


def config_of(name: str) -> str:
    return f"{name}/cluster.yaml"


def _processes(cluster: Cluster) -> dict[str, ProcessRecord]:
    """Return a cluster's running nodes, including those that a command has started and that have no lock file yet."""
    found = {node.node_id: ProcessRecord.of(node.process.pid) for node in cluster if node.running}
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):     # the process has exited
            words = (path / "cmdline").read_text(errors="replace").split("\0")
            if {"serve", str(cluster.config), "--node-id"} <= set(words):
                found[words[words.index("--node-id") + 1]] = ProcessRecord.of(int(path.name))
    return found
