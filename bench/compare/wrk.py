"""A wrapper for wrk, which sends JSON over HTTP/1.1 without pipelining, to both fastkv and etcd.

wrk counts a status of 400 or above, a socket error or a timeout as a failure, and so does this module. Like `h2load`,
it sends the same body to the same URL for a whole run.
"""

import json
import resource
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from bench.compare.loads import Load
from bench.compare.system import BenchmarkError, Measurement

_SCRIPT = """
wrk.method = %(method)s
wrk.body = %(body)s
wrk.headers["Content-Type"] = "application/json"
function done(summary, latency, requests)
    local errors = summary.errors
    io.write(string.format(
        '{"requests": %%d, "duration_us": %%d, "bytes": %%d, "failed": %%d, "p50": %%d, "p99": %%d, "p999": %%d}\\n',
        summary.requests, summary.duration, summary.bytes,
        errors.connect + errors.read + errors.write + errors.status + errors.timeout,
        latency:percentile(50), latency:percentile(99), latency:percentile(99.9)
    ))
end
"""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a wrk run."""

    throughput: float
    succeeded: int
    failed: int
    response_bytes: int
    p50_us: float
    p99_us: float
    p999_us: float
    cpu_seconds: float

    def measurement(self, server_cpu_seconds: dict[str, float]) -> Measurement:
        """Combine this result with the servers' CPU time."""
        return Measurement(
            throughput=self.throughput,
            p50_us=self.p50_us,
            p99_us=self.p99_us,
            p999_us=self.p999_us,
            failed=self.failed,
            operations=self.succeeded,
            seconds=self.succeeded / self.throughput,
            tool_cpu_seconds=self.cpu_seconds,
            server_cpu_seconds=server_cpu_seconds,
        )


def missing() -> str | None:
    return None if shutil.which("wrk") else "wrk (Debian: wrk)"


def run(url: str, load: Load, seconds: float, directory: Path, *, method: str, body: str = "") -> Result:
    """Run a load against `url`. Raises BenchmarkError if wrk fails or no request succeeds."""
    if load.depth != 1:
        raise BenchmarkError(f"{load}: HTTP supports only one request in flight per connection")
    script = directory / "wrk.lua"
    script.write_text(_SCRIPT % {"method": _lua(method), "body": _lua(body)})
    command = ["wrk", "--threads=1", f"--connections={load.connections}", f"--duration={max(1, round(seconds))}s"]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(
        [*command, f"--script={script}", url], capture_output=True, text=True, timeout=seconds + 60, check=False
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    lines = done.stdout.strip().splitlines()
    if done.returncode or not lines or not lines[-1].startswith("{"):
        raise BenchmarkError(f"wrk failed: {(done.stderr or done.stdout)[-500:]}")
    output = json.loads(lines[-1])
    succeeded = output["requests"] - output["failed"]
    if succeeded <= 0:
        raise BenchmarkError(f"{url}: no request succeeded out of {output['requests']}")
    return Result(
        throughput=succeeded / (output["duration_us"] / 1e6),
        succeeded=succeeded,
        failed=output["failed"],
        response_bytes=output["bytes"],
        p50_us=output["p50"],
        p99_us=output["p99"],
        p999_us=output["p999"],
        cpu_seconds=after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime,
    )


def _lua(text: str) -> str:
    """Return a Lua string literal, with every non-alphanumeric byte escaped."""
    return '"' + "".join(chr(c) if chr(c).isascii() and chr(c).isalnum() else f"\\{c:03}" for c in text.encode()) + '"'
