"""Count the instructions that one request costs the leader and a follower, with callgrind.

    python -m bench.cluster.instructions
    python -m bench.cluster.instructions --loads SET --profiles build/profiles     # for callgrind_annotate
    python -m bench.cluster.instructions --record       # after an intended change

One connection sends one request at a time. The third node is paused, so the same follower completes each quorum.
Callgrind slows a node down about fifty times, which would inflate the share of its periodic work. So the timers are not
counted, and the ticks are long. A tick still causes messages, so the lowest of several rounds counts. A machine on
which too few rounds avoid them gives no result. The counts cover all threads, but not the kernel.
"""

import json
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from bench.cluster import common
from bench.cluster.nodes import CHECKOUT, Nodes
from bench.processes import temporary_servers
from tests.framework.apis import Api, Binary, Etcd, Http, Redis
from tests.framework.cluster import Node

RECORDED = Path(__file__).with_suffix(".json")
SETTINGS = {
    "raft": {"heartbeat_timeout_ms": 50_000, "election_timeout_ms": 600_000},
    "limits": {"request_timeout_ms": 600_000},
    "logging": {"slow_log_us": 60_000_000},
    "storage": {"lmdb_map_bytes": 1 << 30, "checkpoint_age_s": 3600},     # Valgrind's address space is small
}
VALUE = "v" * 100
ROUNDS, REQUESTS, WARM_UP_REQUESTS = 10, 250, 100
CALLGRIND = [
    "valgrind", "--tool=callgrind", "--instr-atstart=no", "--toggle-collect=uv__run_timers", "--collect-atstart=yes",
]  # fmt: skip
START_S = 600.0
SETTLE_S = 35.0
"""A new cluster needs three ticks to finish its own requests."""
TICK_FUNCTION = "handle_status"
"""A profile has this function if the other node has ticked."""
MIN_ROUNDS_WITHOUT_TICK = 3

LOADS: dict[str, tuple[type[Api], Callable[[Any, str], object]]] = {
    "SET": (Redis, lambda client, key: client.send("SET", key, VALUE)),
    "GET": (Redis, lambda client, key: client.send("GET", key)),
    "HSET": (Redis, lambda client, key: client.send("HSET", f"hash:{key}", "field", f"{time.time_ns()}")),
    "MULTI": (Redis, lambda client, key: client.transact({key: VALUE, f"of:{{{key}}}": VALUE})),
    "native put": (Binary, lambda client, key: client.put(key, VALUE.encode())),
    "HTTP put": (Http, lambda client, key: client.put(key, VALUE.encode())),
    "gRPC put": (Etcd, lambda client, key: client.put(key, VALUE.encode())),
}


class Round(NamedTuple):
    """The instructions of one round by role, and whether they include the messages of a tick."""

    totals: dict[str, int]
    has_tick: bool


class TooSlowError(RuntimeError):
    """The rounds took so long that the counts include the work of ticks."""


def main() -> int:
    """Print a row for each load."""
    parser = common.make_parser("instructions", __doc__)
    parser.add_argument("--loads", default=",".join(LOADS), help="(default: %(default)s)")
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="measure this built checkout instead")
    parser.add_argument("--profiles", type=Path, metavar="DIRECTORY", help="keep callgrind's files here")
    parser.add_argument("--record", action="store_true", help=f"save the counts in {RECORDED.name}, for the tests")
    parser.add_argument("--sharded", action="store_true", help="make the cluster a shard, which has no gRPC put")
    options = parser.parse_args()
    loads = [name for name in options.loads.split(",") if not (options.sharded and name == "gRPC put")]
    if options.sharded and options.record:
        parser.error("--record is for the counts of an ordinary cluster: omit --sharded")
    if unknown := set(loads).difference(LOADS):
        parser.error(f"unknown --loads: {', '.join(sorted(unknown))}; choose from {', '.join(LOADS)}")
    if not shutil.which("valgrind"):
        parser.error("valgrind not found; on Debian or Ubuntu: sudo apt-get install valgrind")
    print("| Thousands of instructions | Leader | Follower |\n|---|---:|---:|")
    with common.record_results(options) as results:
        counts = results["counts"] = {}
        for name, found in measure(loads, options.data_dir, options.checkout, options.profiles, options.sharded):
            counts[name] = found
            print(f"| {name} | {found['leader'] / 1000:.1f} | {found['follower'] / 1000:.1f} |", flush=True)
    if options.record:
        recorded = json.loads(RECORDED.read_text())
        recorded.setdefault(python_build(), {}).update(counts)
        RECORDED.write_text(json.dumps(recorded, indent=1) + "\n")
    return 0


