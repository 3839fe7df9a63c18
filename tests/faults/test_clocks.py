"""Clock faults: the wall clock jumps, or a machine is suspended and its monotonic clock stops."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path

import pytest
import redis

from fastkv.storage.time_lag import read_lag
from tests.e2e.background import LIMIT_S
from tests.e2e.load import Writers
from tests.faults.clocks import COMPILER, Clocks, compile_shim
from tests.faults.stale_reads import PendingReads, StaleReadChecker
from tests.faults.writes import write
from tests.framework.cluster import Cluster, Node, eventually, paused, running_cluster

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.long,
    pytest.mark.skipif(COMPILER is None, reason="there is no C compiler (cc): wrong clocks are NOT tested"),
]

HOUR_S = 3600.0
YEAR_S = 365 * 24 * HOUR_S
ELECTION_S = 0.5
LEASES = "raft: {reads: lease, election_timeout_ms: 1000, heartbeat_timeout_ms: 50}\n"
"""Long enough for a lease to be there still when a test has stopped the process."""


@pytest.fixture(scope="module")
def shim(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_shim(tmp_path_factory.mktemp("shim"))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with running_cluster(tmp_path) as started:
        yield started


@dataclass
class Shifted:
    """A cluster, and each node's clocks."""

    cluster: Cluster
    clocks: dict[str, Clocks] = field(default_factory=dict)

    @classmethod
    @contextmanager
    def started(cls, cluster: Cluster, shim: Path) -> Iterator[Shifted]:
        with ExitStack() as ending:
            ending.enter_context(cluster)
            shifted = cls(cluster)
            for node in cluster:
                clocks = Clocks(shim, cluster.directory / f"{node.node_id}.clocks")
                ending.callback(clocks.close)
                shifted.clocks[node.node_id] = clocks
                node.start(environment=clocks.environment)
            cluster.leader()
            yield shifted


# -- the time of day ---------------------------------------------------------------------------------------------------


def test_the_clocks_are_shifted(tmp_path: Path, shim: Path) -> None:
    """Else the tests below would show nothing: what a node says of the time of day moves, and moves back."""
    with Shifted.started(Cluster(tmp_path), shim) as shifted:
        odd, other = list(shifted.cluster)[:2]
        for shift_s in (YEAR_S, -YEAR_S, 0.0):
            shifted.clocks[odd.node_id].set_wall(shift_s)
            assert says_it_is_off_by(odd) == pytest.approx(shift_s, abs=HOUR_S)
            assert says_it_is_off_by(other) == pytest.approx(0, abs=HOUR_S)
        shifted.clocks[odd.node_id].set_wall(YEAR_S)
        assert odd.stop() == 0
        next_year = time.gmtime(time.time() + YEAR_S).tm_year
        assert f"| {next_year}-" in odd.log_text(), "what it logs has the shifted time"


def says_it_is_off_by(node: Node) -> float:
    return float(eventually(node.status, within_s=LIMIT_S, what="a status")["timestamp"]) - time.time()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_forward_step_does_not_shorten_the_ttl_of_a_field(tmp_path: Path, shim: Path, restarts: bool) -> None:
    with Shifted.started(Cluster(tmp_path, nodes=1), shim) as shifted:
        node = shifted.cluster.leader()
        clocks = shifted.clocks[node.node_id]
        with redis.Redis(port=node.raft_port) as client:
            client.execute_command("HSETEX", "h", "EX", 600, "FIELDS", 1, "f", "v")
            began, [before_ms] = time.monotonic(), client.hpttl("h", "f")
            clocks.set_wall(HOUR_S)
            eventually(lambda: (read_lag(node.data_path) or 0) > 600_000, within_s=LIMIT_S, what="the recorded lag")
            if restarts:
                assert node.stop() == 0
                node.start(environment=clocks.environment)
                shifted.cluster.leader()
            put_once(shifted.cluster)
            outlast_election_timeout(node)
            [after_ms] = client.hpttl("h", "f")
            assert before_ms - after_ms <= (time.monotonic() - began) * 1000 + 1


@pytest.mark.parametrize("reads", ["read-index", "lease"])
@pytest.mark.sample
def test_wall_clock_jumps_change_nothing(tmp_path: Path, shim: Path, reads: str) -> None:
    """No election, no stale read, no write lost or done twice, whoever's clock jumps, and whereto."""
    patient = f"raft: {{reads: {reads}, election_timeout_ms: {ELECTION_S * 1000:.0f}, heartbeat_timeout_ms: 50}}\n"
    with Shifted.started(Cluster(tmp_path, extra=patient), shim) as shifted:
        cluster = shifted.cluster
        once = put_once(cluster)
        with StaleReadChecker(cluster) as checker, Writers(cluster.endpoints, 2):
            leader = cluster.leader()
            follower = next(node for node in cluster if node is not leader)
            for victims in ([leader], [follower], list(cluster)):
                for shift_s in (YEAR_S, -YEAR_S, 0.0):
                    jump(shifted, victims, shift_s, checker)
            assert put_once(cluster) == once, "forgotten because a clock said so"
        assert checker.stale == []


