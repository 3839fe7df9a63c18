"""Each fault on a cluster that only notes what is done to it: it does what its name says, and undoes it."""

from __future__ import annotations

import signal
from pathlib import Path
from typing import cast

import pytest

from fastkv.chaos.cluster import Cluster
from fastkv.chaos.faults import FAULTS, FaultContext, FaultStep, pick
from fastkv.chaos.proxy import CLIENT, Rule

NAMES = [f"node-{number}" for number in range(1, 6)]
LEADER = "node-2"


class FakeNode:
    def __init__(self, name: str, calls: list[str]) -> None:
        self.name = name
        self._calls = calls
        self.log_path = Path(f"{name}.log")

    async def kill(self) -> None:
        self._calls.append(f"kill {self.name}")

    async def stop(self) -> int:
        self._calls.append(f"stop {self.name}")
        return 0

    def start(self, *, join: bool = False) -> None:
        self._calls.append(f"{'join' if join else 'start'} {self.name}")

    def wipe(self) -> None:
        self._calls.append(f"wipe {self.name}")

    def signal(self, number: signal.Signals) -> None:
        self._calls.append(f"{number.name} {self.name}")


class FakeNetwork:
    def __init__(self, calls: list[str]) -> None:
        self._calls = calls
        self.rules: list[dict[tuple[str, str], Rule]] = []

    async def set(self, rules: dict[tuple[str, str], Rule]) -> None:
        self._calls.append("cut" if rules else "heal")
        self.rules.append(rules)

    async def make_half_open(self, one: str, other: str) -> int:
        self._calls.append(f"half-open {one} {other or 'clients'}")
        return 1

    async def close_half_open(self) -> None:
        self._calls.append("close")


class FakeCluster:
    def __init__(self) -> None:
        self.calls: list[str] = []
        self.names = NAMES
        self.nodes = {name: FakeNode(name, self.calls) for name in NAMES}
        self.network = FakeNetwork(self.calls)
        self.unexpected_exits: list[str] = []

    async def wait_for_leader(self) -> str:
        return LEADER

    async def remove(self, name: str) -> None:
        self.calls.append(f"remove {name}")

    async def add(self, name: str) -> None:
        self.calls.append(f"add {name}")


async def injected(kind: str, first: float = 0.0, second: float = 0.0, hold_s: float = 1.0) -> FakeCluster:
    cluster = FakeCluster()

    async def hold(seconds: float) -> None:
        cluster.calls.append("hold")

    context = FaultContext(cast(Cluster, cluster), hold)
    await FAULTS[kind].inject(context, FaultStep(0.0, kind, hold_s, first, second))
    cluster.calls.append(f"leader kills {len(context.leader_kills)}")
    return cluster


async def cut(kind: str, first: float = 0.0, second: float = 0.0) -> set[tuple[str, str]]:
    """Which directions a fault cuts; it heals them."""
    cluster = await injected(kind, first, second)
    *cuts, healed = cluster.network.rules
    assert healed == {}
    assert all(rule.blocked for rules in cuts for rule in rules.values())
    return set(cuts[0])


def both_ways(one: set[str], other: set[str]) -> set[tuple[str, str]]:
    return {pair for a in one for b in other for pair in ((a, b), (b, a))}


async def test_processes() -> None:
    assert (await injected("kill-leader")).calls == [
        f"kill {LEADER}", "hold", f"start {LEADER}", "leader kills 1"
    ]  # fmt: skip
    assert (await injected("kill-follower")).calls == ["kill node-1", "hold", "start node-1", "leader kills 0"]
    assert (await injected("pause-leader")).calls[:3] == [f"SIGSTOP {LEADER}", "hold", f"SIGCONT {LEADER}"]
    assert (await injected("pause-follower", 0.99)).calls[:3] == ["SIGSTOP node-5", "hold", "SIGCONT node-5"]
    everybody = (await injected("kill-all")).calls
    assert everybody[:6] == [*(f"kill {name}" for name in NAMES), "hold"]
    assert everybody[6:11] == [f"start {name}" for name in NAMES]
    rolling = (await injected("rolling-restart")).calls
    assert rolling[:4] == ["stop node-1", "start node-1", "stop node-2", "start node-2"]
    replaced = (await injected("replace-member", 0.99)).calls
    assert replaced[:-1] == ["remove node-5", "wipe node-5", "hold", "join node-5", "add node-5"]


async def test_the_leader_dies_while_its_followers_are_paused_and_then_all_restart() -> None:
    followers = [name for name in NAMES if name != LEADER]
    assert (await injected("pause-followers")).calls[:-1] == [
        *(f"SIGSTOP {name}" for name in followers), "hold", f"kill {LEADER}", "hold",
        *(f"SIGCONT {name}" for name in followers), f"start {LEADER}", "hold",
        *(f"kill {name}" for name in NAMES), "hold", *(f"start {name}" for name in NAMES),
    ]  # fmt: skip


async def test_cut_links() -> None:
    others = set(NAMES) - {LEADER}
    assert await cut("one-way", 0.0, 0.0) == {(LEADER, "node-1")}
    assert await cut("one-way", 0.99, 0.99) == {("node-5", LEADER)}
    assert await cut("isolate-leader") == both_ways({LEADER}, others)
    assert await cut("isolate-node", 0.99) == both_ways({"node-5"}, {*NAMES, CLIENT} - {"node-5"})
    assert await cut("cut-clients") == both_ways({LEADER}, {CLIENT})
    assert await cut("split", 0.0) == both_ways({"node-1", "node-2"}, {"node-3", "node-4", "node-5"})
    assert await cut("split", 0.99) == both_ways({"node-5", "node-1"}, {"node-2", "node-3", "node-4"})
    assert await cut("bridge", 0.0) == both_ways({LEADER, "node-3"}, {"node-4", "node-5"})
    flaps = await injected("flapping")
    assert [bool(rules) for rules in flaps.network.rules] == [True, False] * (len(flaps.network.rules) // 2)
    assert len(flaps.network.rules) >= 4


async def test_bad_links() -> None:
    slow = (await injected("slow-links", 0.0, 0.5)).network.rules
    assert set(slow[0]) == both_ways({"node-1"}, set(NAMES) - {"node-1"})
    assert all(0.02 < rule.delay_s < 0.03 for rule in slow[0].values())
    lossy = (await injected("lossy-links", 0.0, 1.0)).network.rules
    assert len(lossy[0]) == 20
    assert all(rule.loss == pytest.approx(0.06) for rule in lossy[0].values())
    assert slow[-1] == lossy[-1] == {}
    assert (await injected("half-open", 0.0)).calls[:3] == [f"half-open {LEADER} clients", "hold", "close"]
    assert (await injected("half-open", 0.9, 0.9)).calls[:3] == [f"half-open {LEADER} node-5", "hold", "close"]


@pytest.mark.parametrize("kind", ["pause-leader", "half-open", "split", "slow-links", "isolate-node"])
async def test_a_fault_that_is_broken_off_is_undone(kind: str) -> None:
    cluster = FakeCluster()

    class BrokenOffError(Exception):
        pass

    async def hold(seconds: float) -> None:
        raise BrokenOffError

    with pytest.raises(BrokenOffError):
        await FAULTS[kind].inject(FaultContext(cast(Cluster, cluster), hold), FaultStep(0.0, kind, 1.0, 0.0, 0.0))
    assert cluster.calls[-1] in (f"SIGCONT {LEADER}", "close", "heal")


def test_picking() -> None:
    assert [pick("abc", number) for number in (0.0, 0.32, 0.34, 0.67, 0.999, 1.0)] == list("aabccc")
