"""Kills a node at each system call that changes its data directory, restarts it, and checks its acknowledged writes.

    python -m tests.faults.crash_points [--all | --seed S --count N] [--scenario NAME]...

A first run is traced to count the crash points; then one run is killed at each of them. The writes of a killed process
stay in the page cache, so power loss is tested elsewhere.
"""

import argparse
import json
import random
import shutil
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from fastkv.chaos.local.node import NO_RESPONSE
from fastkv.chaos.local.polling import WaitTimeoutError
from tests.faults.injection import Place, Point, killing, places, watching
from tests.faults.journal import DEADLINE_S, Journal, settled
from tests.framework.cluster import Cluster, Node, eventually

SETTINGS = """\
raft: {election_timeout_ms: 1000, heartbeat_timeout_ms: 100, snapshot_log_bytes: 65536}
storage:
  segment_bytes: 65536
  memtable_bytes: 65536
  checkpoint_age_s: 1
  checkpoint_wal_bytes: 1048576
  lmdb_map_bytes: 16777216
limits: {request_timeout_ms: 2000, leader_wait_ms: 2000}
"""
"""The smallest segments, checkpoints and log retention, with an election timeout that a slow node survives."""
WRITES = 40
"""Writes of 6 kB each: they fill four segments and cause about four checkpoints."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The victim's exit status in one run, and the number of writes acknowledged by then."""

    status: int
    acknowledged: int

    @property
    def reached(self) -> bool:
        """Whether the victim was killed or exited with an error; otherwise a run ends with a clean stop."""
        return self.status != 0


def cluster_in(directory: Path, nodes: int, ports: Sequence[int] | None = None) -> Cluster:
    return Cluster(directory, nodes, extra=SETTINGS, ports=ports)


def write_until_exit(victim: Node, asked: Node, journal: Journal, count: int = WRITES) -> None:
    """Write through `asked` until `victim` exits or `count` writes are acknowledged."""
    wanted = len(journal.acknowledged) + count

    def is_done() -> bool:
        while victim.running and len(journal.acknowledged) < wanted:
            if journal.write(asked) not in (200, 201):
                return False
        return True

    with suppress(WaitTimeoutError):
        eventually(is_done, within_s=DEADLINE_S)


def leads(node: Node) -> bool:
    """Return whether a node leads, and request a transfer to it if not. Snapshots are fetched from followers."""
    if node.status().get("is_leader"):
        return True
    with suppress(*NO_RESPONSE):
        node.request("POST", "/cluster/leader", {"to": node.node_id})
    return False


class Single:
    """A single node, from its first start to its clean stop."""

    name = "single"
    writes = WRITES

    def prepare(self, directory: Path) -> None:
        """Create the data that exists before the traced or killed run."""

    def concerns(self, place: Place) -> bool:
        """Return whether this scenario tests that place."""
        return True

    def run(self, directory: Path, wrap: tuple[str, ...]) -> Outcome:
        with cluster_in(directory, 1) as cluster:
            (node,) = cluster
            journal = Journal("run")
            node.start(wrap=wrap)
            write_until_exit(node, node, journal, self.writes)
            status = node.stop()
            acknowledged = len(journal.acknowledged)
            assert status or acknowledged >= self.writes, "it neither ended nor served"
            node.start()
            self.check(node, journal)
            return Outcome(status, acknowledged)

    def check(self, node: Node, journal: Journal) -> None:
        journal.check_and_write(node)


class Restart(Single):
    """The second run of a node that was killed during writes: recovery, followed by more writes."""

    name = "restart"
    writes = 12
    earlier = 25

    def prepare(self, directory: Path) -> None:
        with cluster_in(directory, 1) as cluster:
            (node,) = cluster
            journal = Journal("before")
            node.start()
            cluster.leader(within_s=DEADLINE_S)
            assert [journal.write(node) for _ in range(self.earlier)] == [201] * self.earlier
            node.kill()

    def check(self, node: Node, journal: Journal) -> None:
        journal.check_and_write(node)
        for number in range(self.earlier):
            assert settled(node, f"before/{number:05}")[0] == 200, f"before/{number:05} is lost"