def python_build() -> str:
    """Describe the interpreter. Counts from different builds cannot be compared."""
    is_tuned = "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
    linkage = "shared" if sysconfig.get_config_var("Py_ENABLE_SHARED") else "static"
    parts = [platform.python_version(), platform.python_compiler(), platform.machine(), linkage]
    return ", ".join([*parts, "PGO" if is_tuned else "no PGO"])


def measure(
    loads: Iterable[str],
    parent: Path,
    checkout: Path = CHECKOUT,
    profiles: Path | None = None,
    is_sharded: bool = False,
    is_low_enough: Callable[[str, str, int], bool] = lambda load, role, count: False,
    rounds: int = ROUNDS,
) -> Iterator[tuple[str, dict[str, int]]]:
    """Yield each load's name, and its instructions per request by role. `is_low_enough` can end the rounds."""
    with temporary_servers("instructions", parent) as servers:
        nodes = Nodes(servers.directory, servers, settings=SETTINGS, checkout=checkout.resolve(), etcd=True)
        leader, follower, third = nodes
        counted = {"leader": leader, "follower": follower}
        for role, node in counted.items():
            node.start(wrap=[*CALLGRIND, f"--callgrind-out-file={role}"], environment={"PYTHONHASHSEED": "0"})
        third.start()
        nodes.leader(within_s=START_S, every_s=1)
        nodes.transfer_leadership(leader)
        if is_sharded:
            _make_shard(nodes)
        count = partial(_count, counted, servers.directory, profiles)
        with third.paused():
            time.sleep(SETTLE_S)
            _control(counted.values(), "instrumentation on")
            for name in loads:
                api, request = LOADS[name]
                with api(leader, timeout_s=START_S) as client:
                    _repeat(request, client, WARM_UP_REQUESTS)
                    count_round = partial(count, name, partial(_repeat, request, client, REQUESTS))
                    lowest = lowest_counts(name, (count_round() for _ in range(rounds)), is_low_enough)
                yield name, lowest
        nodes.close()


def _make_shard(nodes: Nodes) -> None:
    """Run `shard init`, which waits for all nodes. With these long ticks, only a read makes a follower apply it."""
    limits = ["--timeout", str(START_S), "--wait", str(START_S)]
    init = [sys.executable, "-m", "fastkv", "shard", "init", nodes.leader().endpoint, *limits]
    with subprocess.Popen(init, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            for node in nodes:
                with Redis(node, timeout_s=START_S) as client:
                    client.send("GET", "key")
            time.sleep(1)
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, init)


def lowest_counts(
    load: str, rounds: Iterable[Round], is_low_enough: Callable[[str, str, int], bool]
) -> dict[str, int]:
    """Return each role's lowest instructions per request. Raise TooSlowError if ticks may have inflated them."""
    lowest: dict[str, int] = {}
    without_tick = 0
    for totals, has_tick in rounds:
        lowest = {role: min(lowest.get(role, sys.maxsize), total // REQUESTS) for role, total in totals.items()}
        if all(is_low_enough(load, role, count) for role, count in lowest.items()):
            return lowest
        without_tick += not has_tick
    if without_tick < MIN_ROUNDS_WITHOUT_TICK:
        raise TooSlowError(f"only {without_tick} rounds of {load} ended between two ticks: use an idle machine")
    return lowest


def _repeat(request: Callable[[Any, str], object], client: Api, count: int) -> None:
    for number in range(count):
        request(client, f"key:{number % WARM_UP_REQUESTS:012d}")


def _count(
    nodes: dict[str, Node], directory: Path, profiles: Path | None, name: str, action: Callable[[], None]
) -> Round:
    """Return each node's instructions during an action."""
    _control(nodes.values(), "zero")
    action()
    _control(nodes.values(), "dump")
    totals = {}
    has_tick = False
    for role in nodes:
        (dump,) = directory.glob(f"{role}.*")
        profile = dump.read_text()
        totals[role] = int(re.findall(r"^totals: (\d+)", profile, re.MULTILINE)[0])
        has_tick |= TICK_FUNCTION in profile
        if profiles:
            profiles.mkdir(parents=True, exist_ok=True)
            shutil.copy(dump, profiles / f"{name.replace(' ', '-')}.{role}")
        dump.unlink()
    return Round(totals, has_tick)


def _control(nodes: Iterable[Node], command: str) -> None:
    for node in nodes:
        assert node.process is not None
        subprocess.run(["vgdb", f"--pid={node.process.pid}", *command.split()], check=True, capture_output=True)


if __name__ == "__main__":
    sys.exit(main())
