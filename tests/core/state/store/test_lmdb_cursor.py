"""Batches through the `lmdb` package's own copy of LMDB, and through its methods."""

import random

import lmdb
import pytest

from fastkv._core.state.store import lmdb_cursor
from fastkv._core.state.store.lmdb_cursor import delete_keys, put_entries
from fastkv.storage.lmdb.prepare import LMDB_0_9


def test_the_installed_release_is_known():
    """If not, compare CursorObject in its lmdb/cpython.c with lmdb_cursor.pyx, and add it to KNOWN_RELEASES."""
    assert lmdb_cursor.is_direct


@pytest.fixture(params=["direct", "methods"])
def environment(request, tmp_path, monkeypatch):
    monkeypatch.setattr(lmdb_cursor, "is_direct", request.param == "direct")
    with lmdb.open(str(tmp_path), map_size=1 << 24, sync=False, lib_version=LMDB_0_9) as opened:
        yield opened


def test_batches_have_the_effect_of_single_changes(environment):
    rng, expected = random.Random(1), {}
    with environment.begin(write=True) as transaction:
        cursor = transaction.cursor()
        for _ in range(50):
            entries = [(b"%d" % rng.randrange(500), rng.randbytes(rng.choice([0, 50, 5000]))) for _ in range(40)]
            keys = [b"%d" % rng.randrange(500) for _ in range(rng.randrange(80))]
            put_entries(cursor, entries)
            delete_keys(cursor, keys)
            expected = {key: value for key, value in (expected | dict(entries)).items() if key not in keys}
        put_entries(cursor, [(b"y", b"1"), (b"z", b"2")], append=True)
    with environment.begin() as transaction:
        assert dict(transaction.cursor()) == expected | {b"y": b"1", b"z": b"2"}


def test_a_full_map_is_reported_as_such(environment):
    transaction = environment.begin(write=True)
    with pytest.raises(lmdb.MapFullError):
        put_entries(transaction.cursor(), [(b"%d" % number, bytes(1 << 20)) for number in range(20)])
    transaction.abort()


def test_a_cursor_of_an_ended_transaction_is_refused(environment):
    with environment.begin(write=True) as transaction:
        cursor = transaction.cursor()
    with pytest.raises(lmdb.Error, match="closed"):
        put_entries(cursor, [(b"k", b"v")])
    with pytest.raises(lmdb.Error, match="closed"):
        delete_keys(cursor, [b"k"])
