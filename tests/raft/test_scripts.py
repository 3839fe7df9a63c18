"""Every golden script produces its recorded output; see `tests.raft.script`."""

from pathlib import Path

import pytest

from fastkv.raft import InvariantViolation, Raft, leader
from fastkv.raft.leader_state import LeaderState
from tests.raft.script import SCRIPTS, replay

ALL = sorted(SCRIPTS.glob("*.txt"))


@pytest.mark.parametrize("path", ALL, ids=lambda path: path.stem)
def test_script(path: Path) -> None:
    text = path.read_text()
    assert replay(text) == text


def test_there_is_a_script_for_each_behaviour() -> None:
    assert len(ALL) >= 18


@pytest.mark.parametrize("name", ["figure_8", "old_term_waits"])
@pytest.mark.interpreted
def test_a_commit_of_an_old_term_is_detected(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The bug of the paper's figure 8, brought back: the scripts that are there for it come out differently."""

    def maybe_commit(raft: Raft, state: LeaderState) -> None:
        index = leader.quorum_match_index(raft, state, raft.log.durable_index)
        if index > raft.commit_index:
            raft.commit_to(index)
            state.uncommitted.committed(index)

    monkeypatch.setattr(leader, "maybe_commit", maybe_commit)
    text = (SCRIPTS / f"{name}.txt").read_text()
    try:
        outcome = replay(text)
    except InvariantViolation as broken:       # a committed entry would have been replaced
        outcome = str(broken)
    assert outcome != text
