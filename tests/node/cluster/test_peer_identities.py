"""Which peers may link to a node: a member is identified by its disk."""

import orjson

from fastkv._core.codes import Opcode, Status
from fastkv.node.cluster.peer_identities import PeerIdentities
from fastkv.node.dispatch import handle_frame
from fastkv.raft import PRE_CANDIDATE, Member, Membership, Message, RecordDisk
from fastkv.raft.messages import HEARTBEAT, PRE_VOTE, PRE_VOTE_REPLY, VOTE
from tests.node.conftest import Bench
from tests.node.peers import STATUS, set_membership

BOTH = Membership.of([Member("a", disk=1), Member("b", disk=2), Member("c")])


def test_members_and_unknown_nodes_are_admitted() -> None:
    a = PeerIdentities("a", 1)
    assert a.hello("b", 2, "there:1", BOTH, BOTH) == (Status.OK, "")
    assert a.hello("d", 9, "there:2", BOTH, BOTH) == (Status.OK, "")
    assert a.addresses == {"b": "there:1", "d": "there:2"}


def test_another_disk_is_another_node() -> None:
    a = PeerIdentities("a", 1)
    status, text = a.hello("b", 7, "there:1", BOTH, BOTH)
    assert status == Status.WRONG_DISK
    assert "`fastkv member replace b`" in text
    assert a.addresses == {}


def test_no_other_node_may_use_the_local_id() -> None:
    status, text = PeerIdentities("a", 1).hello("a", 1, "there:1", BOTH, BOTH)
    assert status == Status.WRONG_DISK
    assert "is already the ID of this node" in text


def test_a_removed_member_is_notified_once_the_removal_is_committed() -> None:
    a = PeerIdentities("a", 1)
    after = BOTH.joint(["a", "c"]).final()
    assert a.hello("b", 2, "there:1", after, BOTH)[0] == Status.OK
    assert a.hello("b", 2, "there:1", after, after)[0] == Status.REMOVED
    assert a.hello("b", 3, "there:1", after, after)[0] == Status.OK      # a new machine, of the same name


def test_a_disk_is_recorded_on_first_contact_with_its_member() -> None:
    a = PeerIdentities("a", 1)
    assert a.unrecorded_disk(BOTH) is None
    a.hello("c", 3, "there:3", BOTH, BOTH)
    assert a.unrecorded_disk(BOTH) == RecordDisk("c", 3)


def test_the_leader_records_disks_in_the_log(three: Bench) -> None:
    three.lead()
    raft = three.node.raft
    set_membership(raft, raft.membership.with_member(Member("node-2")))
    assert three.node.peers.handle_hello("node-2", 22, "there:2") == (Status.OK, "")
    three.ticks(1)
    found = raft.membership.get("node-2")
    assert found is not None
    assert found.disk == 22
    assert three.addresses["node-2"] == ("there:2",)


UNMET = Membership.of([Member("a", "here:1", disk=1), Member("b", "there:1")])


def test_a_peer_at_another_address_is_unverified_until_its_disk_or_address_matches() -> None:
    a = PeerIdentities("a", 1)
    assert a.hello("b", 2, "elsewhere:1", UNMET, UNMET) == (Status.OK, "")
    assert (a.unverified_ids(UNMET), a.wrong_disk_ids(UNMET), a.unrecorded_disk(UNMET)) == ({"b"}, set(), None)
    for told in (Member("b", "elsewhere:1"), Member("b", "there:1", disk=2), Member("b")):
        assert a.unverified_ids(UNMET.with_member(told)) == set()
    assert a.wrong_disk_ids(UNMET.with_member(Member("b", "there:1", disk=3))) == {"b"}


def test_a_verified_member_may_move_and_no_other_node_can_take_its_id() -> None:
    a = PeerIdentities("a", 1)
    assert a.hello("b", 2, "there:1", UNMET, UNMET) == (Status.OK, "")
    assert a.hello("b", 2, "elsewhere:1", UNMET, UNMET) == (Status.OK, "")
    assert (a.unverified_ids(UNMET), a.unrecorded_disk(UNMET)) == (set(), RecordDisk("b", 2))
    status, text = a.hello("b", 3, "elsewhere:2", UNMET, UNMET)
    assert status == Status.WRONG_ADDRESS
    assert "two nodes use this ID" in text
    assert a.addresses == {"b": "elsewhere:1"}


def test_a_member_that_may_have_moved_is_followed_but_not_counted(three: Bench) -> None:
    raft = three.node.raft
    set_membership(raft, raft.membership.with_member(Member("node-2", "there:2")))
    assert three.node.peers.handle_hello("node-2", 22, "elsewhere:2") == (Status.OK, "")
    assert three.addresses["node-2"] == ("there:2", "elsewhere:2")
    assert "if it has moved" in three.node.status().identity_warnings[0].lower()
    for kind in (PRE_VOTE, VOTE):
        three.receive(Message(kind, "node-2", "node-1", 7, index=9, log_term=6))
    assert (raft.term, raft.vote, three.wire.messages()) == (0, "", [])
    raft.campaign()
    three.node.run_iteration()
    three.receive(Message(PRE_VOTE_REPLY, "node-2", "node-1", 1))
    assert raft.role == PRE_CANDIDATE
    three.receive(Message(HEARTBEAT, "node-2", "node-1", 3))
    assert (raft.term, raft.leader) == (3, "node-2")
    set_membership(raft, raft.membership.with_member(Member("node-2", "elsewhere:2")))
    three.node.parts.members.changed()
    assert three.node.status().identity_warnings == ()
    three.receive(Message(HEARTBEAT, "node-2", "node-1", 4))
    assert raft.term == 4


