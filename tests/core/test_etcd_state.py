"""The state that etcd's API needs, from typed requests through the ingress to typed results."""

import pytest

from fastkv._core.codes import MAX_KEYS_PER_ENTRY, CompareTarget, Opcode, Relation, Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.state.apply import Table
from fastkv.service.access.principal import UNRESTRICTED, Caller
from fastkv.wire.requests import (
    MAX_LEASE_ID,
    Compare,
    Delete,
    DeleteRange,
    Expiry,
    Get,
    GrantLease,
    Put,
    Range,
    RevokeLease,
    Txn,
)
from tests.core.serving_table import Node, reraise
from tests.core.tables import apply, put


def user(name, *writes):
    grants = Grants(name)
    grants.replace(writes, writes)
    return Caller(name, grants)


def etcd_txn(*steps, compares=()):
    return Txn(compares, steps, etcd_rules=True)


@pytest.fixture
def node():
    """A node with the keys a, b and c, at revision 3."""
    node = Node()
    for key in (b"a", b"b", b"c"):
        node.do(Put(key, key.upper()))
    return node


def test_compaction_rises_up_to_the_current_revision_and_keeps_the_history(node):
    assert (node.table.compact_revision, node.table.take_system_changes()) == (0, [])
    assert node.compact(0) == node.compact(-1) == Status.COMPACTED
    assert node.compact(4) == Status.FUTURE_REVISION
    assert node.compact(2).revision == 3
    assert node.compact(2) == node.compact(1) == Status.COMPACTED
    assert node.compact(3).revision == node.table.compact_revision == 3
    assert node.table.get_as_of(b"a", 1)[0] == Status.OK
    records = node.table.take_system_changes()
    assert records == [(b"C", (3).to_bytes(8, "little"))]
    assert Table({}.get, 3, 3, node.table.state_hash, records).compact_revision == 3


def test_compaction_needs_write_permission_on_all_of_database_0(node):
    for granted in ((b"a", b"", 0), (b"", b"z", 0), (b"", b"", 1)):
        assert node.compact(1, user("u", granted)) == Status.PERMISSION_DENIED
    assert node.compact(1, user("u", (b"", b"", 0))).revision == 3


def test_the_revision_advances_only_from_the_expected_one(node):
    state_hash = node.table.state_hash
    assert [node.call(node.kv.advance_revision, revision).revision for revision in (2, 4, 3, 3)] == [3, 3, 4, 4]
    assert node.table.state_hash == state_hash
    assert node.do(Put(b"d", b"")).revision == 5


def test_advancing_the_revision_is_not_a_frame(node):
    sink = CallbackSink(Outbox(), reraise, UNRESTRICTED)
    with pytest.raises(ValueError, match="unsupported opcode"):
        node.ingress.submit_frame(sink, 1, Opcode.ADVANCE_REVISION, bytes(4) + (3).to_bytes(8, "little"))


def test_chosen_lease_ids_do_not_collide(node):
    assert node.do(GrantLease(1000, MAX_LEASE_ID)).number == MAX_LEASE_ID
    assert node.do(GrantLease(1000, MAX_LEASE_ID)) == Status.LEASE_EXISTS
    assert node.do(GrantLease(1000, MAX_LEASE_ID + 1)) == Status.INVALID_REQUEST
    assert node.do(GrantLease(0, 7)) == Status.INVALID_TTL
    node.do(Put(b"a", b"", Expiry(MAX_LEASE_ID)))
    assert node.record(b"a").lease_id == MAX_LEASE_ID
    next_index = node.do(GrantLease(1000, node.index + 1)).number
    assert node.do(GrantLease(1000)).number not in (next_index, MAX_LEASE_ID)
    assert node.table.leases.count == 3


def test_a_checkpoint_does_not_delete_a_reused_lease_id(node):
    node.do(GrantLease(1000, 77))
    node.table.take_system_changes()
    node.do(RevokeLease(77))
    node.do(GrantLease(2000, 77))
    assert node.table.take_system_changes() == node.table.system_records() != []
    for request in (RevokeLease(77), GrantLease(3000, 77), RevokeLease(77)):
        node.do(request)
    assert node.table.take_system_changes() == [(b"L" + (77).to_bytes(8, "big"), None)]


