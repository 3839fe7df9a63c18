"""A store's summary always equals what its records give, and a start reads those only if it cannot be trusted."""

import errno
import random
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import lmdb
import pytest

from fastkv._core.codes import Kind
from fastkv._core.state.capacity.usage import Usage, usage_entries
from fastkv._core.state.state_hash import hash_of
from fastkv._core.state.store.summary_blocks import BLOCK_BYTES, BlockEntries, BlockMerger
from fastkv.kv.store import DiskFull
from fastkv.storage.lmdb import compact_copy, store
from fastkv.storage.lmdb.format import META_KEY, NAMED_DATABASES, decode_meta, encode_meta
from fastkv.storage.lmdb.summary import BLOCK_PREFIX, DIGEST_KEY, LEASE_FIELD
from tests.storage.nodes import RedisOnStore
from tests.storage.snapshots import finish, snapshot_of, whole


@contextmanager
def without_walks() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patched:
        patched.delattr(store, "summarize_keys")
        yield


@contextmanager
def edited(path: Path) -> Iterator[tuple[lmdb.Transaction[bytes], lmdb._Database]]:
    """Yield a write transaction on the `meta` tree, and the `data` tree."""
    with lmdb.open(str(path), max_dbs=NAMED_DATABASES, map_size=1 << 28) as environment:
        data, meta = environment.open_db(b"data"), environment.open_db(b"meta")
        with environment.begin(db=meta, write=True) as transaction:
            yield transaction, data


def blocks_of(node: RedisOnStore) -> dict[bytes, bytes]:
    return dict(node.store._reader.trees.meta.entries(BLOCK_PREFIX))


def check(node: RedisOnStore) -> None:
    """Compare the summary with the records. The store must have all changes."""
    records = node.opened.contents()
    leases = {key: int.from_bytes(record[LEASE_FIELD], "little") for key, record in records.items()}
    assert list(node.store.leased()) == [(key, lease) for key, lease in leases.items() if lease]
    loaded, counted = Usage(), Usage()
    node.store.measure(loaded)
    counted.add_records(records.items())
    assert (loaded.bytes_by_db, loaded.garbage_bytes) == (counted.bytes_by_db, counted.garbage_bytes)
    if blocks := blocks_of(node) if node.store._summary._computed is None else {}:
        stored = [entry for block in blocks.values() for entry in BlockEntries(block) if entry[0] > b"\xff\xff"]
        assert stored == [entry for entry in usage_entries(counted.take_changes()) if entry[1]]


def fill(path: Path) -> None:
    with RedisOnStore(path) as node:
        node.redis.multi(*(f"set k{number:05} v ex {1000 + number}" for number in range(3000)))
        node.redis("rpush", "list", *[b"x" * 500] * 50)
        node.checkpoint()


@pytest.mark.parametrize("seed", range(3))
def test_blocks_hold_any_changes(seed: int) -> None:
    rng, model, blocks = random.Random(seed), {}, {b"": b""}
    for _ in range(20):
        keys = {rng.choice([b"", b"\xff", b"long" * 200]) + b"%d" % rng.randrange(3000) for _ in range(500)}
        changes = sorted((key, rng.choice([0, 1, (1 << 64) - 1, rng.getrandbits(64)])) for key in keys)
        model = {key: number for key, number in (model | dict(changes)).items() if number}
        bounds, before, blocks = [*blocks, b"\xff\xff"], blocks, {b"": b""}
        for low, high in pairwise(bounds):
            merger = BlockMerger(low, before[low])
            blocks.update(merger.add(each for each in changes if low <= each[0] < high) + merger.finish())
        assert [entry for block in blocks.values() for entry in BlockEntries(block)] == sorted(model.items())
    assert len(blocks) > 5
    assert all(len(block) <= BLOCK_BYTES or b"long" in block for block in blocks.values())


def test_the_format_stays_the_same(tmp_path: Path) -> None:
    """If it must change, or the way that live bytes are counted, so must the digest. Old summaries are then ignored."""
    with RedisOnStore(tmp_path) as node:
        node.redis.multi("set key v px 5", "set kept v px 3", ["rpush", "list", *[b"x" * 500] * 50])
        node.checkpoint()
        assert blocks_of(node)[BLOCK_PREFIX].hex() == (
            "00046b657074f9dfd481869dffffff0102017904000bffff6100000000000000"
            "008afdd781869dffffff010a0101819c030209630000000000000001f0feffc033"
        )
        assert node.store._reader.trees.meta.get(DIGEST_KEY).hex() == "750dece485c2e4a6"


