"""The C baseline in `bench/baseline/`, which does the minimum work for a replicated, durable write."""

import shutil
import subprocess
from pathlib import Path

from bench.compare import redis_benchmark
from bench.compare.loads import Data, Load
from bench.compare.system import BenchmarkError, Measurement
from bench.processes import Servers
from fastkv.chaos.local.ports import free_ports

SOURCES = Path(__file__).parents[1] / "baseline"


class Baseline:
    """A leader and two followers on 127.0.0.1. They store no keys, hold no elections and validate nothing."""

    name = "baseline"

    def missing(self) -> str | None:
        return None if shutil.which("cc") else "a C compiler (Debian: gcc)"

    def version(self) -> str:
        return _output_of("cc", "--version").splitlines()[0]

    def start(self, directory: Path, servers: Servers) -> None:
        self._directory, self._servers = directory, servers
        for program in ("client", "leader", "follower"):
            _output_of("cc", "-O2", "-pthread", "-o", directory / program, SOURCES / f"{program}.c")
        self._port, *self._follower_ports = free_ports(3)
        for number, port in enumerate(self._follower_ports, 1):
            self._serve(f"follower-{number}", "follower", port)

    def fill(self, data: Data) -> None:
        """Start the leader, which needs only the request size from `data`."""
        self._serve("leader", "leader", self._port, self._request_bytes(data), *self._follower_ports)

    def _request_bytes(self, data: Data) -> int:
        return len(data.key(0)) + data.value_bytes

    def _serve(self, name: str, program: str, port: int, *more: int) -> None:
        self._servers.start(name, [f"./{program}", str(port), f"{name}.wal", *map(str, more)])
        self._servers.until(lambda: "listening" in self._servers.output(name))

    def leader(self) -> str:
        """Return the name of the leader's process."""
        return "leader"

    def supports(self, load: Load) -> bool:
        return load.operation == "put" and load.depth == 1

    def run(self, load: Load, data: Data, seconds: float) -> Measurement:
        cpu = self._servers.cpu_seconds()
        client = self._directory / "client"
        output = _output_of(client, self._port, self._request_bytes(data), load.connections, seconds)
        responses, took_s, tool_s, p50_us, p99_us, p999_us = map(float, output.split())
        return Measurement(
            throughput=responses / took_s,
            p50_us=p50_us,
            p99_us=p99_us,
            p999_us=p999_us,
            failed=0,
            operations=int(responses),
            seconds=took_s,
            tool_cpu_seconds=tool_s,
            server_cpu_seconds={name: now - cpu[name] for name, now in self._servers.cpu_seconds().items()},
        )


class BaselineResp(Baseline):
    """The baseline driven by redis-benchmark, which itself uses part of the CPU."""

    name = "baseline-resp"

    def missing(self) -> str | None:
        return super().missing() or redis_benchmark.missing()

    def _request_bytes(self, data: Data) -> int:
        return len(redis_benchmark.set_command(0, data.value.encode()))

    def run(self, load: Load, data: Data, seconds: float) -> Measurement:
        return redis_benchmark.run(self._port, self._servers, load, data, seconds)


def _output_of(*command: object) -> str:
    done = subprocess.run([str(part) for part in command], capture_output=True, text=True)
    if done.returncode:
        raise BenchmarkError(f"{command[0]} exited with status {done.returncode}: {done.stderr.strip()}")
    return done.stdout
