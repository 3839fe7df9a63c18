"""Timing of a call, in nanoseconds per operation."""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from pytest_benchmark.fixture import BenchmarkFixture

ROUND_OPERATIONS = 4096
"""The minimum number of operations per round on fresh state, which makes the cost of the clock negligible."""


class Row(NamedTuple):
    """One line of the table."""

    name: str
    operations: int
    min_ns: float
    median_ns: float

    @property
    def operations_per_second(self) -> float:
        return 1e9 / self.median_ns


class Measure:
    """Times one benchmark, and appends the result to `rows` unless pytest-benchmark is disabled."""

    def __init__(self, benchmark: BenchmarkFixture, name: str, rows: list[Row]) -> None:
        self._benchmark = benchmark
        self._name = name
        self._rows = rows

    def repeat[T](self, call: Callable[[], T], *, operations: int = 1) -> T:
        """Call repeatedly for as long as pytest-benchmark decides, and return the last result."""
        self._benchmark.extra_info["operations"] = operations
        result: T = self._benchmark(call)
        self._record(operations)
        return result

    def fresh[State, T](
        self, call: Callable[[State], T], setup: Callable[[], State], *, operations: int, rounds: int = 50
    ) -> T:
        """Call once per round on a new result of `setup`, which is not timed. Return the last result."""
        self._benchmark.extra_info["operations"] = operations
        pedantic: Any = self._benchmark.pedantic
        result: T = pedantic(call, setup=lambda: ((setup(),), {}), rounds=rounds)
        self._record(operations)
        return result

    def _record(self, operations: int) -> None:
        measured = self._benchmark.stats
        if measured is not None:
            factor = 1e9 / operations
            self._rows.append(
                Row(self._name, operations, measured.stats.min * factor, measured.stats.median * factor)
            )


def table(rows: Iterable[Row]) -> list[str]:
    """Return the aligned lines of the table."""
    header = ("", "operations/call", "ns/operation (min)", "(median)", "operations/s")
    cells = [
        (row.name, f"{row.operations:,}", f"{row.min_ns:,.1f}", f"{row.median_ns:,.1f}",
         f"{row.operations_per_second:,.0f}")
        for row in rows
    ]  # fmt: skip
    widths = [max(len(line[column]) for line in (header, *cells)) for column in range(len(header))]
    lines = []
    for name, *figures in (header, *cells):
        aligned = (figure.rjust(width) for figure, width in zip(figures, widths[1:], strict=True))
        lines.append("  ".join([name.ljust(widths[0]), *aligned]))
    return lines
