"""Measure the leader's CPU time per JSON command, beside that of SET and GET with the same bytes, and of one Kvrocks.

    python -m bench.cluster.documents --kvrocks kvrocks

A document is an order with lines of about 100 bytes. The changed field is its last, which takes the longest to find.
50 connections, or 4 for 1 MB, send one command at a time, to 100 keys. The time is that of all threads. Kvrocks syncs
every write.
"""

import argparse
import json
import statistics
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from bench.cluster import common
from bench.cluster.redis_commands import serving
from bench.cluster.redis_loads import CONNECTIONS, Target
from bench.compare import kvrocks
from bench.compare.system import BenchmarkError
from bench.processes import temporary_servers

KEYS = 100
SIZES = {"1 kB": (1000, 20_000, CONNECTIONS), "100 kB": (100_000, 500, CONNECTIONS), "1 MB": (1_000_000, 50, 4)}
"""The bytes of a document, the commands of a round, and the connections."""
COMMANDS = {
    "SET": "-x SET string:__rand_int__",
    "JSON.SET": "-x JSON.SET json:__rand_int__ $",
    "JSON.SET of a field": "JSON.SET json:__rand_int__ $.status 2",
    "GET": "GET string:__rand_int__",
    "JSON.GET": "JSON.GET json:__rand_int__",
}


def make_document(nbytes: int) -> bytes:
    """Return an order of about this size."""
    line = {"sku": "A-1029384", "name": "Green tea, loose, 250 g", "price": 12.95, "count": 3, "tags": ["food", "new"]}
    order = {"id": 1234567, "lines": [line] * (nbytes // 100), "status": 1}
    return json.dumps(order, separators=(",", ":")).encode()


@contextmanager
def serving_kvrocks(options: argparse.Namespace) -> Iterator[Target]:
    """Start Kvrocks, and stop it on exit."""
    with temporary_servers("kvrocks", options.data_dir) as servers:
        port = kvrocks.start(options.kvrocks, servers, {"workers": 2})
        with Target(port, KEYS, *servers.pids.values()) as target:
            yield target


def measure(target: Target, name: str, document: bytes, count: int, connections: int) -> float:
    """Return the microseconds of CPU time per command."""
    command = f"redis-benchmark -p {target.port} -q -e -c {connections} -n {count} -r {KEYS} {COMMANDS[name]}".split()
    with target.timed():
        done = subprocess.run(command, input=document, capture_output=True, check=False, timeout=600)
    if done.returncode or b"Error" in done.stdout + done.stderr:
        raise BenchmarkError(f"{name} has failed: {(done.stderr or done.stdout)[-500:]!r}")
    return 1e6 * target.cpu_s[1] / count


def main() -> None:
    """Print the median for each size, system and command."""
    parser = common.make_parser("documents", __doc__, rounds=5)
    parser.add_argument("--kvrocks", metavar="PROGRAM", help="also measure this Kvrocks")
    options = parser.parse_args()
    options.keys = KEYS
    with common.record_results(options) as results, ExitStack() as stack:
        targets = {"fastkv": stack.enter_context(serving("fastkv", options))}
        if options.kvrocks:
            targets["Kvrocks"] = stack.enter_context(serving_kvrocks(options))
        times = results["times"] = {}
        for size, (nbytes, count, connections) in SIZES.items():
            document = make_document(nbytes)
            for system, target in targets.items():
                for number in range(KEYS):
                    target.client.set(f"string:{number:012d}", document)
                    target.client.execute_command("JSON.SET", f"json:{number:012d}", "$", document)
                row = times[f"{system}, {size}"] = {name: [] for name in COMMANDS}
                for name in [*COMMANDS] * options.rounds:
                    row[name].append(measure(target, name, document, count, connections))
                print(system, size, {name: round(statistics.median(each), 1) for name, each in row.items()}, flush=True)


if __name__ == "__main__":
    try:
        main()
    except BenchmarkError as error:
        sys.exit(f"error: {error}")
