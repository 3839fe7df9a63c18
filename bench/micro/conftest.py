"""Benchmark discovery, the `measure` fixture and the summary table."""

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from bench.micro.measure import Measure, Row, table

ROWS = pytest.StashKey[list[Row]]()


def pytest_configure(config: pytest.Config) -> None:
    """Collect `bench_*` functions in `bench_*.py`, and suppress pytest-benchmark's table, which uses other units."""
    config.addinivalue_line("python_files", "bench_*.py")
    config.addinivalue_line("python_functions", "bench_*")
    config.option.benchmark_quiet = True
    config.option.benchmark_disable_gc = True
    config.stash[ROWS] = []


@pytest.fixture
def measure(request: pytest.FixtureRequest, benchmark: BenchmarkFixture) -> Measure:
    """Return the `Measure` for the requesting benchmark."""
    subject = request.path.stem.removeprefix("bench_")
    name = request.node.name.removeprefix("bench_")
    return Measure(benchmark, f"{subject}: {name}", request.config.stash[ROWS])


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print nanoseconds per operation, in execution order."""
    rows = config.stash[ROWS]
    if rows:
        terminalreporter.section("nanoseconds per operation")
        for line in table(rows):
            terminalreporter.write_line(line)