class Pair(Single):
    """Two of three nodes run, so that every write needs both. One is killed, and the other is then lost permanently.

    The killed node and the third, which is still empty, must then have every acknowledged write.
    """

    victim = ""

    def run(self, directory: Path, wrap: tuple[str, ...]) -> Outcome:
        with cluster_in(directory, 3) as cluster:
            victim, other, third = self.roles(cluster)
            journal = Journal("run")
            other.start()
            victim.start(wrap=wrap)
            write_until_exit(victim, other, journal)
            status = victim.stop()
            acknowledged = len(journal.acknowledged)
            assert status or acknowledged >= WRITES, "it neither ended nor served"
            other.kill()
            victim.start()
            third.start()
            journal.check_and_write(victim)
            journal.check_and_write(third)
            return Outcome(status, acknowledged)

    def roles(self, cluster: Cluster) -> tuple[Node, Node, Node]:
        """Return (victim, partner, late joiner). Node 1 starts the first election and usually wins it."""
        first, second, third = cluster
        return (first, second, third) if self.victim == "leader" else (second, first, third)


class Leader(Pair):
    name = victim = "leader"


class Follower(Pair):
    name = victim = "follower"




class Receiver(Single):
    """A member with an empty disk needs compacted entries, and is killed while it receives a snapshot.

    The snapshot arrives in chunks, is verified and marked ready, and replaces the log and the store; otherwise the
    transfer starts again.
    """

    name = "receiver"
    victim = "node-3"
    earlier = 60

    def prepare(self, directory: Path) -> None:
        with cluster_in(directory, 3) as cluster:
            first, second, _ = cluster
            first.start()
            second.start()
            cluster.leader(within_s=DEADLINE_S)
            journal = Journal("before")
            write_until_exit(first, first, journal, self.earlier)
            kept = [write.revision > 0 for write in journal.writes]
            (directory / "before.json").write_text(json.dumps({"ports": list(cluster.ports), "kept": kept}))
            for node in (first, second):
                assert node.stop() == 0

    def concerns(self, place: Place) -> bool:
        return "/store" in place.path or place.path == self.victim or place.call in ("rename", "unlink", "rmdir")

    def run(self, directory: Path, wrap: tuple[str, ...]) -> Outcome:
        before = json.loads((directory / "before.json").read_text())
        with cluster_in(directory, 3, before["ports"]) as cluster:
            receiver, victim = cluster.nodes["node-3"], cluster.nodes[self.victim]
            for node in cluster:
                if node is receiver:
                    eventually(lambda: leads(cluster.nodes["node-1"]), within_s=DEADLINE_S, what="node-1 as the leader")
                node.start(wrap=wrap if node is victim else ())
            eventually(
                lambda: not victim.running or self.caught_up(receiver, before["kept"]),
                within_s=DEADLINE_S, what="the snapshot, or the death of the victim",
            )  # fmt: skip
            status = victim.stop()
            victim.start()
            eventually(lambda: self.caught_up(receiver, before["kept"]), within_s=DEADLINE_S, what="the snapshot")
            for number, kept in enumerate(before["kept"]):
                if kept:
                    found, _ = settled(receiver, f"before/{number:05}", "?consistency=stale")
                    assert found == 200, f"before/{number:05} is lost in the snapshot"
            journal = Journal("run")
            for node in cluster:
                journal.check_and_write(node)
            return Outcome(status, 0)

    def caught_up(self, node: Node, kept: list[bool]) -> bool:
        """Return whether a node has the last key that was written before it joined."""
        last = max(number for number, there in enumerate(kept) if there)
        try:
            return node.get(f"before/{last:05}", "?consistency=stale")[0] == 200
        except NO_RESPONSE:
            return False


class Sender(Receiver):
    """The member that creates and sends the snapshot is killed during the transfer, and another one takes over."""

    name = "maker"
    victim = "node-2"

    def concerns(self, place: Place) -> bool:
        return "/snapshots" in place.path


SCENARIOS: dict[str, Single] = {
    made.name: made for made in (Single(), Restart(), Receiver(), Sender(), Leader(), Follower())
}


