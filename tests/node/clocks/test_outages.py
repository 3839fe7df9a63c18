"""Pausable leases get back the time in which no keep-alive could be accepted, and no more."""

import struct

import pytest

from fastkv._core.codes import Kind, LeaseOp, Opcode
from fastkv._core.log.command import encode_command
from fastkv.node.clocks.outages import MARK_INTERVAL_MS
from fastkv.raft import LEADER
from fastkv.wire.transactions import encode_lease_argument
from tests.node.conftest import Bench

TTL_MS, TICK_MS = 15_000, 5
PAUSABLE, NATIVE = 101, 102


def run(bench, duration_ms):
    for _ in range(duration_ms // TICK_MS):
        bench.clock_ns += TICK_MS * 1_000_000
        bench.wall_ms += TICK_MS
        bench.ticks(1)
        bench.sync()


def left_ms(bench, lease_id):
    lease = bench.node.leases.summarize_lease(lease_id)
    return None if lease is None else lease[1] - bench.node.time.now_ms


@pytest.fixture
def bench():
    """A cluster of one with a lease of each kind, 5 s after their grants."""
    made = Bench(("node-1",))
    made.wall_ms = 1_000_000_000
    run(made, 500)
    for lease_id in (PAUSABLE, NATIVE):
        grant = encode_lease_argument(LeaseOp.GRANT_WITH_ID, lease_id, TTL_MS, is_pausable=lease_id == PAUSABLE)
        made.ask(Opcode.LEASE, encode_command(Kind.ENTRY_LEASE, b"", grant))
    run(made, 5000)
    assert left_ms(made, PAUSABLE) == left_ms(made, NATIVE) == pytest.approx(10_000, abs=20)
    return made


def lose_leadership(bench, duration_ms):
    """Let the node be without a leader for at least this long, and elect itself again. Return how long that took."""
    began_ms, raft = bench.node.time.now_ms, bench.node.raft
    raft.become_follower(raft.term + 1, "")
    bench.node.run_iteration()
    assert raft.role != LEADER
    bench.clock_ns += duration_ms * 1_000_000
    bench.wall_ms += duration_ms
    while not bench.node.time.can_propose:
        run(bench, TICK_MS)
    return bench.node.time.now_ms - began_ms


def test_a_short_outage_only_pauses_the_lease(bench):
    outage_ms = lose_leadership(bench, 3000)
    run(bench, 10)
    assert left_ms(bench, PAUSABLE) == pytest.approx(10_000, abs=50)
    assert left_ms(bench, NATIVE) == pytest.approx(10_000 - outage_ms, abs=50)


@pytest.mark.parametrize("cause", ["election", "stall"])
def test_after_an_outage_of_a_whole_ttl_the_lease_starts_again(bench, cause):
    if cause == "election":
        lose_leadership(bench, 20_000)
    else:
        bench.clock_ns += 20_000_000_000
    run(bench, 1500)
    assert left_ms(bench, PAUSABLE) == pytest.approx(TTL_MS - 1500, abs=50)
    assert left_ms(bench, NATIVE) is None


def test_frequent_elections_do_not_keep_an_abandoned_lease(bench):
    for _ in range(55):
        lose_leadership(bench, 0)
        run(bench, 200)
    assert left_ms(bench, PAUSABLE) is None


def test_the_log_shows_how_long_the_cluster_has_served(bench):
    entries = [entry for segment in bench.node.entries(1, 1 << 20, 1000) for entry in segment.batch.entries()]
    times = [struct.unpack_from("<Q", entry.body)[0] for entry in entries if entry.kind == Kind.ENTRY_TIME]
    assert [times[-2] - times[-3], times[-1] - times[-2]] == pytest.approx([MARK_INTERVAL_MS] * 2, abs=20)
