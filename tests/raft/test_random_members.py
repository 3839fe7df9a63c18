"""Random runs with membership changes, compaction, snapshots and leadership transfers.

Nodes join and are promoted, removed and replaced. Every property of `test_random_cluster` holds throughout, and also:

* at most one membership change is in progress: a configuration is appended only after the previous one is committed
  (thesis 4.1);
* every leader was elected by members: a vote from outside the membership does not count.

At the end the faults stop, and all members must have the same log.
"""

import contextlib

import pytest

from fastkv.raft import (
    LEADER,
    AddMember,
    ChangeRefused,
    Member,
    NotLeader,
    Promote,
    Raft,
    Remove,
    UpdateAddress,
    conf_change,
    quorum,
)
from fastkv.raft.membership import Change, Membership
from tests.raft.harness import Disk
from tests.raft.random_run import RandomRun
from tests.seeds import seeds


class MembershipRun(RandomRun):
    """A life of a cluster that grows and shrinks between one and seven members."""

    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed, size)
        self.cuts_deep = True
        self.wanted: dict[str, int] = {}
        self.changed = self.restored = self.transferred = 0

    def check_applied(self, name: str, ready: object) -> None:
        super().check_applied(name, ready)  # type: ignore[arg-type]
        if ready.snapshot_wanted:  # type: ignore[attr-defined]
            self.wanted[name] = ready.snapshot_wanted  # type: ignore[attr-defined]

    def check_leader(self, raft: Raft) -> None:
        super().check_leader(raft)
        in_flight = [index for index, _ in raft.history._entries if index > raft.commit_index]
        assert len(in_flight) <= 1, f"{raft.node_id} changes members twice at once: {in_flight}"

    def step(self, *, faults: bool) -> None:
        action = self.rng.random()
        if action < 0.004:
            self.change()
        elif action < 0.006:
            self.transfer()
        elif action < 0.010:
            self.restore_one()
        elif action < 0.012:
            self.cut_log(self.rng.choice(self.names))
        else:
            super().step(faults=faults)
        self.wire = [message for message in self.wire if message.to in self.rafts]

    def leads(self) -> str:
        leaders = [name for name in self.names if self.rafts[name].role == LEADER]
        return self.rng.choice(leaders) if leaders else ""

    def change(self) -> None:
        name = self.leads()
        if not name:
            return
        with contextlib.suppress(ChangeRefused, NotLeader):
            self.rafts[name].change(self.draw_change(self.rafts[name].membership))
            self.changed += 1
        self.process_ready(name)

    def draw_change(self, now: Membership) -> Change:
        rng = self.rng
        there = [member.node_id for member in now.members]
        if rng.random() < 0.5 and len(there) < 7:
            new = rng.choice([*(n for n in self.names if n not in there), f"n{len(self.names) + 1}"])
            if new not in self.names:
                self.join(new)
            elif all(raft.membership.get(new) is None for raft in self.rafts.values()):
                self.wipe(new)
            replaces = rng.choice(there) if rng.random() < 0.3 else ""
            return AddMember(Member(new, promote=rng.random() < 0.8, replaces=replaces))
        if rng.random() < 0.2:
            return UpdateAddress(rng.choice(there), raft=f"there:{rng.randrange(9999)}")
        return rng.choice([Promote, Remove])(rng.choice(there))

    def wipe(self, name: str) -> None:
        """A former member comes back as a new machine."""
        self.disks[name] = Disk()
        self.proposed[name] = {}
        self.start(name)

    def transfer(self) -> None:
        name = self.leads()
        if name:
            with contextlib.suppress(ChangeRefused):
                self.rafts[name].transfer(self.rng.choice(["", *self.rafts[name].peers]))
                self.transferred += 1
            self.process_ready(name)

    def restore_one(self) -> None:
        """A member that was told to fetch a snapshot has one, from anybody who has one that is new enough."""
        for name, index in self.wanted.items():
            sources = [
                other for other in self.names
                if self.rafts[other].applied_index >= max(index, self.rafts[name].applied_index + 1)
                and self.rafts[other].log.term(self.rafts[other].applied_index) is not None
            ]
            if sources and self.rafts[name].role != LEADER:
                self.restore(name, self.rng.choice(sources))
                self.restored += 1
                del self.wanted[name]
                return


def live(seed: int, size: int = 3, steps: int = 12_000) -> MembershipRun:
    life = MembershipRun(seed, size)
    for _ in range(steps):
        life.step(faults=True)
        if len(life.wire) > 400:
            del life.wire[:200]
    return life


def belongs(life: MembershipRun) -> list[Raft]:
    """Whoever the newest membership names."""
    newest = max(life.rafts.values(), key=lambda raft: (raft.commit_index, raft.role == LEADER))
    return [life.rafts[member.node_id] for member in newest.membership.members]


def converged(life: MembershipRun) -> bool:
    rafts = belongs(life)
    return (
        any(raft.role == LEADER for raft in rafts)
        and len({raft.commit_index for raft in rafts}) == 1
        and all(raft.commit_index == raft.log.last_index for raft in rafts)
        and len({raft.membership for raft in rafts}) == 1
        and not rafts[0].membership.outgoing
    )


@pytest.mark.parametrize("size", [1, 3, 5])
@pytest.mark.parametrize("seed", seeds(12, quick=4))
def test_safety_and_convergence(seed: int, size: int) -> None:
    life = live(seed, size)
    for _ in range(80):
        for name in life.names:
            life.ticks(name, 5)
        life.stabilize()
        for _ in life.names:
            life.restore_one()
        life.stabilize()
        if converged(life):
            return
    raise AssertionError({raft.node_id: (raft.role, raft.commit_index, raft.membership) for raft in belongs(life)})


@pytest.mark.integration
def test_runs_are_eventful() -> None:
    lives = [live(seed) for seed in range(12)]
    assert sum(life.changed for life in lives) > 40
    assert sum(life.restored for life in lives) > 20
    assert sum(life.transferred for life in lives) > 20
    assert sum(len(life.truth) for life in lives) > 400


# -- bugs brought back -------------------------------------------------------------------------------------------------


def caught(first_seed: int = 0, seeds: int = 150, size: int = 3) -> bool:
    """Whether some life breaks an invariant."""
    for seed in range(first_seed, first_seed + seeds):
        try:
            live(seed, size)
        except (AssertionError, IndexError):
            return True
    return False


@pytest.mark.long
@pytest.mark.interpreted
def test_ignoring_the_old_voters_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the joint majority, old and new voters can decide apart."""
    live(337, 1)
    reached, tally = quorum.reached, quorum.tally
    monkeypatch.setattr(quorum, "reached", lambda voters, values, outgoing=(): reached(voters, values))
    monkeypatch.setattr(quorum, "tally", lambda voters, votes, outgoing=(): tally(voters, votes))
    assert caught(first_seed=337, seeds=400, size=1)        # about one life in fifty shows it


@pytest.mark.interpreted
def test_two_concurrent_changes_are_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    propose = conf_change.propose

    def hasty(raft: Raft, change: Change, since: int | None = None) -> int:
        commit, raft.commit_index = raft.commit_index, max(raft.commit_index, raft.history.index)
        try:
            return propose(raft, change, since)
        finally:
            raft.commit_index = commit

    monkeypatch.setattr(conf_change, "propose", hasty)
    assert caught()


@pytest.mark.long
@pytest.mark.interpreted
def test_a_suffix_kept_after_a_conflicting_snapshot_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MembershipRun, "keeps_log", lambda self, raft, index, term: raft.log.last_index >= index)
    assert caught(first_seed=151)       # few lives show it, and this is one
