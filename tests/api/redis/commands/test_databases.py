"""Numbered databases, long keys and large values through Redis commands."""

import asyncio
import time
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from fastkv._core.codes import Status
from fastkv.api.redis.commands import databases
from fastkv.api.redis.replies import CommandError, encode
from fastkv.api.redis.session import Session
from fastkv.service.requests import paged_deletion
from fastkv.service.requests.results import Failure
from tests.api.redis.client import OK, Client, parse, scanned, store
from tests.api.redis.served import Served
from tests.framework.clients import redis_client
from tests.framework.in_process import running_node
from tests.storage.page_cache import evict_store

NO_DATABASE = "ERR no database is selected because SELECT failed; select one from 0 to 15"


def test_commands_see_only_the_selected_database(served, conn):
    one = served.connect("select 1")
    store(conn, ["zero"])
    keys = [b"a", b"b", b"\xff"]
    store(one, keys)
    store(served.connect("select 2"), ["two"])
    assert scanned(one, "count", "1") == keys
    assert one("keys *") == keys
    assert one("randomkey") in keys
    assert one("eval", "return redis.call('exists', 'a', 'zero', 'b')", 0) == 2
    assert b" db=1 " in one("client info")
    assert conn("config get databases") == [b"databases", b"16"]
    assert (one("flushdb"), one("dbsize"), conn("dbsize")) == (OK, 0, 1)
    assert (one("reset"), one("get zero")) == (b"RESET", b"v")
    revision = served.machine.revision
    assert conn("flushall") == OK
    assert (served.node.call(served.service.status).keys, served.machine.revision) == (0, revision + 1)
    assert "SWAPDB is not supported" in str(conn("swapdb 0 1"))


@pytest.mark.parametrize("db", [0, 1])
def test_randomkey_spreads_over_the_store_and_the_memtable(tmp_path, db):
    def names(prefix):
        return {f"{prefix}{number}".encode(): "v" for number in range(3000)}

    groups = [names("a:"), names("user:session:"), {b"%d" % n + b"-" * 600: "v" for n in range(3000)}, names("new:")]
    with running_node(tmp_path) as node, redis_client(node, db=db) as client, redis_client(node, db=2) as other:
        other.mset(names("other:"))
        for group in *groups[:-1], names("deleted:"), {"zzz": "v"}:
            client.mset(group)
        machine = node.runtime.machine
        node.call(machine.checkpointer.start)
        node.until(lambda: not machine.table.is_flushing)
        client.mset(groups[-1])
        client.delete(*names("deleted:"))
        pipeline = client.pipeline(transaction=False)
        for _ in range(2000):
            pipeline.randomkey()
        chosen = set(pipeline.execute())
    assert chosen <= {b"zzz"}.union(*groups)
    counts = [len(chosen & group.keys()) for group in groups]
    assert min(counts) > 40         # 460 if it were uniform, and 100 in a tree with both long and short keys
    assert sum(counts) > 1500


@pytest.mark.parametrize("db", [0, 1])
def test_randomkey_spreads_over_a_store_whose_pages_are_evicted(tmp_path, db):
    names = {f"k:{number}".encode(): "v" * 500 for number in range(10_000)}
    with running_node(tmp_path) as node, redis_client(node, db=db) as client:
        client.mset(names)
        machine, store = node.runtime.machine, node.runtime.store
        for _ in range(2):      # a checkpoint may be in progress
            node.call(machine.checkpointer.start)
            node.until(lambda: not machine.table.is_flushing)
        store._resident_bytes, store.get.fits_in_memory = 0, False
        evict_store(store)
        chosen = {client.randomkey() for _ in range(300)}
    assert chosen <= names.keys()
    assert len(chosen) > 250        # 295 if it were uniform


def test_info_counts_each_database(conn: Client) -> None:
    for command in ("set a 1 ex 100", "set b 1 ex 100", "set c 1", "set d 1", "move b 10", "move c 10", "move d 2"):
        conn(command)
    assert conn("info keyspace").split()[2:] == [
        b"db0:keys=1,expires=1,avg_ttl=0", b"db2:keys=1,expires=0,avg_ttl=0", b"db10:keys=2,expires=1,avg_ttl=0"
    ]  # fmt: skip


def test_select_in_a_script_ends_with_the_script(served, conn):
    conn("multi")
    conn("eval", "redis.call('select', 3) redis.call('set', 'k', 'three')", 0)
    conn("get k")
    assert conn("exec") == [None, None]
    assert served.connect("select 3")("get k") == b"three"


@pytest.mark.parametrize("command", ["move {0} 1", "copy {0} {0} db 1"])
def test_a_transaction_writes_to_another_database(conn: Client, command: str) -> None:
    names = [f"k{number}" for number in range(20)]
    store(conn, names)
    conn("multi")
    for name in names:
        conn(command.format(name))
    assert conn(command.format("k").removesuffix("1") + "16") == b"QUEUED"
    *done, invalid = conn("exec")
    assert (done, str(invalid)) == ([1] * 20, "ERR DB index is out of range")


