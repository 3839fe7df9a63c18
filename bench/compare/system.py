"""The interface of a compared system, and the result of a measurement."""

from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Protocol

from bench.compare.loads import Data, Load
from bench.processes import Servers


class BenchmarkError(Exception):
    """A system or tool failed, so there is no valid result."""


@dataclass(frozen=True, slots=True)
class Measurement:
    """The result of one load on one system in one round."""

    throughput: float
    """Successful operations per second."""
    p50_us: float
    p99_us: float
    p999_us: float | None
    """None if the load generator does not report it."""
    failed: int
    operations: int
    seconds: float
    tool_cpu_seconds: float
    """The load generator's CPU time. Near `seconds`, the generator was the bottleneck."""
    server_cpu_seconds: dict[str, float]
    """The CPU time of each server process during the load."""

    @property
    def cpu_us_each(self) -> float:
        """The CPU time of all servers per operation, in µs."""
        return sum(self.server_cpu_seconds.values()) * 1e6 / max(self.operations, 1)

    def as_json(self) -> dict[str, Any]:
        return {**asdict(self), "cpu_us_each": self.cpu_us_each}


class System(Protocol):
    """A system under test. The call order is `missing`, `version`, `start`, `fill`, then `run` for each load.

    A `resp-*` load has a start of its own, and creates its data without `fill`.
    """

    name: str

    def missing(self) -> str | None:
        """Return a description of the missing dependency, or None if everything is installed."""

    def version(self) -> str:
        """Return the version that the program reports."""

    def start(self, directory: Path, servers: Servers) -> None:
        """Start with the data in `directory` and wait until it is ready. Raises BenchmarkError on failure."""

    def fill(self, data: Data) -> None:
        """Write every key once."""

    def supports(self, load: Load) -> bool:
        """Return whether the system has the API that the load uses."""

    def run(self, load: Load, data: Data, seconds: float) -> Measurement:
        """Run a load for about `seconds`. Raises BenchmarkError if the system did not do the counted work."""
