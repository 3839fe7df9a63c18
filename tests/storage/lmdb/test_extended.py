"""Long keys and databases in the store, compared with a dictionary."""

import random

import lmdb
import pytest

from fastkv._core.codes import MAX_KEY_BYTES, PRIVATE_DB
from fastkv._core.internal_key import internal_key, internal_range
from fastkv._core.state.store.store_lookup import Span
from fastkv.kv.store import StoreMeta
from fastkv.storage.lmdb.extended import CHUNK_BYTES
from fastkv.storage.lmdb.format import DATA_FILE, EXTENDED_TREE, FORMAT
from fastkv.storage.lmdb.verify import NO_LIMIT, check_store
from tests.storage.extended_keys import LONG, record, stored_format
from tests.storage.stores import MAP_BYTES, OpenStore

DATABASES = (0, 0, 0, 1, 15, PRIVATE_DB)
LENGTHS = (1, 2, 478, 479, 480, 481, 482, 510, 511, 512, 600, 958, 959, 960, 961, 2026)


def random_user_key(rng, lengths):
    """Return a key near a length at which the format changes, which differs from many others in a single byte."""
    key = bytearray(rng.choice((b"\0", b"p", b"\xff")) * rng.choice(lengths))
    for _ in range(rng.randrange(3)):
        key[min(len(key), rng.choice(lengths)) - 1] = rng.choice(b"\0\1p\xff")
    return bytes(key)


def edit_trie(path, edit):
    with lmdb.open(str(path), max_dbs=4, map_size=MAP_BYTES) as environment:
        tree = environment.open_db(EXTENDED_TREE)
        with environment.begin(db=tree, write=True) as transaction:
            return edit(transaction)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("longest", [4096, pytest.param(MAX_KEY_BYTES, marks=pytest.mark.long)])
def test_the_store_is_a_sorted_map_of_internal_keys(tmp_path, seed, longest):
    rng, model, lengths = random.Random(seed), {}, (*LENGTHS, longest)
    for index in range(1, 5):
        with OpenStore(tmp_path) as opened:         # verifies the file
            keys = [internal_key(rng.choice(DATABASES), random_user_key(rng, lengths)) for _ in range(300)]
            leases = {key: rng.randrange(2) * (key < internal_key(PRIVATE_DB, b"")) for key in keys[:250]}
            changes = {key: record(rng.randbytes(rng.choice((3, 3000))), lease) for key, lease in leases.items()}
            changes |= dict.fromkeys(keys[250:] + rng.sample(sorted(model), len(model) // 2))
            opened.write(changes, index)
            model = {key: found for key, found in (model | changes).items() if found is not None}

            assert {key: opened.store.get(key) for key in changes} == changes
            assert dict(opened.store.leased()) == {key: 1 for key, found in model.items() if found[24]}
            view, ordered = opened.store.view(), sorted(model.items())
            for _ in range(60):
                bounds = [random_user_key(rng, lengths) if rng.randrange(3) else b"" for _ in range(2)]
                start, end = internal_range(rng.choice(DATABASES), *bounds)
                wanted = [item for item in ordered if start <= item[0] and (not end or item[0] < end)]
                assert list(view.range(start, end, False)) == wanted
                assert list(view.range(start, end, True)) == wanted[::-1]
                span = Span(start, end, rng.random() < 0.5, 20, 1 << 20)
                opened.store.get.fetch([span])
                assert opened.store.is_warm(span)
            view.close()
    report = check_store(tmp_path / DATA_FILE, content_limit_bytes=NO_LIMIT)
    assert (report.corruptions, report.content_checked) == ([], True)


def test_deleting_all_keys_leaves_no_link(tmp_path):
    keys = [LONG * repeat + b"%d" % number for repeat in (1, 3, 6) for number in range(50)]
    with OpenStore(tmp_path) as opened:
        opened.write(dict.fromkeys(keys, record()), 1)
        opened.write(dict.fromkeys(keys), 2)
    assert edit_trie(tmp_path, lambda transaction: list(transaction.cursor())) == []


def test_a_view_from_before_the_first_extended_key_lacks_it(tmp_path):
    with OpenStore(tmp_path) as opened:
        opened.write({b"k" * 511: record(), internal_key(0, b"\xff" * 511): record()}, 1)
        before = opened.store.view()
        opened.write({internal_key(1, b"k"): record()}, 2)
        assert stored_format(tmp_path) == FORMAT
        assert len(list(before.range(b"", b"", False))) == 2
        before.close()


def test_a_failed_first_checkpoint_of_long_keys_can_be_retried(tmp_path):
    changes = {LONG + b"%d" % number: record(bytes(4000)) for number in range(300)}
    with OpenStore(tmp_path, map_bytes=1 << 20) as opened:
        errors = []
        while (error := opened.checkpoint(changes, StoreMeta(1, 1, 1))) is not None:
            errors.append(error)
            assert opened.contents() == {}
        assert errors
        assert opened.contents() == changes


def first_link(transaction):
    return next(item for item in transaction.cursor() if len(item[0]) > 1 + CHUNK_BYTES)


def lose_link(transaction):
    transaction.delete(first_link(transaction)[0])


def change_chunk(transaction):
    key, child = first_link(transaction)
    transaction.delete(key)
    transaction.put(key[:9] + b"q" + key[10:], child)


def change_child(transaction):
    key, child = first_link(transaction)
    transaction.put(key, child[:7] + b"\x55" + child[8:])


def change_last_chunk(transaction):
    cursor = transaction.cursor()
    cursor.last()
    key, value = cursor.item()
    cursor.delete()
    transaction.put(key + b"!", value)


@pytest.mark.parametrize("corrupt", [lose_link, change_chunk, change_child, change_last_chunk])
def test_verification_finds_a_corrupt_trie(tmp_path, corrupt):
    with OpenStore(tmp_path) as opened:
        opened.write({LONG + b"a": record(), LONG + b"b": record()}, 1)
    edit_trie(tmp_path, corrupt)
    assert check_store(tmp_path / DATA_FILE, content_limit_bytes=NO_LIMIT).corruptions
