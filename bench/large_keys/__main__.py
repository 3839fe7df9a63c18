"""Compare the CPU time of every Redis command on large inputs with Valkey's, and fail above three times as much.

    python -m bench.large_keys --valkey ../valkey/src/valkey-server
    python -m bench.large_keys 'S(INTER|UNION)' KEYS --shapes short,long

One node and one Valkey with `appendfsync always` take turns. The cost is the CPU time of all threads until the server
is idle again, in the median round. The node restarts after a checkpoint, so that its inputs come from the store.
"""

import argparse
import itertools
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from statistics import median

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from bench.compare.redis import Redis
from bench.growth.cases import Case, select
from bench.large_keys.cases import CASES, PARTS
from bench.large_keys.inputs import SHAPES, Inputs
from bench.large_keys.server import Server
from bench.processes import temporary_servers

MAX_RATIO = 3.0
MAX_DEPTH = 500
WARM_UP_ROUNDS = 2
TURN_US = 4000
"""A cheaper case is repeated in one pipeline. Otherwise the cost of waking a server would hide its own."""


@dataclass(frozen=True)
class Result:
    """The CPU time of one execution of a case."""

    case: str
    shape: str
    fastkv_us: float
    valkey_us: float

    @property
    def ratio(self) -> float:
        """The multiple of Valkey's time."""
        return self.fastkv_us / self.valkey_us

    def __str__(self) -> str:
        return f"{self.ratio:6.1f}x {self.fastkv_us:10,.1f} {self.valkey_us:10,.1f} µs  {self.shape:8} {self.case}"


@contextmanager
def loaded_servers(names: set[str], inputs: Inputs, options: argparse.Namespace) -> Iterator[tuple[Server, Server]]:
    """Yield fastkv and Valkey, with the data of these placeholders."""
    with (
        running("large", options.data_dir, count=1, settings={"storage": {"checkpoint_age_s": 1}}) as nodes,
        temporary_servers("valkey", options.data_dir) as servers,
    ):
        valkey, node = Redis(options.valkey), nodes.leader()
        valkey.start(servers.directory, servers)
        with closing(Server(nodes.servers, node.raft_port)) as ours, closing(Server(servers, valkey.port)) as theirs:
            theirs.load([["CONFIG", "SET", "auto-aof-rewrite-percentage", 0]])
            for name, server in itertools.product(sorted(names), (ours, theirs)):
                server.load(inputs.build(name))
            ours.close()
            restart_from_store(nodes)
            yield ours, theirs


def restart_from_store(nodes: Nodes) -> None:
    """Wait for a checkpoint of all data, and restart the node with the default settings."""
    node, name = nodes.leader(), "checkpoint_duration_seconds_count"
    wanted = node.metric(name) + 2      # one may be in progress
    nodes.servers.until(lambda: node.put("written", "") and node.metric(name) >= wanted)
    node.stop()
    nodes.configure(storage={"checkpoint_age_s": 0})
    nodes.start()


def compare(cases: Sequence[Case], shape: str, options: argparse.Namespace) -> Iterator[Result]:
    """Measure the cases with one shape of members."""
    inputs, numbers = Inputs(shape, options.elements), itertools.count()
    names = {name for case in cases for name in case.placeholders} - {"i", "reply"}
    values = {name: inputs.value(name) for name in names}
    with loaded_servers(names, inputs, options) as servers:
        for key in filter(lambda value: isinstance(value, str), values.values()):
            servers[0].load([["DUMP", key]])        # into the page cache

        def run_round(case: Case, depth: int) -> list[float]:
            # The cases of bench.growth need new numbers, so that each write changes something.
            executions = [{**values, "i": next(numbers) if case in PARTS else i} for i in range(depth)]
            return [server.measure(case, executions) for server in servers]

        for case in cases:
            try:
                depth = 1
                for _ in range(WARM_UP_ROUNDS):
                    least_us = min(run_round(case, depth))
                    if is_repeatable(case):
                        depth = MAX_DEPTH if case in PARTS else min(MAX_DEPTH, 1 + int(TURN_US / least_us))
                rounds = [run_round(case, depth) for _ in range(options.rounds)]
            except Exception as error:
                error.add_note(f"in the case {case.name}")
                raise
            yield Result(case.name, shape, *map(median, zip(*rounds, strict=True)))


def is_repeatable(case: Case) -> bool:
    """Return whether all setups can precede all executions. EXISTS in a setup only asks for its data."""
    return all(step.operation == "EXISTS" for step in case.setup) or "{i}" in repr(case.setup)


def report(results: Sequence[Result]) -> int:
    """Print the results above the limit, worst first, and return the exit status."""
    failed = sorted((result for result in results if result.ratio > MAX_RATIO), key=lambda result: -result.ratio)
    print(f"\n{len(failed)} of {len(results)} take more than {MAX_RATIO:g} times Valkey's CPU time", *failed, sep="\n")
    return int(bool(failed))


def main(arguments: Sequence[str]) -> int:
    """Run the selected cases, and return the exit status."""
    parser = common.make_parser("", __doc__, rounds=3)
    parser.prog = "python -m bench.large_keys"
    parser.add_argument("names", nargs="*", metavar="NAME", help="run the cases with a word that this regex matches")
    parser.add_argument("--elements", type=int, default=100_000, help="of a collection (default: %(default)s)")
    parser.add_argument("--shapes", default=",".join(SHAPES), help="of the members (default: %(default)s)")
    parser.add_argument("--only", choices=("whole", "parts"), help="the commands on whole keys, or the others")
    parser.add_argument("--valkey", default="valkey-server", metavar="PROGRAM", help="(default: %(default)s)")
    options = parser.parse_args(arguments)
    cases, shapes = select(CASES, options.names), options.shapes.split(",")
    cases = [case for case in cases if options.only in (None, "parts" if case in PARTS else "whole")]
    if not cases:
        parser.error("no case has such a name; see bench/large_keys/cases.py")
    if unknown := set(shapes).difference(SHAPES):
        parser.error(f"unknown --shapes: {', '.join(sorted(unknown))}; choose from {', '.join(SHAPES)}")
    options.valkey = common.find_valkey(parser, options.valkey)
    with common.record_results(options) as recorded:
        recorded["cases"] = results = []
        for shape in shapes:
            for result in compare(cases, shape, options) if cases else ():
                print(result, flush=True)
                results.append(result)
            cases = [case for case in cases if case not in PARTS]
    return report(results)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
