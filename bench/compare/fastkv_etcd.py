"""fastkv over etcd's API: three nodes, with the same load generator and requests as for etcd."""

from pathlib import Path

from bench.cluster.nodes import Nodes
from bench.compare.etcd import MEMBERS, Etcd
from bench.compare.fastkv import FastKV
from bench.compare.loads import Data, Load
from bench.processes import Servers


class FastKVEtcd(Etcd):
    """A fastkv cluster whose leader is driven by h2load."""

    name = "fastkv-etcd"

    def missing(self) -> str | None:
        return FastKV().missing()

    def version(self) -> str:
        return FastKV().version()

    def start(self, directory: Path, servers: Servers) -> None:
        nodes = Nodes(directory, servers, count=MEMBERS, etcd=True)
        nodes.start()
        self.attach(nodes)

    def attach(self, nodes: Nodes) -> None:
        """Use running nodes."""
        self._directory = nodes.directory
        self._servers = nodes.servers
        self._nodes = nodes
        self._leader = nodes.leader().etcd_url

    def fill(self, data: Data) -> None:
        self._nodes.fill(data.keys, data.value_bytes)

    def leader(self) -> str:
        return self._nodes.leader().node_id

    def supports(self, load: Load) -> bool:
        return load.operation in ("put", "get", "txn")
