"""Membership changes and leadership transfers, requested on any node."""

from functools import partial
from typing import Any

import orjson
import pytest

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv.node.cluster.admin import parse_change
from fastkv.node.dispatch import handle_frame
from fastkv.raft import AddMember, Member, Membership, Message, Promote, Remove, UpdateAddress
from fastkv.raft.membership import plan
from fastkv.raft.messages import APPEND, APPEND_REPLY, HEARTBEAT_REPLY, TIMEOUT_NOW
from tests.marks import expect_mark
from tests.node.conftest import Bench
from tests.storage.logs import configuration

Answers = list[tuple[int, dict[str, Any]]]
ADD = {"do": "add", "id": "node-4", "raft": "there:4", "http": "there:84", "vote": False}


def ask(bench: Bench, request: dict[str, Any]) -> Answers:
    answers: Answers = []
    bench.node.admin(request, lambda status, answer: answers.append((status, answer)))
    bench.node.run_iteration()
    return answers


def begin(bench: Bench, request: dict[str, Any], *, alive: tuple[str, ...] = ("node-2", "node-3")) -> Answers:
    """Ask, and let the two heartbeats pass in which the members show that they are there."""
    answers = ask(bench, request)
    raft = bench.node.raft
    for _ in range(2 * raft.parameters.heartbeat_ticks):
        for peer in alive:
            bench.receive(Message(HEARTBEAT_REPLY, peer, "node-1", raft.term))
        bench.ticks(1)
    return answers


def commit(bench: Bench) -> None:
    """The node's disk and the two followers have everything."""
    bench.sync()
    for peer in ("node-2", "node-3"):
        bench.receive(Message(APPEND_REPLY, peer, "node-1", bench.node.raft.term, index=bench.node.raft.log.last_index))


def roles(answer: dict[str, Any]) -> dict[str, str]:
    return {member["id"]: member["role"] for member in answer["members"]}


def test_a_change_is_answered_once_it_is_committed(three: Bench) -> None:
    three.lead()
    answers = begin(three, ADD)
    three.sync()
    assert answers == []
    assert three.addresses["node-4"] == ("there:4",)     # in force at once
    commit(three)
    ((status, answer),) = answers
    assert status == Status.OK
    assert roles(answer) == {"node-1": "voter", "node-2": "voter", "node-3": "voter", "node-4": "learner"}
    assert [m["is_leader"] for m in answer["members"]] == [True, False, False, False]


def test_a_change_of_voters_is_answered_after_its_second_half(three: Bench) -> None:
    three.lead()
    answers = begin(three, {"do": "remove", "id": "node-3"})
    commit(three)
    assert answers == []
    assert three.node.status().membership.voters == ("node-1", "node-2")
    commit(three)
    assert [status for status, _ in answers] == [Status.OK]
    assert "node-3" not in three.addresses


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        ({"do": "add", "id": "node-2", "raft": "x:1"}, "member 'node-2' already exists"),
        ({"do": "add", "id": "node-9", "raft": "x:1", "replaces": "node-8"}, "cannot replace 'node-8'"),
        ({"do": "promote", "id": "node-2"}, "node-2 is already a voter"),
        ({"do": "promote", "id": "node-9"}, "member 'node-9' not found"),
        ({"do": "remove", "id": "node-9"}, "member 'node-9' not found"),
        ({"do": "transfer", "to": "node-1"}, "node-1 is already the leader"),
        ({"do": "transfer", "to": "node-9"}, "member 'node-9' not found"),
    ],
)
def test_invalid_changes_are_rejected(three: Bench, request_: dict[str, Any], text: str) -> None:
    three.lead()
    before = three.node.raft.membership
    ((status, answer),) = ask(three, request_)
    assert status == Status.CHANGE_REFUSED
    assert text in answer["error"]
    assert three.node.raft.membership == before
    assert not three.node.raft.transferee


@pytest.mark.parametrize(
    "request_",
    [
        {},
        {"do": "dance"},
        {"do": "add"},
        {"do": "add", "id": "x"},
        {"do": "add", "id": "x/y", "raft": "h:1"},
        {"do": "add", "id": "x", "raft": "banana"},
        {"do": "add", "id": "x", "raft": "h:0"},
        {"do": "add", "id": "x", "raft": "h:1", "http": "\u0084"},
        {"do": "update", "id": "x", "raft": "h:70000"},
        {"do": "update", "id": "x"},
        {"do": "remove", "id": 7},
        {"do": "transfer", "to": 1},
    ],
)
def test_a_malformed_request_is_rejected(three: Bench, request_: dict[str, Any]) -> None:
    three.lead()
    assert [status for status, _ in ask(three, request_)] == [Status.INVALID_REQUEST]


def test_one_change_at_a_time(three: Bench) -> None:
    three.lead()
    begin(three, ADD)
    ((status, answer),) = begin(three, {"do": "remove", "id": "node-3"})
    assert (status, answer) == (Status.CHANGE_REFUSED, {"error": "another membership change is in progress"})


