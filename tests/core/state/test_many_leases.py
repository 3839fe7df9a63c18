"""The limit on the number of leases in a cluster, and the work that many leases or long keys cause."""

import random

import pytest

from fastkv._core.codes import MANY_LEASES_MIN_VERSION, MAX_KEY_BYTES, OLD_LEASES, Kind, LeaseOp, Status
from fastkv._core.limits import RequestLimits
from fastkv._core.log.command import encode_command
from fastkv._core.state.apply import Table
from fastkv._core.state.leases import LISTED_LEASE, MAX_EXPIRED_PER_ENTRY
from fastkv.codec.record import TTL_FLAG
from tests.core.tables import apply, batch_of
from tests.core.transactions import Harness, lease, status_of, time
from tests.seeds import seeds

GRANT = lease(LeaseOp.GRANT, ttl_ms=1000)


@pytest.mark.long
@pytest.mark.sample
def test_one_lease_too_many_is_refused() -> None:
    def grant(memory_bytes: int, version: int) -> int:
        table.set_limits(RequestLimits(memory_bytes), version=version)
        return status_of(apply(table, [GRANT], table.leases.count + 1))

    table, batch = Table({}.get), batch_of([GRANT] * 1000)
    while (done := table.leases.count) < OLD_LEASES - 1:
        table.apply(batch, 0, min(1000, OLD_LEASES - 1 - done), done + 1)
    assert grant(64 << 20, MANY_LEASES_MIN_VERSION) == Status.OK
    assert grant(64 << 20, MANY_LEASES_MIN_VERSION) == Status.TOO_MANY_LEASES
    assert grant(1 << 30, MANY_LEASES_MIN_VERSION - 1) == Status.TOO_MANY_LEASES
    assert grant(100 * (OLD_LEASES + 1), MANY_LEASES_MIN_VERSION) == Status.OK
    assert grant(100 * (OLD_LEASES + 1), MANY_LEASES_MIN_VERSION) == Status.TOO_MANY_LEASES


@pytest.mark.long
def test_a_list_in_parts_misses_no_lease_while_the_table_grows() -> None:
    def grant(thousands: int) -> None:
        for _ in range(thousands):
            table.apply(batch, 0, 1000, table.leases.count + 1)

    table, batch = Table({}.get), batch_of([GRANT] * 1000)
    table.set_limits(RequestLimits())
    grant(110)
    parts = table.leases.pack_leases()
    first = next(parts)
    grant(100)
    listed = {lease_id for part in (first, *parts) for lease_id, *_ in LISTED_LEASE.iter_unpack(part)}
    assert len(first) < 50_000 * LISTED_LEASE.size
    assert listed.issuperset(range(1, 110_001))


@pytest.mark.parametrize(("version", "left"), [(MANY_LEASES_MIN_VERSION - 1, 0), (MANY_LEASES_MIN_VERSION, 5)])
def test_an_entry_expires_a_limited_number_of_empty_leases(version: int, left: int) -> None:
    table = Table({}.get)
    table.set_limits(RequestLimits(), version=version)
    apply(table, [*[GRANT] * (MAX_EXPIRED_PER_ENTRY + 5), time(2000)])
    assert table.leases.count == left


def test_a_long_key_counts_as_several_when_it_expires() -> None:
    table = Table({}.get)
    keys = [b"%*d" % (MAX_KEY_BYTES, number) for number in range(3)]
    puts = [(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, lease=TTL_FLAG | 10)) for key in keys]
    apply(table, [time(1), *puts, time(20, 16)])
    assert table.key_count == 1


def put(key: bytes, lease_field: int) -> tuple[int, bytes]:
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, lease=lease_field)


def test_a_grace_period_visits_only_the_overdue_leases() -> None:
    def work(count: int) -> int:
        table = Table({}.get)
        keys = [put(b"%05d" % number, TTL_FLAG | 10) for number in range(count)]
        apply(table, [time(1), GRANT, *[lease(LeaseOp.GRANT, ttl_ms=9000)] * count, *keys])
        table.work = 0
        apply(table, [time(2000, 5, grace_ms=50)], 2 * count + 3)
        assert (table.key_count, table.leases.summarize_lease(2)) == (count - 5, (1000, 2050, 0))
        return table.work

    assert work(1000) == work(10)


@pytest.mark.parametrize("seed", seeds(20, quick=4))
def test_leases_and_keys_expire_in_the_order_of_the_reference(seed: int) -> None:
    """Many deadlines are equal, and each entry expires only a few, so the order decides what remains."""
    rng, harness = random.Random(seed), Harness()
    harness.apply([time(1)])
    for now_ms in range(2, 60):
        entries = [lease(LeaseOp.GRANT, ttl_ms=rng.randrange(1, 9)) for _ in range(rng.randrange(3))]
        fields = [each[0] for each in harness.table.leases.list_leases()] + [TTL_FLAG | ms for ms in range(1, 9)]
        entries += [put(rng.randbytes(1), rng.choice(fields)) for _ in range(4)]
        harness.apply([*entries, time(now_ms, rng.randrange(1, 6), grace_ms=rng.choice([0, 0, 3]))])
        harness.check()


def test_the_table_of_expiring_keys_grows_by_one_bucket_at_a_time() -> None:
    table = Table({}.get)
    keys = [b"%d" % number for number in range(1000)]
    apply(table, [time(1)])
    for index, key in enumerate(keys, start=2):
        before = table.leases.count_key_buckets()
        apply(table, [(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, lease=TTL_FLAG | 10))], index)
        assert table.leases.expiring_key_count <= table.leases.count_key_buckets() <= before + 1
    apply(table, [(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key)) for key in keys[1:]], len(keys) + 2)
    assert table.leases.expiring_key_count == 1


def test_a_checkpoint_takes_exactly_the_changed_leases() -> None:
    def changes() -> dict[int, bool]:
        return {int.from_bytes(key[1:]): record is not None for key, record in table.leases.take_changes()}

    table = Table({}.get)
    apply(table, [GRANT] * 200 + [lease(LeaseOp.REVOKE, 1), lease(LeaseOp.REVOKE, 200)])
    assert changes() == dict.fromkeys(range(2, 200), True)
    renewals = [lease(LeaseOp.KEEP_ALIVE, number) for number in (5, 6, 7, 5)]
    apply(table, [*renewals, lease(LeaseOp.REVOKE, 5)], 203)
    assert changes() == {5: False, 6: True, 7: True}
    assert changes() == {}
