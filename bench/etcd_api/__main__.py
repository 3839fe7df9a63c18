"""Command line of `python -m bench.etcd_api`."""

import argparse
import shutil
import statistics
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from bench import etcd_api
from bench.cluster import common
from bench.compare import h2load
from bench.compare.etcd import Etcd
from bench.compare.loads import Load
from bench.compare.system import BenchmarkError
from bench.etcd_api import apiserver, lists, rates, watches
from bench.etcd_api.stores import Store, etcd_store, fastkv_store
from tests.api.etcd.kubernetes import program

GROUPS = (
    ("get-c64", "get-c64x16", "put-c64", "put-c64x16"),     # gets first, because a burst of writes slows etcd's reads
    ("list-quarter", "list"),
    ("watch", "watch-one-key"),
    ("kubernetes", "pods", "memory"),
)
"""The loads of a group share their clusters."""
LOADS = tuple(load for group in GROUPS for load in group)
RATE = "calls/s"
KUBERNETES_DURATIONS = 3
"""The kernel counts CPU time in ticks of 10 ms, so this light load runs for several times --seconds."""


@dataclass
class Result:
    """The figure of each round, by store. This checkout comes first."""

    load: str
    unit: str
    rounds: dict[str, list[float]] = field(default_factory=dict)

    def row(self) -> str:
        """Return the medians, and the factor by which fastkv is better, as a table row."""
        ours, theirs = map(statistics.median, self.rounds.values())
        dividend, divisor = (ours, theirs) if self.unit == RATE else (theirs, ours)
        digits = 0 if self.unit == RATE else 2
        ratio = f"{dividend / divisor:.2f}" if divisor else ""
        return f"| {self.load} | {self.unit} | {ours:,.{digits}f} | {theirs:,.{digits}f} | {ratio} |"


def prepare(
    loads: Sequence[str], stores: Sequence[Store], options: argparse.Namespace, stack: ExitStack
) -> Iterator[tuple[Result, Callable[[Store], float]]]:
    """Prepare the stores for loads of one group. Yield each load's empty result, and the function that measures it."""
    list_sizes = {"list-quarter": options.keys // 4, "list": options.keys}
    filled = 0
    apis = {each.name: stack.enter_context(apiserver.serving(each)) for each in stores if loads[0] in GROUPS[-1]}
    for load in loads:
        if load in list_sizes:
            count = list_sizes[load]
            for store in stores:
                store.fill([lists.key(number) for number in range(filled, count)])
            filled = count
            yield Result(load, f"ms for {count:,} keys"), partial(lists.list_ms, count=count)
        elif load.startswith("watch"):
            p99 = partial(watches.p99_ms, watchers=options.watchers, seconds=options.seconds, one_key=load != "watch")
            yield Result(load, f"ms at p99, {options.watchers:,} watchers"), p99
        elif load == "kubernetes":
            yield Result(load, "CPU ms per API request"), lambda store: apiserver.cpu_ms_per_request(
                store, apis[store.name], options.seconds * KUBERNETES_DURATIONS
            )
        elif load == "pods":
            yield Result(load, f"CPU ms for each of {options.pods:,}"), lambda store: apiserver.cpu_ms_per_pod(
                store, apis[store.name], max(1, options.pods // options.rounds)
            )
        elif load == "memory":
            yield Result(load, "MiB per node"), Store.resident_mib
        else:
            if load == loads[0]:
                for store in stores:
                    store.fill([rates.KEY])
            yield Result(load, RATE), partial(rates.calls_per_second, load=Load.parse(load), seconds=options.seconds)


def measure(loads: Sequence[str], options: argparse.Namespace) -> Iterator[Result]:
    """Start both stores, and measure loads of one group on them in turns."""
    other = partial(fastkv_store, checkout=options.earlier, name="earlier") if options.earlier else etcd_store
    with ExitStack() as stack:
        stores = [stack.enter_context(start(options.data_dir)) for start in (fastkv_store, other)]
        for result, run in prepare(loads, stores, options, stack):
            for number in range(options.rounds):
                for store in reversed(stores) if number % 2 else stores:
                    result.rounds.setdefault(store.name, []).append(run(store))
            yield result


def missing(loads: Sequence[str]) -> list[str]:
    """Return the programs that the loads need and that are not installed."""
    found = [Etcd().missing(), h2load.missing() if set(loads) & set(GROUPS[0]) else None]
    if set(loads) & set(GROUPS[-1]) and not shutil.which(program("kube-apiserver")):
        found.append("kube-apiserver (conda-forge: kubernetes-server; on PATH or in FASTKV_KUBERNETES_BIN)")
    return [each for each in found if each]


def main() -> int:
    """Print a table row for each load."""
    parser = common.make_parser("etcd_api", etcd_api.__doc__, rounds=3)
    parser.prog = "python -m bench.etcd_api"
    parser.add_argument("--loads", default=",".join(LOADS), help="comma-separated (default: %(default)s)")
    parser.add_argument("--seconds", type=int, default=1, help="duration of a round (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=100_000, help="size of the list (default: %(default)s)")
    parser.add_argument("--watchers", type=int, default=1000, help="(default: %(default)s)")
    parser.add_argument("--pods", type=int, default=600, help="in all rounds together (default: %(default)s)")
    parser.add_argument("--earlier", type=Path, metavar="CHECKOUT", help="compare with this fastkv instead of etcd")
    options = parser.parse_args()
    loads = options.loads.split(",")
    if unknown := [load for load in loads if load not in LOADS]:
        parser.error(f"unknown load {unknown[0]!r}: choose from {', '.join(LOADS)}")
    if min(options.rounds, options.seconds, options.keys // 4, options.watchers) < 1:
        parser.error("--rounds, --seconds and --watchers must be at least 1, and --keys at least 4")
    if programs := missing(loads):
        parser.error(f"not installed: {'; '.join(programs)}. Install it, or select other --loads")
    with common.record_results(options) as results:
        results |= {"etcd": Etcd().version(), "loads": []}
        other = "earlier" if options.earlier else f"etcd {results['etcd']}"
        print(f"| Load | Unit | fastkv | {other} | Times better |\n|---|---|---:|---:|---:|")
        try:
            for group in GROUPS:
                if selected := [load for load in group if load in loads]:
                    for result in measure(selected, options):
                        results["loads"].append(result)
                        print(result.row(), flush=True)
        except BenchmarkError as error:
            print(f"error: {error}", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
