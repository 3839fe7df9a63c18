"""Measure how writes scale with shards, on emulated machines, and how long a split pauses the moved slots.

    python -m bench.cluster.shards scaling          # one, two and four shards of three nodes
    python -m bench.cluster.shards independence     # one of up to 16 single nodes, while the others idle or work
    python -m bench.cluster.shards pause

A cgroup with a CPU quota stands for each node's machine, which needs root. The nodes still share the disk and the CPU's
caches. Each loaded shard has its own redis-benchmark, with 128 SETs of 100 bytes in flight. `pause` uses no quotas.

The timeouts are not the defaults: elections start after 3 s and heartbeats follow every 300 ms, so that a throttled or
saturated node keeps its leadership.
"""

import itertools
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median

from bench.cluster import common
from fastkv.model.shard_map import SLOT_COUNT, slot_of
from tests.framework.cluster import Node
from tests.shards.deployment import HIGH, LOW, Deployment
from tests.shards.load import Caller, fill_hot_set

PERIOD_US = 25_000
WARM_UP_S = 2
MIN_QUOTA_USE = 0.9
"""Below this, the host and not the emulated machine is the limit, and a round does not count."""
SETTINGS = {"raft": {"election_timeout_ms": 3000, "heartbeat_timeout_ms": 300}, "logging": {"level": "warning"}}
MEMBERS = 1_000_000

Rows = Iterator[tuple[str, dict[str, float]]]


@contextmanager
def _deployment(parent: Path) -> Iterator[Deployment]:
    with tempfile.TemporaryDirectory(dir=parent) as name, Deployment(Path(name).resolve(), settings=SETTINGS) as made:
        yield made


def _limit_cpu(deployment: Deployment, node: Node, quota_us: int) -> None:
    assert node.process is not None
    root = Path("/sys/fs/cgroup")
    is_v1 = (root / "cpu/cpu.cfs_quota_us").exists()
    (group := (root / "cpu" if is_v1 else root) / f"fastkv-bench-{node.process.pid}").mkdir()
    deployment.callback(group.rmdir)
    deployment.callback(node.kill)
    v1, v2 = {"cpu.cfs_period_us": PERIOD_US, "cpu.cfs_quota_us": quota_us}, {"cpu.max": f"{quota_us} {PERIOD_US}"}
    for name, value in [*(v1 if is_v1 else v2).items(), ("cgroup.procs", node.process.pid)]:
        (group / name).write_text(str(value))