def test_a_change_that_would_lose_the_quorum_is_refused(three: Bench) -> None:
    three.lead()
    three.ticks(1)          # node-3 was heard from a moment ago, and never again
    ((status, answer),) = begin(three, {"do": "remove", "id": "node-2"}, alive=("node-2",))
    assert status == Status.CHANGE_REFUSED
    assert "would lose its quorum: voters: node-1, node-3; reachable: node-1" in answer["error"]
    assert answer["error"].endswith("reachable: node-1")


def test_leadership_lost_before_the_commit_is_an_unknown_outcome(three: Bench) -> None:
    three.lead()
    answers = begin(three, ADD)
    three.follow("node-2", three.node.raft.term + 1)
    assert [status for status, _ in answers] == [Status.OUTCOME_UNKNOWN]


def test_leadership_lost_before_the_proposal_means_not_done(three: Bench) -> None:
    three.lead()
    answers = ask(three, ADD)
    three.follow("node-2", three.node.raft.term + 1)
    three.ticks(2 * three.node.raft.parameters.heartbeat_ticks)
    assert [status for status, _ in answers] == [Status.NO_LEADER]


def test_a_transfer_is_answered_with_the_new_leader(three: Bench) -> None:
    three.lead()
    answers = ask(three, {"do": "transfer", "to": "node-2"})
    assert [(m.kind, m.to) for m in three.wire.messages() if m.kind == TIMEOUT_NOW] == [(TIMEOUT_NOW, "node-2")]
    assert answers == []
    three.follow("node-2", three.node.raft.term + 1)
    assert [(status, answer["leader"]) for status, answer in answers] == [(Status.OK, "node-2")]


@pytest.mark.parametrize(("to", "expected"), [("node-2", Status.CHANGE_REFUSED), ("", Status.OK)])
def test_a_transfer_fails_if_another_node_than_the_named_one_wins(three: Bench, to: str, expected: Status) -> None:
    three.lead()
    answers = ask(three, {"do": "transfer", "to": to})
    three.follow("node-3", three.node.raft.term + 2)
    assert [status for status, _ in answers] == [expected]


def test_a_transfer_that_does_not_complete_is_an_error(three: Bench) -> None:
    three.lead()
    answers = ask(three, {"do": "transfer", "to": "node-2"})
    for _ in range(20):
        three.ticks(1)
        three.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", three.node.raft.term))
    ((status, answer),) = answers
    assert status == Status.CHANGE_REFUSED
    assert "node-1 is still the leader" in answer["error"]


# -- through another node ----------------------------------------------------------------------------------------------


def test_without_a_leader_nothing_is_done(three: Bench) -> None:
    assert [status for status, _ in ask(three, ADD)] == [Status.NO_LEADER]


def test_a_follower_asks_the_leader_and_relays_its_answer(three: Bench) -> None:
    three.follow("node-2")
    answers = ask(three, ADD)
    ((to, (_, _, request_id, body)),) = three.wire.take(Opcode.ADMIN)
    assert (to, orjson.loads(body)) == ("node-2", ADD)
    handle_frame(three.node, "node-3", Opcode.ADMIN_REPLY, Status.OK, request_id, b"{}")     # not whom we asked
    assert answers == []
    handle_frame(three.node, "node-2", Opcode.ADMIN_REPLY, Status.CHANGE_REFUSED, request_id, b'{"error":"no"}')
    assert answers == [(Status.CHANGE_REFUSED, {"error": "no"})]
    handle_frame(three.node, "node-2", Opcode.ADMIN_REPLY, Status.OK, request_id, b"{}")     # once is enough
    assert len(answers) == 1


def test_a_node_learns_of_its_own_removal_from_a_peer_that_rejects_it(three: Bench) -> None:
    three.follow("node-2")
    own, other = ask(three, {"do": "remove", "id": "node-1"}), ask(three, {"do": "remove", "id": "node-3"})
    three.node.peers.refused_by("node-2", Status.REMOVED, "node-1 was removed from the cluster")
    three.node.peers.lost("node-2")
    assert [(status, sorted(roles(answer))) for status, answer in own] == [(Status.OK, ["node-2", "node-3"])]
    assert [status for status, _ in other] == [Status.OUTCOME_UNKNOWN]
    assert len(three.removed) == 1


@expect_mark("removal confirmed without the leader's reply")
def test_removing_the_leader_is_answered_even_if_its_reply_is_lost(three: Bench) -> None:
    """A removed leader exits, so its reply races with the commit."""
    three.follow("node-2")
    answers = ask(three, {"do": "remove", "id": "node-2"})
    joint = plan(three.node.raft.membership, Remove("node-2"))
    segments = [configuration(1, 1, joint.encode()), configuration(2, 1, joint.final().encode())]
    three.receive(Message(APPEND, "node-2", "node-1", 1, commit=1, segments=segments))
    three.sync()
    assert answers == [], "the second half is not committed"
    three.receive(Message(APPEND, "node-3", "node-1", 2, index=2, log_term=1, commit=2))
    three.sync()
    three.node.peers.lost("node-2")
    assert [(status, sorted(roles(answer))) for status, answer in answers] == [(Status.OK, ["node-1", "node-3"])]


