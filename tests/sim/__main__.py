"""`python -m tests.sim`: run seeds, or measure how many seeds it takes to catch a planted bug."""

import argparse
import gc
import logging
import os
import sys
import time

from fastkv import compiled
from tests.sim.bugs import BUGS, LIMIT, seeds_until_caught
from tests.sim.report import report
from tests.sim.shrink import run, shrink


def parse_seed(text: str) -> int:
    """Parse a number. `today` is the date in UTC with five zeros, so that each night has seeds of its own."""
    return int(time.strftime("%Y%m%d00000", time.gmtime()) if text == "today" else text)


def arguments() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(prog="python -m tests.sim", description=__doc__)
    parser.add_argument("--seed", type=parse_seed, default=0, help="the first seed, or `today`")
    parser.add_argument("--count", type=int, default=1, help="how many seeds, from --seed on")
    parser.add_argument("--operations", type=int, default=2000, help="client operations a seed (default: 2000)")
    parser.add_argument("--nodes", type=int, default=5, help="members of the cluster at first (default: 5)")
    parser.add_argument("--skip", default="", help="numbers of faults to leave out: 1,2,3")
    parser.add_argument("--shrink", action="store_true", help="look for a shorter run that fails, too")
    parser.add_argument("--journal", action="store_true", help="print what happened in each run")
    parser.add_argument("--quiet", action="store_true", help="a line for every hundred seeds only, and failures")
    parser.add_argument("--bug", choices=sorted(BUGS), help="bring this bug back, and say how many seeds catch it")
    return parser.parse_args()


def main() -> int:
    """Return 0 if no seed violates an invariant or, with --bug, if the bug is caught."""
    args = arguments()
    if args.bug and compiled.IN_USE:       # bugs patch functions, which needs the interpreter
        os.execve(sys.executable, sys.orig_argv, {**os.environ, "FASTKV_INTERPRETED": "1"})
    logging.disable(logging.WARNING)        # the nodes report each injected fault
    if args.bug:
        caught = seeds_until_caught(args.bug, first=args.seed, operations=args.operations, nodes=args.nodes)
        print(f"caught after {caught[0]} seeds: {caught[1]}" if caught else f"not caught by {LIMIT} seeds")
        return 0 if caught else 1
    return run_seeds(args)


def run_seeds(args: argparse.Namespace) -> int:
    """Run the seeds in order. Return 1 if any fails."""
    print(f"seeds {args.seed} to {args.seed + args.count - 1}", flush=True)
    broken, began = 0, time.monotonic()
    skipped = frozenset(int(number) for number in args.skip.split(",") if number)
    for number, seed in enumerate(range(args.seed, args.seed + args.count), 1):
        world, failure = run(seed, args.nodes, args.operations, skipped)
        if failure is not None:
            broken += 1
            shorter = shrink(failure) if args.shrink else failure
            print(f"{report(shorter.world, shorter.violation)}\nto see it again: {shorter.command}", file=sys.stderr)
        elif not args.quiet:
            print(
                f"seed {seed}: {world.seen.operations} operations, {len(world.faults.injected)} faults, "
                f"{world.events.now // 1000} ms, {world.digest()[:16]}, {world.plan.features.name}"
            )
        if args.journal and failure is None:
            print("\n".join(world.journal))
        del world, failure
        if number % 100 == 0 or number == args.count > 1:
            gc.collect()
            print(f"{number} seeds, {broken} failed, {(time.monotonic() - began) / number:.3f} s each", flush=True)
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