def test_a_watch_stays_in_its_database(served, conn):
    for written_db, reply, selected in ((2, [OK, OK], b"db=3"), (1, None, b"db=2")):
        conn.replies("select 1", "watch k", "select 2", "multi", "select 3", "set a 1")
        served.connect(f"select {written_db}", "set k 1", "del k")
        assert conn("exec") == reply
        assert selected in conn("client info").split()


def test_a_failed_first_select_leaves_no_database(served):
    new, used = served.connect(), served.connect()
    refused = ["SET k 1", "GET k", "APPEND k 1", "WATCH k", "FLUSHDB", "DBSIZE", "SCAN 0", "KEYS *"]
    new.send("SELECT 16", *refused, "SELECT 1", "SET k 1")
    replies = [str(each) if isinstance(each, Exception) else each for each in new.answers(11)]
    assert replies == ["ERR DB index is out of range", *[NO_DATABASE] * len(refused), b"OK", b"OK"]
    used.send("GET k", "SELECT 16", "SET k 0")
    assert used.answers(3)[::2] == [None, b"OK"], "as in Redis, it stays in its database"


def test_a_flush_in_batches_deletes_the_longest_keys(served, conn, monkeypatch):
    one = served.connect("select 1")
    store(conn, ["kept"])
    store(one, [b"k" * 4095 + bytes([last]) for last in range(250, 256)])
    assert len(scanned(one, "match", b"k" * 4095 + b"*", "count", "1")) == 6
    monkeypatch.setattr(paged_deletion, "MAX_KEYS_PER_ENTRY", 2)
    served.node.wait(databases._flush_in_batches(served.session(one), [1]))
    assert (one("dbsize"), conn("dbsize")) == (0, 1)


def test_a_flush_in_batches_outlives_its_scan(served, conn, monkeypatch):
    delete = databases._SessionStore.delete

    async def delete_slowly(self, batch):
        served.machine.scan_views.close()
        return await delete(self, batch)

    store(conn, list("abcdefghij"))
    monkeypatch.setattr(paged_deletion, "MAX_KEYS_PER_ENTRY", 3)
    monkeypatch.setattr(databases._SessionStore, "delete", delete_slowly)
    monkeypatch.setattr("fastkv.service.requests.scans.remaining_scan", lambda *_: None)      # the history has moved on
    served.node.wait(databases._flush_in_batches(served.session(conn), [0]))
    assert conn("dbsize") == 0


def flush_with_failures(served: Served, monkeypatch, step: str, status: Status, calls) -> None:
    """Flush ten keys in batches, while these calls of a step fail, counted from 0."""
    original = getattr(served.service.kv, step)
    numbers = count()

    def unreliable(caller, request, done, **options):
        if next(numbers) in calls:
            done(Failure(status))
        else:
            original(caller, request, done, **options)

    steps = {"range": served.service.kv.range, "write": served.service.kv.write, step: unreliable}
    store(conn := served.connect(), list("abcdefghij"))
    monkeypatch.setattr(paged_deletion, "MAX_KEYS_PER_ENTRY", 3)
    monkeypatch.setattr(served.service, "kv", SimpleNamespace(**steps))
    try:
        served.node.wait(databases._flush_in_batches(served.session(conn), [0]))
    finally:
        monkeypatch.undo()


@pytest.mark.parametrize(
    ("step", "status"),
    [("range", Status.TIMEOUT), ("range", Status.NO_LEADER), ("write", Status.OVERLOADED)],
)
def test_a_flush_repeats_a_batch_that_was_not_done(served, conn, monkeypatch, step, status):
    flush_with_failures(served, monkeypatch, step, status, {1, 3})
    assert conn("dbsize") == 0


@pytest.mark.integration
def test_a_flush_outlasts_a_slow_checkpoint(tmp_path, monkeypatch):
    with running_node(tmp_path, storage={"memtable_bytes": "128KiB"}) as node, redis_client(node) as connection:
        runtime, held = node.runtime, []
        monkeypatch.setattr(runtime.store, "checkpoint", lambda *arguments: held.append(arguments))
        connection.set("first", bytes(1 << 20))
        node.until(lambda: held)
        connection.set("second", bytes(1 << 20))
        (session,) = runtime.redis.connections.values()
        flush = asyncio.run_coroutine_threadsafe(databases._flush_in_batches(session, [0]), node.loop)
        node.until(lambda: runtime.node.parts.writes.pending)
        node.call(lambda: time.sleep(0.1))      # the node's ticks now lag behind the session's clock
        node.until(lambda: runtime.node.parts.writes.failed)
        monkeypatch.undo()
        node.call(lambda: runtime.store.checkpoint(*held[0]))
        flush.result()
        assert connection.dbsize() == 0


