"""The labs of MIT 6.5840, part 3D: snapshots replace the log, including entries that a follower has missed.

| lab test | here |
|---|---|
| `TestSnapshotBasic3D` | `test_the_log_stays_short_while_commands_are_agreed_on` |
| `TestSnapshotInstall3D`, `TestSnapshotInstallUnreliable3D`, | `test_a_follower_that_was_down_gets_a_snapshot`: |
| `TestSnapshotInstallCrash3D`, `TestSnapshotInstallUnCrash3D` | "disconnect" and "crash", each on both networks |
| `TestSnapshotAllCrash3D` | `test_all_nodes_come_back_from_their_snapshots` |
| `TestSnapshotInit3D` | `test_a_node_that_comes_back_from_a_snapshot_alone_has_its_state` |
| the labs' limit on the size of a log | in all of these |

The last two tests are not from the labs. Seed 169 of
`test_a_majority_has_a_leader_whichever_minority_is_partitioned` found the bug that the last one covers.
"""

import pytest

from tests.seeds import seeds
from tests.sim.final_checks import check_states, replayed
from tests.sim.lab import LOG_LIMIT_BYTES, ORDERLY, SNAPSHOTS, UNRELIABLE, Lab
from tests.sim.network import RELIABLE, Conditions

pytestmark = pytest.mark.integration

SEEDS = seeds(6)

COMMAND_BYTES = 200


def agree_much(lab: Lab, *, on: int) -> int:
    """As much as a log may hold, one after the other; the last index. None was ever longer than allowed."""
    for _ in range(LOG_LIMIT_BYTES // COMMAND_BYTES):
        [last] = lab.agree(on=on, nbytes=COMMAND_BYTES)
        assert lab.log_bytes < LOG_LIMIT_BYTES
    return last


@pytest.mark.parametrize("seed", SEEDS)
def test_the_log_stays_short_while_commands_are_agreed_on(seed: int) -> None:
    lab = Lab(seed, **SNAPSHOTS)
    lab.ready()
    for _ in range(5):
        agree_much(lab, on=3)
    lab.pass_time(10)
    assert all(machine.disk.durable.base_index > 100 for machine in lab.all), "all of them have cut it"
    lab.finish()


@pytest.mark.parametrize("conditions", [RELIABLE, UNRELIABLE], ids=["reliable", "unreliable"])
@pytest.mark.parametrize("crashes", [False, True], ids=["disconnect", "crash"])
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.long
@pytest.mark.sample
def test_a_follower_that_was_down_gets_a_snapshot(seed: int, crashes: bool, conditions: Conditions) -> None:
    lab = Lab(seed, **SNAPSHOTS)
    lab.ready()
    lab.network.conditions = conditions
    leave, come = (lab.crash, lab.start) if crashes else (lab.cut, lab.join)
    for turn in range(6):
        leader = lab.one_leader()
        victim = leader if turn % 3 == 2 else lab.others(leader)[0]
        before = lab.snapshots_installed
        leave(victim)
        last = agree_much(lab, on=2)
        assert victim not in lab.appliers(last)
        come(victim)
        lab.agree(on=3)
        assert lab.snapshots_installed > before, "what it has missed was cut, so it had no other way"
        assert lab.log_bytes < LOG_LIMIT_BYTES
    lab.finish()


@pytest.mark.parametrize("seed", SEEDS)
def test_all_nodes_come_back_from_their_snapshots(seed: int) -> None:
    lab = Lab(seed, **SNAPSHOTS)
    lab.ready()
    for _ in range(5):
        last = agree_much(lab, on=3)
        lab.crash(*lab.all)
        lab.start(*lab.all)
        assert lab.agree(on=3) > [last]
    lab.finish()


@pytest.mark.parametrize("seed", SEEDS)
def test_a_node_that_comes_back_from_a_snapshot_alone_has_its_state(seed: int) -> None:
    lab = Lab(seed, checkpoint_age_ticks=10, **SNAPSHOTS | {"snapshot_log_bytes": 1})
    lab.ready()
    for turn in range(3):
        if turn:
            lab.agree(on=3)             # a single entry behind the snapshot
        else:
            agree_much(lab, on=3)
        lab.wait(lambda: all(m.stored.meta.applied_index == len(lab.oracle.applied) for m in lab.all), "checkpoints")
        lab.pass_time(2)
        lab.crash(*lab.all)
        lab.start(*lab.all)
        assert [m.process and m.process.raft.applied_index for m in lab.all] == [len(lab.oracle.applied)] * 3
        check_states(lab, replayed(lab))    # before anybody has said anything
        lab.one_leader()
    lab.finish()


@pytest.mark.parametrize("seed", SEEDS)
def test_a_member_catches_up_though_more_is_written_meanwhile_than_the_log_keeps(seed: int) -> None:
    """Its snapshot comes in a hundred pieces, and clients never rest."""
    small = {"snapshot_log_bytes": 1, "snapshot_chunk_bytes": 100, "max_inflight_bytes": 1000}
    lab = Lab(seed, **ORDERLY | SNAPSHOTS | small)
    behind = lab.others(lab.ready())[0]
    lab.cut(behind)
    for number in range(10):
        lab.put(lab.one_leader(), nbytes=1000, key=b"large-%d" % number)
    lab.agree(20, on=2)
    lab.pass_time(10)
    lab.join(behind)

    def has_caught_up() -> bool:
        lab.put(nbytes=50)
        return lab.snapshots_installed > 0 and bool(lab.appliers(len(lab.oracle.applied) - 20).count(behind))

    lab.wait(has_caught_up, "a member that has caught up")
    assert lab.snapshots_installed == 1
    lab.finish()


@pytest.mark.parametrize("seed", seeds(3))
def test_a_node_with_a_snapshot_from_before_the_first_configuration_entry_still_votes(seed: int, monkeypatch) -> None:
    """Two nodes cut their logs behind the leader's first entry; what it notes of the members' disks is undecided.

    The snapshot names no members then. Who forgot the founders over it would not vote, and here its vote is needed.
    """
    # Only a leader of 0.4 or earlier begins with an entry that is no membership.
    monkeypatch.setattr("fastkv.node.cluster.versions.VersionTracker.prepare_bootstrap", lambda *_: None)
    quick = {"iteration_us": 200, "wire_us": 200, "fsync_us": 300, "detours": 0, "election_ticks": 20}
    lab = Lab(seed, nodes=5, checkpoint_age_ticks=5, **quick, **SNAPSHOTS | {"snapshot_log_bytes": 1})
    behind = lab.all[0]
    lab.cut(behind)
    lab.wait(lambda: len(lab.oracle.applied) == 1, "a leader's first entry", step_us=40)
    leader = lab.leader()
    assert leader is not None
    follower, another, _ = lab.others(leader, behind)
    lab.split([leader, follower])
    lab.wait(lambda: all(m.disk.durable.base_index == 1 for m in (leader, follower)), "logs that are cut")
    lab.join(behind)
    lab.wait(lambda: lab.snapshots_installed > 0, "the snapshot", step_us=40)
    lab.crash(leader)
    lab.join(another)
    lab.agree(on=3)
