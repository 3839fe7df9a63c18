"""Measure the speed of a backup and its effect on concurrent writes.

    python -m bench.cluster.backup --keys 1000000 --value-bytes 512 --rounds 3

Starts three nodes, fills them, and writes until the background work from the fill has finished. In each round, 64
connections then write with one request in flight each: first undisturbed, then during `fastkv snapshot save`. MB/s is
the file size divided by the duration of the whole command, which includes the checkpoint, the snapshot, the transfer,
verification and the sync. Finally, the file is restored locally.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator
from pathlib import Path
from typing import Any

from bench.cluster import common
from bench.cluster.background_writes import Round, WriteLoad, table
from bench.cluster.nodes import CHECKOUT, Nodes, running

RESTORED = "restored"
RELAXED_TIMEOUTS = {"raft": {"election_timeout_ms": 1000, "heartbeat_timeout_ms": 100}}
"""Prevents elections on a busy machine, which would distort the write latencies."""


def main() -> int:
    """Print each round, the medians and the restore time."""
    parser = common.make_parser("backup", __doc__, rounds=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=512)
    parser.add_argument("--quiet-seconds", type=float, default=10.0, help="duration of undisturbed writes per round")
    parser.add_argument("--settle-seconds", type=float, default=30.0, help="duration of warm-up writes after the fill")
    options = parser.parse_args()
    with (
        common.record_results(options) as results,
        tempfile.TemporaryDirectory(prefix="backup-", dir=options.data_dir.resolve()) as directory,
    ):
        file = Path(directory) / "round.fkvbackup"
        results["rounds"] = rounds = table("backup", measure(file, options))
        results["restore_seconds"] = restore(file)
        print(f"restore of {rounds[-1].megabytes:,.0f} MB: {results['restore_seconds']:.1f} s")
    return 0


def measure(file: Path, options: argparse.Namespace) -> Generator[Round]:
    """Run all rounds on one cluster. The backup of the last round is kept."""
    with running("backed-up", options.data_dir, settings=RELAXED_TIMEOUTS) as nodes:
        nodes.fill(options.keys, options.value_bytes, connections=8, depth=32)
        settling = WriteLoad(nodes.leader().endpoint)
        time.sleep(options.settle_seconds)
        settling.stop()
        for _ in range(options.rounds):
            file.unlink(missing_ok=True)
            yield one_round(nodes, file, options.quiet_seconds)


def restore(file: Path) -> float:
    """Restore a backup into a new data directory next to it, and return the duration in seconds."""
    config = file.with_name(f"{RESTORED}.yaml")
    config.write_text(json.dumps({"cluster": {"name": RESTORED, "data_dir": str(file.with_name(RESTORED))}}))
    began = time.monotonic()
    fastkv("snapshot", "restore", str(file), "--config", str(config))
    return time.monotonic() - began


def one_round(nodes: Nodes, file: Path, quiet_s: float) -> Round:
    """Measure writes before and during a backup."""
    leader = nodes.leader()
    quiet = WriteLoad(leader.endpoint)
    time.sleep(quiet_s)
    before = quiet.stop()
    busy = WriteLoad(leader.endpoint)
    began = time.monotonic()
    saved = fastkv("snapshot", "save", str(file), "--endpoints", nodes.endpoints)
    seconds = time.monotonic() - began
    return Round.of(saved["bytes"], seconds, before, busy.stop())


def fastkv(*arguments: str) -> dict[str, Any]:
    """Run a fastkv command and return its JSON output. Raises CalledProcessError on failure."""
    command = [sys.executable, "-m", "fastkv", *arguments, "--json"]
    done = subprocess.run(command, cwd=CHECKOUT, stdout=subprocess.PIPE, check=True)
    output: dict[str, Any] = json.loads(done.stdout)
    return output


if __name__ == "__main__":
    sys.exit(main())