@pytest.mark.parametrize("status", [Status.OUTCOME_UNKNOWN, Status.SHUTTING_DOWN, Status.PERMISSION_DENIED])
def test_a_flush_that_stops_half_way_says_so(served, conn, monkeypatch, status):
    with pytest.raises(CommandError, match="UNCERTAIN the flush may have deleted only some keys") as raised:
        flush_with_failures(served, monkeypatch, "write", status, {1})
    assert raised.value.code == status.name
    assert conn("dbsize") == 8


def test_a_flush_halves_a_batch_with_too_many_keys(served, conn, monkeypatch):
    flush_with_failures(served, monkeypatch, "write", Status.TOO_MANY_KEYS, {1})
    assert conn("dbsize") == 0
    with pytest.raises(CommandError, match="only some keys: the shard is deleting the keys of a split"):
        flush_with_failures(served, monkeypatch, "write", Status.TOO_MANY_KEYS, range(100))


def record_deletions(monkeypatch) -> list[int]:
    """Return a list that receives the number of keys that each batch of a flush deletes."""
    delete, counts = databases._SessionStore.delete, []

    async def record(self, batch):
        counts.append((result := await delete(self, batch)).number)
        return result

    monkeypatch.setattr(databases._SessionStore, "delete", record)
    return counts


@pytest.mark.parametrize(
    ("limit", "value", "batches"), [("MAX_KEYS_PER_ENTRY", 2300, [2299, 201]), ("BATCH_KEY_BYTES", 60_000, [1999, 501])]
)
def test_a_batch_of_a_flush_has_several_pages(served, conn, monkeypatch, limit, value, batches):
    store(conn, [f"{number:04}" for number in range(2500)])
    monkeypatch.setattr(paged_deletion, limit, value)
    counts = record_deletions(monkeypatch)
    served.node.wait(databases._flush_in_batches(served.session(conn), [0]))
    assert (counts, conn("dbsize")) == (batches, 0)


@pytest.mark.parametrize(("command", "batches"), [("flushdb", []), ("flushall", [3, 2])])
def test_a_flush_of_too_many_keys_does_not_try_one_entry(served, conn, monkeypatch, command, batches):
    store(conn, list("abc"))
    store(served.connect("select 1"), list("de"))
    counts = record_deletions(monkeypatch)
    too_large = CommandError("ERR the keys must be deleted by range", "TRANSACTION_TOO_LARGE")
    monkeypatch.setattr(Session, "write", AsyncMock(side_effect=too_large))
    monkeypatch.setattr(databases, "max_changed_keys", lambda limits: 3)
    assert (conn(command), conn("dbsize")) == (OK, 0)
    assert [count for count in counts if count] == batches


def test_a_flush_of_more_than_the_memory_uses_batches_of_a_limited_size(served, conn, monkeypatch):
    store(conn, [f"{number:02}" for number in range(10)])
    counts = record_deletions(monkeypatch)
    live_bytes = served.session(conn).service.status().live_bytes[0]
    monkeypatch.setattr(databases, "MAX_ATOMIC_BYTES", live_bytes - 1)
    monkeypatch.setattr(databases, "BATCH_BYTES", live_bytes // 2)
    assert "syntax" in str(conn("flushdb never"))
    assert (conn("flushdb"), conn("dbsize")) == (OK, 0)
    assert counts == [4, 6]


def test_a_flush_gives_up_without_progress(served, monkeypatch):
    monkeypatch.setattr(databases, "BATCH_PATIENCE_S", 0)
    with pytest.raises(CommandError, match="UNCERTAIN the flush"):
        flush_with_failures(served, monkeypatch, "range", Status.TIMEOUT, {1})


def test_notifications_name_their_database(served, conn):
    named, everywhere = served.connect(), served.connect()
    named("subscribe __keyspace@1__:k")
    everywhere("psubscribe __keyevent@*__:del")
    conn("set k v")
    conn("move k 1")
    served.connect("select 1")("del k")
    conn("set k v")
    conn("del k")
    assert parse(named.output()) == [[b"message", b"__keyspace@1__:k", word] for word in (b"move_to", b"del")]
    assert everywhere.output() == b"".join(
        encode([b"pmessage", b"__keyevent@*__:del", b"__keyevent@%d__:del" % db, b"k"], 2) for db in (1, 0)
    )
    everywhere("punsubscribe")
    assert len(served.node.runtime.node.watches) == 1


def test_permissions_apply_to_each_database(secured):
    conn = secured.bob(read=[{"keys": "*", "db": 1}], write=[{"keys": "*", "db": 1}])
    assert (conn("select 1"), conn("set k v")) == (OK, OK)
    refused = ["move k 0", "copy k k db 2", "flushall", "subscribe __keyspace@2__:k", "psubscribe __keyevent@*__:set"]
    assert [command for command in refused if not str(conn(command)).startswith("NOPERM")] == []
    assert len(secured.node.runtime.node.watches) == 0
    assert conn("flushdb") == OK
    assert conn("psubscribe __keyspace@1__:*")[2] == 1
