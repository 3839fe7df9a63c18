"""A cluster upgrades to a newer protocol version once every member reports that it supports it."""

from typing import Any

import orjson
import pytest

from fastkv._core.codes import OPEN_SESSION, Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.errors import NewerVersion
from fastkv.node.cluster.versions import check_version_supported
from fastkv.raft import Member, Membership, Message, RaiseVersion
from fastkv.raft.messages import APPEND_REPLY
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.counter import encode_number
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, receive_status, set_membership


@pytest.fixture
def leader() -> Bench:
    bench = Bench(("node-1", "node-2", "node-3"), cluster_version=11)
    bench.lead()
    return bench


def test_raised_once_all_members_support_it(leader: Bench) -> None:
    receive_status(leader, "node-2", protocol=12)
    leader.ticks(1)
    assert leader.node.versions.in_log == 11, "node-3 was not heard from"
    receive_status(leader, "node-3", protocol=12)
    leader.ticks(1)
    assert (leader.node.versions.in_log, leader.node.versions.cluster) == (12, 11), "not committed yet"
    acknowledge(leader)
    assert leader.node.versions.cluster == 12
    assert Membership.decode(leader.machine.membership).version == 12, "it goes into the store and snapshots"
    leader.ticks(1)     # version 12 also records the cluster's identity
    acknowledge(leader)
    index = leader.node.raft.log.last_index
    leader.ticks(5)
    assert leader.node.raft.log.last_index == index, "once"


@pytest.mark.parametrize(("own", "third", "agreed"), [(12, 11, 11), (11, 13, 11), (12, 13, 12)])
def test_not_raised_beyond_what_any_member_supports(own: int, third: int, agreed: int) -> None:
    bench = Bench(("node-1", "node-2", "node-3"), protocol_version=own, cluster_version=11)
    bench.lead()
    receive_status(bench, "node-2", protocol=13)
    receive_status(bench, "node-3", protocol=third)
    bench.ticks(3)
    assert bench.node.versions.in_log == agreed


def test_not_raised_on_an_outdated_status(leader: Bench) -> None:
    receive_status(leader, "node-2", protocol=12)
    leader.ticks(31)        # status_expiry_ticks is 30
    receive_status(leader, "node-3", protocol=12)
    leader.ticks(1)
    assert leader.node.versions.in_log == 11


@pytest.mark.parametrize(("disk", "version"), [(0, 12), (3, 11)], ids=["never connected", "down"])
def test_only_a_member_that_has_connected_holds_the_version_back(leader: Bench, disk: int, version: int) -> None:
    raft = leader.node.raft
    set_membership(raft, raft.membership.with_member(Member("node-3", disk=disk)))
    receive_status(leader, "node-2", protocol=12)
    leader.ticks(1)
    assert leader.node.versions.in_log == version


def test_a_learner_counts_too(leader: Bench) -> None:
    raft = leader.node.raft
    set_membership(raft, raft.membership.with_member(Member("node-4", "x:1", disk=9)))
    for other in ("node-2", "node-3"):
        receive_status(leader, other, protocol=12)
    leader.ticks(1)
    assert leader.node.versions.in_log == 11


def test_not_raised_while_a_membership_change_is_requested(leader: Bench) -> None:
    answers: list[int] = []
    addition = {"do": "add", "id": "node-4", "raft": "h:1", "vote": False}
    leader.node.admin(addition, lambda status, answer: answers.append(status))
    for other in ("node-2", "node-3"):
        receive_status(leader, other, protocol=12)
    leader.ticks(1)
    assert leader.node.versions.in_log == 11
    for other in ("node-2", "node-3"):
        leader.receive(Message(APPEND_REPLY, other, "node-1", 1, index=1))
    while leader.node.raft.membership.get("node-4") is None:
        leader.ticks(1)
    acknowledge(leader)
    assert answers == [Status.OK]
    for other in ("node-2", "node-3", "node-4"):
        receive_status(leader, other, protocol=12)
    leader.ticks(1)
    assert leader.node.versions.in_log == 12


def test_a_single_node_upgrades_by_itself() -> None:
    bench = Bench(("node-1",), cluster_version=11)
    bench.lead()
    bench.ticks(1)
    bench.sync()
    assert bench.node.versions.cluster == 12


def test_a_node_reports_the_version_that_it_supports(leader: Bench) -> None:
    leader.ticks(11)
    said = [orjson.loads(body) for _, (_, _, _, body) in leader.wire.take(Opcode.PEER_STATUS)]
    assert said
    assert all(status["protocol"] == 12 and status["release"] for status in said)


def test_a_node_stops_if_the_cluster_version_exceeds_its_own(leader: Bench) -> None:
    for other in ("node-2", "node-3"):
        receive_status(leader, other, protocol=13)
    leader.node.raft.change(RaiseVersion(13))        # as by a leader of a later release
    leader.node.run_iteration()
    with pytest.raises(NewerVersion, match="a cluster that uses protocol version 13, but this node"):
        acknowledge(leader)


def test_a_node_does_not_start_if_the_cluster_version_exceeds_its_own() -> None:
    check_version_supported(Membership(version=2), 2, "data/node-1")
    with pytest.raises(NewerVersion, match=r"^data/node-1 belongs to a cluster .* version 3, .* up to 2: start it"):
        check_version_supported(Membership(version=3), 2, "data/node-1")


