"""Measure how watches, TTLs and leases affect write throughput.

    python -m bench.features --rounds 5
    python -m bench.features --features watchers,ttls --stores fastkv,redis

* `watchers`: 1,000 connections watch one prefix. There are ten changes per second.
* `many-watchers`: 10,000 connections watch ten prefixes. Each of the ten changes per second goes to 1,000 of them.
* `ttls`: a million keys expire over an hour, compared with a million keys without a TTL.
* `leases`: 100,000 one-minute leases, each renewed every 20 seconds.

Each round runs 64 connections with 16 puts in flight each, first without and then with the feature.
"""

from __future__ import annotations

import argparse
import resource
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.cluster import common
from bench.compare.loads import Data, Load
from bench.features.background import BackgroundLoad, ExpiringKeys, RenewedLeases, Watchers
from bench.features.etcd import EtcdStore
from bench.features.fastkv import FastKVStore
from bench.features.redis import RedisStore
from bench.features.store import Store
from bench.processes import Servers

STORES: Mapping[str, type[Store]] = {"etcd": EtcdStore, "redis": RedisStore, "fastkv": FastKVStore}
FEATURES: Mapping[str, tuple[Callable[[Store, int], BackgroundLoad], int]] = {
    "watchers": (Watchers, 1000),
    "many-watchers": (partial(Watchers, prefixes=10), 10_000),
    "ttls": (ExpiringKeys, 1_000_000),
    "leases": (RenewedLeases, 100_000),
}
PUTS = Load("put", 64, 16)
DATA = Data(100_000, 128)


@dataclass(frozen=True, slots=True)
class Round:
    """Put throughput without (quiet) and with (busy) a feature."""

    store: str
    feature: str
    quiet: float
    """Puts per second."""
    busy: float
    kib_each: float
    """The memory of all servers per watcher, key or lease, in KiB."""

    @property
    def ratio(self) -> float:
        return self.busy / self.quiet


@contextmanager
def started(store: Store, directory: Path) -> Iterator[Servers]:
    """Start and fill a store in a temporary directory under `directory`."""
    with (
        tempfile.TemporaryDirectory(prefix=f"{store.name}-", dir=directory.resolve()) as own,
        Servers(Path(own)) as servers,
    ):
        store.start(Path(own), servers)
        try:
            store.fill(DATA)
            yield servers
        finally:
            store.close()


def measure(store: Store, servers: Servers, feature: str, count: int, seconds: float, rounds: int) -> Iterator[Round]:
    """Run the rounds on a started store."""
    busy = FEATURES[feature][0](store, count)
    for _ in range(rounds):
        quiet = store.run(PUTS, DATA, seconds)
        before = sum(servers.resident_bytes().values())
        with busy:
            kib_each = (sum(servers.resident_bytes().values()) - before) / 1024 / count
            loaded = store.run(PUTS, DATA, seconds)
        yield Round(store.name, feature, quiet.throughput, loaded.throughput, kib_each)


def table(rounds: list[Round]) -> str:
    """Format the medians per feature and store. Memory is from the first round, because later rounds reuse it."""
    lines = ["| | | puts/s without | with | ratio | KiB each |", "|---|---|---:|---:|---:|---:|"]
    for feature, store in dict.fromkeys((each.feature, each.store) for each in rounds):
        own = [each for each in rounds if (each.feature, each.store) == (feature, store)]
        quiet, busy, ratio = (
            statistics.median(getattr(each, name) for each in own) for name in ("quiet", "busy", "ratio")
        )
        memory = f"{own[0].kib_each:.1f}" if "watchers" in feature else ""
        lines.append(f"| {feature} | {store} | {quiet:,.0f} | {busy:,.0f} | {ratio:.2f} | {memory} |")
    return "\n".join(lines)


def main() -> int:
    """Return 0 on success, or 2 if a dependency is missing."""
    parser = common.make_parser("features", __doc__, rounds=5)
    parser.prog = "python -m bench.features"
    parser.add_argument("--features", default=",".join(FEATURES), help="(default: %(default)s)")
    parser.add_argument("--stores", default=",".join(STORES), help="(default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=4.0, help="duration of each load (default: %(default)s)")
    options = parser.parse_args()
    features, stores = _known(parser, options.features, FEATURES), _known(parser, options.stores, STORES)
    if not_installed := [f"{name}: {what}" for name in stores if (what := STORES[name]().missing())]:
        print("missing dependencies:", *not_installed, sep="\n  ", file=sys.stderr)
        return 2
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))        # each watcher needs a connection
    found: list[Round] = []
    with common.record_results(options) as results:
        results["rounds"] = found
        for feature in features:
            for name in stores:
                if feature in STORES[name].features:
                    store, count = STORES[name](), FEATURES[feature][1]
                    with started(store, options.data_dir) as servers:
                        found += measure(store, servers, feature, count, options.seconds, options.rounds)
                    print(table(found[-options.rounds :]), file=sys.stderr)
    print(table(found))
    return 0


def _known(parser: argparse.ArgumentParser, text: str, known: Mapping[str, object]) -> list[str]:
    names = text.split(",")
    if unknown := set(names) - set(known):
        parser.error(f"unknown name {', '.join(sorted(unknown))}: choose from {', '.join(known)}")
    return names


if __name__ == "__main__":
    sys.exit(main())
