"""One Kvrocks, which syncs every write. `scripts/provide.sh kvrocks` installs it."""

import argparse
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench.compare.redis import LOAD_TIMEOUT_S, responds
from bench.processes import Servers
from fastkv.chaos.local.ports import free_ports

NAME = "kvrocks"


def find(parser: argparse.ArgumentParser, program: str) -> str:
    """Return the absolute path of the program that --kvrocks names, or exit."""
    if not (path := shutil.which(program)):
        parser.error(f"{program} is not installed: run `scripts/provide.sh kvrocks`, and give its path with --kvrocks")
    return str(Path(path).absolute())


def start(program: str, servers: Servers, settings: Mapping[str, object], wrap: Sequence[str] = ()) -> int:
    """Start Kvrocks on 127.0.0.1 under the command `wrap`, and return its port."""
    (port,) = free_ports(1)
    options = {"dir": servers.directory / NAME, "bind": "127.0.0.1", "port": port, "rocksdb.write_options.sync": "yes"}
    flags = [part for name, value in {**options, **settings}.items() for part in (f"--{name}", str(value))]
    servers.start(NAME, [*wrap, program, *flags])
    servers.until(lambda: responds(port), within_s=LOAD_TIMEOUT_S)
    return port


def settings_for(memory_bytes: int) -> dict[str, object]:
    """Return the settings for a memory limit. By default, the block cache alone takes 4 GiB."""
    mib = memory_bytes >> 20
    return {
        "rocksdb.block_cache_size": mib // 8,
        "rocksdb.write_buffer_size": mib // 8,
        "rocksdb.max_write_buffer_number": 2,
        "rocksdb.compression": "no",        # the values are random
    }
