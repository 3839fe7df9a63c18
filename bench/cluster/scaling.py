"""Measure scaling with the number of keys, value size, connections, nodes, and the delay between nodes.

    python -m bench.cluster.scaling --curves keys,values,connections,nodes,delay --seconds 5 --output scaling.json
    python -m bench.cluster.scaling --curves keys --keys 100000,10000000 --seconds 20

Each point uses a new cluster. The defaults are 3 nodes, 100,000 keys of 16 bytes, values of 128 bytes, and 64
connections with 16 requests in flight each. Reads are linearizable and go to the leader. The delay is added by proxies
in each direction between nodes, and does not apply to clients.

The keys curve also shows the initial load of each cluster, which writes every key once in order. With --postgres, the
nodes store their data in PostgreSQL, whose CPU time is not counted.
"""

import resource
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from fastkv._core.loadgen.workload import Workload
from fastkv.client.addresses import Address
from fastkv.loadgen import runner

RELAXED_TIMEOUTS: Mapping[str, Any] = {"raft": {"election_timeout_ms": 600, "heartbeat_timeout_ms": 100}}
"""For delays at which the default election timeout of 100 ms is only about two round trips."""
FAR_MS = 20.0
FILL_BYTES = 512 << 20
"""The maximum data size for the value-size curve."""
IN_FLIGHT_BYTES = 16 << 20
KEYS = (10_000, 100_000, 1_000_000, 10_000_000)


@dataclass(frozen=True, slots=True)
class ClusterSpec:
    """The size of a cluster and its data."""

    nodes: int = 3
    keys: int = 100_000
    value_bytes: int = 128
    delay_ms: float = 0.0
    settings: Mapping[str, Any] | None = None


@dataclass(frozen=True, slots=True)
class Load:
    """An operation, a number of connections, and the requests in flight on each."""

    operation: str
    connections: int
    depth: int

    def __str__(self) -> str:
        return f"{self.operation} c{self.connections}" + (f"x{self.depth}" if self.depth > 1 else "")


@dataclass(frozen=True, slots=True)
class Point:
    """The result of one load at one point of a curve."""

    curve: str
    x: float
    load: str
    throughput: float
    p50_us: float
    p99_us: float
    p999_us: float
    cpu_us_each: float
    """The CPU time of all nodes per operation."""
    resident_mb: float
    """The maximum across nodes."""
    tool_share: float
    failed: int
    """Error responses and requests without a response. A leader change fails the requests in flight."""
    leader_changes: int


FIRST = Load("first load", 64, 16)
FULL = (Load("put", 64, 16), Load("get", 64, 16))


