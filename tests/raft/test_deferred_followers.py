"""Deferred followers wait only briefly, and a follower's read index request counts as its confirmation."""

import pytest

from fastkv.raft import FOLLOWER, PRE_CANDIDATE, AddMember, Member, ReadState
from fastkv.raft.messages import APPEND, HEARTBEAT, HEARTBEAT_REPLY, PRE_VOTE, READ_INDEX, READ_INDEX_REPLY
from tests.raft.single_node import SingleNode, of_kind
from tests.raft.thesis import leader


def appends(sent):
    return [(m.to, m.index + 1, m.segments[-1].last_index) for m in of_kind(sent, APPEND)]


@pytest.fixture
def busy():
    """Leader a has committed entries 2 to 4 with b. Only the first of them was sent to c."""
    member = leader()
    for index, receivers in ((2, "bc"), (3, "b"), (4, "b")):
        assert appends(member.propose("x")) == [(to, index, index) for to in receivers]
        member.acknowledge("b", index)
    assert member.raft.commit_index == 4
    return member


def test_a_deferred_follower_gets_what_it_missed_in_one_message_at_the_next_tick(busy):
    assert busy.raft.skippable_ticks() == 1
    assert appends(busy.tick()) == [("c", 3, 4)]
    assert busy.raft.skippable_ticks() > 1
    assert appends(busy.propose("x")) == [("b", 5, 5), ("c", 5, 5)]


def commit_with_b(member):
    """Commit an entry and tick. Return the entries that c was sent."""
    sent = member.propose("x")
    member.acknowledge("b", member.raft.log.last_index)
    return [each for each in appends([*sent, *member.tick()]) if each[0] == "c"]


def test_under_contention_a_follower_is_deferred_until_the_next_heartbeat(busy):
    busy.raft.is_contended = True
    ticks = busy.raft.parameters.heartbeat_ticks
    assert ticks > 2
    assert [commit_with_b(busy) for _ in range(ticks)] == [*[[]] * (ticks - 1), [("c", 3, 4 + ticks)]]


def test_under_contention_a_stall_of_one_tick_ends_the_deferral(busy):
    busy.raft.is_contended = True
    busy.propose("x")
    assert appends(busy.tick()) == []
    assert appends(busy.tick()) == [("c", 3, 5)]


def test_under_contention_a_follower_whose_clients_have_read_is_deferred_only_for_a_tick(busy):
    busy.raft.is_contended = True
    busy.receive(READ_INDEX, "c", 1, context=7)
    assert commit_with_b(busy) == [("c", 5, 5)]
    busy.propose("x")
    busy.acknowledge("b", 6)
    assert commit_with_b(busy) == [("c", 7, 7)]


@pytest.fixture
def sparse():
    """Leader a has committed entry 2 with b, alone in its tick."""
    member = leader(heartbeat_ticks=8)
    member.tick()
    member.tick()
    assert commit_with_b(member)
    return member


def test_between_sparse_commits_the_leader_sleeps_until_the_heartbeat(sparse):
    assert commit_with_b(sparse) == []
    assert sparse.raft.skippable_ticks() == 4
    assert [appends(sparse.tick()) for _ in range(4)] == [[], [], [], [("c", 3, 3)]]


def test_sparse_commits_let_the_followers_race_once_per_election_timeout():
    member, races, batches = leader(heartbeat_ticks=5, election_ticks=20), [], []
    for tick in range(1, 31):
        if len(appends(member.propose("x"))) == 2:
            races.append(tick)
        member.acknowledge("b", member.raft.log.last_index)
        if appends(member.tick()):
            batches.append(tick)
    assert (races[-2:], batches) == ([6, 26], [5, 10, 15, 20, 25, 30])


def test_the_leader_does_not_sleep_through_the_stall_of_a_sparse_commit(sparse):
    sparse.propose("x")
    assert [(sparse.raft.skippable_ticks(), appends(sparse.tick())) for _ in range(2)] == [(2, []), (1, [("c", 3, 3)])]


def test_a_deferred_follower_replaces_one_that_stalls(busy):
    busy.propose("x")
    busy.tick()
    busy.acknowledge("c", 5)
    assert busy.raft.commit_index == 5
    assert appends(busy.propose("x")) == [("c", 6, 6)]