def test_permission_for_a_lease_does_not_pass_to_the_next_with_its_id(node):
    owner, other = user("owner", (b"a", b"c")), user("other", (b"a", b"b"))
    node.do(GrantLease(1000, 77), owner)
    node.do(Put(b"a", b"", Expiry(77)), owner)
    assert node.do(RevokeLease(77), other).revision == 5
    node.do(GrantLease(1000, 77), owner)
    node.do(Put(b"b", b"", Expiry(77)), owner)
    assert node.do(RevokeLease(77), other) == Status.PERMISSION_DENIED


def test_a_put_keeps_the_value_or_the_lease(node):
    node.do(GrantLease(1000, 77))
    node.do(Put(b"a", b"", Expiry(77), keep_value=True))
    assert node.do(Put(b"a", b"new", with_prev=True, keep_lease=True)).prev.value == b"A"
    node.do(Txn(then=[Put(b"a", b"", keep_value=True, keep_lease=True)]))
    record = node.record(b"a")
    assert (record.value, record.lease_id, record.version) == (b"new", 77, 4)
    assert node.do(Put(b"x", b"", keep_value=True)) == Status.KEY_REQUIRED
    assert node.do(Txn(then=[Delete(b"a"), Put(b"x", b"", keep_lease=True)])) == Status.KEY_REQUIRED
    assert node.record(b"a") == record
    assert node.do(Put(b"a", b"v", keep_value=True)) == Status.INVALID_REQUEST
    assert node.do(Put(b"a", b"v", Expiry(77), keep_lease=True)) == Status.INVALID_REQUEST


@pytest.mark.parametrize("etcd_rules", [False, True])
def test_etcd_evaluates_nested_comparisons_before_any_step(node, etcd_rules):
    unchanged = Txn([Compare(b"a", CompareTarget.VALUE_OF, Relation.EQUAL, b"A")])
    _, nested = node.do(Txn(then=[Put(b"a", b"new"), unchanged], etcd_rules=etcd_rules))
    assert nested.succeeded == etcd_rules


def test_etcd_allows_deletes_to_overlap_each_other_but_not_a_put(node):
    deletes = [Delete(b"a"), Delete(b"a"), DeleteRange(b"a", b"c"), DeleteRange(b"\0", b"")]
    assert node.do(Txn(then=deletes)) == Status.WRITTEN_TWICE
    for delete in deletes:
        assert node.do(etcd_txn(delete, Put(b"a", b""))) == Status.WRITTEN_TWICE
    assert [result.number for result in node.do(etcd_txn(*deletes))] == [1, 0, 1, 1]


def test_etcd_compares_a_ttl_as_no_lease_and_numbers_as_signed(node):
    node.do(Put(b"a", b"", Expiry(ttl_ms=1000)))
    no_lease = Compare(b"\0", CompareTarget.LEASE_OF, Relation.EQUAL, 0, b"")
    above_minus_one = Compare(b"x", CompareTarget.VERSION_OF, Relation.GREATER, 2**64 - 1)
    for compare in (no_lease, above_minus_one):
        assert node.do(etcd_txn(compares=[compare])).succeeded
        assert not node.do(Txn([compare])).succeeded


def test_each_step_has_the_revision_after_it(node):
    steps = [Get(b"a"), Range(b"a"), Delete(b"x"), Txn(then=[Get(b"a"), Delete(b"a")]), Get(b"a"), Range(b"a", limit=1)]
    results = list(node.do(etcd_txn(*steps)))
    assert [result.revision for result in results] == [3, 3, 3, 4, 4, 4]
    assert [result.revision for result in results[3]] == [3, 4]
    assert [(page.count, page.total) for page in (results[1], results[5])] == [(3, 3), (1, 2)]


def test_a_scan_is_complete_or_fails():
    node = Node()
    apply(node.table, [put(b"%05d" % number) for number in range(MAX_KEYS_PER_ENTRY + 1)])
    largest = Range(b"00001", limit=1)
    assert [page.total for page in node.do(etcd_txn(largest))] == [MAX_KEYS_PER_ENTRY]
    assert node.do(etcd_txn(Range(limit=1))) == node.do(etcd_txn(*[largest] * 5)) == Status.TOO_MANY_KEYS
    assert node.do(etcd_txn(Range(b"0", b"001", limit_bytes=100))) == Status.TRANSACTION_TOO_LARGE
