"""Parameters for snapshot transfers."""

from dataclasses import replace

from fastkv.node.interfaces import NodeParameters
from tests.node.conftest import Bench

CHUNK_BYTES = 100
TIMEOUT_TICKS = 10


def parameters() -> NodeParameters:
    return replace(
        Bench(("node-1",)).node.parts.parameters,
        snapshot_chunk_bytes=CHUNK_BYTES, snapshot_window_bytes=3 * CHUNK_BYTES, snapshot_timeout_ticks=TIMEOUT_TICKS,
    )  # fmt: skip
