"""Commands on keys of any type and on whole databases, in the engine."""

import pytest

from fastkv._core.codes import MAX_KEYS_PER_ENTRY, KeyType, Kind, LeaseOp, Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.log.command import encode_command
from fastkv._core.redis.commands.databases import cursor_for
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv.service.access.principal import Caller
from tests.core.redis.differential import installed, parse
from tests.core.redis.generators.keys import KEY_NORMALISE, OBJECT_NORMALISE, key_command, object_command
from tests.core.redis.local import LocalEngine, words
from tests.core.tables import batch_of
from tests.core.transactions import lease
from tests.seeds import seeds

OK = b"+OK\r\n"


@installed
@pytest.mark.parametrize("seed", seeds(20, quick=1))
def test_random_commands_are_answered_as_by_redis(compare, seed):
    compare(key_command, seed, normalise=KEY_NORMALISE, events=True)


@installed
@pytest.mark.parametrize("seed", seeds(5, quick=1))
def test_objects_are_described_as_by_redis(compare, seed):
    compare(object_command, seed, count=500, normalise=OBJECT_NORMALISE)


def fill(redis, count, **options):
    keys = [b"key:%05d" % number for number in range(count)]
    for first in range(0, count, 10_000):
        assert redis("mset", *(word for key in keys[first : first + 10_000] for word in (key, b"v")), **options) == OK
    return keys


def listed(reply):
    return [each.value for each in reply.value]


def test_memory_usage_grows_with_a_collection():
    redis = LocalEngine()
    redis("rpush", "list", *[b"x" * 100] * 1000)
    assert 100_000 <= int(parse(redis("memory usage list")).value) <= 110_000


# -- collections, leases and permissions -------------------------------------------------------------------------------


@pytest.mark.parametrize("command", ["rename list other", "move list 1", "expire list 100"])
def test_moving_or_expiring_a_collection_leaves_its_pages_alone(command):
    redis = LocalEngine()
    redis("rpush", "list", *[b"x" * 100] * 5000)
    pages, before = redis.private_records, redis.log_bytes
    assert redis(command) in (OK, b":1\r\n")
    assert redis.private_records == pages
    assert redis.log_bytes - before < 5000


def with_leased(keys):
    """Return an engine with these keys attached to lease 7."""
    redis = LocalEngine()
    redis.now_ms = 1
    puts = [(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, b"1", lease=7)) for key in keys]
    for table in (redis.table, redis.follower):
        table.apply(batch_of([lease(LeaseOp.GRANT_WITH_ID, 7, 60_000), *puts]), 0, 1 + len(puts), 1)
    return redis


@pytest.mark.parametrize(
    ("command", "key", "keeps"),
    [
        *((command, b"key", True) for command in ("incr key", "append key 1", "setbit key 0 1", "set key 2 keepttl")),
        *((command, b"key", False) for command in ("set key 2", "getset key 2", "persist key", "expire key 100")),
        ("rename key new", b"new", True),
        ("copy key new", b"new", False),
    ],
)
def test_a_key_keeps_its_lease_where_redis_keeps_the_ttl(command, key, keeps):
    redis = with_leased([b"key"])
    assert redis("ttl key") == b":-1\r\n"
    assert not redis(command).startswith(b"-")
    assert (int.from_bytes(redis.table.get(key)[24:32], "little") == 7) == keeps


def test_the_copy_of_a_collection_does_not_join_its_lease():
    redis = with_leased([])
    redis("rpush list a")
    head = redis.table.get(b"list")[32:]
    leased = Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"list", head, lease=7, key_type=KeyType.TYPE_LIST)
    for table in (redis.table, redis.follower):
        table.apply(batch_of([leased]), 0, 1, 10)
    assert redis("copy list new") == b":1\r\n"
    assert redis("lpop new") == b"$1\r\na\r\n"
    assert redis("copy list new") == b":1\r\n"
    assert redis.table.leases.describe_lease(7)[2] == [b"list"]


