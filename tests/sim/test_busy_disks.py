"""Disks that are busy in bursts, like network disks or disks shared under load, cause no leader changes.

The timing is that of the server's defaults: an election timeout of 100 ms, and syncs of up to 20 ms.
"""

from typing import Any

import pytest

from fastkv.server.builder import MAX_DISK_LAG_MS
from tests.seeds import seeds
from tests.sim.events import MS
from tests.sim.lab import Lab
from tests.sim.machine import Machine

pytestmark = pytest.mark.integration

SECOND = 1000 * MS
SERVER: dict[str, Any] = {
    "tick_us": 5 * MS, "election_ticks": 20, "heartbeat_ticks": 5, "clock_rates": (1.0, 1.0), "iteration_us": 1000,
    "wire_us": 200, "fsync_us": 20 * MS, "max_disk_lag_ticks": MAX_DISK_LAG_MS // 5, "checkpoint_log_bytes": 1 << 20,
    "log_memory_bytes": 1 << 20, "think_us": 5 * MS,
}  # fmt: skip


def busy_cluster(seed: int) -> tuple[Lab, Machine]:
    """Three nodes with clients, and who leads them."""
    lab = Lab(seed, **SERVER)
    leader = lab.ready()
    lab.serve(4)
    return lab, leader


def pass_seconds(lab: Lab, seconds: float) -> None:
    lab.pass_time(seconds * SECOND / lab.plan.election_us)


@pytest.mark.parametrize("seed", seeds(4, quick=1))
@pytest.mark.long
def test_half_a_second_of_pause_now_and_then_moves_no_leader(seed: int) -> None:
    lab, leader = busy_cluster(seed)
    for number in range(9):
        machine = lab.all[number % 3]
        machine.stall_until = lab.events.now + SECOND // 2
        pass_seconds(lab, 2)
    assert lab.one_leader() is leader
    assert len(lab.oracle.leaders) == 1
    lab.finish()


@pytest.mark.parametrize("seed", seeds(4, quick=1))
@pytest.mark.long
def test_disks_that_are_busy_a_third_of_the_time_move_no_leader(seed: int) -> None:
    lab, leader = busy_cluster(seed)
    lab.burst_us = SECOND // 2
    pass_seconds(lab, 12)
    assert lab.one_leader() is leader
    assert len(lab.oracle.leaders) == 1
    lab.finish()


@pytest.mark.parametrize("seed", seeds(4, quick=1))
def test_bursts_on_all_disks_together_move_no_leader(seed: int) -> None:
    lab, leader = busy_cluster(seed)
    for _ in range(5):
        for machine in lab.all:
            machine.stall_until = lab.events.now + lab.rng.randint(SECOND // 5, SECOND)
        pass_seconds(lab, 2)
    assert lab.one_leader() is leader
    assert len(lab.oracle.leaders) == 1
    lab.finish()


@pytest.mark.parametrize("seed", seeds(4, quick=1))
def test_a_leader_with_a_stalled_disk_is_soon_replaced_and_writes_continue(seed: int) -> None:
    lab, leader = busy_cluster(seed)
    leader.stall_until = lab.events.now + 3600 * SECOND
    began = lab.events.now
    while not any(machine.leads for machine in lab.others(leader)):
        acknowledged = len(lab.acknowledged())
        lab.pass_time(3)
        assert len(lab.acknowledged()) > acknowledged, "writes wait for the leader's disk"
    assert lab.events.now - began < 1.3 * SECOND
    leader.stall_until = 0
