"""Command line of `python -m bench.report`."""

import argparse
import json
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

from bench import report
from bench.cluster.common import find_valkey
from bench.report.tables import COMMANDS, LOADS, PAGES, RESP_LOADS, RESULTS, SIZES, fill_in

BENCHMARKS = {
    "replicated": "compare --systems redis-replicated,fastkv-resp,redis --seconds 5 --rounds 5 "
    f"--loads {','.join(RESP_LOADS)} --valkey {{valkey}}",
    "compare": "compare --systems etcd,fastkv-etcd,fastkv-resp-lease,fastkv --seconds 5 --rounds 3 "
    f"--loads {','.join(sorted(LOADS))},lease-get-c1,http-get-c64,http-put-c64",
    **{name: f"cluster.sizes {arguments} --valkey {{valkey}}" for name, arguments in SIZES.items()},
    "cold": "cluster.cold --rounds 8",
    "commands": f"cluster.redis_commands --commands {','.join(COMMANDS)} --variants many,many-pipelined "
    "--seconds 5 --valkey {valkey}",
    "cpu": f"cluster.redis_cpu --commands {','.join(COMMANDS)} --rounds 5 --valkey {{valkey}}",
    "distance": "cluster.redis_latency --rounds 1",
    "queues": "cluster.queues --jobs 1500 --valkey {valkey}",
    "etcd": "etcd_api --loads list,watch,kubernetes --seconds 5",
    "idle": "cluster.idle --seconds 10",
    "scaling": "cluster.shards scaling --rounds 9",
    "independence": "cluster.shards independence --rounds 3",
    "pause": "cluster.shards pause --rounds 3",
    "encryption": "cluster.encryption --seconds 5 --rounds 5",
    "failover": "cluster.failover --rounds 10",
    "sites": "cluster.sites",
    "documents": "cluster.documents --kvrocks kvrocks",
    "backup": "cluster.backup --rounds 1",
    "import": "cluster.redis_import --rounds 1 --only replica --valkey {valkey}",
}
"""The arguments of `python -m bench.…`. Reads are sorted first, because a burst of writes slows those of etcd."""


def measure(name: str, options: argparse.Namespace) -> Any:
    """Run a benchmark, and return its results with four significant digits. Exit if it fails."""
    output = options.data_dir / f"{name}.json"
    if not output.exists():
        arguments = shlex.split("bench." + BENCHMARKS[name].format(valkey=shlex.quote(options.valkey)))
        print("==", *arguments, flush=True)
        command = [sys.executable, "-m", *arguments, f"--data-dir={options.data_dir}", f"--output={output}"]
        if subprocess.run(command, check=False).returncode:
            output.unlink(missing_ok=True)
            sys.exit(f"{arguments[0]} has failed. Fix the cause, and continue with --resume")
    results = json.loads(output.read_text(), parse_float=lambda text: float(f"{float(text):.4g}"))
    del results["rounds" if "rows" in results else "machine"]       # bench.compare has the machine, and summary rows
    return results


def record(name: str, measured: Any) -> None:
    """Replace the recorded results of one benchmark."""
    results = json.loads(RESULTS.read_text()) | {name: measured}
    lines = [f'"{each}": {json.dumps(results[each])}' for each in BENCHMARKS if each in results]
    RESULTS.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def main() -> None:
    """Measure, and update the pages."""
    parser = argparse.ArgumentParser(prog="python -m bench.report", description=report.__doc__)
    parser.add_argument("--valkey", default="valkey-server", metavar="PROGRAM", help="(default: %(default)s)")
    parser.add_argument("--data-dir", type=Path, default=Path("data/bench"), help="directory on the disk to measure")
    parser.add_argument(
        "--only", default=",".join(BENCHMARKS), metavar="NAMES",
        help="measure these, and keep the other results (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument("--resume", action="store_true", help="skip what an interrupted run has measured")
    parser.add_argument("--tables-only", action="store_true", help="write the tables from the recorded results")
    options = parser.parse_args()
    names = options.only.split(",")
    if unknown := set(names) - set(BENCHMARKS):
        parser.error(f"unknown benchmark {', '.join(sorted(unknown))}: choose from {', '.join(BENCHMARKS)}")
    if not options.tables_only:
        options.valkey = find_valkey(parser, options.valkey)
        for name in () if options.resume else names:
            (options.data_dir / f"{name}.json").unlink(missing_ok=True)
        for name in names:
            record(name, measure(name, options))
    results = json.loads(RESULTS.read_text())
    if unmeasured := [name for name in BENCHMARKS if name not in results]:
        print(f"The tables are unchanged, because they also need --only {','.join(unmeasured)}")
        return
    for page in PAGES:
        page.write_text(fill_in(page.read_text(), results))


if __name__ == "__main__":
    main()