def test_a_wrong_address_is_not_a_lost_disk(three: Bench) -> None:
    three.node.peers.refused_by("node-2", Status.WRONG_ADDRESS, "another address")
    assert three.node.status().refusal
    assert three.node.raft.membership.voters == ("node-1", "node-2", "node-3")
    three.node.peers.refused_by("node-2", Status.WRONG_DISK, "another disk")      # our disk is lost, and it knows
    assert not three.node.raft.membership


def test_a_rejection_is_remembered_and_a_removal_is_reported(three: Bench) -> None:
    three.node.peers.refused_by("node-2", Status.WRONG_DISK, "another disk")
    assert three.node.status().refusal == "rejected by node-2: another disk"
    assert three.removed == []
    three.node.peers.refused_by("node-2", Status.REMOVED, "gone")
    assert three.removed == ["rejected by node-2: gone"]
    assert three.node.peers.linked("node-2", 2)
    assert three.node.status().refusal == ""


def test_the_responding_node_must_be_the_member(three: Bench) -> None:
    raft = three.node.raft
    set_membership(raft, raft.membership.with_member(Member("node-2", disk=22)).with_member(Member("node-3")))
    assert three.node.peers.linked("node-2", 22)
    assert not three.node.peers.linked("node-2", 23)
    assert three.node.peers.linked("node-3", 33)


def test_a_peer_admitted_before_its_disk_was_known_is_then_ignored(three: Bench) -> None:
    raft = three.node.raft
    set_membership(raft, raft.membership.with_member(Member("node-2")))
    assert three.node.peers.handle_hello("node-2", 23, "there:2") == (Status.OK, "")
    set_membership(raft, raft.membership.with_member(Member("node-2", raft="there:2", disk=22)))
    three.node.parts.members.changed()
    assert three.addresses["node-2"] == ()
    handle_frame(three.node, "node-2", 0xFF, 0, 0, b"")        # not even looked at
    assert three.node.peers.handle_hello("node-2", 22, "there:2") == (Status.OK, "")
    assert three.addresses["node-2"] == ("there:2",)


def status(applied: int, **disks: int) -> bytes:
    said = STATUS | {"commit": applied, "applied": applied}
    return orjson.dumps({**said, "disks": {name.replace("_", "-"): disk for name, disk in disks.items()}})


def test_a_peer_that_others_vouch_for_is_admitted_and_followed_but_not_counted(three: Bench) -> None:
    """This node has missed that node-2 was replaced; node-3, who has applied more, has not."""
    raft = three.node.raft
    assert raft.membership.get("node-2") == Member("node-2", disk=2)
    handle_frame(three.node, "node-3", Opcode.PEER_STATUS, 0, 0, status(0, node_2=99))
    assert three.node.peers.handle_hello("node-2", 99, "there:2")[0] == Status.WRONG_DISK, "it knows no more than we do"
    assert not three.node.peers.linked("node-2", 99)
    handle_frame(three.node, "node-3", Opcode.PEER_STATUS, 0, 0, status(5, node_2=99))
    assert three.node.peers.handle_hello("node-2", 98, "there:2")[0] == Status.WRONG_DISK
    assert three.node.peers.handle_hello("node-2", 99, "there:2") == (Status.OK, "")
    assert three.node.peers.linked("node-2", 99)
    assert three.addresses["node-2"] == ("there:2",)
    three.receive(Message(VOTE, "node-2", "node-1", 7, index=9, log_term=6))
    assert (raft.term, raft.vote) == (0, "")
    three.receive(Message(HEARTBEAT, "node-2", "node-1", 3))
    assert (raft.term, raft.leader) == (3, "node-2")


def test_a_peer_cannot_vouch_for_itself(three: Bench) -> None:
    handle_frame(three.node, "node-2", Opcode.PEER_STATUS, 0, 0, status(5, node_2=99))
    assert three.node.peers.handle_hello("node-2", 99, "there:2")[0] == Status.WRONG_DISK


def without(membership: Membership, gone: str) -> Membership:
    return membership.joint([voter for voter in membership.voters if voter != gone]).final()


def test_a_removed_member_is_dropped_but_not_a_new_one_with_its_id(three: Bench) -> None:
    """node-2 was removed, and another machine added under its name, before this node hears of either from the log."""
    raft = three.node.raft
    three.node.parts.members.committed(raft.membership)
    assert three.node.peers.handle_hello("node-3", 3, "there:3") == (Status.OK, "")
    handle_frame(three.node, "node-3", Opcode.PEER_STATUS, 0, 0, status(5, node_2=99))
    assert three.node.peers.handle_hello("node-2", 99, "there:2") == (Status.OK, "")
    for gone in ("node-2", "node-3"):
        set_membership(raft, without(raft.membership, gone))
        three.node.parts.members.committed(raft.membership)
    assert three.addresses == {"node-2": ("there:2",)}      # the link of the new one is up: it says HELLO only once
    assert three.node.peers.handle_hello("node-3", 33, "elsewhere:3") == (Status.OK, "")
    assert three.node.peers.handle_hello("node-2", 98, "there:2") == (Status.OK, "")


def test_a_peer_with_an_unknown_disk_may_have_been_the_new_member(three: Bench) -> None:
    raft = three.node.raft
    set_membership(raft, raft.membership.with_member(Member("node-2", raft="there:2")))
    three.node.parts.members.committed(raft.membership)
    assert three.node.peers.handle_hello("node-2", 99, "there:2") == (Status.OK, "")
    set_membership(raft, without(raft.membership, "node-2"))
    three.node.parts.members.committed(raft.membership)
    assert three.addresses["node-2"] == ("there:2",)
    assert three.node.peers.handle_hello("node-2", 98, "elsewhere:2") == (Status.OK, "")
