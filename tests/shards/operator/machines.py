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
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fastkv.chaos.local.node import Settings
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.cli.local_cluster.postgres import postgres_settings
from fastkv.cli.local_cluster.processes import ProcessHandle, ProcessRecord, wait_any
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.framework.clients import ADMIN, PASSWORD
from tests.framework.cluster import Cluster, Node, eventually
from tests.framework.security import secure_cluster

LAUNCHER = Path(__file__).with_name("launcher.py")
SHARDS_USER = "shards"
COMMAND_TIMEOUT_S = 300
FASTKV = f"{shlex.quote(sys.executable)} -m fastkv"


def deploy_command(config: str, condition: str = "true") -> str:
    """Return a value for --deploy. It restores a node, and starts it if the shell command `condition` succeeds."""
    node = f'--config "$PWD/$SHARD/{config}" --node-id "$NODE"'
    start = f'({FASTKV} serve {node} >>"$SHARD/$NODE.log" 2>&1 &)'
    return f"{FASTKV} snapshot restore - {node} $FLAGS && {condition} && {start}"


DEPLOY = deploy_command("cluster.yaml")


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

    With `postgres`, a connection string, each has a schema in that database. Without `secure`, none has users or TLS.
    """

    def __init__(self, directory: Path, code: Path, nodes: int, postgres: str = "", *, secure: bool = True) -> None:
        super().__init__()
        self.directory = directory
        self.postgres = postgres
        self.is_secure = secure
        self.clusters: dict[str, Cluster] = {}
        self.journal: list[str] = []
        self._nodes = nodes
        self._began_at = time.monotonic()
        self._code = {"PYTHONPATH": str(code), "PYTHONSAFEPATH": "1"}
        has_tls = secure and nodes > 1
        self._authority = CertificateAuthority.create(directory / "certs", "tests", days=90) if has_tls else None
        self._ca = str(directory / "certs" / "ca.crt")
        (directory / "password").write_text(PASSWORD)

    def note(self, text: str) -> None:
        self.journal.append(f"{time.monotonic() - self._began_at:6.1f}  {text}")
        print(self.journal[-1], flush=True)

    @contextmanager
    def explaining(self, plan: object) -> Iterator[None]:
        """Give an exception a note with the plan and the commands so far."""
        try:
            yield
        except BaseException as error:
            error.add_note("\n".join([str(plan), f"files: {self.directory}", *self.journal]))
            raise

    # -- clusters ------------------------------------------------------------------------------------------------------

    def add(self, name: str, nodes: int = 0, settings: Settings | None = None, **options: Any) -> None:
        """Write the configuration of a new cluster. The options are those of `Cluster`."""
        nodes, settings = nodes or self._nodes, {"cluster": {"name": name}, **(settings or {})}
        directory = self.directory / name
        directory.mkdir()
        if self._nodes == 1:
            settings["server"] = {"redis_cluster_port": free_ports(1)[0]}
        if self._authority:
            issued = self._authority.node(name, WILDCARD_NODE, [HOST], days=90)
            cert, key = (str(issued.with_suffix(end).replace(directory / f"node{end}")) for end in (".crt", ".key"))
            settings["tls"] = {"ca": self._ca, "cert": cert, "key": key}
        options |= {"tls": False, "auth": self.is_secure, "settings": settings, "environment": self._code}
        cluster = secure_cluster(directory, nodes, **options)
        for node in cluster if self._authority else ():
            node.tls = ssl.create_default_context(cafile=self._ca)
        self.clusters[name] = self.enter_context(cluster)
        self.callback(kill_nodes, cluster)
        if self.is_secure:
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
        if start_nodes(self.clusters[name]):
            self.note(f"# start {name}")

    def stop(self, name: str) -> None:
        kill_nodes(self.clusters[name])
        self.note(f"# stop {name}")

    def erase(self, name: str) -> None:
        """Stop a cluster, and delete its data."""
        kill_nodes(self.clusters[name])
        shutil.rmtree(self.clusters[name].directory / "data", ignore_errors=True)
        self.note(f"# erase {name}")

    def is_running(self, name: str) -> bool:
        return bool(processes_of(self.clusters[name]))

    def has_data(self, name: str) -> bool:
        return all(node.data_path.exists() for node in self.clusters[name])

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

    @property
    def environment(self) -> dict[str, str]:
        """The variables of the administrator's shell."""
        login = {"FASTKV_USER": ADMIN.name, "FASTKV_PASSWORD": ADMIN.password} if self.is_secure else {}
        return os.environ | self._code | login | ({"FASTKV_CA": self._ca} if self._authority else {})

    def run(self, words: tuple[str, ...], *, kill_at: int = 0, stdin: str = "") -> Result:
        """Run `fastkv` as the administrator."""
        done = subprocess.run(
            [sys.executable, LAUNCHER, str(kill_at), *words],
            cwd=self.directory, env=self.environment, input=stdin, capture_output=True, text=True,
            timeout=COMMAND_TIMEOUT_S,
        )  # fmt: skip
        result = Result(words, done.returncode, done.stdout, done.stderr)
        outcome = f"killed before step {kill_at}" if result.was_killed else f"status {result.status}"
        shown = ["SCRIPT" if word == result.option("--deploy") else word for word in words]
        self.note(f"fastkv {self._abbreviate(shlex.join(shown))}  # {outcome}")
        if not result.succeeded and result.text and "status" not in words:
            self.note(f"    {self._abbreviate(result.stdout or result.stderr).strip()}")
        return result

    def _abbreviate(self, text: str) -> str:
        for name, cluster in self.clusters.items():
            text = text.replace(cluster.endpoints, f"${name}")
        return text


def config_of(name: str) -> str:
    return f"{name}/cluster.yaml"


def start_nodes(nodes: Collection[Node] | Cluster) -> list[Node]:
    """Start the nodes that are not running, wait until they listen or exit, and return them."""
    running = processes_of(nodes)
    stopped = [node for node in nodes if node not in running]
    for node in stopped:
        node.start()
    for node in stopped:
        eventually(lambda node=node: node.listens() or not node.running, what=f"a start; see {node.log_path}")
    return stopped


def kill_nodes(nodes: Collection[Node] | Cluster) -> None:
    for node in nodes:
        node.kill()
    for process in processes_of(nodes).values():
        with suppress(ProcessLookupError):
            handle = ProcessHandle(process)
            handle.send(signal.SIGKILL)
            wait_any({"node": handle}, COMMAND_TIMEOUT_S)
            handle.close()


def processes_of(nodes: Iterable[Node]) -> dict[Node, ProcessRecord]:
    """Return the running nodes, including those that a command has started and that have no lock file yet."""
    commands = {node: {"serve", str(node.config), "--node-id", node.node_id} for node in nodes}
    found = {node: ProcessRecord.of(node.process.pid) for node in commands if node.running}
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):     # the process has exited
            words = set((path / "cmdline").read_text(errors="replace").split("\0"))
            found |= {node: ProcessRecord.of(int(path.name)) for node in commands if commands[node] <= words}
    return found
