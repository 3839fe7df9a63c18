"""Collections in the engine: their heads, their cost in the log, and the deletion of their pages."""

import math
import random
import struct

import pytest

from fastkv._core.codes import CommandFlag, KeyType, Kind, Opcode
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.redis.collections.collection import (
    MemoryPages,
    encode_score,
    hashed,
    read_tree,
    score_of,
    tree_count,
)
from fastkv._core.redis.collections.tree_node import CorruptCollection
from fastkv._core.redis.helpers.rdb_writer import RdbWriter
from fastkv._core.redis.staging.workspace import Pages
from fastkv._core.state.apply import Table
from fastkv.kv.checkpoint import Checkpoint
from fastkv.kv.store import StoreMeta
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.lmdb.verify import verify
from tests.core.redis.local import LocalEngine
from tests.core.transactions import delete_range, do, time, transaction
from tests.storage.stores import OpenStore

RECORD_HEADER_BYTES = 32
ONLY_THE_LAST_ID = 1


class TablePages(Pages):
    def __init__(self, table):
        self.table = table

    def read(self, key):
        record = self.table.get(key)
        return record and record[RECORD_HEADER_BYTES:]


def elements(count: int, nbytes: int = 128) -> list[bytes]:
    return [random.Random(i).randbytes(nbytes) for i in range(count)]


def head_of(engine: LocalEngine, key: bytes = b"k") -> bytes:
    return TablePages(engine.table).read(key)


def stored_list(engine: LocalEngine, key: bytes = b"k") -> list[bytes]:
    return [value for _, value in read_tree(head_of(engine, key), TablePages(engine.table))]


def apply_native(engine: LocalEngine, kind: int, body: bytes) -> None:
    builder = BatchBuilder()
    builder.append(kind, body)
    engine.apply(builder.take())


def test_the_hash_of_a_name_never_changes():
    hashes = [hashed(name)[:6].hex() for name in (b"", b"field", b"a name of several words")]
    assert hashes == ["5108409125c2", "8d58a4cc548c", "2c39b5d89eaf"]
    assert hashed(b"field")[6:] == b"field"


def test_encoded_scores_sort_as_numbers():
    scores = [-math.inf, -1e300, -1.5, -5e-324, 0.0, 5e-324, 1.0, 2.0**53, math.inf]
    assert [score_of(encoded) for encoded in sorted(map(encode_score, scores))] == scores
    assert encode_score(-0.0) == encode_score(0.0)


def test_a_small_collection_is_entirely_in_its_head():
    engine = LocalEngine()
    engine("RPUSH k a b c")
    head = head_of(engine)
    assert (engine.private_records, tree_count(head), tree_count(head, 3)) == (0, 3, 0)
    assert read_tree(head, Pages(), start=1, stop=10) == [(b"", b"b"), (b"", b"c")]
    for length in range(len(head)):
        with pytest.raises(CorruptCollection):
            tree_count(head[:length])


def test_a_small_inner_root_stays_in_the_head():
    engine, pushed = LocalEngine(), elements(28)
    engine("RPUSH", "k", *pushed)
    assert engine.private_records == ONLY_THE_LAST_ID + 2
    assert (tree_count(head_of(engine)), stored_list(engine)) == (28, pushed)


@pytest.mark.parametrize("count", [3, 10, 100, 5000])
@pytest.mark.parametrize("lengths", [(0, 1, 8, 60), (1, 8, 60, 300, 700)], ids=["inline", "long"])
def test_reads_in_place_find_exactly_the_stored_items(count, lengths):
    engine, rng = LocalEngine(), random.Random(count)
    names = list({rng.randbytes(rng.choice(lengths)): None for _ in range(2 * count)})
    stored = {name: rng.randbytes(rng.choice(lengths)) for name in names[::2]}
    engine("HSET", "h", *(part for item in stored.items() for part in item))
    engine("ZADD", "z", *(part for name, value in stored.items() for part in (len(value), name)))
    engine("SADD", "s", *stored)

    def bulk(value):
        return b"$-1\r\n" if value is None else b"$%d\r\n%b\r\n" % (len(value), value)

    for name in names[:1000]:
        value = stored.get(name)
        assert engine("HGET", "h", name) == bulk(value)
        assert engine("ZSCORE", "z", name) == bulk(None if value is None else b"%d" % len(value))
        assert engine("SISMEMBER", "s", name) == b":%d\r\n" % (value is not None)


def test_a_read_sees_the_pages_that_its_transaction_has_changed():
    engine = LocalEngine()
    engine("HSET", "h", *(part for number in range(500) for part in (number, "old")))
    assert engine.multi("HSET h 7 new", "HGET h 7")[1] == b"$3\r\nnew\r\n"


def test_a_stream_item_that_is_too_short_is_an_error():
    engine = LocalEngine()
    engine.multi("XADD k 1 f v", "XGROUP CREATE k g 0")
    head = head_of(engine).replace(struct.pack("<HH", 2, 32), struct.pack("<HH", 30, 4))      # the lengths of a group
    with pytest.raises(ValueError, match="corrupt"):
        RdbWriter(len, MemoryPages({})).write_payload(KeyType.TYPE_STREAM, head)


def test_a_missing_page_is_an_error():
    engine = LocalEngine()
    engine("RPUSH", "k", *elements(100))
    with pytest.raises(CorruptCollection, match="missing or corrupt"):
        read_tree(head_of(engine), MemoryPages({}))


def test_a_change_that_leaves_the_head_equal_gets_a_revision():
    engine = LocalEngine()
    engine("RPUSH", "k", *elements(100))
    head, revision = head_of(engine), engine.table.revision
    engine("LSET k 50 other")
    assert (head_of(engine), engine.table.revision) == (head, revision + 1)


