"""A site catches up while writes take 70 % of its line, because entries and snapshots cross the line about once."""

from unittest import mock

import pytest

from tests.marks import expect_mark
from tests.sim.memory_log import MemoryLogStore
from tests.sim.network import between_sides
from tests.sim.thin_line import VALUE_BYTES, WINDOW_BYTES, ThinLine

pytestmark = [pytest.mark.long, pytest.mark.parametrize("seed", range(3))]

KEYS = 60
SNAPSHOT_BYTES = KEYS * VALUE_BYTES
SHORT_LOG = {"snapshot_log_bytes": 1 << 20}


@pytest.fixture
def world(seed):
    """A site that has caught up."""
    with ThinLine(seed).running() as world:
        world.add_site()
        world.wait_until_caught_up()
        yield world


@pytest.fixture
def compacted(seed):
    """A store that is larger than the log, and no second site yet."""
    with ThinLine(seed, **SHORT_LOG).running() as world:
        world.keys = KEYS
        world.pass_time(3)
        yield world


def feeder_of(world):
    progress = world.leader().process.raft.progress
    (feeder,) = [machine for machine in world.b if not progress[machine.node_id].feeder]
    return feeder


def neighbours_of(world):
    return [machine for machine in world.b if machine is not feeder_of(world)]


def check_crossed_once(world, *, snapshots=0, skipped_bytes=0, repeated_bytes=0):
    world.wait_until_caught_up()
    assert world.entry_bytes < 1.03 * (world.committed_bytes - skipped_bytes) + repeated_bytes
    assert world.snapshot_bytes <= 1.1 * snapshots * SNAPSHOT_BYTES


def wait_for_half_a_snapshot(world):
    world.wait(lambda: world.snapshot_bytes > SNAPSHOT_BYTES / 2, "half a snapshot")


def test_a_new_site_replays_the_log(seed):
    with mock.patch.object(MemoryLogStore, "compact"), ThinLine(seed).running() as world:
        world.pass_time(2)
        world.add_site()
        check_crossed_once(world)


@pytest.mark.sample
def test_a_new_site_gets_one_snapshot(compacted):
    skipped_bytes = compacted.committed_bytes
    compacted.add_site()
    check_crossed_once(compacted, snapshots=1, skipped_bytes=skipped_bytes - WINDOW_BYTES)
    assert [machine.process.node.status().snapshots_installed for machine in compacted.b] == [1, 1, 1]


def test_the_log_is_kept_although_a_long_election_timeout_tolerates_the_lag(seed):
    with ThinLine(seed, election_ticks=100, **SHORT_LOG).running() as world:
        world.keys = KEYS
        world.pass_time(3)
        world.add_site()
        world.wait_until_caught_up()
        assert [machine.process.node.status().snapshots_installed for machine in world.b] == [1, 1, 1]


def test_after_an_outage(world):
    world.outage(2)
    check_crossed_once(world)


def test_a_neighbour_draws_level_while_its_feeder_catches_up(world):
    feeder, neighbour = feeder_of(world), neighbours_of(world)[0]
    neighbour.crash()
    world.outage(3)
    world.pass_time(0.5)
    neighbour.start()
    world.pass_time(4)
    own, feeders = neighbour.process.raft.log.last_index, feeder.process.raft.log.last_index
    assert (world.oracle.committed - feeders) * VALUE_BYTES > WINDOW_BYTES
    assert (feeders - own) * VALUE_BYTES < WINDOW_BYTES / 2, "this would cross again if the feeder were lost"


def test_after_an_outage_that_outlasts_the_log(compacted):
    compacted.load = 0
    compacted.add_site()
    compacted.settle()
    compacted.network.crossed.clear()
    compacted.load = 0.7
    compacted.outage(7)
    skipped_bytes = compacted.committed_bytes
    check_crossed_once(compacted, snapshots=1, skipped_bytes=skipped_bytes - WINDOW_BYTES)


