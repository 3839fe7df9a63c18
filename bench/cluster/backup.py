"""A backup of a cluster that is being written to: how fast it is, and what the writers notice.

    python -m bench.cluster.backup --keys 1000000 --value-bytes 512 --rounds 3

Starts three nodes, fills them, and writes until what the fill has left to do is done. Then 64 connections write, each
with one request in flight: in each round first undisturbed, then while `fastkv snapshot save` takes a backup; the
writes whose latency counts are those during it. MB/s is the backup's file, divided by the time of the whole command:
the checkpoint and the snapshot that the node makes for it, its way, its verification and its sync are all in there. At
last the file is restored, on this machine.
"""

from __future__ import annotations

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
"""The figures are of writes, and of no election on a machine that has other things to do."""


def main() -> int:
    """The table of all rounds, their medians, and how long a restore takes."""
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
    """All rounds, on one cluster; the last one leaves its backup."""
    with running("backed-up", options.data_dir, settings=RELAXED_TIMEOUTS) as nodes:
        nodes.fill(options.keys, options.value_bytes, connections=8, depth=32)
        settling = WriteLoad(nodes.leader_address())
        time.sleep(options.settle_seconds)
        settling.stop()
        for _ in range(options.rounds):
            file.unlink(missing_ok=True)
            yield one_round(nodes, file, options.quiet_seconds)


def restore(file: Path) -> float:
    """Make a new cluster's data of a backup, beside it; how many seconds that takes."""
    config = file.with_name(f"{RESTORED}.yaml")
    config.write_text(json.dumps({"cluster": {"name": RESTORED, "data_dir": str(file.with_name(RESTORED))}}))
    began = time.monotonic()
    fastkv("snapshot", "restore", str(file), "--config", str(config))
    return time.monotonic() - began


def one_round(nodes: Nodes, file: Path, quiet_s: float) -> Round:
    """Writes by themselves, and writes during a backup."""
    leader = nodes.wait_for_leader()
    quiet = WriteLoad(nodes.address(leader))
    time.sleep(quiet_s)
    before = quiet.stop()
    busy = WriteLoad(nodes.address(leader))
    began = time.monotonic()
    saved = fastkv("snapshot", "save", str(file), "--endpoints", nodes.endpoints)
    seconds = time.monotonic() - began
    return Round.of(saved["bytes"], seconds, before, busy.stop())


def fastkv(*arguments: str) -> dict[str, Any]:
    """What a command says. CalledProcessError where it fails."""
    command = [sys.executable, "-m", "fastkv", *arguments, "--json"]
    done = subprocess.run(command, cwd=CHECKOUT, stdout=subprocess.PIPE, check=True)
    output: dict[str, Any] = json.loads(done.stdout)
    return output


if __name__ == "__main__":
    sys.exit(main())
