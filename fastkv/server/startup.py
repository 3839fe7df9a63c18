"""Process startup: imports the server modules while the store is verified in the background."""

from fastkv.config import NodeConfig
from fastkv.storage.directory import REJOIN_FILE
from fastkv.storage.lmdb import startup_check
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.support.permanent_objects import permanent_objects


def run(config: NodeConfig) -> int:
    """Import `runtime` and return the result of `runtime.run`."""
    if not (config.data_dir / REJOIN_FILE).exists():
        startup_check.begin(config.data_dir / "store" / DATA_FILE, config.storage.verify_bytes)
    with permanent_objects():
        from fastkv.server import runtime
    return runtime.run(config)
