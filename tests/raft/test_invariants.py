"""`check_invariants` accepts a member in each role, and names what a wrong field contradicts."""

import pytest

from fastkv.raft import InvariantViolation
from tests.raft.thesis import leader


@pytest.mark.parametrize("thorough", [False, True])
def test_a_leader_and_a_follower_are_valid(thorough):
    raft = leader().raft
    raft.check_invariants(thorough=thorough)
    raft.become_follower(raft.term + 1, "b")
    raft.check_invariants(thorough=thorough)
    raft.restoring = raft.log.last_index
    raft.check_invariants(thorough=thorough)
    raft.leader = raft.node_id
    with pytest.raises(InvariantViolation, match="exactly a leader names itself"):
        raft.check_invariants(thorough=thorough)


@pytest.mark.parametrize(
    ("field", "value", "invariant"),
    [("commit_index", 1000, "committed <= last index"), ("vote", "b", "voted for itself"), ("term", 0, "later term")],
)
def test_a_wrong_field_is_found(field, value, invariant):
    raft = leader().raft
    setattr(raft, field, value)
    with pytest.raises(InvariantViolation, match=invariant):
        raft.check_invariants(thorough=False)