@pytest.mark.sample
def test_learners_at_different_positions(world):
    for machine in world.b:
        machine.crash()
        world.pass_time(1)
    for machine in world.b:     # the one with the shortest log first
        machine.start()
    check_crossed_once(world, repeated_bytes=WINDOW_BYTES // 2)


def test_a_restarted_neighbour(world):
    neighbour = neighbours_of(world)[0]
    neighbour.crash()
    world.pass_time(3)
    neighbour.start()
    check_crossed_once(world)


@pytest.mark.sample
def test_a_replaced_neighbour_gets_the_snapshot_of_its_feeder(compacted):
    compacted.add_site()
    compacted.wait_until_caught_up()
    lost = neighbours_of(compacted)[0]
    compacted.lose_disk(lost, "is lost")
    compacted.admin(do="remove", id=lost.node_id)
    crossed_bytes = compacted.snapshot_bytes
    new = compacted.add_learner()
    check_crossed_once(compacted, snapshots=1)
    assert (compacted.snapshot_bytes, new.process.node.status().snapshots_installed) == (crossed_bytes, 1)


@pytest.mark.sample
@pytest.mark.parametrize("fault", ["crash", "pause", "removal"])
def test_the_feeder_is_lost_while_the_site_catches_up(world, fault):
    feeder = feeder_of(world)
    world.outage(1.5)
    world.pass_time(1)
    if fault == "pause":
        feeder.process.pause()
    else:
        feeder.crash()
    if fault == "removal":
        world.admin(do="remove", id=feeder.node_id)
    else:
        world.wait(lambda: feeder_of(world) is not feeder, "another feeder")
    if fault == "pause":
        feeder.process.resume()
    elif fault == "crash":
        feeder.start()
    check_crossed_once(world, repeated_bytes=2 * WINDOW_BYTES)


def test_a_feeder_resumes_its_snapshot_after_a_restart(compacted):
    compacted.add_site()
    wait_for_half_a_snapshot(compacted)
    feeder = feeder_of(compacted)
    feeder.stop()
    compacted.pass_time(1.5)
    feeder.start()
    check_crossed_once(compacted, snapshots=1)


def test_a_neighbour_takes_over_the_snapshot_of_a_dead_feeder(compacted):
    compacted.add_site()
    wait_for_half_a_snapshot(compacted)
    (feeder := feeder_of(compacted)).crash()
    check_crossed_once(compacted, snapshots=1.6)
    feeder.start()
    check_crossed_once(compacted, snapshots=1.6)


def test_a_change_of_leader_while_the_site_catches_up(world):
    world.outage(1.5)
    world.pass_time(1)
    world.admin(do="transfer")
    check_crossed_once(world, repeated_bytes=WINDOW_BYTES)


@pytest.mark.sample
def test_a_change_of_leader_during_the_snapshot(compacted):
    compacted.add_site()
    wait_for_half_a_snapshot(compacted)
    compacted.admin(do="transfer")
    check_crossed_once(compacted, snapshots=1)


@pytest.mark.sample
def test_chunks_that_are_only_late_are_not_requested_again(compacted):
    compacted.load, compacted.network.bytes_per_s = 0, 400_000      # a chunk takes longer than its timeout
    compacted.add_site()
    compacted.wait(lambda: all(each.process.node.status().snapshots_installed for each in compacted.b), "snapshots")
    assert compacted.snapshot_bytes < 1.1 * SNAPSHOT_BYTES


def test_a_neighbour_without_a_link_to_its_feeder_gets_its_own_copy(world):
    world.load = 0.3
    feeder, neighbour = feeder_of(world), neighbours_of(world)[0]
    world.network.cut.update(between_sides([feeder.node_id], [neighbour.node_id]))
    feeder.process.lost(neighbour.node_id)
    world.pass_time(1)
    world.wait_until_caught_up()
    world.network.heal()
    world.wait(lambda: world.leader().process.raft.progress[neighbour.node_id].feeder, "the feeder to take over")


@expect_mark("a feeder lacked the entries of a reference")
def test_a_feeder_with_a_full_disk_is_replaced(world):
    feeder = feeder_of(world)
    feeder.disk.full = True
    world.wait(lambda: feeder_of(world) is not feeder, "another feeder")
    feeder.disk.full = False
    world.wait_until_caught_up()
