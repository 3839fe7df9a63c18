"""Measure Redis commands with `redis-benchmark -c 50`, on three fastkv nodes and on one Valkey.

    python -m bench.cluster.redis_commands --valkey ../valkey/src/valkey-server --earlier ../before
    python -m bench.cluster.redis_commands --systems fastkv --commands lpush,rpop --seconds 2

Each command runs on one hot key and on many keys, without pipelining and with `-P 16`. The systems take turns, and each
figure is the median of the rounds. fastkv's clients connect to the leader. Valkey syncs every write, and does not
rewrite its log, which would disturb the other systems' turns.

Keys have 16 bytes, values and list elements 128, and fields and members 16 or 24. An error reply fails the run.
* Reads, EXPIRE and pops always find their data. HGET and ZSCORE read one of --keys members of the hot key, or one
  member of a small collection.
* HSET, SADD and ZADD nearly always add a new member.
* SET NX PX takes a new lock each time on many keys. The hot key is held, so it is refused and writes nothing.
* The rate limiter is a script that runs INCR, and EXPIRE for a new key.
"""

import argparse
import statistics
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from redis import RedisError

from bench.cluster import common
from bench.cluster.nodes import CHECKOUT, running
from bench.cluster.redis_loads import COMMANDS, PIPELINE, Load, Target
from bench.compare import redis_benchmark
from bench.compare.redis import Redis
from bench.compare.system import BenchmarkError
from bench.processes import temporary_servers

SYSTEMS = ("fastkv", "valkey", "earlier")
REFERENCES = ("set", "get")
VARIANTS: Mapping[str, tuple[bool, int]] = {
    "many": (False, 1),
    "hot": (True, 1),
    "many-pipelined": (False, PIPELINE),
    "hot-pipelined": (True, PIPELINE),
}
"""Whether the hot key is used, and the depth of the pipeline."""

Rates = dict[str, dict[str, dict[str, list[float]]]]
"""The operations per second in each round, by variant, command and system."""


@contextmanager
def serving(system: str, options: argparse.Namespace) -> Iterator[Target]:
    """Start a system, and stop it on exit."""
    if system == "valkey":
        with temporary_servers("valkey", options.data_dir) as servers:
            valkey = Redis(options.valkey)
            valkey.start(servers.directory, servers)
            with Target(valkey.port, options.keys, *servers.pids.values()) as target:
                target.client.config_set("auto-aof-rewrite-percentage", 0)
                yield target
    else:
        checkout = options.earlier.resolve() if system == "earlier" else CHECKOUT
        with (
            running("commands", options.data_dir, checkout=checkout) as nodes,
            Target((leader := nodes.leader()).raft_port, options.keys, nodes.servers.pids[leader.node_id]) as target,
        ):
            yield target
            if nodes.leader_changes() > 1:
                print(f"warning: the leader of {system} changed, so its figures may be too low", file=sys.stderr)


def measure(targets: Mapping[str, Target], options: argparse.Namespace) -> Rates:
    """Run all rounds. The order of the systems is reversed in every other round."""
    rates: Rates = {variant: {name: {} for name in options.commands} for variant in options.variants}
    for number in range(options.rounds):
        print(f"round {number + 1} of {options.rounds}", file=sys.stderr, flush=True)
        for variant, commands in rates.items():
            for name, systems in commands.items():
                load = Load(COMMANDS[name], *VARIANTS[variant])
                for system in list(targets)[:: -1 if number % 2 else 1]:
                    systems.setdefault(system, []).append(targets[system].measure(load, options.seconds))
    return rates


def table(rates: Rates, variants: Sequence[str]) -> list[str]:
    """Return a Markdown table with a row for each command, and a group of columns for each variant."""
    others = [system for system in SYSTEMS[1:] if system in rates[variants[0]]["set"]]
    header = ["Command"]
    for variant in variants:
        keys = "Hot key" if VARIANTS[variant][0] else "Many keys"
        header += [f"{keys}, ops/s", "÷ SET or GET", *(f"÷ {system.replace('valkey', 'Valkey')}" for system in others)]
    rows = [header]
    for name in rates[variants[0]]:
        row = [COMMANDS[name].label]
        for variant in variants:
            systems = rates[variant][name]
            ours, reference = systems["fastkv"], rates[variant][COMMANDS[name].reference]["fastkv"]
            row += [f"{statistics.median(ours):,.0f}", "" if name in REFERENCES else _ratio(ours, reference)]
            row += [_ratio(ours, systems[system]) if system in systems else "" for system in others]
        rows.append(row)
    lines = [f"| {' | '.join(row)} |" for row in rows]
    return [lines[0], "|---|" + "---:|" * (len(header) - 1), *lines[1:]]


def _ratio(ours: Sequence[float], theirs: Sequence[float]) -> str:
    return f"{statistics.median(one / other for one, other in zip(ours, theirs, strict=True)):.2f}"


def parse_options() -> argparse.Namespace:
    """Parse the command line, and exit if it is invalid or a program is missing."""
    parser = common.make_parser("redis_commands", __doc__, rounds=3)
    parser.add_argument("--seconds", type=float, default=0.25, help="duration of each load (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=5000, help="how many the many keys are (default: %(default)s)")
    parser.add_argument("--commands", default=",".join(COMMANDS), help="set and get always run (default: %(default)s)")
    parser.add_argument("--variants", default=",".join(VARIANTS), help="(default: %(default)s)")
    parser.add_argument("--systems", default="fastkv,valkey", help="fastkv alone skips Valkey (default: %(default)s)")
    parser.add_argument("--valkey", default="valkey-server", metavar="PROGRAM", help="(default: %(default)s)")
    parser.add_argument("--earlier", type=Path, metavar="CHECKOUT", help="also measure this checkout, built in place")
    options = parser.parse_args()
    for option, known, always in (
        ("commands", COMMANDS, REFERENCES),
        ("variants", VARIANTS, ()),
        ("systems", SYSTEMS, ("fastkv", "earlier") if options.earlier else ("fastkv",)),
    ):
        chosen = {*getattr(options, option).split(","), *always}
        if unknown := chosen.difference(known):
            parser.error(f"unknown --{option}: {', '.join(sorted(unknown))}; choose from {', '.join(known)}")
        setattr(options, option, [name for name in known if name in chosen])
    if min(options.rounds, options.keys) < 1:
        parser.error("--rounds and --keys must be at least 1")
    if "earlier" in options.systems and not (options.earlier and (options.earlier / "fastkv").is_dir()):
        parser.error("--earlier must name a checkout of fastkv")
    if missing := redis_benchmark.missing():
        parser.error(f"not installed: {missing}")
    if "valkey" in options.systems:
        options.valkey = common.find_valkey(parser, options.valkey)
    return options


def main() -> int:
    """Print a table without pipelining, and one with it."""
    options = parse_options()
    with common.record_results(options) as results, ExitStack() as stack:
        if "valkey" in options.systems:
            results["valkey"] = Redis(options.valkey).version()
        targets = {system: stack.enter_context(serving(system, options)) for system in options.systems}
        rates = results["rates"] = measure(targets, options)
        for depth, title in ((1, "Without pipelining"), (PIPELINE, f"With `-P {PIPELINE}`")):
            if variants := [variant for variant in rates if VARIANTS[variant][1] == depth]:
                print(f"{title}:", "", *table(rates, variants), "", sep="\n")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchmarkError, RedisError) as error:
        sys.exit(f"error: {error}")
