"""The machines of each site, and the links between the sites."""

import os
import shutil
import signal
import subprocess
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from itertools import combinations, permutations, product
from pathlib import Path
from types import SimpleNamespace

from fastkv.chaos.injection.proxy import BLOCKED, CLIENT, PASS
from fastkv.chaos.local.node import NO_RESPONSE, Settings
from tests.framework.cluster import Node, eventually
from tests.shards.operator.machines import COMMAND_TIMEOUT_S, FASTKV, Machines, kill_nodes, processes_of, start_nodes
from tests.shards.operator.sites.plan import Plan
from tests.sites.two_sites import ELECTIONS

CLIENTS = SimpleNamespace(node_id=CLIENT)
"""Stands for all clients in the rules of a proxy."""


def cluster_of(node: Node) -> str:
    return node.log_path.parent.name


def label(node: Node) -> str:
    return f"{node.node_id} of {cluster_of(node)} in site {node.site}"


def _has_stored_what_it_serves(node: Node) -> bool:
    """A node applies an entry as soon as a majority of the voters has it, even before its own disk does."""
    try:
        log = node.request("GET", "/cluster/log?limit=1")[1]
    except NO_RESPONSE:
        return True
    return log["durable_index"] >= log["applied_index"]


class World(Machines):
    """A proxy in front of each node cuts the links. Those between shards never fail.

    With TLS, a proxy cannot tell who connects, and a cut closes it to all. That is right for two sites of one node.
    """

    def __init__(self, directory: Path, code: Path, plan: Plan) -> None:
        super().__init__(directory, code, len(plan.layout), secure=plan.is_secure)
        self.plan = plan
        self.sites = sorted(set(plan.layout))
        self.shards: list[str] = []
        """The clusters that clients use, and the standbys of splits."""
        self.archive = directory / "archive"
        self.backups = directory / "backups"
        self.backups.mkdir()
        self._cuts: set[frozenset[str]] = set()
        self._stopped: set[Node] = set()
        self._log_starts: dict[Node, int] = {}

    def add_shard(self, layout: str) -> str:
        """Write the configuration of a cluster that has one node for each letter of `layout`, in that site."""
        name = f"shard{len(self.clusters) + 1}"
        settings: Settings = {"raft": ELECTIONS}
        if self.plan.has_archive:
            settings |= {"backup": {"archive_dir": str(self.archive), "archive_interval_s": 1}}
        self.add(name, len(layout), settings, sites=layout, proxied=True)
        self.shards.append(name)
        self.callback(kill_nodes, self.nodes())     # no shard may dial a proxy while that closes
        self._apply_cuts()
        return name

    def nodes(self, site: str = "", part: str = "") -> list[Node]:
        """Return the nodes of a site, or of all. `part` selects a shard by its name, or the site's Nth machine."""
        found = []
        for name in self.shards:
            nodes = [node for node in self.clusters[name] if site in ("", node.site)]
            found += nodes[int(part) - 1 : int(part)] if part.isdigit() else nodes * (part in ("", name))
        return found

    def listening(self, site: str = "", part: str = "") -> list[Node]:
        return [node for node in self.nodes(site, part) if node.listens()]

    def endpoints_in(self, site: str, shard: str = "") -> str:
        """Return the addresses of a site's nodes in one shard, by default the first of which a node runs."""
        shard = shard or cluster_of((self.listening(site) or self.nodes(site) or self.nodes())[0])
        cluster = self.clusters[shard]
        direct = ",".join(node.endpoint for node in cluster.site(site))
        return (direct if self.is_secure else cluster.endpoints_in(site)) or cluster.endpoints

    def saved_files(self) -> list[Path]:
        """Return the files that the operator has made on advice."""
        return [path for pattern in ("*.rdb", "*.fkvbackup", "saved*/*.rdb") for path in self.directory.glob(pattern)]

    def run_script(self, lines: list[str], directory: str) -> None:
        """Run shell commands in a new directory, and then stop those that run in the background."""
        (self.directory / directory).mkdir()
        script = "\n".join(["set -e", f'fastkv() {{ {FASTKV} "$@"; }}', *lines])
        environment = {name: value for name, value in self.environment.items() if name != "FASTKV_CA"}
        with (
            (self.directory / directory / "log").open("w") as log,
            subprocess.Popen(
                ["bash", "-c", script], cwd=self.directory / directory, env=environment, stdin=subprocess.DEVNULL,
                stdout=log, stderr=log, process_group=0,
            ) as shell,
        ):  # fmt: skip
            try:
                self.note(f"{'; '.join(lines)}  # status {shell.wait(COMMAND_TIMEOUT_S)}")
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)

    # -- machines ------------------------------------------------------------------------------------------------------

    def start_all(self, nodes: Collection[Node]) -> None:
        for node in set(nodes) - processes_of(nodes).keys():
            self._log_starts[node] = len(node.log_text()) if node.log_path.exists() else 0
        self._stopped.difference_update(nodes)
        start_nodes(nodes)

    def stop_all(self, nodes: Collection[Node]) -> None:
        """Kill nodes once they have stored what they have served, because the history expects them to keep that."""
        eventually(lambda: all(map(_has_stored_what_it_serves, nodes)), what="the nodes to sync their logs")
        kill_nodes(nodes)
        self._stopped.update(nodes)

    def last_log(self, node: Node) -> str:
        """Return the output of a node's last run."""
        return node.log_text()[self._log_starts.get(node, 0) :] if node.log_path.exists() else ""

    def exited(self) -> list[Node]:
        """Return the nodes that have exited by themselves. Waits for those that are stopping or restarting."""

        def find() -> list[list[Node]]:
            silent = [node for node in self.nodes() if node not in self._stopped and not node.listens()]
            return [] if silent and processes_of(silent) else [silent]

        return eventually(find, every_s=0.1, what="the nodes to listen or exit")[0]

    def empty(self, nodes: Collection[Node], *, join: bool) -> None:
        """Stop nodes, delete their data, and configure whether they wait to be added."""
        self.stop_all(nodes)
        for node in nodes:
            shutil.rmtree(node.data_path, ignore_errors=True)
            node.configure(cluster={"join": join})

    # -- links ---------------------------------------------------------------------------------------------------------

    def are_linked(self, one: str, other: str) -> bool:
        return frozenset((one, other)) not in self._cuts

    def cut(self, site: str, others: Collection[str]) -> None:
        self._cuts |= {frozenset((site, other)) for other in others if other != site}
        self._apply_cuts()

    def heal(self) -> None:
        """Restore the links after so long that their connections have ended."""
        for cluster in map(self.clusters.get, self.shards):
            for one, other in permutations(cluster, 2):
                if not self.are_linked(one.site, other.site):
                    cluster.network.lose_in_flight(CLIENTS if self.is_secure else one, other)
            cluster.network.break_lossy()
        self.unblock()

    def unblock(self) -> None:
        """Restore the links so soon that all that was sent meanwhile arrives."""
        self._cuts.clear()
        self._apply_cuts()

    def _apply_cuts(self) -> None:
        for name, (one, other) in product(self.shards, combinations(self.sites, 2)):
            cluster, rule = self.clusters[name], PASS if self.are_linked(one, other) else BLOCKED
            for node in cluster.site(one):
                cluster.network.set_around(node, cluster.site(other), rule)
            if self.is_secure:
                cluster.network.set_around(CLIENTS, list(cluster), rule)

    @contextmanager
    def seen_from(self, site: str) -> Iterator[None]:
        """Keep the operator's commands from the sites that this one does not reach."""
        hidden = [] if self.is_secure else [node for node in self.nodes() if not self.are_linked(site, node.site)]
        for node in hidden:
            self.clusters[cluster_of(node)].network.set_around(CLIENTS, [node], BLOCKED)
        yield
        for node in hidden:
            self.clusters[cluster_of(node)].network.set_around(CLIENTS, [node], PASS)
