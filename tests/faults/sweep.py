"""Corruption sweep: each seed corrupts one place in a copy of a data directory, and a start must not miss it.

    python -m tests.faults.sweep --count 5000          # seeds 0 to 4999
    python -m tests.faults.sweep --seed 77 --count 1   # one of them again

The sweep runs in its own process, because a crash by a signal is one of the failures that it looks for. A start must
either fail with an error that names the file and the remedy, or recover exactly what was acknowledged, and `fastkv
check` must agree with it.
"""

import argparse
import json
import random
import sys
import tempfile
from collections import Counter
from pathlib import Path

from fastkv.errors import StorageError
from fastkv.offline.check import COPY, check, locked
from tests.faults.corruption import NODE, Mutation, State, copied, files_of, make, mutate, start


class UndetectedCorruption(Exception):
    """A start has trusted corrupt data, or the check disagrees with the start."""


def one(pristine: Path, acknowledged: State, scratch: Path, seed: int) -> tuple[Mutation, str]:
    """Corrupt a copy in one place and start from it. Return the mutation, and "refused" or "recovered"."""
    rng = random.Random(seed)
    path = copied(pristine, scratch / "copy")
    files = files_of(path / NODE)
    store = [file for file in files if file.suffix == ".mdb"]
    mutation = mutate(path, rng, store if rng.random() < 0.4 else files)
    with locked(path / NODE):
        damaged = check(path / NODE).corrupt_parts - {COPY}
    try:
        found = start(path)
    except StorageError as error:
        if "fastkv check" not in str(error) and "belongs to" not in str(error) and "format" not in str(error):
            raise UndetectedCorruption(f"seed {seed}, {mutation}: no remedy in the error: {error}") from error
        if not damaged:
            raise UndetectedCorruption(f"seed {seed}, {mutation}: check passes, start fails: {error}") from error
        return mutation, "refused"
    if found != acknowledged:
        raise UndetectedCorruption(f"seed {seed}, {mutation}: {found} instead of {acknowledged}")
    if damaged:
        raise UndetectedCorruption(f"seed {seed}, {mutation}: check reports {damaged} as corrupt, start succeeds")
    return mutation, "recovered"


def sweep(first: int, count: int) -> Counter[tuple[str, str]]:
    """Run the seeds in order, and count each (kind of mutation, outcome)."""
    outcomes: Counter[tuple[str, str]] = Counter()
    with tempfile.TemporaryDirectory() as directory:
        scratch = Path(directory)
        acknowledged, _ = make(scratch / "pristine", entries=240, seed=first)
        for seed in range(first, first + count):
            print(f"seed {seed}", file=sys.stderr, flush=True)      # identifies the seed after a crash
            mutation, outcome = one(scratch / "pristine", acknowledged, scratch, seed)
            outcomes[mutation.kind, outcome] += 1
    return outcomes


def main() -> None:
    """Run the sweep from the command line."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--seed", type=int, default=0, help="the first")
    parser.add_argument("--count", type=int, default=100)
    arguments = parser.parse_args()
    outcomes = sweep(arguments.seed, arguments.count)
    print(json.dumps({f"{kind}: {outcome}": times for (kind, outcome), times in sorted(outcomes.items())}))


if __name__ == "__main__":
    main()