@pytest.mark.parametrize("is_withheld", [False, True])
def test_a_deferred_follower_that_overtakes_the_other_takes_its_place(is_withheld):
    member = leader()
    member.propose("x")
    member.propose("x")
    member.acknowledge("b", 2)
    sent = member.propose("x") if is_withheld else []
    sent += member.acknowledge("c", 3)
    sent += [] if is_withheld else member.propose("x")
    assert [each for each in appends(sent) if each[0] == "c"] == [("c", 4, 4)]
    assert appends(member.propose("x")) == [("c", 5, 5)]


@pytest.mark.parametrize(
    "event",
    [
        lambda raft: raft.unreachable("b"),
        lambda raft: raft.transfer("c"),
        lambda raft: raft.change(AddMember(Member("d"))),
    ],
    ids=["a link breaks", "a handover", "a change of members"],
)
def test_a_follower_is_not_deferred_if_it_may_be_needed(busy, event):
    event(busy.raft)
    assert ("c", 3, busy.raft.log.last_index) in appends(busy.act())


def test_a_follower_is_not_deferred_while_its_clients_read(busy):
    assert appends(busy.receive(READ_INDEX, "c", 1, context=7)) == [("c", 3, 4)]


def test_a_follower_that_one_batch_does_not_catch_up_is_no_longer_deferred():
    member = leader(max_inflight_bytes=1, max_append_entries=1)
    member.raft.is_contended, ticks = True, member.raft.parameters.heartbeat_ticks
    for _ in range(ticks):      # the first heartbeat after a quorum check ends every deferral
        member.tick()
    for _ in range(ticks):
        commit_with_b(member)
    assert appends(member.acknowledge("c", 2)) == [("c", 3, 3)]
    assert appends(member.acknowledge("c", 3)) == [("c", 4, 4)]


def test_deferring_can_be_disabled():
    member = leader(defers_followers=False)
    member.propose("x")
    member.acknowledge("b", 2)
    assert appends(member.propose("x")) == [("b", 3, 3), ("c", 3, 3)]


def test_a_round_goes_to_the_fastest_followers_and_at_the_next_tick_to_the_others():
    member = leader()
    member.raft.read(1)
    assert [m.to for m in member.act()] == ["b", "c"]
    member.receive(HEARTBEAT_REPLY, "c", 1, context=1)
    member.raft.read(2)
    assert [m.to for m in member.act()] == ["c"]
    assert [(m.to, m.context) for m in of_kind(member.tick(), HEARTBEAT)] == [("b", 2)]
    member.receive(HEARTBEAT_REPLY, "b", 1, context=2)
    assert member.reads == [ReadState(1, 1), ReadState(2, 1)]


@pytest.mark.parametrize(("others", "first", "second"), [("bc", "b", "c"), ("bcde", "bc", "db")])
def test_rounds_go_on_to_a_majority_after_a_deferred_follower_has_overtaken_another(others, first, second):
    member = leader(others)
    for context in 1, 2:
        member.raft.read(context)
        member.act()
    for peer in first:
        member.receive(HEARTBEAT_REPLY, peer, 1, context=1)
    member.raft.read(3)
    sent = member.act()
    for peer in second:
        sent += member.receive(HEARTBEAT_REPLY, peer, 1, context=2)
    assert {m.to for m in of_kind(sent, HEARTBEAT) if m.context == 3} >= set(second)
    member.raft.read(4)
    assert {m.to for m in member.act()} == set(second)


@pytest.mark.parametrize(("silent_ticks", "role"), [(19, FOLLOWER), (20, PRE_CANDIDATE)])
def test_a_follower_that_also_misses_the_leader_campaigns_instead_of_a_deferred_one(silent_ticks, role):
    member = SingleNode(1, 1)
    member.receive_heartbeat("b", 1)
    member.raft.election_timeout = 39
    member.tick(silent_ticks)
    member.receive(PRE_VOTE, "c", 2, index=1, log_term=1)
    assert member.raft.role == role


@pytest.mark.parametrize(
    ("others", "asker", "doubtful", "kind"),
    [
        ("bc", "b", False, READ_INDEX_REPLY),
        ("bc", "b", True, HEARTBEAT),
        ("bc", "x", False, HEARTBEAT),
        ("bcd", "b", False, HEARTBEAT),
    ],
)
def test_a_read_skips_the_round_only_if_requester_and_leader_are_a_majority(others, asker, doubtful, kind):
    assert {m.kind for m in leader(others).receive(READ_INDEX, asker, 1, context=7, reject=doubtful)} == {kind}


def test_a_read_needs_a_round_before_the_leader_knows_the_commit_index():
    member = SingleNode(pre_vote=False)
    member.lead()
    assert member.receive(READ_INDEX, "b", 1, context=7) == []
