"""A wrapper for redis-benchmark, for any RESP server on 127.0.0.1."""

import csv
import resource
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence

from bench.compare.loads import TRANSACTION_KEYS, Data, Load
from bench.compare.system import BenchmarkError, Measurement
from bench.processes import Servers

FILL_BATCH = 1000
WARM_UP_OPERATIONS = 5000


def missing() -> str | None:
    return None if shutil.which("redis-benchmark") else "redis-benchmark (Debian: redis-tools)"


def fill(port: int, data: Data) -> None:
    """Write every key once, with the 16-byte names that redis-benchmark uses, starting at `key:000000000000`."""
    with socket.create_connection(("127.0.0.1", port), timeout=30) as client:
        for count, commands in _set_batches(data):
            client.sendall(commands)
            expected = b"+OK\r\n" * count
            received = b""
            while len(received) < len(expected):
                part = client.recv(1 << 16)
                if not part:
                    break
                received += part
            if received != expected:
                raise BenchmarkError(f"failed to store the initial keys: {received[:100]!r}")


def run(port: int, servers: Servers, load: Load, data: Data, seconds: float) -> Measurement:
    """Run a load for about `seconds`, measuring the CPU time of `servers`. Raises BenchmarkError on an error reply."""
    # redis-benchmark takes a request count, not a duration, so estimate the count with a short run.
    warm_up = _benchmark(port, load, data, WARM_UP_OPERATIONS)
    count = max(WARM_UP_OPERATIONS, int(float(warm_up["rps"]) * seconds))
    cpu, used = servers.cpu_seconds(), resource.getrusage(resource.RUSAGE_CHILDREN)
    began = time.monotonic()
    output = _benchmark(port, load, data, count)
    elapsed_s = time.monotonic() - began
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return Measurement(
        throughput=float(output["rps"]),
        p50_us=float(output["p50_latency_ms"]) * 1000,
        p99_us=float(output["p99_latency_ms"]) * 1000,
        p999_us=None,
        failed=0,  # redis-benchmark stops at the first error
        operations=count,
        seconds=elapsed_s,
        tool_cpu_seconds=after.ru_utime + after.ru_stime - used.ru_utime - used.ru_stime,
        server_cpu_seconds={name: now - cpu[name] for name, now in servers.cpu_seconds().items()},
    )


def _benchmark(port: int, load: Load, data: Data, count: int) -> dict[str, str]:
    if load.operation == "txn":
        arguments = ["MSET", *["key:__rand_int__", data.value] * TRANSACTION_KEYS]
    else:
        arguments = ["-d", str(data.value_bytes), "-t", "get" if load.reads else "set"]
    return execute(port, arguments, connections=load.connections, depth=load.depth, count=count, keys=data.keys)


def execute(
    port: int, arguments: Sequence[str], *, connections: int, depth: int, count: int, keys: int
) -> dict[str, str]:
    """Run redis-benchmark and return its CSV row. Raises BenchmarkError on an error reply.

    Each `__rand_int__` in `arguments` becomes a number below `keys`. Latencies are for a pipeline of `depth` commands.
    """
    command = ["redis-benchmark", "-p", str(port), "--csv", "-e", "-c", str(connections)]
    command += ["-P", str(depth), "-n", str(count), "-r", str(keys), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300)
    rows = list(csv.DictReader(done.stdout.splitlines()))
    if done.returncode or len(rows) != 1:
        raise BenchmarkError(f"redis-benchmark failed: {(done.stderr or done.stdout)[-500:]}")
    return rows[0]


def set_command(number: int, value: bytes) -> bytes:
    """Encode a SET as redis-benchmark sends it."""
    return b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$%d\r\n%s\r\n" % (number, len(value), value)


def _set_batches(data: Data) -> Iterator[tuple[int, bytes]]:
    value = data.value.encode()
    for start in range(0, data.keys, FILL_BATCH):
        numbers = range(start, min(start + FILL_BATCH, data.keys))
        yield len(numbers), b"".join(set_command(number, value) for number in numbers)