def test_a_truncated_block_is_refused() -> None:
    merger = BlockMerger(b"", b"")
    ((_, block),) = merger.add([(b"key", 1 << 40)]) + merger.finish()
    for invalid in [*(block[:nbytes] for nbytes in range(1, len(block))), b"\1" + block[1:]]:
        with pytest.raises(ValueError, match="invalid block"):
            list(BlockEntries(invalid))


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.integration) for seed in (1, 2))])
def test_the_summary_follows_the_checkpoints(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    with RedisOnStore(tmp_path) as node:
        node.checkpoint()
    with without_walks():
        for _ in range(4):
            with RedisOnStore(tmp_path) as node:
                for _ in range(3):
                    node.change_at_random(rng, rng.choice([1, 150]))
                    node.checkpoint()
                    check(node)
                usage = node.table.usage
                state = usage.bytes_by_db, node.table.leases.count_expiring_keys(), node.table.leases.list_leases()
            with RedisOnStore(tmp_path) as node:
                leases = node.table.leases
                assert (node.table.usage.bytes_by_db, leases.count_expiring_keys(), leases.list_leases()) == state


def test_blocks_come_and_go_with_their_keys(tmp_path: Path) -> None:
    fill(tmp_path)
    with without_walks(), RedisOnStore(tmp_path) as node:
        assert len(blocks_of(node)) > 3
        for numbers in (range(2000), range(2000, 3000)):
            node.redis.multi(*(f"persist k{number:05}" for number in numbers), "set a v ex 9")
            node.checkpoint()
            check(node)
        assert len(blocks_of(node)) == 2


@pytest.mark.parametrize("fault", ["earlier release", "flipped bit", "lost block", "moved block", "no summary"])
def test_a_start_replaces_an_unusable_summary(tmp_path: Path, fault: str) -> None:
    fill(tmp_path)
    with edited(tmp_path) as (transaction, data):
        (key, block), *_ = blocks = [item for item in transaction.cursor() if item[0] > BLOCK_PREFIX]
        if fault == "earlier release":      # it removes a TTL
            old, meta = transaction.get(b"k00007", db=data), decode_meta(transaction.get(META_KEY), tmp_path)
            transaction.put(b"k00007", new := old[:24] + bytes(8) + old[32:], db=data)
            state_hash = (meta.state_hash - hash_of([(b"k00007", old)]) + hash_of([(b"k00007", new)])) % (1 << 64)
            transaction.put(META_KEY, encode_meta(replace(meta, state_hash=state_hash)))
        elif fault == "flipped bit":
            transaction.put(key, block[:-1] + bytes([block[-1] ^ 2]))
        elif fault == "no summary":
            for each in [DIGEST_KEY, BLOCK_PREFIX, *dict(blocks)]:
                transaction.delete(each)
        else:
            transaction.delete(key)
            if fault == "moved block":
                transaction.put(key + b"9", block)
    with RedisOnStore(tmp_path) as node:
        check(node)
        node.redis("set k01500 v")
        node.checkpoint()
    with without_walks(), RedisOnStore(tmp_path) as node:
        check(node)
        assert node.table.leases.expiring_key_count == 2999 - (fault == "earlier release")


def test_a_checkpoint_that_is_not_confirmed_leaves_the_summary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.EIO, "Input/output error")

    fill(tmp_path)
    with RedisOnStore(tmp_path) as node, monkeypatch.context() as patched:
        node.redis("flushall")
        patched.setattr("fastkv.storage.lmdb.commit.Commit.confirm", fail)
        assert isinstance(node.try_checkpoint(), OSError)
    with without_walks(), RedisOnStore(tmp_path) as node:
        check(node)
        assert node.table.leases.expiring_key_count == 3000


def test_the_summary_takes_no_space_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    fill(tmp_path)
    with RedisOnStore(tmp_path) as node:
        before = blocks_of(node)
        node.redis("del k00007 list")
        with monkeypatch.context() as patched:
            patched.setattr(node.store, "_write", fail)
            assert isinstance(node.try_checkpoint(), DiskFull)
        node.checkpoint()
        assert blocks_of(node) == before
    with RedisOnStore(tmp_path) as node:
        check(node)
        assert node.table.leases.expiring_key_count == 2999


@pytest.mark.parametrize("is_stored", [True, False])
def test_a_compact_copy_has_the_summary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_stored: bool) -> None:
    monkeypatch.setattr(compact_copy, "CHUNK_BYTES", 100_000)
    fill(path := tmp_path / "store")
    if not is_stored:
        with edited(path) as (transaction, _):
            transaction.delete(DIGEST_KEY)
    rng = random.Random(1)
    with RedisOnStore(path) as node:
        copy = node.store.start_copy()
        while not copy.is_verified or node.machine.checkpointer.completed < 2:
            assert copy.failure is None
            node.change_at_random(rng, 5)
            node.checkpoint()
        assert node.store.replace_with_copy()
    with without_walks(), RedisOnStore(path) as node:
        check(node)


def test_a_snapshot_is_installed_without_reading_its_records(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(tmp_path / "sender" / "store")
    with RedisOnStore(tmp_path / "sender" / "store") as sender:
        snapshot = snapshot_of(sender.opened)
        content = whole(snapshot)
        snapshot.close()
    with RedisOnStore(tmp_path / "receiver" / "store", verify_bytes=0) as node:
        node.apply((Kind.NOOP, b""))
        node.checkpoint()
        assert finish(node.opened, snapshot.info, content) is None
        for module in ("snapshot", "checksums"):
            monkeypatch.delattr(f"fastkv.storage.lmdb.{module}.verify")
        with without_walks():
            node.machine.install()
            check(node)
        assert node.table.leases.expiring_key_count == 3000
