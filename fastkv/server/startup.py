"""Process startup: imports the server modules while the store is verified in the background."""

import gc

from fastkv.config import NodeConfig
from fastkv.storage.directory import REJOIN_FILE
from fastkv.storage.lmdb import startup_check
from fastkv.storage.lmdb.format import DATA_FILE


def run(config: NodeConfig) -> int:
    """Import `runtime` and return the result of `runtime.run`."""
    if not (config.data_dir / REJOIN_FILE).exists():
        startup_check.begin(config.data_dir / "store" / DATA_FILE, config.storage.verify_bytes)
    gc.disable()        # objects created by imports are permanent, so the collector never needs to scan them
    from fastkv.server import runtime

    gc.freeze()
    gc.enable()
    return runtime.run(config)
