"""Internal keys match the reference, keep the order of user keys, and keep databases apart."""

from itertools import product

import pytest

from fastkv._core.codes import PRIVATE_DB
from fastkv._core.internal_key import db0_range, internal_key, internal_range, short_key, split_key
from fastkv._core.state.state_hash import hash_of
from tests.reference import digest
from tests.reference.internal_key import encode_key, is_short

DATABASES = (0, 1, 2, 254, PRIVATE_DB)
LENGTHS = (478, 479, 480, 481, 509, 510, 511, 512, 958, 959, 960, 961, 65_000)
KEYS = [bytes(key) for length in (1, 2, 3) for key in product(b"\0\1\xff", repeat=length)]
KEYS += [byte * length for byte in (b"k", b"\xff") for length in LENGTHS]
ALL = sorted(product(DATABASES, KEYS))
BOUNDS = [b"", b"\0", b"\1\xff", b"\xff", b"\xff\0", b"\xff\1", b"\xff" * 65_000, b"\xff" * 65_500]


def within(key: bytes, start: bytes, end: bytes) -> bool:
    return start <= key and (not end or key < end)


def test_keys_match_the_reference_and_keep_their_order() -> None:
    encoded = [internal_key(db, key) for db, key in ALL]
    assert encoded == [encode_key(db, key) for db, key in ALL] == sorted(set(encoded))
    assert [split_key(key) for key in encoded] == ALL
    assert [short_key(key) for key in encoded] == [key if is_short(db, key) else None for db, key in ALL]


@pytest.mark.parametrize("db", DATABASES)
def test_a_range_selects_the_same_keys_and_no_other_database(db: int) -> None:
    for bounds in product(BOUNDS, repeat=2):
        start, end = internal_range(db, *bounds)
        selected = [pair for pair in ALL if within(encode_key(*pair), start, end)]
        assert selected == [(db, key) for key in sorted(KEYS) if within(key, *bounds)]
        in_db0 = db0_range(start, end)
        assert [(0, key) for key in sorted(KEYS) if in_db0 and within(key, *in_db0)] == ([] if db else selected)


def test_digests_match_the_reference_and_are_unchanged_for_short_keys() -> None:
    record = bytes(32)
    for db, key in ALL:
        found = hash_of([(internal_key(db, key), record)])
        assert found == digest.digest_record(encode_key(db, key), record)
        assert (found == digest.digest_bytes(record, digest.digest_bytes(key, digest.OF_KEY))) == is_short(db, key)