def apply_removal_of_leader(bench: Bench) -> Membership:
    """Follow node-2, whose disk ID is 22, until its removal is applied. Return the final membership."""
    bench.follow("node-2")
    known = bench.node.raft.membership.with_member(Member("node-2", "there:2", disk=22))
    joint = plan(known, Remove("node-2"))
    bench.receive(Message(APPEND, "node-2", "node-1", 1, commit=1, segments=[configuration(1, 1, known.encode())]))
    assert bench.node.peers.handle_hello("node-2", 22, "there:2") == (Status.OK, "")
    segments = [configuration(2, 1, joint.encode()), configuration(3, 1, joint.final().encode())]
    bench.receive(Message(APPEND, "node-2", "node-1", 1, index=1, log_term=1, commit=3, segments=segments))
    bench.sync()
    assert bench.node.parts.members.applied == joint.final()
    return joint.final()


def test_a_removed_leader_stays_connected_while_it_transfers_leadership(three: Bench) -> None:
    """The transfer waits for the writes that follow the removal in the log, and those need the followers' replies."""
    apply_removal_of_leader(three)
    three.ticks(three.node.raft.quorum_ticks - 1)
    assert (three.node.peers.removed_disks(), three.addresses.get("node-2")) == ((), ("there:2",))
    three.ticks(1)
    assert (three.node.peers.removed_disks(), three.addresses.get("node-2")) == ((22,), None)


def test_a_removed_leader_is_disconnected_when_its_id_is_reused(three: Bench) -> None:
    added = plan(apply_removal_of_leader(three), AddMember(Member("node-2", "elsewhere:2")))
    segments = [configuration(4, 2, added.encode())]
    three.receive(Message(APPEND, "node-3", "node-1", 2, index=3, log_term=1, commit=3, segments=segments))
    assert (three.node.peers.removed_disks(), three.addresses["node-2"]) == ((22,), ("elsewhere:2",))


def test_a_removed_leader_leaves_changes_to_its_successor(three: Bench) -> None:
    three.lead()
    begin(three, {"do": "remove", "id": "node-1"})
    commit(three)
    commit(three)
    assert three.node.raft.transferee
    assert [status for status, _ in ask(three, ADD)] == [Status.NO_LEADER]


def test_a_lost_response_is_an_unknown_outcome(three: Bench) -> None:
    three.follow("node-2")
    lost, late = ask(three, ADD), ask(three, ADD)
    three.node.peers.lost("node-2")
    assert [status for status, _ in lost + late] == [Status.OUTCOME_UNKNOWN] * 2
    three.follow("node-2")
    late = ask(three, ADD)
    three.ticks(101)
    assert [status for status, _ in late] == [Status.OUTCOME_UNKNOWN]


def test_the_leader_answers_another_node(three: Bench) -> None:
    three.lead()
    (frame,) = FrameReader(1 << 20).feed(encode_frame(Opcode.ADMIN, 0, 0, 7, orjson.dumps({"do": "members"})))
    handle_frame(three.node, "node-2", frame[0], frame[2], frame[3], frame[4])
    ((to, (_, status, request_id, body)),) = three.wire.take(Opcode.ADMIN_REPLY)
    assert (to, status, request_id) == ("node-2", Status.OK, 7)
    assert sorted(roles(orjson.loads(body))) == ["node-1", "node-2", "node-3"]


@pytest.mark.parametrize("body", [b"", b"[]", b"{", b'"x"'])
def test_a_malformed_request_frame_closes_the_link(three: Bench, body: bytes) -> None:
    three.lead()
    with pytest.raises(ValueError, match=r".+"):
        handle_frame(three.node, "node-2", Opcode.ADMIN, 0, 7, body)


def test_a_new_member_needs_a_site_only_if_it_could_be_meant_for_several() -> None:
    east = Membership.of([Member("a", site="east")])
    both = Membership.of([Member("a"), Member("x", site="west")])
    assert parse_change(ADD, east).member.site == "east"
    assert parse_change(ADD | {"replaces": "x"}, both).member.site == "west"
    assert parse_change(ADD | {"site": "north"}, both).member.site == "north"
    with pytest.raises(ValueError, match=r"the site of node-4 is required .*: default or west"):
        parse_change(ADD, both)


def test_requests_map_to_membership_changes() -> None:
    parse = partial(parse_change, current=Membership.of([Member("a")]))
    assert parse({"do": "add", "id": "d", "raft": "r:1"}) == AddMember(Member("d", "r:1", promote=True))
    assert parse(ADD) == AddMember(Member("node-4", "there:4", "there:84"))
    assert parse({"do": "promote", "id": "d"}) == Promote("d")
    assert parse({"do": "remove", "id": "d"}) == Remove("d")
    assert parse({"do": "update", "id": "d", "http": "h:1"}) == UpdateAddress("d", "", "h:1")