class Sweep:
    """The crash points of one scenario. Each runs in a fresh directory."""

    def __init__(self, scenario: Single, directory: Path) -> None:
        self.scenario = scenario
        self._template = directory / "template"
        self._template.mkdir(parents=True)
        scenario.prepare(self._template)
        self._directory = directory / "run"

    @contextmanager
    def _fresh(self) -> Iterator[Path]:
        """Yield a copy of the prepared directory. Its name is always the same, because it is the cluster's name."""
        run = self._directory / "template"
        shutil.rmtree(self._directory, ignore_errors=True)
        shutil.copytree(self._template, run)
        yield run
        shutil.rmtree(self._directory)

    def count(self) -> Counter[Place]:
        """Trace a run, and return how often the victim reaches each place."""
        with self._fresh() as run:
            output = run / "strace"
            outcome = self.scenario.run(run, watching(output))
            assert not outcome.reached, f"without any injection, a node failed: {run}"
            eventually(lambda: "+++ exited" in output.read_text()[-400:], within_s=DEADLINE_S, what="the trace's end")
            return places(output, run / "data")

    def points(self) -> list[Point]:
        counted = sorted((place, most) for place, most in self.count().items() if self.scenario.concerns(place))
        return [Point(place, n) for place, most in counted for n in range(1, most + 1)]

    def draw(self, seed: int, count: int) -> list[Point]:
        """Draw `count` points, spread over all kinds of system calls."""
        rng, of_call = random.Random(seed), defaultdict[str, list[Point]](list)
        for point in self.points():
            of_call[point.place.call].append(point)
        calls = sorted(of_call)
        rng.shuffle(calls)
        return [rng.choice(of_call[calls[number % len(calls)]]) for number in range(count if calls else 0)]

    def kill(self, point: Point) -> Outcome:
        """Run, kill the victim at the point, restart it, and check it."""
        return self.run(lambda data, output: killing(point, data, output))

    def run(self, wrapping: Callable[[Path, Path], tuple[str, ...]]) -> Outcome:
        """Run the victim under the command `wrapping(data directory, trace file)`, restart it, and check it."""
        with self._fresh() as run:
            return self.scenario.run(run, wrapping(run / "data", run / "strace"))


@dataclass(slots=True)
class SweepResult:
    """The totals of a sweep."""

    points: int = 0
    unreached: list[Point] = field(default_factory=list)
    calls: Counter[str] = field(default_factory=Counter)
    failures: list[str] = field(default_factory=list)

    def take(self, sweep: Sweep, point: Point) -> None:
        self.points += 1
        try:
            outcome = sweep.kill(point)
        except AssertionError as error:
            self.failures.append(f"{sweep.scenario.name}, {point}: {error}")
            return
        self.calls[point.place.call] += outcome.reached
        if not outcome.reached:
            self.unreached.append(point)

    def __str__(self) -> str:
        reached = ", ".join(f"{count} {call}" for call, count in sorted(self.calls.items()) if count)
        return (
            f"{self.points} points, {self.points - len(self.unreached)} of them reached ({reached}), "
            f"{len(self.failures)} failed"
        )


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.crash_points", description=__doc__)
    parser.add_argument("--all", action="store_true", help="every point of every scenario: takes half an hour or more")
    parser.add_argument("--seed", type=int, default=1, help="draws the points where not all are taken")
    parser.add_argument("--count", type=int, default=10, help="so many points of each scenario")
    parser.add_argument("--scenario", action="append", choices=list(SCENARIOS), help="only these")
    parser.add_argument("--directory", type=Path, default=Path(tempfile.gettempdir()))
    chosen = parser.parse_args()
    total = SweepResult()
    for name in chosen.scenario or SCENARIOS:
        with tempfile.TemporaryDirectory(dir=chosen.directory) as directory:
            sweep = Sweep(SCENARIOS[name], Path(directory))
            points = sweep.points() if chosen.all else sweep.draw(chosen.seed, chosen.count)
            for number, point in enumerate(points, 1):
                failures = len(total.failures)
                total.take(sweep, point)
                verdict = "FAILED" if len(total.failures) > failures else "ok"
                print(f"{name} {number}/{len(points)} {point}: {verdict}", flush=True)
    for point in total.unreached:
        print(f"not reached: {point}")
    for failure in total.failures:
        print(f"FAILED: {failure}")
    print(total)
    return 1 if total.failures or 2 * len(total.unreached) > total.points else 0


if __name__ == "__main__":
    sys.exit(main())
