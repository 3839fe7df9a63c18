"""Follows the advice that `fastkv shard status` prints, until all keys are served and it has no more.

The operator runs the commands in backticks, and understands the few phrases in `_manual_steps`. The operator adds only
what no command can know: the addresses that the advice omits, and which clusters are really destroyed.
"""

import re
import shlex
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count, pairwise

from tests.shards.operator.actions import BRIEF_S, Operator, Row, texts_of
from tests.shards.operator.faults import Fault
from tests.shards.operator.machines import Result
from tests.shards.operator.model import KEYS

MIN_ROUNDS = 12
"""Advice can offer several ways, of which some are closed."""

Step = Callable[[], object]


def ways_in(text: str) -> list[str]:
    """Split a piece of advice into its alternatives."""
    return re.split(r"\b(?:Forward:|Back:|To serve them,)", text)


def commands_in(text: str) -> list[list[str]]:
    """Return the arguments of each command in backticks."""
    return [shlex.split(command) for command in re.findall(r"`fastkv ([^`]+)`", text)]


def follow_advice(operator: Operator) -> None:
    """Return once the shards are healthy, and nothing is lost."""
    checks, model = operator.checks, operator.model
    deadline = time.monotonic() + checks.patience_s
    attempts: Counter[str] = Counter()
    for rounds in count(1):
        rows = operator.status()
        checks.check_invariants()
        shards = [row for row in rows if row["slots"] or row["name"] in model.shards]
        if len(model.served) == len(KEYS) and shards and not any(map(texts_of, shards)):
            break
        may_continue = rounds < MIN_ROUNDS or time.monotonic() < deadline
        checks.require(may_continue, Fault.STUCK, "; ".join(text for row in rows for text in texts_of(row)))
        ways = Follower(operator, rows, limit_s=BRIEF_S + 2 * max(attempts.values(), default=0)).find_ways()
        if ways:
            way = min(operator.random.sample(list(ways), len(ways)), key=attempts.__getitem__)
            attempts[way] += 1
            operator.machines.note(f"# following {way}")
            for step in ways[way]:
                step()
    for name in operator.clusters:
        if name not in model.shards:
            operator.discard(name)
    checks.check_healthy(shards)


class Follower:
    """Turns one output of `status` into steps."""

    def __init__(self, operator: Operator, rows: list[Row], limit_s: int) -> None:
        self._operator = operator
        self._model = operator.model
        self._machines = operator.machines
        self._rows = rows
        self._limit_s = limit_s

    def find_ways(self) -> dict[str, list[Step]]:
        """Return the steps of each way forward or back, by its text."""
        ways = {}
        for row in self._rows:
            for text in texts_of(row):
                for way in ways_in(text):
                    if steps := [*self._manual_steps(row, way), *self._commands(row, way)]:
                        ways[f"{row['name']}: {way}"] = steps
        if not self._operator.running_shards:       # no shard is left to give advice
            ways["the guide"] = [self._start_stopped, self._restore_lost, partial(self._run, ["shard", "init"], None)]
        return ways

    def _manual_steps(self, row: Row, way: str) -> Iterator[Step]:
        name = row["name"]
        if re.search(r"(?i)\b(start|get) a majority", way):
            yield self._start_stopped
        if re.search(r"(?i)\brestore it\b", way) and name in self._model.lost:
            yield self._restore_lost
        if re.search(r"(?i)\brestore a standby", way) and not self._standbys_of(name):
            yield partial(self._restore_standby, name)
        for match in re.finditer(r"(?i)\bstop (?:its nodes|this shard|the nodes of (\w+))", way):
            if (unused := match[1] or name) in self._operator.clusters:
                yield partial(self._operator.discard, unused)

    def _commands(self, row: Row, way: str) -> Iterator[Step]:
        if row["name"] not in self._model.lost:
            way = way.partition("or restore it")[0]
        for words in commands_in(way):
            if words[:2] == ["shard", "init"] or words[:2] == ["shard", "split"]:
                may_force = "--force" in way and self._has_lost_standby()
                yield partial(self._run, words + ["--force"] * may_force, row)

    def _has_lost_standby(self) -> bool:
        return any(row["name"] in self._model.lost for row in self._rows)

    def _standbys_of(self, source: str) -> list[str]:
        standbys = [name for name in self._operator.clusters if self._model.sources.get(name) == source]
        return [name for name in standbys if name not in self._model.shards and self._machines.is_running(name)]

    def _start_stopped(self) -> None:
        for name in filter(self._machines.has_data, self._operator.clusters):
            self._machines.start(name)

    def _restore_standby(self, source: str) -> None:
        if backup := self._operator.save(source):
            self._operator.restore(backup.file, self._operator.add_standby(source), "--standby")

    def _restore_lost(self) -> None:
        """Restore the newest backups that have the keys of the lost shards."""
        operator, model = self._operator, self._model
        missing = set(model.at_risk)
        for name in filter(self._machines.is_running, model.origins.keys() - set(model.shards) - model.lost):
            missing -= model.origins[name].values.keys()
        for backup in reversed(model.backups):
            if missing & backup.values.keys():
                missing -= backup.values.keys()
                operator.restore_shard(backup, operator.add_cluster("restored"))

    def _all_shards(self) -> list[str]:
        """Return the clusters that are shards, or are meant to become one."""
        standbys = self._model.sources.keys() - set(self._model.shards)
        return [name for name in self._operator.clusters if name not in standbys and self._machines.has_data(name)]

    def _run(self, words: list[str], row: Row | None) -> None:
        """Complete a command, and run it."""
        operator = self._operator
        has_address = bool(self._machines.named_in(tuple(words)))
        if words[1] == "init":
            if not has_address:
                words = [*words, *operator.addresses(self._all_shards())]
            initialize(operator, words, partial(operator.run, limit_s=self._limit_s))
            return
        if words[2] == "finish" and not has_address:
            words = [*words, *operator.addresses(self._standbys_of(row["name"])[-1:])]
        elif words[2] != "finish" and "--endpoints" not in words:
            words = [*words, *operator.endpoints(*operator.clusters)]
        operator.run(*words, limit_s=self._limit_s)


def initialize(operator: Operator, words: list[str], run: Callable[..., Result]) -> Result:
    """Run `shard init`, and add the options that its refusals ask for, if they are true."""
    result = run(*words)
    given = set(pairwise(words))
    asked = [] if result.succeeded else _options_for(operator, result.stdout)
    added = [word for option in asked if option not in given for word in option]
    return initialize(operator, words + added, run) if added else result


def _options_for(operator: Operator, refusal: str) -> Iterator[tuple[str, str]]:
    model = operator.model
    named = [name for name in operator.machines.clusters if re.search(rf"\b{name}\b", refusal)]
    if "--destroyed" in refusal:
        yield from (("--destroyed", name) for name in named if name in model.lost)
    if "--destroyed with the name of the standby" in refusal and not model.shards:
        for name in set(operator.clusters) & model.sources.keys():
            operator.lose(name)
        yield "--destroyed", "standby"
    if "--prefer" in refusal:
        yield from (("--prefer", name) for name in named if name in model.shards)