def curve(name: str, sizes: Sequence[int] = KEYS) -> Iterator[tuple[float, ClusterSpec, tuple[Load, ...]]]:
    """Yield the points of a curve: the x value, the cluster and the loads."""
    if name == "keys":
        # Run reads first. After the puts they would compete with checkpoints for CPU.
        yield from ((keys, ClusterSpec(keys=keys), (FIRST, *reversed(FULL))) for keys in sizes)
    elif name == "values":
        for value_bytes in (16, 128, 1024, 16 << 10, 128 << 10, 1 << 20):
            spec = ClusterSpec(keys=min(100_000, FILL_BYTES // value_bytes), value_bytes=value_bytes)
            in_flight = min(1024, max(4, IN_FLIGHT_BYTES // value_bytes))
            connections = min(64, in_flight)
            yield value_bytes, spec, tuple(Load(op, connections, in_flight // connections) for op in ("put", "get"))
    elif name == "connections":
        for connections in (1, 10, 100, 1000, 9000):
            yield connections, ClusterSpec(), (Load("put", connections, 1), Load("get", connections, 1))
    elif name == "nodes":
        yield from ((nodes, ClusterSpec(nodes=nodes), FULL) for nodes in (1, 3, 5, 7))
    elif name == "delay":
        loads = (Load("put", 1, 1), Load("put", 64, 16), Load("put", 64, 128), Load("get", 64, 16))
        yield from ((delay_ms, ClusterSpec(delay_ms=delay_ms), loads) for delay_ms in (0.0, 0.5, 5.0, 50.0))
    else:
        raise ValueError(f"unknown curve {name!r}")


CURVES = ("keys", "values", "connections", "nodes", "delay")


def measure(
    name: str, x: float, spec: ClusterSpec, loads: tuple[Load, ...], seconds: float, parent: Path
) -> list[Point]:
    """Run the loads on a new cluster. Raises RuntimeError if the fill fails or no operation succeeds."""
    points = []
    settings = {**(spec.settings or {}), **(RELAXED_TIMEOUTS if spec.delay_ms >= FAR_MS else {})}
    with running("scaling", parent, count=spec.nodes, settings=settings, delay_ms=spec.delay_ms) as nodes:
        if FIRST not in loads:
            depth = min(64, max(1, IN_FLIGHT_BYTES // 64 // spec.value_bytes))
            nodes.fill(spec.keys, spec.value_bytes, depth=depth)
        for each in loads:
            filled = not any(point.failed for point in points if point.load == str(FIRST))
            points.append(_load(name, x, spec, each, seconds, nodes, filled=filled))
            print(table(points).splitlines()[-1], file=sys.stderr)
    return points


def _load(name: str, x: float, spec: ClusterSpec, each: Load, seconds: float, nodes: Nodes, *, filled: bool) -> Point:
    """Run one load. If `filled` is true, every key has been written, so a missing key is an error."""
    leader = nodes.leader().endpoint
    leader_changes, before = nodes.leader_changes(), nodes.servers.cpu_seconds()
    if each == FIRST:
        result = runner.fill(
            leader, keys=spec.keys, value_bytes=spec.value_bytes, connections=each.connections, depth=each.depth
        )
    else:
        workload = Workload({each.operation: 1}, keys=spec.keys, value_bytes=spec.value_bytes)
        result = runner.run(
            leader, workload, connections=each.connections, depth=each.depth, count=runner.UNLIMITED_COUNT,
            max_seconds=seconds,
        )  # fmt: skip
    if not result["ok"] or (filled and result["missing"]):
        raise RuntimeError(f"{each} failed on {spec}: {result}")
    spent = {server: now - before[server] for server, now in nodes.servers.cpu_seconds().items() if server != "links"}
    resident_bytes = max(nodes.servers.resident_bytes().values())
    latency = result["latency_us"]
    return Point(
        name, x, str(each), result["throughput"], latency["p50"], latency["p99"], latency["p999"],
        sum(spent.values()) * 1e6 / result["ok"], resident_bytes / 1e6, result["cpu_share"],
        sum(result["errors"].values()) + result["lost"] + result["unanswered"], nodes.leader_changes() - leader_changes,
    )  # fmt: skip


def idle_connection_bytes(parent: Path, connections: int = 9000) -> float:
    """Return the growth of the leader's resident memory per idle connection."""
    with running("idle", parent) as nodes:
        nodes.fill(1000)
        leader = nodes.leader()
        before = nodes.servers.resident_bytes()[leader.node_id]
        held = []
        try:
            for _ in range(connections):
                held.append(runner.connect(Address.parse(leader.endpoint)))
            return (nodes.servers.resident_bytes()[leader.node_id] - before) / connections
        finally:
            for each in held:
                each.close()


def table(points: list[Point]) -> str:
    """Format the points as a Markdown table."""
    lines = [
        "| curve | | load | ops/s | p50 µs | p99 µs | p99.9 µs | server µs/op | MB/node | tool CPU | failed "
        "| leader changes |",
        "|---|---:|---|" + "---:|" * 9,
    ]
    lines += [
        f"| {point.curve} | {point.x:,.10g} | {point.load} | {point.throughput:,.0f} | {point.p50_us:,.0f} "
        f"| {point.p99_us:,.0f} | {point.p999_us:,.0f} | {point.cpu_us_each:,.1f} | {point.resident_mb:,.0f} "
        f"| {point.tool_share:.0%} | {point.failed:,} | {point.leader_changes} |"
        for point in points
    ]
    return "\n".join(lines)


def main() -> int:
    """Print the table of all curves. Return 1 if a point could not be measured."""
    parser = common.make_parser("scaling", __doc__)
    parser.add_argument("--curves", default=",".join(CURVES), help="any of %(default)s and idle")
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each load (default: %(default)s)")
    parser.add_argument("--keys", default=",".join(map(str, KEYS)), help="points of the keys curve: %(default)s")
    common.add_postgres_option(parser)
    options = parser.parse_args()
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    points: list[Point] = []
    status = 0
    with common.record_results(options) as results:
        for name in options.curves.split(","):
            if name == "idle":
                results["idle_connection_bytes"] = idle_connection_bytes(options.data_dir)
                print(f"an idle connection uses {results['idle_connection_bytes']:,.0f} bytes", file=sys.stderr)
                continue
            for x, spec, loads in curve(name, [int(keys) for keys in options.keys.split(",")]):
                stored = replace(spec, settings=common.storage_settings(options))
                try:
                    points += measure(name, x, stored, loads, options.seconds, options.data_dir)
                except RuntimeError as error:  # still measure the other points
                    print(f"{name} {x:g}: {error}", file=sys.stderr)
                    status = 1
        print(table(points))
        results["points"] = points
    return status


if __name__ == "__main__":
    sys.exit(main())
