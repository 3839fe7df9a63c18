"""Which unknown outcomes the loss of a leader excuses."""

import pytest

from fastkv.chaos.checks.election_checker import LeaderLoss, UnknownOutcome, check_elections

LOSS = LeaderLoss("pause-leader", 10.0, 20.0, {"http-1": "node-1", "etcd-1": "node-1"})


def test_a_survivor_must_not_give_up_a_write():
    responses = [UnknownOutcome("http-1", 10.1, 10.3), UnknownOutcome("etcd-1", 12.0, 13.0)]
    assert check_elections([LOSS], responses) == ["node-1 reported an unknown outcome for 2 writes during pause-leader"]


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(UnknownOutcome("http-2", 10.1, 10.3), id="no survivor"),
        pytest.param(UnknownOutcome("http-1", 10.1, 15.1), id="timed out"),
        pytest.param(UnknownOutcome("http-1", 9.9, 10.3), id="from an earlier fault"),
        pytest.param(UnknownOutcome("http-1", 19.9, 20.3), id="in a later fault"),
    ],
)
def test_other_unknown_outcomes_are_allowed(response):
    assert check_elections([LOSS], [response]) == []