def test_a_key_of_a_full_lease_can_be_renamed():
    redis = with_leased([b"%d" % number for number in range(MAX_KEYS_PER_ENTRY)])
    assert redis("rename 0 new") == OK
    assert len(redis.table.leases.describe_lease(7)[2]) == MAX_KEYS_PER_ENTRY


@pytest.mark.parametrize("command", ["set lock rival nx", "setnx lock rival", "get lock", "keys *", "renamenx a lock"])
def test_no_command_expires_one_key_of_an_overdue_lease(command):
    redis = with_leased([b"lock", b"other"])
    redis("set a rival")
    redis.now_ms = 100_000
    redis.multi(command, "set b 1")
    assert redis.table.get(b"lock")[32:] == b"1"
    assert redis.table.leases.describe_lease(7)[2] == [b"lock", b"other"]


@pytest.mark.parametrize("command", ["del {}", "set {} small"])
def test_a_pipeline_that_replaces_large_values_takes_several_entries(command):
    redis, value = LocalEngine(), bytes(1 << 20)
    for number in range(60):
        redis("set", f"k{number}", value)
    before = redis.table.revision
    redis.table.max_prev_bytes = 30 << 20
    for number in range(60):
        redis.submit([words([command.format(f"k{number}")])])
    redis.run()
    assert redis.table.get(b"k59") is None or redis.table.get(b"k59")[32:] == b"small"
    statuses = {redis.table.get_as_of(b"k%d" % number, before)[0] for number in range(60)}
    assert statuses == {Status.OK}, "an entry has replaced more than 30 MiB"


def is_permitted(command, reads, writes):
    redis, grants = LocalEngine(), Grants("user")
    redis("mset a 1 b 2")
    grants.replace(*([(key.encode(), key.encode() + b"\0") for key in keys] for keys in (reads, writes)))
    request = redis.submit([words([command])], watches=(), caller=Caller("user", grants))
    redis.run()
    return request.status != Status.PERMISSION_DENIED


@pytest.mark.parametrize(
    ("command", "reads", "writes"),
    [
        *((f"{name} a", "a", "") for name in ("get", "exists", "ttl", "type", "strlen", "bitcount", "watch")),
        *((command, "", "a") for command in ("set a 1", "set a 1 nx px 9", "del a", "expire a 9")),
        *((command, "a", "a") for command in ("incr a", "set a 1 get", "getdel a", "getex a ex 9", "setbit a 0 1")),
        *((command, "a", "a") for command in ("set a 1 ifeq x", "delex a ifne x", "delifeq a x")),
        ("object encoding a", "a", ""),
        ("digest a", "a", ""),
        ("delex a", "", "a"),
        ("msetex 2 a 1 b 2 xx keepttl", "", "ab"),
        ("mget a b", "ab", ""),
        ("mset a 1 b 2", "", "ab"),
        ("rename a b", "a", "ab"),
        ("copy a b replace", "a", "b"),
        ("bitop not b a", "a", "b"),
    ],
)
def test_a_command_needs_exactly_these_permissions(command, reads, writes):
    assert is_permitted(command, reads, writes)
    for key in reads:
        assert not is_permitted(command, reads.replace(key, ""), "ab")
    for key in writes:
        assert not is_permitted(command, "ab", writes.replace(key, ""))


@pytest.mark.parametrize(
    "command", ["keys *", "keys a*", "scan 0", "randomkey", "flushdb", "flushall", "move a 1", "copy a a db 1"]
)
def test_permission_for_the_existing_keys_does_not_cover_a_range_or_another_database(command):
    assert not is_permitted(command, "ab", "ab")


# -- whole databases ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("db", [0, 15])
def test_range_reads_see_the_transaction_and_hide_expired_keys_and_pages(db):
    redis = LocalEngine()
    keys = fill(redis, 600, db=db)
    redis("set elsewhere 1", db=1)
    redis("set expired 1 px 5", db=db)
    redis.now_ms += 5
    push = ["rpush", "list", *[b"x" * 100] * 500]
    *_, found, _, size = redis.multi("del key:00300", "set a 1", push, "keys *", "exists expired", "dbsize", db=db)
    assert listed(parse(found)) == [b"a", *keys[:300], *keys[301:], b"list"]
    assert size == b":601\r\n"


