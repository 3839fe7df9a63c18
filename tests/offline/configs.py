"""The configuration of a restored node."""

from pathlib import Path

from fastkv.config import ClusterSettings, HostPort, NodeAddress, NodeConfig, StorageSettings
from tests.storage.logs import NODE


def config_in(directory: Path, name: str = "new", node_id: str = NODE) -> NodeConfig:
    nodes = {
        each: NodeAddress(HostPort("10.0.0.1", 9000 + number), HostPort("10.0.0.1", 8000 + number))
        for number, each in enumerate((NODE, "node-2", "node-3"))
    }
    return NodeConfig(
        node_id=node_id,
        cluster=ClusterSettings(name=name, nodes=nodes, data_dir=directory / "data"),
        storage=StorageSettings(segment_bytes=65536, memtable_bytes=65536),
    )