def jump(shifted: Shifted, victims: list[Node], shift_s: float, checker: StaleReadChecker) -> None:
    """Clocks jump there, and no election comes of it. On a busy machine one may come by itself, but not each time."""
    for _ in range(5):
        before = terms(shifted.cluster)
        for node in victims:
            shifted.clocks[node.node_id].set_wall(shift_s)
        with ThreadPoolExecutor() as threads:
            list(threads.map(outlast_election_timeout, shifted.cluster))
        checker.until(20)
        if terms(shifted.cluster) == before:
            return
        shift_s = -shift_s
    raise AssertionError(f"an election after each of five jumps by {shift_s} s of {[node.node_id for node in victims]}")


def outlast_election_timeout(node: Node) -> None:
    """Wait until the node's own timers have counted the longest election timeout: a long poll of a constant key."""

    def expired() -> bool:
        revision = node.health()["revision"]
        return node.get("once", f"?after={revision}&wait={2 * ELECTION_S}")[0] == 200

    eventually(expired, within_s=LIMIT_S, what=f"a long poll on {node.node_id} to expire")


def terms(cluster: Cluster) -> set[int]:
    return {
        eventually(node.status, within_s=LIMIT_S, what="a status")["nodes"][node.node_id]["term"] for node in cluster
    }


def put_once(cluster: Cluster) -> int:
    """The revision of a write with an idempotency key: the same however often it is sent."""
    headers = {"Idempotency-Key": "only-once"}
    nodes = cycle(cluster)

    def done() -> int | None:
        status, answer = next(nodes).request("PUT", "/kv/once", b"v", headers)
        return int(answer["revision"]) if status in (200, 201) else None

    return eventually(done, within_s=LIMIT_S, what="a write")


CLIENT = """
import asyncio
import sys
import fastkv

async def main(endpoints, timeout):
    async with fastkv.AsyncClient(endpoints, timeout=60) as kv:
        await kv.put("k", "v")
        print("ready", flush=True)
        sys.stdin.readline()
        write = asyncio.create_task(kv.put("k", "w", timeout=float(timeout)))
        await asyncio.sleep(0)
        print("asking", flush=True)
        try:
            await write
            print("done")
        except (fastkv.Timeout, fastkv.Unavailable, fastkv.OutcomeUnknown):
            print("too late")

asyncio.run(main(*sys.argv[1:]))
"""


@pytest.mark.parametrize(("shift_s", "timeout_s", "said"), [(YEAR_S, 100, "done"), (-YEAR_S, 2, "too late")])
def test_a_client_deadline_is_unaffected_by_clock_jumps(
    cluster: Cluster, tmp_path: Path, shim: Path, shift_s: float, timeout_s: int, said: str
) -> None:
    clocks = Clocks(shim, tmp_path / "client.clocks")
    command = [sys.executable, "-c", CLIENT, cluster.endpoints, str(timeout_s)]
    with subprocess.Popen(
        command, env={**os.environ, **clocks.environment}, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as client:
        assert client.stdin is not None
        assert client.stdout is not None
        assert client.stdout.readline() == "ready\n"
        with paused(*cluster):
            print("go on", file=client.stdin, flush=True)
            assert client.stdout.readline() == "asking\n"
            clocks.set_wall(shift_s)
            if said == "too late":
                client.wait(timeout=LIMIT_S)        # nobody has answered, and nobody will
        assert client.communicate(timeout=LIMIT_S)[0] == f"{said}\n"
    clocks.close()


# -- a machine that was suspended --------------------------------------------------------------------------------------


def test_a_leader_that_was_suspended_serves_nothing_stale(tmp_path: Path, shim: Path) -> None:
    with Shifted.started(Cluster(tmp_path, proxied=True, extra=LEASES), shim) as shifted:
        for number in range(2):
            assert suspend_leader(shifted, number) <= {f"{number} after"}


def test_a_lease_on_a_stopped_clock_serves_stale_reads(tmp_path: Path, shim: Path) -> None:
    """The control: CLOCK_BOOTTIME stands still as well, as on no machine there is. So the test above can fail."""
    with Shifted.started(Cluster(tmp_path, proxied=True, extra=LEASES), shim) as shifted:
        for number in range(8):
            if f"{number} before" in suspend_leader(shifted, number, also_boot_time=True):
                return
    raise AssertionError("the clock of the leases stood still, and no lease was believed that had run out")


def suspend_leader(shifted: Shifted, number: int, *, also_boot_time: bool = False) -> set[str]:
    """What a leader answers that wakes up after another one has written, and before it hears of it."""
    cluster = shifted.cluster
    assert write(cluster, "k", f"{number} before")
    old = cluster.leader()
    others = [node for node in cluster if node is not old]
    questions = PendingReads(old)
    with cluster.network.cut_off(old, others):
        with paused(old):
            began = time.monotonic()
            cluster.leader(among=others)
            assert write(cluster, "k", f"{number} after", among=others)
            questions.ask("k")
            shifted.clocks[old.node_id].simulate_suspend(time.monotonic() - began, also_boot_time=also_boot_time)
        return {value for _, value in questions.answers()}