def test_a_scan_returns_each_key_once_while_they_are_deleted():
    redis = LocalEngine()
    keys, seen, cursor = fill(redis, 700), [], None
    while cursor != b"0":
        cursor, page = parse(redis.multi(["scan", cursor or 0, "count", 300])[0]).value
        cursor = cursor.value
        assert 0 < len(page.value) <= 300
        seen += listed(page)
        redis("del", seen[-1])
    assert seen == keys


def test_a_scan_finds_a_cursor_that_was_issued_elsewhere_or_else_restarts():
    redis = LocalEngine()
    redis("mset first 1 second 2 third 3")
    found, unknown = redis.multi(["scan", cursor_for(b"second")], ["scan", cursor_for(b"gone")])
    assert listed(parse(found).value[1]) == [b"third"]
    assert listed(parse(unknown).value[1]) == [b"first", b"second", b"third"]


def test_randomkey_reaches_late_keys_and_skips_deleted_ones():
    redis = LocalEngine()
    keys = fill(redis, 1000)
    chosen = {parse(reply).value for reply in redis.multi(*["randomkey"] * 100)}
    assert chosen <= set(keys)
    assert min(chosen) < keys[250] < keys[750] < max(chosen)
    _, *replies = redis.multi(["del", *keys[:400], *keys[401:]], *["randomkey"] * 10)
    assert {parse(reply).value for reply in replies} == {keys[400]}


def test_a_message_is_published_only_if_its_transaction_commits():
    redis = LocalEngine()
    redis.engine.count_subscribers = lambda channel, sharded: len(channel)
    assert redis.multi("publish lost 1", ["set", "", 1]).startswith(b"-ERR key length")
    assert redis.multi("publish news 2", ["publish", b"c" * 5000, 3]) == [b":4\r\n", b":5000\r\n"]
    assert [each[:3] for each in redis.table.effects.messages] == [(b"news", b"2", False), (b"c" * 5000, b"3", False)]


def test_time_and_watch_report_the_cluster_time_and_revision():
    redis = LocalEngine()
    redis("set key 1")
    redis.now_ms = 1_800_000_000_123
    assert listed(parse(redis.multi("time")[0])) == [b"1800000000", b"123000"]
    assert redis("watch key missing") == b":%d\r\n" % redis.table.revision


# -- limits ------------------------------------------------------------------------------------------------------------


def test_mget_of_cold_keys_waits_for_the_disk_once_and_looks_each_key_up_twice():
    fetched, lookups = set(), []

    def peek(key):
        lookups.append(key)
        if key not in fetched:
            raise WouldBlock(key)

    redis, keys = LocalEngine(store_peek=peek), [b"%d" % number for number in range(1000)]
    request = redis.submit([[b"mget", *keys]])
    assert redis.executor.run(redis.now_ms) is None
    fetched.update(redis.table.take_fetch_queue())
    assert fetched == set(keys)
    redis.run()
    assert request.reply == b"*1000\r\n" + b"$-1\r\n" * 1000
    assert len(lookups) <= 2 * len(keys) + 5


def test_msetex_of_cold_keys_fetches_them_together():
    def peek(key):
        raise WouldBlock(key)

    redis = LocalEngine(store_peek=peek)
    redis.submit([words(["msetex 3 a 1 b 2 c 3 nx"])])
    assert redis.executor.run(redis.now_ms) is None
    assert set(redis.table.take_fetch_queue()) >= {b"a", b"b", b"c"}


def test_keys_that_expire_during_failed_commands_count_towards_the_write_limit():
    engine = LocalEngine(entry_bytes=50_000)
    keys = [b"%04d" % number * 250 for number in range(100)]
    for key in keys:
        engine("PSETEX", key, 1, "v")
    engine.now_ms += 1
    sizes = []
    engine.on_entry = lambda entry: sizes.append(entry.nbytes)
    engine.multi(*[["RENAME", key, "other"] for key in keys])
    assert max(sizes) < 52_000
