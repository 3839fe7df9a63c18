"""Random runs of small clusters: drops, duplicates, reordering, crashes between records, eviction and compaction.

After each step, the properties of figure 3.2 of the thesis hold: Election Safety, Log Matching, Leader Completeness and
State Machine Safety (`RaftLog` asserts Leader Append-Only). No read index is below the commit index at the time of the
request, and no proposer is given another entry's result. Planted bugs show that these checks can fail. Committing an
entry of an old term needs the schedule of the paper's figure 8, which a few seconds of random search do not find; the
script `figure_8` has that schedule, and `test_scripts` the bug.
"""

import pytest

from fastkv.raft import LEADER, Message, Raft, RaftLog, election, follower, leader
from fastkv.raft.handlers import HANDLERS
from fastkv.raft.leader_state import LeaderState
from tests.raft.random_run import RandomRun
from tests.seeds import seeds


def live(seed: int, size: int, steps: int) -> RandomRun:
    life = RandomRun(seed, size)
    for _ in range(steps):
        life.step(faults=True)
        if len(life.wire) > 400:
            del life.wire[:200]
    return life


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("seed", seeds(15, quick=4))
def test_safety_and_convergence(seed: int, size: int) -> None:
    life = live(seed, size, 8000)
    for _ in range(40):
        for name in life.names:
            life.ticks(name, 5)
        life.stabilize()
        rafts = list(life.rafts.values())
        if any(r.role == LEADER for r in rafts) and len({r.commit_index for r in rafts}) == 1:
            break
    commit = {raft.commit_index for raft in life.rafts.values()}
    last = {raft.log.last_index for raft in life.rafts.values()}
    assert commit == last
    assert len(commit) == 1
    assert len({tuple(disk.terms()) for disk in life.disks.values()}) == 1


@pytest.mark.integration
def test_runs_are_eventful() -> None:
    lives = [live(seed, 3, 8000) for seed in range(6)]
    assert sum(len(life.leaders) for life in lives) > 20
    assert sum(len(life.truth) for life in lives) > 200
    assert sum(life.confirmed for life in lives) > 50
    assert sum(life.cuts for life in lives) > 10


def caught(seeds: int = 120, *, size: int = 3, steps: int = 8000) -> bool:
    """Whether some life breaks an invariant."""
    for seed in range(seeds):
        try:
            live(seed, size, steps)
        except (AssertionError, IndexError):
            return True
    return False


@pytest.mark.interpreted
def test_an_acknowledgement_before_the_disk_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Raft, "send_once_durable", Raft.send)
    assert caught()


@pytest.mark.interpreted
def test_voting_for_every_candidate_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    heard = election.handle_vote_request

    def generous(raft: Raft, message: Message) -> None:
        raft.vote = ""
        heard(raft, message)

    monkeypatch.setitem(HANDLERS, 3, generous)
    assert caught()


@pytest.mark.interpreted
def test_a_vote_for_an_old_log_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RaftLog, "is_up_to_date", lambda self, index, term: True)
    assert caught()


@pytest.mark.interpreted
def test_truncation_by_any_append_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    take = follower._merge_segment

    def careless(raft: Raft, segment: object) -> None:
        first = segment.first_index  # type: ignore[attr-defined]
        if raft.commit_index < first <= raft.log.last_index:
            raft.truncate_conflict(first)
        take(raft, segment)  # type: ignore[arg-type]

    monkeypatch.setattr(follower, "_merge_segment", careless)
    assert caught()


@pytest.mark.interpreted
@pytest.mark.integration
def test_a_read_without_a_round_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    replicate = leader.replicate

    def hasty(raft: Raft, state: LeaderState) -> None:
        replicate(raft, state)
        leader.confirm_reads(raft, state, raft.newest_round)

    monkeypatch.setattr(leader, "replicate", hasty)
    assert caught()


@pytest.mark.interpreted
def test_evicting_unstable_entries_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    evict = RaftLog.evict

    def careless(self: RaftLog, index: int) -> None:
        durable, self.durable_index = self.durable_index, self.last_index
        evict(self, index)
        self.durable_index = durable

    monkeypatch.setattr(RaftLog, "evict", careless)
    assert caught()
