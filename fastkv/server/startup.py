"""The start of a node's process: the imports of its half of the program, and what is done meanwhile."""

from __future__ import annotations

import gc

from fastkv.config import NodeConfig
from fastkv.storage.lmdb import startup_check
from fastkv.storage.lmdb.format import DATA_FILE


def run(config: NodeConfig) -> int:
    """Import `runtime`, and serve as its `run` does."""
    startup_check.begin(config.data_dir / "store" / DATA_FILE, config.storage.verify_bytes)
    gc.disable()        # what imports make stays: the collector need not look at it, neither now nor later
    from fastkv.server import runtime

    gc.freeze()
    gc.enable()
    return runtime.run(config)
