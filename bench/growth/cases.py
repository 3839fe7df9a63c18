"""What a case consists of, and how much its cost may grow."""

import enum
import math
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

FACTOR = 100
"""The ratio of the two sizes."""
TOLERANCE = 3.0
"""A cost may exceed its documented growth by this factor, for caches and noise."""


class Axis(enum.Enum):
    """What grows. The value is the smaller size: in bytes, elements or keys."""

    VALUE = 40_000
    COLLECTION = 500
    STORE = 2000


class Growth(enum.Enum):
    """A documented complexity."""

    CONSTANT = "O(1)"
    LOGARITHMIC = "O(log N)"
    LINEAR = "O(N)"
    LINEARITHMIC = "O(N log N)"

    @property
    def visits_all(self) -> bool:
        """Whether the cost is at least linear."""
        return self in (Growth.LINEAR, Growth.LINEARITHMIC)

    def allowed_ratio(self, axis: Axis) -> float:
        """Return how many times as much the larger size may cost."""
        has_log = self in (Growth.LOGARITHMIC, Growth.LINEARITHMIC)
        log_ratio = math.log(axis.value * FACTOR) / math.log(axis.value)
        return TOLERANCE * (FACTOR if self.visits_all else 1) * (log_ratio if has_log else 1)


class Step(NamedTuple):
    """One request. Its strings may have placeholders: `{i}`, a fixture, or a field of an earlier response."""

    api: str
    operation: str
    """The command, etcd's method, or the opcode."""
    arguments: Sequence[Any]
    fields: Mapping[str, Any]


@dataclass(frozen=True)
class Case:
    """Requests that are measured together, and leave the fixtures as they were. `setup` is not measured.

    `growth` applies to the axis of the fixtures that the case names. In the size of the store, the cost must be
    constant, unless the case `is_on_store`. If it `shares_setup`, many executions follow one setup and its background
    work, which would otherwise hide their cost.
    """

    name: str
    growth: Growth
    steps: Sequence[Step]
    setup: Sequence[Step] = ()
    is_on_store: bool = False
    shares_setup: bool = False

    @property
    def placeholders(self) -> set[str]:
        """The names of its placeholders."""
        return set(re.findall(r"\{(\w+)\}", repr((self.setup, self.steps))))


class Result(NamedTuple):
    """The CPU time of all nodes for one execution of a case, at both sizes of one axis."""

    case: str
    axis: Axis
    growth: Growth
    small_us: float
    large_us: float

    @property
    def grows_too_fast(self) -> bool:
        """Whether the larger size costs more than its documented growth allows."""
        return self.large_us > self.small_us * self.growth.allowed_ratio(self.axis)

    def __str__(self) -> str:
        costs = f"{self.small_us:9,.0f} {self.large_us:10,.0f} µs {self.large_us / self.small_us:6.1f}x"
        return f"{self.axis.name.lower():10} {self.growth.value:10} {costs}  {self.case}"


def redis(line: str) -> list[Step]:
    """Parse Redis commands that are separated by ` ; `."""
    commands = [shlex.split(command) for command in line.split(" ; ") if command.strip()]
    return [Step("redis", words[0], words[1:], {}) for words in commands]


def redis_cases(growth: Growth, table: str, *, is_on_store: bool = False) -> list[Case]:
    """Parse a table with a case on each line: `[SETUP =>] COMMAND [; COMMAND …]`."""
    rows = [line.strip().rpartition(" => ") for line in table.strip().splitlines()]
    return [Case("".join(row), growth, redis(row[2]), redis(row[0]), is_on_store) for row in rows]


def select(cases: Sequence[Case], patterns: Sequence[str]) -> list[Case]:
    """Return the cases with a word that one of the regular expressions matches; all if there is none."""
    pattern = re.compile(rf"(?<!\w)({'|'.join(patterns)})(?!\w)" if patterns else "", re.IGNORECASE)
    return [case for case in cases if pattern.search(case.name)]


def fill_in(template: Any, variables: Mapping[str, Any]) -> Any:
    """Replace the placeholders in a string, or in a list or dictionary. One that stands alone keeps its type."""
    if isinstance(template, Mapping):
        return {name: fill_in(each, variables) for name, each in template.items()}
    if isinstance(template, list | tuple):
        return [fill_in(each, variables) for each in template]
    if not isinstance(template, str):
        return template
    if alone := re.fullmatch(r"\{(\w+)\}", template):
        return variables[alone[1]]
    return template.format_map(variables)