def _saturate(deployment: Deployment, node: Node, keys: int, command: str) -> subprocess.Popen[bytes]:
    words = f"redis-benchmark -q -p {node.raft_port} -c 8 -P 16 -n 2000000000 -r {keys} {command}".split()
    process = deployment.enter_context(subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    deployment.callback(process.kill)
    return process


def _write_to(deployment: Deployment, leader: Node, number: int) -> None:
    middle = SLOT_COUNT * (2 * number + 1) // (2 * len(deployment.clusters))
    tag = next(tag for tag in itertools.count() if slot_of(b"%d" % tag) == middle)
    _saturate(deployment, leader, 10_000, f"set {{{tag}}}__rand_int__ {'v' * 100}")


def _rates(nodes: list[Node], seconds: float) -> list[list[float]]:
    """Return the writes, the requests from other shards and the CPU time of each node, per second."""

    def read(node: Node) -> list[float]:
        metrics = node.metrics()
        counts = [metrics.get(f'requests_total{{code="OK",op="{op}"}}', 0) for op in ("put", "shard")]
        return [*counts, metrics["process_cpu_seconds_total"], time.monotonic()]

    time.sleep(WARM_UP_S)
    before = list(map(read, nodes))
    time.sleep(seconds)
    pairs = zip(before, map(read, nodes), strict=True)
    return [[(new[i] - old[i]) / (new[-1] - old[-1]) for i in range(3)] for old, new in pairs]


def scaling(parent: Path, seconds: float) -> Rows:
    """Yield the writes of all shards, with 8 % of a core for each node."""
    for count in random.sample((1, 2, 4), 3):       # so that a drift in the machine's speed favours none
        with _deployment(parent) as deployment:
            clusters = deployment.start(**{f"s{number}": 3 for number in range(count)})
            leaders = [cluster.leader() for cluster in clusters]
            for node in itertools.chain(*clusters):
                _limit_cpu(deployment, node, 2000)
            for number, leader in enumerate(leaders):
                _write_to(deployment, leader, number)
            writes, _, cpu = zip(*_rates(leaders, seconds), strict=True)
        yield f"{count} shards", {"writes/s": sum(writes), "quota used": min(cpu) * PERIOD_US / 2000}


def independence(parent: Path, seconds: float) -> Rows:
    """Yield the costs of one shard, which has 40 % of a core. Each of the others has 4 %."""
    for count in 2, 4, 16:
        with _deployment(parent) as deployment:
            first, *others = itertools.chain(*deployment.start(**{f"s{number}": 1 for number in range(count)}))
            for node in first, *others:
                _limit_cpu(deployment, node, 10_000 if node is first else 1000)
            _write_to(deployment, first, 0)
            for state, loaded in ("idle", []), ("saturated", others):
                for number, node in enumerate(loaded, 1):
                    _write_to(deployment, node, number)
                ((writes, requests, cpu),) = _rates([first], seconds)
                yield f"{count} shards, others {state}", {"µs/write": 1e6 * cpu / writes, "their requests/s": requests}


def pause(parent: Path, seconds: float) -> Rows:
    """Yield the longest INCR of a moved key within half a second of its redirect, while the source is saturated."""
    with _deployment(parent) as deployment:
        (source,), standby, errors = deployment.start(a=3), deployment.add("d", 3), list[Exception]()
        fill_hot_set(deployment, MEMBERS)
        loads = [f"zincrby {HIGH}hot 1 __rand_int__", f"set {LOW}__rand_int__ x"]
        _, staying = [_saturate(deployment, source.leader(), MEMBERS, command) for command in loads]
        deployment.begin(source, standby).start()
        call, began_at = deployment.enter_context(Caller(source, errors)), time.monotonic()
        command = [sys.executable, "-m", "fastkv", "shard", "split", "finish", standby.endpoints]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as finish:
            port, times, moved_at = call.port, [began_at], float("inf")
            while times[-1] < moved_at + 0.5 and not finish.poll():
                call(lambda client: client.incr(HIGH))
                times.append(time.monotonic())
                moved_at = moved_at if call.port == port else min(moved_at, times[-1])
        if errors or finish.returncode or staying.poll() is not None:
            raise RuntimeError(f"the split or a client has failed: {errors}")
    longest = max(end - start for start, end in itertools.pairwise(times) if end > moved_at - 0.5)
    yield "split", {"pause, ms": 1000 * longest, "replay, s": moved_at - began_at}


def valid_rounds(rounds: list[dict[str, dict[str, float]]]) -> list[dict[str, dict[str, float]]]:
    """Return the rounds in which the quotas were the limit."""
    return [rows for rows in rounds if all(row.get("quota used", 1) >= MIN_QUOTA_USE for row in rows.values())]


def gains(rounds: list[dict[str, dict[str, float]]], shards: int) -> list[float]:
    """Return the writes of this many shards divided by those of one, for each valid round of `scaling`."""
    return [rows[f"{shards} shards"]["writes/s"] / rows["1 shards"]["writes/s"] for rows in valid_rounds(rounds)]


def main() -> int:
    """Print each round, and then the medians."""
    measurements = {each.__name__: each for each in (scaling, independence, pause)}
    parser = common.make_parser("shards", __doc__, rounds=5)
    parser.add_argument("what", choices=measurements)
    parser.add_argument("--seconds", type=float, default=8, help="of each load (default: %(default)s)")
    options = parser.parse_args()
    if options.what != "pause" and os.geteuid():
        parser.error("permission denied: creating cgroups needs root")

    def show(label: str, row: dict[str, float]) -> None:
        print(f"{label}: " + ", ".join(f"{value:,.2f} {unit}" for unit, value in row.items()), flush=True)

    with common.record_results(options) as results:
        rounds = results["rounds"] = []
        for _ in range(options.rounds):
            rounds.append(dict(measurements[options.what](options.data_dir, options.seconds)))
            for label, row in rounds[-1].items():
                show(label, row)
    valid = valid_rounds(rounds)
    print(f"\nMedians of {len(valid)} valid rounds" + ", on emulated machines" * (options.what != "pause"))
    for label, row in valid[0].items() if valid else ():
        show(label, {unit: median(rows[label][unit] for rows in valid) for unit in row})
    return 0


if __name__ == "__main__":
    sys.exit(main())
