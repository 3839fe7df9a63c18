"""Run every operation at two sizes, a hundredfold apart, and fail if its cost grows faster than is documented.

    python -m bench.growth
    python -m bench.growth 'HSET|HDEL' KV/Range --axes value,collection

The cost is the CPU time of all three nodes. Values have 40 kB and 4 MB, collections 500 and 50,000 elements, and stores
2,000 and 200,000 keys.
"""

import argparse
import asyncio
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

from bench.cluster.nodes import running
from bench.growth import other_cases, redis_cases
from bench.growth.cases import FACTOR, Axis, Case, Growth, Result, select
from bench.growth.fixtures import axis_of
from bench.growth.known import KNOWN
from bench.growth.target import connect

CASES = [*other_cases.ETCD, *other_cases.NATIVE, *redis_cases.CASES]
"""FLUSHALL comes last, because the fixtures must be built again after it."""
MIN_ROUNDS, MAX_ROUNDS = 2, 6
"""More rounds than the minimum give a cost that grows too fast the chance to prove that it was noise."""
SETTINGS = {"raft": {"election_timeout_ms": 10_000}, "limits": {"request_timeout_ms": 60_000}}
"""A busy machine must cause no election and no timeout."""

Measure = Callable[[], Awaitable[float]]


async def compare(
    case: Case, axis: Axis, small: Measure, large: Measure, settle: Callable[[], Awaitable[None]]
) -> Result:
    """Measure both sizes in turns. The cheapest round of each counts, because background work only adds to a cost."""
    growth = case.growth if axis == axis_of(case) else Growth.CONSTANT
    small_us, large_us = [], []
    while True:
        if len(small_us) >= MIN_ROUNDS:
            await settle()
        small_us.append(await small())
        large_us.append(await large())
        result = Result(case.name, axis, growth, min(small_us), min(large_us))
        if len(small_us) >= (MAX_ROUNDS if result.grows_too_fast else MIN_ROUNDS):
            return result


async def run(cases: Sequence[Case], axes: Sequence[Axis], directory: Path) -> list[Result]:
    """Measure the cases, and print each result. Only the large store gets large fixtures."""
    results = []
    with (
        running("small", directory, etcd=True, settings=SETTINGS) as small_nodes,
        running("large", directory, etcd=True, settings=SETTINGS) as large_nodes,
    ):
        async with (
            connect(small_nodes, Axis.STORE.value) as small,
            connect(large_nodes, Axis.STORE.value * FACTOR) as large,
        ):
            for case in cases:
                own = axis_of(case) or Axis.STORE
                baseline = partial(large.measure, case, own.value)
                pairs = {
                    own: (baseline, partial(large.measure, case, own.value * FACTOR)),
                    Axis.STORE: (partial(small.measure, case, own.value), baseline),
                }
                # The store comes first, because a large case can leave tombstones until the next checkpoint.
                for axis in filter(axes.__contains__, reversed(pairs)):
                    try:
                        results.append(result := await compare(case, axis, *pairs[axis], large.wait_until_idle))
                    except Exception as error:
                        error.add_note(f"in the case {case.name}")
                        raise
                    print(f"{verdict(result):5} {result}", flush=True)
    return results


def verdict(result: Result) -> str:
    """Return `ok`, `FAIL`, or `known` for a failure that is listed."""
    if not result.grows_too_fast:
        return "ok"
    return "known" if (result.axis, result.case) in KNOWN else "FAIL"


def report(results: Sequence[Result], *, allows_known: bool) -> int:
    """Print the costs that grow too fast, worst first, and return the exit status."""
    failed = [result for result in results if result.grows_too_fast]
    print(f"\n{len(failed)} of {len(results)} costs grow faster than documented")
    for result in sorted(failed, key=lambda result: -result.large_us):
        print(f"{verdict(result):5} {result}")
        if reason := KNOWN.get((result.axis, result.case)):
            print(f"      {reason}")
    return int(any(verdict(result) == "FAIL" or not allows_known for result in failed))


def main(arguments: Sequence[str]) -> int:
    """Run the selected cases, and return the exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.growth", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="run the cases with a word that this regex matches")
    parser.add_argument("--axes", default="value,collection,store", help="(default: %(default)s)")
    parser.add_argument("--list", action="store_true", help="only list the cases")
    parser.add_argument("--allow-known", action="store_true", help="do not fail for the cases in known.py")
    parser.add_argument("--data-dir", type=Path, default=Path("data/bench"), help="directory for the nodes' data")
    options = parser.parse_args(arguments)
    cases = select(CASES, options.names)
    axes = options.axes.upper().split(",")
    if not cases:
        parser.error("no case has such a name; see --list")
    if not Axis.__members__.keys() >= set(axes):
        parser.error(f"invalid --axes: {options.axes}")
    if options.list:
        print(*(f"{case.growth.value:10} {case.name}" for case in cases), sep="\n")
        return 0
    results = asyncio.run(run(cases, [Axis[name] for name in axes], options.data_dir))
    return report(results, allows_known=options.allow_known)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