def test_the_log_holds_little_more_than_a_pushed_element():
    engine = LocalEngine()
    engine("RPUSH", "k", *elements(2000))
    before = engine.log_bytes
    for element in elements(200):
        engine("RPUSH", "k", element)
    assert 128 < (engine.log_bytes - before) / 200 < 600


@pytest.mark.parametrize("nbytes", [8, 128, 2000])
def test_a_copy_has_its_own_pages(nbytes):
    engine, pushed = LocalEngine(), elements(300, nbytes)
    engine("RPUSH", "k", *pushed)
    engine("COPY k copy")
    engine("RENAME copy renamed")
    engine("DEL k")
    assert stored_list(engine, b"renamed") == pushed
    engine("RPOP renamed 300")
    assert engine.private_records == ONLY_THE_LAST_ID


def expire_lazily(engine):
    engine("PEXPIRE k 10")
    engine.now_ms += 10
    engine("LPOP k")


def expire_by_the_log(engine):
    engine("PEXPIRE k 10")
    apply_native(engine, *time(engine.now_ms + 10))


def grow_and_delete(engine):
    engine.multi(["RPUSH", "k", *elements(50)], "DEL k")


REMOVALS = {
    "DEL": lambda engine: engine("DEL k"),
    "SET": lambda engine: engine("SET k string"),
    "RENAME onto it": lambda engine: engine.multi("RPUSH small a", "RENAME small k"),
    "LTRIM": lambda engine: engine("LTRIM k 1 0"),
    "grow and delete": grow_and_delete,
    "expiry by a command": expire_lazily,
    "expiry by the log": expire_by_the_log,
    "native delete": lambda engine: apply_native(engine, Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, b"k")),
    "native put": lambda engine: apply_native(
        engine, Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"k", b"v", flags=CommandFlag.REPLACE_TYPE)
    ),
    "native range delete": lambda engine: apply_native(engine, *delete_range(b"k", b"l")),
    "native transaction": lambda engine: apply_native(engine, *transaction([], [do(Opcode.DELETE, b"k")], [])),
}


@pytest.mark.parametrize("count", [3, 1200])
@pytest.mark.parametrize("removal", REMOVALS)
def test_a_removed_collection_leaves_no_pages(removal, count):
    engine, kept = LocalEngine(), elements(40)
    engine("RPUSH", "before", *kept)
    engine("RPUSH", "k", *[bytes(700)] * count)
    pages = engine.private_records
    engine("RPUSH", "after", *kept)
    pages_of_each = engine.private_records - pages
    REMOVALS[removal](engine)
    engine.run()
    assert engine.private_records == ONLY_THE_LAST_ID + 2 * pages_of_each
    assert stored_list(engine, b"before") == stored_list(engine, b"after") == kept


def test_a_transaction_that_is_rolled_back_keeps_the_pages():
    engine, pushed = LocalEngine(), elements(500)
    engine("RPUSH", "k", *pushed)
    apply_native(engine, *transaction([], [do(Opcode.DELETE, b"k"), do(Opcode.PUT, b"x", lease=99)], []))
    apply_native(engine, Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"other", b"v"))
    assert engine.multi("DEL k", ["SET", b"x" * 70_000, "v"]).startswith(b"-ERR key length")
    assert stored_list(engine) == pushed


def open_engine(opened: OpenStore) -> LocalEngine:
    store, meta = opened.store, opened.store.meta
    state = meta.revision, meta.key_count, meta.state_hash, list(store.system_records())
    return LocalEngine(tables=[Table(store.get, *state, store_view=store.view) for _ in range(2)])


def checkpoint(engine: LocalEngine, opened: OpenStore) -> None:
    table, outcome = engine.table, []
    meta = StoreMeta(opened.store.meta.applied_index + 1, 1, table.revision, table.key_count, table.state_hash)
    frozen = Checkpoint(table.rotate(), table.take_system_changes(), meta, lambda: 1.0)
    opened.store.checkpoint(frozen.changes, meta, outcome.append)
    while not outcome:
        opened.run_one()
    assert outcome == [None]


def test_pages_and_garbage_markers_survive_a_restart(tmp_path):
    kept = elements(300) + elements(3, 100_000)

    def verified_keys():
        report = verify(tmp_path / DATA_FILE, content_limit_bytes=1 << 30)
        assert report.content_checked
        return report.user_keys, report.meta.key_count - report.user_keys

    with OpenStore(tmp_path) as opened:
        engine = open_engine(opened)
        engine("RPUSH", "k", *kept)
        needed = engine.private_records
        engine("RPUSH", "dropped", *[bytes(700)] * 1200)
        apply_native(engine, Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, b"dropped"))
        checkpoint(engine, opened)
    assert verified_keys()[1] > needed + 1200
    with OpenStore(tmp_path) as opened:
        engine = open_engine(opened)
        engine("LSET k 7 changed")
        kept[7] = b"changed"
        checkpoint(engine, opened)
    assert verified_keys() == (1, needed)
    with OpenStore(tmp_path) as opened:
        assert stored_list(open_engine(opened)) == kept


def test_garbage_is_deleted_although_an_entry_of_the_collector_was_lost():
    engine = LocalEngine()
    engine("RPUSH", "k", *[bytes(700)] * 4000)
    apply_native(engine, Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, b"k"))
    assert engine.executor.run(engine.now_ms) is not None       # another leader overwrites this entry
    engine.run()
    assert engine.private_records == 1      # the last collection ID


def test_the_history_keeps_no_heads():
    local = LocalEngine()
    for number in range(100):
        local("hset", "key", "field", b"%0500d" % number)
    assert 0 < local.table.history.nbytes < 100 * 100
