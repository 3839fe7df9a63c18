"""Measure what a node reads from a cold disk until it answers a GET.

    python -m bench.cluster.restart --expiring 1

One node stores its keys, with random deadlines for a share of them. It then gets random updates, and is killed or
stopped. Its files are evicted from the page cache before it starts again.
"""

import random
import re
import socket
import sys
import time
import uuid
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import batched
from pathlib import Path

from xxhash import xxh3_128_digest

from bench.cluster import common
from bench.cluster.nodes import running
from fastkv.storage.lmdb.format import DATA_FILE, decode_meta
from fastkv.storage.lmdb.verify import NO_LIMIT, read_raw_meta, verify
from fastkv.wire.resp import encode_command
from tests.framework.cluster import Node, eventually
from tests.framework.page_cache import cached_bytes, evict

PIPELINE = 2000
DAY_S = 86_400
WITHIN_S = 600


@dataclass(frozen=True, slots=True)
class ColdStart:
    """The figures of one start."""

    store_bytes: int
    """The pages that the store uses."""
    store_read_bytes: int
    read_bytes: int
    """All that the process has read from the disk, with the log and the replay cache."""
    seconds: float


def key_of(number: int) -> bytes:
    """Return the key with this number."""
    return b"key:%012d" % number


def uuid_key_of(number: int) -> bytes:
    """Return a key that shares only a short prefix with the others."""
    return b"session:" + str(uuid.UUID(bytes=xxh3_128_digest(key_of(number)))).encode()


def write(node: Node, keys: Iterable[bytes], value_bytes: int, expiring: float, rng: random.Random) -> None:
    """Set these keys to random values. Each gets a TTL with the probability `expiring`."""
    with socket.create_connection((node.host, node.raft_port)) as connection, connection.makefile("rb") as replies:
        for batch in batched(keys, PIPELINE, strict=False):
            commands = [[b"SET", key, rng.randbytes(value_bytes)] for key in batch]
            for command in commands:
                command += [b"PX", b"%d" % rng.randrange(DAY_S * 1000, DAY_S * 2000)] if rng.random() < expiring else []
            connection.sendall(b"".join(map(encode_command, commands)))
            if failed := {replies.readline() for _ in batch} - {b"+OK\r\n"}:
                raise RuntimeError(f"a write has failed: {failed.pop()!r}")


def wait_until_stored(node: Node) -> None:
    """Wait for a checkpoint of all that a node has applied so far."""
    file, applied_index = node.data_path / "store" / DATA_FILE, node.health()["applied_index"]
    eventually(lambda: decode_meta(read_raw_meta(file), file).applied_index >= applied_index, within_s=WITHIN_S)


def store_everything(node: Node) -> None:
    """Restart a node for a checkpoint of all its changes, and then with its own settings."""
    config = node.config
    node.stop()
    node.configure(storage={"checkpoint_age_s": 1})
    _start(node)
    wait_until_stored(node)
    node.stop()
    node.config = config
    _start(node)


def start_cold(node: Node) -> ColdStart:
    """Start a node that is not running, without any of its files in memory, and kill it once it has served."""
    file = node.data_path / "store" / DATA_FILE
    for path in filter(Path.is_file, node.data_path.rglob("*")):
        evict(path)
    if cached_bytes(file):
        raise RuntimeError(f"cannot evict {file} from memory: choose a directory on a disk")
    began = time.monotonic()
    _start(node)
    assert node.process is not None
    (read_bytes,) = re.findall(r"^read_bytes: (\d+)", Path(f"/proc/{node.process.pid}/io").read_text(), re.MULTILINE)
    seconds = time.monotonic() - began
    node.kill()
    store_read_bytes, report = cached_bytes(file), verify(file, content_limit_bytes=NO_LIMIT)
    return ColdStart(report.used_pages * report.page_bytes, store_read_bytes, int(read_bytes), seconds)


def _start(node: Node) -> None:
    node.start()
    eventually(lambda: node.listens() and node.get("missing")[0] == 404, within_s=WITHIN_S, what="a read")


def main() -> int:
    """Print the figures of one start."""
    parser = common.make_parser("restart", __doc__)
    parser.add_argument("--keys", type=int, default=2_000_000, help="(default: %(default)s)")
    parser.add_argument("--value-bytes", type=int, default=100, help="(default: %(default)s)")
    parser.add_argument("--expiring", type=float, default=0, help="the share of keys with a TTL (default: 0)")
    parser.add_argument("--updates", type=int, default=200_000, help="(default: %(default)s)")
    parser.add_argument("--stop", action="store_true", help="send SIGTERM instead of SIGKILL")
    parser.add_argument("--uuids", action="store_true", help="name the keys with UUIDs instead of numbers")
    options, rng = parser.parse_args(), random.Random(1)
    key = uuid_key_of if options.uuids else key_of
    with common.record_results(options) as results, running("restart", options.data_dir, count=1) as (node,):
        write(node, map(key, range(options.keys)), options.value_bytes, options.expiring, rng)
        store_everything(node)
        updated = (key(rng.randrange(options.keys)) for _ in range(options.updates))
        write(node, updated, options.value_bytes, options.expiring, rng)
        node.stop() if options.stop else node.kill()
        print(results.setdefault("start", start_cold(node)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
