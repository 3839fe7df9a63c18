"""Expiring keys: the overhead of a TTL per PUT, and the cost of expiry."""

from bench.micro.data import TableState, batches_of, distinct_numbers, key, value
from bench.micro.measure import ROUND_OPERATIONS, Measure
from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.leases import MAX_EXPIRED_PER_ENTRY

TTL_FLAG = 1 << 63


def puts_with_ttl(ttl_ms: int) -> list[EntryBatch]:
    """Return PUTs of distinct keys with the same TTL."""
    bodies = (
        encode_command(Kind.ENTRY_PUT, key(number), value(number), lease=TTL_FLAG | ttl_ms)
        for number in distinct_numbers(ROUND_OPERATIONS)
    )
    return batches_of(bodies, 1024)


def time_entries(count: int, now_ms: int) -> list[EntryBatch]:
    """Return entries that set the cluster time."""
    return batches_of([now_ms.to_bytes(8, "little")] * count, count, Kind.ENTRY_TIME)


def bench_put_with_ttl(measure: Measure) -> None:
    """Overwrite keys that already have a different deadline. Compare with `apply: overwrite`."""
    state = TableState()
    state.apply(time_entries(1, 1_000_000))
    ttl_ms = iter(range(1_000, 1_000_000))
    measure.fresh(state.apply, lambda: puts_with_ttl(next(ttl_ms)), operations=ROUND_OPERATIONS, rounds=20)
    assert state.table.leases.expiring_key_count == ROUND_OPERATIONS


def bench_expire(measure: Measure) -> None:
    """Expire the maximum number of keys per entry. Time per key."""
    state = TableState()
    entries = -(-ROUND_OPERATIONS // MAX_EXPIRED_PER_ENTRY)
    now_ms = iter(range(1_000_000, 1 << 40, 1_000))

    def setup() -> list[EntryBatch]:
        now = next(now_ms)
        state.apply([*time_entries(1, now), *puts_with_ttl(10)])
        return time_entries(entries, now + 10)

    measure.fresh(state.apply, setup, operations=ROUND_OPERATIONS, rounds=20)
    assert state.table.leases.expiring_key_count == 0
