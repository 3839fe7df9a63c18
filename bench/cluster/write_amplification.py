"""Bytes written for random updates of a large store, and the CPU time of the slowest restart.

One node with the default settings is filled in key order, and then updated at random until it has completed several
checkpoints. The bytes are those of all write calls to files, from the end of the first of these checkpoints to the end
of the last. The node is then killed while it writes the next one, when it has the most log to replay.

Checkpoints start by size, so the rate hardly affects the bytes, as long as the node keeps up with it. Without --rate,
the updates are sent at full speed.
"""

import argparse
import re
import statistics
from dataclasses import asdict, dataclass
from itertools import count
from pathlib import Path
from typing import Any

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from bench.compare import redis_benchmark
from fastkv._core.loadgen.workload import Workload
from fastkv.loadgen import runner
from fastkv.storage.lmdb.format import DATA_FILE, decode_meta
from fastkv.storage.lmdb.verify import read_raw_meta
from tests.framework.cluster import Node

KEY_BYTES = 16
MEMBER_BYTES = 16
SCORE_BYTES = 8
CONNECTIONS = 50
DEPTH = 16
STEP_S = 1.0
ZADD_STEP = 20_000
PATIENCE_S = 180.0


@dataclass(frozen=True, slots=True)
class Result:
    """The measurements of one run."""

    filled_live_bytes: int
    filled_store_bytes: int
    """The store after the fill, whose last keys are still in memory."""
    updates: int
    written_per_byte: float
    median_p999_us: float
    """The median of each second's 99.9th percentile; 0 for ZADD."""
    worst_p999_us: float
    store_bytes: int
    anonymous_bytes: int
    replayed_entries: int
    restart_cpu_s: float


class Strings:
    """Puts of random existing keys."""

    def __init__(self, nodes: Nodes, options: argparse.Namespace) -> None:
        self._endpoint, self._options = nodes.leader().endpoint, options
        self._seeds = count(1)
        self.update_bytes = KEY_BYTES + options.value_bytes
        self.p999_us: list[float] = []
        nodes.fill(options.keys, options.value_bytes)

    def update(self) -> int:
        """Send updates for a moment, and return their number."""
        options, seed = self._options, next(self._seeds)
        workload = Workload({"put": 1}, keys=options.keys, value_bytes=options.value_bytes, seed=seed)
        found: dict[str, Any] = runner.run(
            self._endpoint, workload, connections=CONNECTIONS, depth=DEPTH, count=runner.UNLIMITED_COUNT,
            rate=options.rate, max_seconds=STEP_S, seed=seed,
        )  # fmt: skip
        if found["errors"] or found["lost"]:
            raise RuntimeError(f"writes failed: {found}")
        self.p999_us.append(found["latency_us"]["p999"])
        return int(found["ok"])


class SortedSet:
    """ZADD of random scores for random members of one set. The first rounds add most of the members."""

    def __init__(self, nodes: Nodes, options: argparse.Namespace) -> None:
        self._port, self._members = nodes.leader().raft_port, options.keys
        self.update_bytes = MEMBER_BYTES + SCORE_BYTES
        self.p999_us: list[float] = []
        for _ in range(2 * options.keys // ZADD_STEP):
            self.update()

    def update(self) -> int:
        """Send some updates, and return their number."""
        command = ["ZADD", "set", "__rand_int__", "mem:__rand_int__"]
        redis_benchmark.execute(
            self._port, command, connections=CONNECTIONS, depth=DEPTH, count=ZADD_STEP, keys=self._members
        )
        return ZADD_STEP


def written_bytes(nodes: Nodes) -> int:
    """Return the bytes of the node's write calls. Replies do not count, because they use `send`."""
    (pid,) = nodes.servers.pids.values()
    return int(re.findall(r"wchar: (\d+)", Path(f"/proc/{pid}/io").read_text())[0])


def completed_checkpoints(nodes: Nodes) -> int:
    """Return the number of checkpoints since the node started."""
    return int(nodes.leader().metric("checkpoint_duration_seconds_count"))


def update_through_checkpoints(nodes: Nodes, load: Strings | SortedSet, checkpoints: int) -> int:
    """Send updates until this many more checkpoints have ended, and return the number of updates."""
    wanted, updates = completed_checkpoints(nodes) + checkpoints, 0
    while completed_checkpoints(nodes) < wanted:
        updates += load.update()
    return updates


def stored_index(node: Node) -> int:
    """Return the index of a stopped node's last checkpoint."""
    file = node.data_path / "store" / DATA_FILE
    return decode_meta(read_raw_meta(file), file).applied_index


def measure(nodes: Nodes, options: argparse.Namespace) -> Result:
    """Fill, update and restart the node."""
    node = nodes.leader()
    load = SortedSet(nodes, options) if options.zadd else Strings(nodes, options)
    filled = node.metrics()
    update_through_checkpoints(nodes, load, 1)
    before = written_bytes(nodes)
    updates = update_through_checkpoints(nodes, load, options.checkpoints)
    written_per_byte = (written_bytes(nodes) - before) / (updates * load.update_bytes)
    store_bytes, anonymous_bytes = node.metric("store_bytes"), node.memory_bytes("RssAnon")

    sent = step = load.update()
    while sent + 2 * step < updates // options.checkpoints:     # stop just before the next checkpoint would end
        step = load.update()
        sent += step
    last_index = int(node.metric("raft_applied_index"))
    node.kill()
    replayed_entries = last_index - stored_index(node)
    node.start()
    nodes.servers.until(lambda: node.health().get("applied_index", 0) >= last_index, PATIENCE_S, every_s=0.2)
    return Result(
        filled_live_bytes=int(filled["live_bytes"]),
        filled_store_bytes=int(filled["store_bytes"]),
        updates=updates,
        written_per_byte=written_per_byte,
        median_p999_us=statistics.median(load.p999_us or [0]),
        worst_p999_us=max(load.p999_us or [0]),
        store_bytes=int(store_bytes),
        anonymous_bytes=anonymous_bytes,
        replayed_entries=replayed_entries,
        restart_cpu_s=sum(nodes.servers.cpu_seconds().values()),
    )


def main() -> None:
    """Run the benchmark."""
    parser = common.make_parser("write_amplification", __doc__, rounds=1)
    parser.add_argument("--keys", type=int, default=5_000_000, help="keys or members (default: %(default)s)")
    parser.add_argument("--value-bytes", type=int, default=100, help="(default: %(default)s)")
    parser.add_argument("--checkpoints", type=int, default=2, help="how many to measure (default: %(default)s)")
    parser.add_argument("--rate", type=float, help="puts per second")
    parser.add_argument("--zadd", action="store_true", help="update one sorted set; needs redis-benchmark")
    parser.add_argument("--age-s", type=int, help="set storage.checkpoint_age_s")
    options = parser.parse_args()
    settings = {"storage": {"checkpoint_age_s": options.age_s}} if options.age_s else {}
    with common.record_results(options) as results:
        results["rounds"] = []
        for _ in range(options.rounds):
            with running("write-amplification", options.data_dir, count=1, settings=settings) as nodes:
                results["rounds"].append(measure(nodes, options))
            for name, value in asdict(results["rounds"][-1]).items():
                print(f"{name:20} {value:,.1f}" if isinstance(value, float) else f"{name:20} {value:,}", flush=True)


if __name__ == "__main__":
    main()
