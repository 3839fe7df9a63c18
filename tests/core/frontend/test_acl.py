"""Granted key ranges, compared with a key-by-key check."""

import random

import pytest

from fastkv._core.frontend.acl import Grants
from fastkv._core.key_set import EVERY_DB, KeySet
from fastkv._core.operations import KeyAccess

KEYS = [b"", b"a", b"a/", b"a/b", b"a/c", b"b", b"b\xff", b"c"]


def has(ranges: list[tuple[bytes, bytes]], key: bytes) -> bool:
    return any(start <= key and (not end or key < end) for start, end in ranges)


def covers(ranges: list[tuple[bytes, bytes]], start: bytes, end: bytes) -> bool:
    """Asked of each key that is tried here, and of one behind them all where there is no end."""
    tried = [key + more for key in KEYS for more in (b"", b"\0", b"~")]
    return all(has(ranges, key) for key in [*tried, b"\xff" * 9] if has([(start, end)], key))


def some(rng: random.Random) -> list[tuple[bytes, bytes]]:
    pairs = [(rng.choice(KEYS), rng.choice(KEYS)) for _ in range(rng.randint(0, 4))]
    return [(start, end) for start, end in pairs if not end or start < end]


@pytest.mark.parametrize("seed", range(200))
def test_a_range_is_covered_if_each_of_its_keys_is(seed: int) -> None:
    rng = random.Random(seed)
    reads, writes = some(rng), some(rng)
    grants = Grants()
    grants.replace(reads, writes)
    for start, end in some(rng):
        allowed = covers(reads, start, end), covers(writes, start, end)
        assert (grants.covers(KeyAccess.READS, start, end), grants.covers(KeyAccess.WRITES, start, end)) == allowed
        assert grants.covers(KeyAccess.READS | KeyAccess.WRITES, start, end) is all(allowed)


def test_nothing_is_granted_by_default_and_ranges_are_not_limited() -> None:
    grants = Grants()
    assert not grants.covers(KeyAccess.READS, b"k", b"k\0")
    keys = [b"%05d" % number for number in range(2000)]
    grants.replace([(key, key + b"\0") for key in keys[::2]], [])
    assert [key for key in keys if grants.covers(KeyAccess.READS, key, key + b"\0")] == keys[::2]


def test_a_range_of_every_database_grants_no_channel() -> None:
    grants = Grants()
    grants.replace([(b"a", b"b", EVERY_DB)], [(b"", b"", EVERY_DB)])
    for db in 0, 1, 254:
        assert [grants.covers(KeyAccess.READS, b"a", end, db) for end in (b"b", b"c", b"")] == [True, False, False]
    for access in KeyAccess.READS, KeyAccess.WRITES:
        assert not grants.covers_channels(access, b"a", b"a\0")
        assert grants.covers_everything(access) == (access == KeyAccess.WRITES)


@pytest.mark.parametrize(
    ("granted", "expected"),
    [
        ((b"", b""), [True, True]),
        ((b"a", b"b"), [True, False]),
        ((b"a", b"b", 0), [True, False]),
        ((b"\xff", b"", 0), [False, True]),
        ((b"", b"", 1), [False, False]),
        ((b"", b"", EVERY_DB), [False, False]),
    ],
)
def test_only_keys_of_database_0_imply_channels(granted: tuple, expected: list[bool]) -> None:
    grants = Grants()
    grants.replace(KeySet([granted]).with_implied_channels(), [])
    assert [grants.covers_channels(KeyAccess.READS, name, name + b"\0") for name in (b"a", b"\xff")] == expected
