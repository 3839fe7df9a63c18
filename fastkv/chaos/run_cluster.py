"""The cluster of a run: on a faulty network, and configured to take snapshots frequently.

Blocking calls run on threads, because the run's event loop carries the traffic between the nodes.
"""

import asyncio
import re
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from fastkv.chaos.injection.network import DELAY, Network
from fastkv.chaos.injection.proxy import Rule
from fastkv.chaos.local.cluster import Cluster, agreed_leader
from fastkv.chaos.local.node import NO_RESPONSE, Node
from fastkv.chaos.local.polling import until

KIB = 1024
LOG_BYTES = 64 * KIB
POLL_INTERVAL_S = 0.02
SITE_DELAY_S = 0.05
SNAPSHOTS_INSTALLED = re.compile(rb"^fastkv_snapshots_installed_total\S* (\S+)", re.MULTILINE)


class RunCluster(Cluster):
    """Nodes on a started `network`, which compact their logs every second and retain only `log_bytes`.

    `log_bytes` must cover the writes made during a snapshot transfer. Otherwise a follower needs another snapshot as
    soon as it has installed one. The waits raise WaitTimeoutError.
    """

    def __init__(
        self, directory: Path, network: Network, *, log_bytes: int = LOG_BYTES, etcd: bool = False,
        pop_recovery: bool = False, sites: Sequence[str] = (), name: str = "chaos",
    ) -> None:  # fmt: skip
        self.network = network
        self.names = list(network.addresses)
        self.unexpected_exits: list[str] = []
        """A message for each node that crashed or did not stop cleanly."""
        self.other_shard: RunCluster | None = None
        self.key_prefix = ""
        """What precedes the keys of the workload, so that this shard has them all."""
        super().__init__(directory, len(self.names), etcd=etcd, sites=sites, settings={
            "cluster": {"name": name},
            "server": {"redis_pop_recovery": pop_recovery},
            "security": {"insecure": not self.endpoints.startswith("127.")},
            "raft": {"snapshot_log_bytes": log_bytes, "snapshot_chunk_bytes": 16 * KIB},
            "storage": {
                "segment_bytes": 1024 * KIB, "memtable_bytes": 64 * KIB, "checkpoint_age_s": 1,
                "checkpoint_wal_bytes": 1024 * KIB,
            },
            "history": {"age_s": 1},        # so that old watches use the files
        })  # fmt: skip
        for node_id, address in network.addresses.items():
            self.nodes[node_id].listen_behind_proxy(address.raft_port)

    def _make_node(self, name: str) -> Node:
        address = self.network.addresses[name]
        node = self.node_class(name, self.config, address.http_port, address.advertised_port, self.directory)
        node.host, node.wrap = address.host, self.network.command(name, ())
        node.etcd_port = address.etcd_port if self.serves_etcd else 0
        return node

    @property
    def endpoints(self) -> str:
        """The advertised addresses of all nodes, so that faults also affect the clients."""
        return ",".join(address.raft for address in self.network.addresses.values())

    def check_exits(self) -> None:
        """Record the nodes that have exited unexpectedly."""
        for node in self:
            if not node.running and not node.exit_expected:
                node.exit_expected = True
                self._record_exit(node, f"unexpectedly with status {node.exit_status()}")

    async def stop(self, node: Node) -> None:
        """Stop a node gracefully, and record a failure."""
        if status := await asyncio.to_thread(node.stop):
            self._record_exit(node, f"with status {status} after SIGTERM")

    def _record_exit(self, node: Node, how: str) -> None:
        self.unexpected_exits.append(f"{node.node_id} exited {how}; see {node.log_path}")

    async def statuses(self, timeout_s: float = 1.0) -> dict[Node, dict[str, Any]]:
        """Return the status of each node that should be running."""
        self.check_exits()
        asked = {node: asyncio.to_thread(node.status, timeout_s) for node in self if not node.exit_expected}
        return dict(zip(asked, await asyncio.gather(*asked.values()), strict=True))

    async def count_snapshots(self) -> dict[tuple[str, int], int]:
        """Return the number of snapshots that each responsive process has installed, by its node and process ID."""
        counts = {}
        for node in self:
            if node.process is not None and node.running:
                with suppress(*NO_RESPONSE):        # its writes then remain unchecked
                    _, metrics = await asyncio.to_thread(node.request, "GET", "/metrics", timeout_s=2.0)
                    if found := SNAPSHOTS_INSTALLED.search(metrics):
                        counts[node.node_id, node.process.pid] = int(float(found[1]))
        return counts

    async def wait_for_leader(self) -> str:
        """Wait until all nodes that should be running agree on a leader, and return its name."""

        async def agreed() -> Node | None:
            return agreed_leader(await self.statuses())

        leader: Node = await until(agreed, what=f"one leader; see {self.directory}", every_s=POLL_INTERVAL_S)
        return leader.node_id

    async def set_rules(self, rules: dict[tuple[str, str], Rule]) -> None:
        """Replace the network's rules. The other links between sites keep their delay."""
        distance = self.between_sites(Rule(delay_s=SITE_DELAY_S)) if DELAY in self.network.capabilities else {}
        await self.network.set_rules(distance | rules)

    def between_sites(self, rule: Rule) -> dict[tuple[str, str], Rule]:
        """Return rules that apply `rule` to all links between two sites."""
        return {(one.node_id, other.node_id): rule for one in self for other in self if one.site != other.site}

    def other_site(self, site: str) -> str:
        """Return the name of a different site."""
        return next(node.site for node in self if node.site != site)

    async def run_site_command(self, site: str, *arguments: str) -> bytes:
        """Repeat a `fastkv site` command at a site's nodes until it succeeds, and return its JSON output."""
        return await self._run_command("site", *arguments, "--json", "--endpoints", self.endpoints_in(site))

    async def share_slots(self, other: RunCluster) -> None:
        """Make both clusters shards. This one gets the upper half of the slots."""
        await self._run_command("shard", "init", other.endpoints, self.endpoints)
        self.other_shard, self.key_prefix = other, "{a}"

    async def _run_command(self, *arguments: str) -> bytes:
        command, log_path = [sys.executable, "-P", "-m", "fastkv", *arguments], self.directory / f"{arguments[0]}.log"

        async def attempt() -> bytes | None:
            with log_path.open("ab") as log:
                process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE, stderr=log)
                try:
                    output, _ = await process.communicate()
                finally:
                    if process.returncode is None:
                        process.kill()
                log.write(output)
            return None if process.returncode else output or b"\n"

        return bytes(await until(attempt, what=f"`fastkv {arguments[0]} {arguments[1]}`; see {log_path}"))

    async def remove(self, name: str) -> None:
        """Remove a member, and stop it."""
        self.nodes[name].exit_expected = True
        await self._change_member(name, None, "DELETE", f"/cluster/members/{name}", None)
        await asyncio.to_thread(self.nodes[name].stop)

    async def add(self, name: str) -> None:
        """Start a node without data, add it, and wait until it is a voter."""
        node = self.nodes[name]
        node.start(environment={"KV_JOIN": "true"})
        await until(node.listens, what=f"{name} to listen; see {node.log_path}", every_s=POLL_INTERVAL_S)
        member = {"id": name, **self.settings["cluster"]["nodes"][name]}
        await self._change_member(name, "voter", "POST", "/cluster/members", member)

    async def _change_member(self, name: str, role: str | None, method: str, path: str, body: Any) -> None:
        other = next(node for node in self if node.node_id != name)

        def changed() -> bool:
            with suppress(*NO_RESPONSE):
                other.request(method, path, body, timeout_s=6.0)
                status, listed = other.request("GET", "/cluster/members", timeout_s=2.0)
                return status == 200 and {each["id"]: each["role"] for each in listed["members"]}.get(name) == role
            return False

        what = f"{name} to be {'added' if role else 'removed'}; see {self.directory}"
        await until(lambda: asyncio.to_thread(changed), what=what, every_s=POLL_INTERVAL_S)
