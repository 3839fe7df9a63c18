"""A request admitted under old permissions is not executed after they change."""

from collections.abc import Callable

import pytest

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.log.command import encode_command
from fastkv.kv.auth import AuthDocument
from fastkv.node.dispatch import handle_frame
from fastkv.node.requests.watches import WatchFilter
from fastkv.raft import Message
from fastkv.raft.messages import HEARTBEAT
from fastkv.service.access.principal import UNRESTRICTED, Caller
from fastkv.service.requests.encoded import EncodedService
from tests.kv.machine import put
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, append, change_rules, forward

PUT = encode_command(1, b"k", b"v")


@pytest.fixture
def leader() -> Bench:
    bench = Bench(("node-1", "node-2", "node-3"))
    bench.lead()
    bench.node.guard.auth_required = True
    return bench


def statuses(bench: Bench) -> list[int]:
    """How forwarded batches were answered."""
    return [frame[1] for _, frame in bench.wire.take(Opcode.FORWARD_REPLY)]


def test_a_write_admitted_under_old_rules_is_not_done(leader: Bench) -> None:
    outcome = change_rules(leader)
    answers = leader.ask(Opcode.PUT, PUT)
    leader.node.run_iteration()
    assert answers == [], "it waits until the rules are settled"
    acknowledge(leader)
    assert outcome == [Status.OK]
    assert [answer[0] for answer in answers] == [Status.OVERLOADED]
    again = leader.ask(Opcode.PUT, PUT)
    leader.node.run_iteration()
    acknowledge(leader)
    assert [answer[0] for answer in again] == [Status.OK]


def test_a_forwarded_write_admitted_under_other_rules_is_rejected() -> None:
    leader = Bench(("node-1", "node-2", "node-3"))
    leader.lead()
    leader.node.guard.auth_required = True
    former = leader.node.guard.stamp
    change_rules(leader)
    acknowledge(leader)
    forward(leader, put(b"k"), stamp=former)
    assert statuses(leader) == [Status.PERMISSION_DENIED]
    forward(leader, put(b"k"), stamp=leader.node.guard.stamp)
    acknowledge(leader)
    assert statuses(leader) == [Status.OK]


@pytest.mark.parametrize("applies", ["before", "after", "never"])
def test_a_follower_rejects_such_a_write_once_it_has_the_new_rules(three: Bench, applies) -> None:
    """Before that, the etcd API would report overload, and a retry would get the same stamp."""
    three.follow()
    three.node.guard.auth_required = True
    rules = Kind.ENTRY_RULES, bytes(8) + AuthDocument().encode()
    answers = three.put(b"k")
    three.node.run_iteration()
    ((_, (_, _, forward_id, _)),) = three.wire.take(Opcode.FORWARD)
    if applies == "before":
        append(three, rules, commit=1)
    handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.PERMISSION_DENIED, forward_id, b"")
    three.ticks(2)
    assert bool(answers) == (applies == "before")
    if applies == "after":
        append(three, rules, commit=1)
        assert answers
    for _ in range(three.node.parts.parameters.leader_wait_ticks):
        three.receive(Message(HEARTBEAT, "node-2", "node-1", 1))
        three.ticks(1)
    assert [answer[0] for answer in answers] == [Status.NO_LEADER if applies == "never" else Status.OVERLOADED]
    assert three.wire.take(Opcode.FORWARD) == []


def test_a_change_that_revokes_nothing_keeps_the_stamps_since_the_last_that_did(leader: Bench) -> None:
    stamps = []
    for revokes in True, False, False:
        stamps.append(leader.node.guard.stamp)
        leader.auth_changes_revoke = revokes
        change_rules(leader)
        acknowledge(leader)
    stamps += [leader.node.guard.stamp, leader.node.guard.stamp + 1]
    assert [leader.node.guard.accepts(stamp) for stamp in stamps] == [False, True, True, True, False]


def test_an_admin_request_admitted_under_other_rules_is_rejected(leader: Bench) -> None:
    former = leader.node.guard.stamp
    change_rules(leader)
    acknowledge(leader)
    for request in (b'{"do": "rules", "set": "user", "name": "intruder"}', b'{"do": "transfer", "to": "node-2"}'):
        handle_frame(leader.node, "node-2", Opcode.ADMIN, former, 7, request)
        assert [frame[1] for _, frame in leader.wire.take(Opcode.ADMIN_REPLY)] == [Status.CHANGE_REFUSED]


def test_a_write_admitted_just_before_new_rules_does_not_get_their_stamp(leader: Bench) -> None:
    answers = leader.ask(Opcode.PUT, PUT)
    leader.node.parts.auth_changed()
    leader.node.run_iteration()
    assert [answer[0] for answer in answers] == [Status.OVERLOADED]


def start_watch_during_change(caller: Caller, change: Callable[[], object] = lambda: None) -> list[int]:
    """Return the statuses that a watch gets if permissions change before its read round."""
    bench = Bench(("node-1",))
    bench.lead()
    bench.node.guard.auth_required = True
    notified: list[int] = []
    node, table = bench.node, bench.machine.table
    service = EncodedService(node.ingress, node.outbox, node.reads, node.watches, table, node.time, lambda: True)
    service.watch(caller, WatchFilter(b"k"), None, lambda status, *_: notified.append(status), lambda: 0)
    change()
    bench.node.parts.auth_changed()
    bench.node.run_iteration()
    return notified


@pytest.mark.parametrize(("end", "status"), [(b"z", Status.OK), (b"b", Status.PERMISSION_DENIED)])
def test_a_watch_that_is_starting_follows_the_new_permissions(end: bytes, status: Status) -> None:
    grants = Grants()
    grants.replace([(b"a", b"x")], [])
    assert start_watch_during_change(Caller("reader", grants), lambda: grants.replace([(b"a", end)], [])) == [status]


def test_a_watch_admitted_before_authentication_was_enabled_does_not_start() -> None:
    assert start_watch_during_change(UNRESTRICTED) == [Status.OVERLOADED]
