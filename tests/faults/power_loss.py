"""Runs power loss rounds from the command line, for more seeds than the test suite has time for.

    python -m tests.faults.power_loss storage|one|three [--seeds FIRST:BEHIND] [--directory D]

`storage` tests a node's storage layer (`storage_rounds`); `one` and `three` test that many real nodes under load
(`node_rounds`). It prints one line per round, and exits with status 1 if anything acknowledged is missing.
"""

import argparse
import shutil
import sys
import tempfile
import time
from pathlib import Path

from tests.faults.lossy_mount import CannotMount, LossyMount
from tests.faults.node_rounds import LossyCluster, node_round
from tests.faults.storage_node import save_snapshot
from tests.faults.storage_rounds import Outcome, storage_round

NODES = {"one": 1, "three": 3}


def run(what: str, seed: int, directory: Path, snapshot: Path | None) -> Outcome:
    """Run one round in a fresh directory. A failed assertion of a node round is returned as its outcome."""
    directory.mkdir(parents=True)
    if snapshot is not None:
        with LossyMount(directory) as disk:
            return storage_round(seed, disk, snapshot)
    with LossyCluster(directory, NODES[what]) as lossy:
        try:
            return node_round(seed, lossy)
        except AssertionError as broken:
            return Outcome([str(broken)])


def main() -> int:
    """Run the rounds and return the exit status."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults.power_loss", description="Rounds of power loss.")
    parser.add_argument("what", choices=["storage", *NODES])
    parser.add_argument("--seeds", default="0:10", help="FIRST:BEHIND; default 0:10")
    parser.add_argument("--directory", type=Path, help="where the disks are; default: a temporary directory")
    args = parser.parse_args()
    first, _, behind = args.seeds.partition(":")
    base = args.directory or Path(tempfile.mkdtemp(prefix="power-loss-"))
    failed = cuts = kills = promised = 0
    snapshot = save_snapshot(base) if args.what == "storage" else None
    for seed in range(int(first), int(behind)):
        began = time.monotonic()
        try:
            outcome = run(args.what, seed, base / str(seed), snapshot)
        except CannotMount as why:
            print(f"power loss cannot be tested here: {why}", file=sys.stderr)
            return 1
        took_s = time.monotonic() - began
        counts = f"{outcome.cuts} cuts, {outcome.promised} promised, {len(outcome.wrong)} wrong"
        print(f"seed {seed}: {counts}, {took_s:.1f} s", flush=True)
        cuts, kills, promised = cuts + outcome.cuts, kills + outcome.kills, promised + outcome.promised
        if outcome.wrong:
            failed += 1
            print("\n".join(["  " + line for line in outcome.wrong[:10] + outcome.events]), flush=True)
        else:
            shutil.rmtree(base / str(seed))
    print(f"{failed} failed; {cuts} power cuts, {kills} kills, {promised} promised entries or writes; {base}")
    return 1 if failed or not cuts else 0


if __name__ == "__main__":
    sys.exit(main())