# -- a new cluster ---------------------------------------------------------------------------------------------------


def meet(bench: Bench, node_id: str, version: int) -> None:
    assert bench.node.peers.handle_hello(node_id, int(node_id[-1]), "")[0] == Status.OK
    receive_status(bench, node_id, protocol=version)
    bench.node.run_iteration()


@pytest.mark.parametrize("version", [PROTOCOL_VERSION - 1, PROTOCOL_VERSION])
def test_the_first_entry_has_the_version_that_all_members_support(version: int) -> None:
    bench = Bench(("node-1", "node-2", "node-3"), cluster_version=0)
    assert bench.node.status().cluster_version == PROTOCOL_VERSION
    bench.node.peers.campaign()
    bench.ticks(100)
    meet(bench, "node-2", PROTOCOL_VERSION)
    assert not bench.wire.messages(), "node-3 may be starting"
    meet(bench, "node-3", version)
    assert bench.wire.messages()
    bench.lead()
    first = Membership.decode(bench.machine.membership)
    assert (bench.machine.applied_index, first.version, bench.node.status().cluster_version) == (1, version, version)
    assert [member.disk for member in first.members] == [1, 2, 3]
    assert first.limits


def test_the_first_election_is_repeated_if_its_messages_are_lost() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), cluster_version=0)
    bench.node.peers.campaign()
    for peer in "node-2", "node-3":
        meet(bench, peer, PROTOCOL_VERSION)
    assert len(bench.wire.messages()) == 2
    receive_status(bench, "node-2", protocol=PROTOCOL_VERSION)
    bench.node.run_iteration()
    assert len(bench.wire.messages()) == 2


@pytest.mark.parametrize("version", [11, PROTOCOL_VERSION], ids=["pinned and down", "never connected"])
def test_a_majority_starts_a_new_cluster_after_a_wait(version: int) -> None:
    bench = Bench(("node-1", "node-2", "node-3"), cluster_version=0)
    if version < PROTOCOL_VERSION:
        meet(bench, "node-3", version)
    bench.ticks(bench.node.parts.parameters.status_expiry_ticks + 1)
    meet(bench, "node-2", PROTOCOL_VERSION)
    bench.ticks(bench.node.parts.parameters.leader_wait_ticks // 3)
    bench.lead()
    bench.ticks(2)
    assert (bench.node.versions.cluster, bench.node.versions.in_log) == (version, version)


def test_requests_before_the_first_election_get_the_newest_version() -> None:
    bench = Bench(("node-1",), cluster_version=0)
    session, counter = bench.ask(Opcode.SESSION, bytes([OPEN_SESSION]) + bytes(7)), add(bench, 5)
    push = bench.redis(b"rpush", b"queue", b"job")
    bench.node.run_iteration()
    bench.lead()
    for _ in range(3):
        bench.ticks(1)
        bench.sync()
    assert [answer[0] for answer in session + counter + push] == [Status.OK] * 3
    assert session[0][2] > bench.machine.applied_index, "in version 1, a session's ID is the index of its entry"


# -- data below the oldest supported version -------------------------------------------------------------------------


def add(bench: Bench, number: int) -> list[Any]:
    return bench.ask(Opcode.INCR, encode_command(Kind.ENTRY_INCR, b"n", encode_number(number)))


@pytest.mark.parametrize("version", [1, 5, 10])
def test_old_data_is_raised_while_members_are_down_and_writes_wait_for_that(version: int) -> None:
    bench = Bench(("node-1", "node-2", "node-3"), cluster_version=version)
    bench.lead()
    put, push = bench.put(b"k"), bench.redis(b"rpush", b"queue", b"job")
    bench.node.run_iteration()
    bench.ticks(1)
    versions = bench.node.versions
    assert (versions.in_log, versions.cluster, versions.reported) == (11, 0, version)
    assert bench.node.raft.log.last_index == bench.node.raft.history.index, "no write is in the log"
    for _ in range(5):
        receive_status(bench, "node-2", protocol=12, time=[1000, 0])
        acknowledge(bench)
        bench.ticks(1)
    assert (versions.in_log, versions.cluster) == (11, 11), "a member that is down may be pinned"
    assert [answer[0] for answer in put + push] == [Status.OK] * 2


def test_a_follower_forwards_no_write_to_a_leader_that_keeps_an_old_version() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), cluster_version=10)
    bench.follow()
    put, push = bench.put(b"k"), bench.redis(b"rpush", b"queue", b"job")
    for _ in range(bench.node.parts.parameters.leader_wait_ticks + 2):
        bench.follow()
        bench.ticks(1)
        bench.sync()
    assert [answer[0] for answer in put + push] == [Status.NO_LEADER] * 2
    assert not bench.wire.take(Opcode.FORWARD) + bench.wire.take(Opcode.EXECUTE)


def test_a_splitting_shard_is_raised_to_the_oldest_supported_version_and_no_further() -> None:
    bench = Bench(("node-1",), cluster_version=10)
    bench.node.versions._is_splitting = lambda: True
    bench.lead()
    for _ in range(3):
        bench.ticks(1)
        bench.sync()
    assert bench.node.versions.cluster == 11
