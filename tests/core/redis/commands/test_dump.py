"""DUMP and RESTORE, whose payloads are exchanged with a real Redis."""

import random
import struct
import tracemalloc

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.redis.commands.dump import set_dump_target
from fastkv.rdb.target import parse_target
from fastkv.service.access.principal import Caller
from tests.core.redis.differential import Comparison, installed
from tests.core.redis.generators.dump import NORMALISE, caller_of, make_generator, small_payloads
from tests.core.redis.local import LocalEngine, words
from tests.core.redis.payloads import group, length, listpack, payload, stream, string, zeros
from tests.e2e.redis_collections import contents, fill
from tests.seeds import seeds

OK = b"+OK\r\n"
BAD_DATA = b"-ERR Bad data format\r\n"
BAD_FOOTER = b"-ERR DUMP payload version or checksum are wrong\r\n"
HIGHEST = 2**64 - 1


@pytest.fixture
def local():
    return LocalEngine()


@pytest.fixture
def comparison(real_redis):
    """Two empty servers. Redis checks the structure of each payload."""
    started = Comparison(real_redis, 0)
    assert real_redis(b"config", b"set", b"sanitize-dump-payload", b"yes") == OK
    return started


@installed
@pytest.mark.parametrize("seed", seeds(10, quick=1))
def test_random_commands_are_answered_as_by_redis(compare, comparison, seed):
    compare(make_generator(comparison), seed, normalise=NORMALISE, events=True)


def fill_with_extremes(call):
    fill(call, 300)
    rng = random.Random(1)
    texts = [rng.randbytes(rng.randint(1, 40)) for _ in range(50)]
    for nbytes in (0, 63, 64, 4095, 4096, 16_377, 16_378, 16_379, 16_383, 16_384, 2_097_146):
        call("set", f"random/{nbytes}", rng.randbytes(nbytes))
        call("set", f"compressed/{nbytes}", b"".join(rng.choices(texts, k=nbytes // 20)))
        call("xadd", "stream/lengths", f"{nbytes + 1}-{nbytes}", "f", b"v" * nbytes)
    for entry_id in ("0-1", f"1-{HIGHEST}", "40000-3", f"{2**63}-0", f"{HIGHEST}-{HIGHEST}"):
        call("xadd", "stream/ids", entry_id, "f", "v")
    for bits in range(64):      # Redis stores numbers in six widths
        call("xadd", "stream/numbers", "*", bits % 3, -(2**bits), "greatest", 2**bits - 1)


def group_times(call):
    groups = call("xinfo stream stream/large full count 0")[-1]
    return [(each[-3], each[-1]) for each in groups]        # the pending entries and the consumers


@installed
@pytest.mark.parametrize("direction", ["from Redis", "to Redis"])
def test_a_payload_has_the_whole_value(comparison, direction, request):
    set_dump_target(parse_target("redis-7.4"))
    request.addfinalizer(lambda: set_dump_target(None))
    servers = [caller_of(comparison.redis), caller_of(comparison.local)]
    source, target = servers if direction == "from Redis" else reversed(servers)
    fill_with_extremes(source)
    for key in source("keys *"):
        target("restore", key, max(0, source("pexpiretime", key)), source("dump", key), "absttl")
    assert contents(target) == contents(source)
    assert group_times(target) == group_times(source)
    comparison.command(words(["xrevrange stream/lengths + -"]))      # reads the sizes after the cells
    comparison.command(words(["xrevrange stream/large + -"]))
    comparison.finish()


@installed
def test_an_entry_with_more_cells_than_a_listpack_counts(comparison):
    ours, real = caller_of(comparison.local), caller_of(comparison.redis)
    ours("xadd", "wide", "1-1", *range(70_000))
    real("restore", "wide", 0, ours("dump wide"))
    ours("restore", "back", 0, real("dump wide"))
    assert comparison.local("xrange back - +") == comparison.local("xrange wide - +")


@pytest.mark.parametrize(
    ("body", "version", "command", "expected"),
    [
        (b"\x14" + listpack("b"), 11, "smembers k", [b"b"]),
        (b"\x14" + listpack("b"), 80, "smembers k", [b"b"]),
        (b"\x15" + stream(groups=[group(times=2)])[1:], 12, "xpending k g", [1, b"5-0", b"5-0", [[b"c", b"1"]]]),
        (stream(groups=[group()]), 10, "xlen k", 2),
    ],
)
def test_the_payloads_of_later_releases_are_read(local, body, version, command, expected):
    assert local("restore", "k", 0, payload(body, version)) == OK
    assert caller_of(local)(command) == expected


@pytest.mark.parametrize(
    ("body", "named"),
    [
        (b"\7\1\0", b"module"),
        (b"\xf5\1x", b"functions"),
        (stream(groups=[group(consumers=())]), b"without a consumer"),
    ],
)
def test_an_unsupported_value_is_named(local, body, named):
    reply = local("restore", "k", 0, payload(body, 12))
    assert reply.startswith(b"-ERR the payload has ")
    assert named in reply


INCONSISTENT = {
    "no value": b"",
    "data after the value": b"\0\1vv",
    "an empty set": b"\2\0",
    "a huge count": b"\1" + length(HIGHEST) + b"\1a",
    "a huge string": b"\0" + length(HIGHEST),
    "a huge decompressed length": b"\0\xc3\2" + length(HIGHEST) + b"\0a",
    "a reference before the start": b"\0\xc3\4\4\0a\x20\1",
    "more output than declared": b"\0\xc3\4\3\0a\x20\0",
    "less output than declared": b"\0\xc3\4\5\0a\x20\0",
    "a member twice": b"\2\2\1a\1a",
    "a field twice": b"\x10" + listpack("f", 1, "f", 2),
    "a field without a value": b"\x10" + listpack("f", 1, "g"),
    "a member with two scores": b"\x11" + listpack("m", 1, "m", 2),
    "a score that is not a number": b"\5\1\1m" + struct.pack("<d", float("nan")),
    "an end within a listpack": b"\x14" + string(struct.pack("<IH", 11, 1) + b"\1\1\xff\1\xff"),
    "descending IDs": stream((1, 0)),
    "an ID twice": stream((1, 1)),
    "the ID 0-0": stream((-5, 0)),
    "more entries than cells": stream().replace(b"\x812\2\x810\2", b"\x813\2\x810\2", 1),
    "more cells than entries": stream().replace(b"\x812\2\x810\2", b"\x811\2\x810\2", 1),
    "an entry without fields": b"\x13\1" + string(bytes(16)) + listpack(1, 0, 0, 0, 2, 1, 0, 3) + stream()[-9:],
    "an entry after the last ID": stream(last=5),
    "more entries than were added": stream(added=1),
    "a group twice": stream(groups=[group(), group()]),
    "a consumer twice": stream(groups=[group(consumers=[(b"c", [5]), (b"c", [])])]),
    "an entry that is pending twice": stream(groups=[group((5, 5))]),
    "an entry with two consumers": stream(groups=[group(consumers=[(b"c", [5]), (b"d", [5])])]),
}


@pytest.mark.parametrize("name", INCONSISTENT)
def test_an_inconsistent_payload_changes_nothing(local, name):
    local("rpush", "k", *range(1000))
    before = local.table.state_hash
    assert local("restore", "k", 0, payload(INCONSISTENT[name]), "replace") == BAD_DATA
    assert local("restore", "k", 1, payload(INCONSISTENT[name]), "replace", "absttl") == BAD_DATA
    assert local.table.state_hash == before


def test_an_unknown_version_is_refused(local):
    assert local("restore", "k", 0, payload(b"\0\1v", 15)) == BAD_FOOTER
    assert local("restore", "k", 0, payload(b"\x1a" + stream()[1:] + bytes(5), 80)) == BAD_DATA
    assert local("restore", "k", 0, payload(b"\x1a" + stream()[1:] + bytes(5), 13)) == OK


@installed
@pytest.mark.parametrize("seed", seeds(20, quick=1))
def test_a_mutated_payload_is_refused_or_gives_a_value_that_redis_accepts(comparison, seed):
    rng, local = random.Random(seed), comparison.local
    ours, real = caller_of(local), caller_of(comparison.redis)
    originals, accepted = small_payloads(comparison.redis), 0
    for _ in range(1000):
        body = bytearray(rng.choice([*originals, *[max(originals, key=len)] * 10])[:-10])
        for _ in range(rng.randint(1, 2)):
            at = rng.randrange(len(body) or 1)
            body[at : at + rng.choice([0, 1, 1, 1])] = rng.choice([b"", b"\0", b"\1", b"\xff", *[rng.randbytes(1)] * 3])
        reply = local("restore", "k", 0, payload(bytes(body)), "replace")
        if reply == OK:
            accepted += 1
            real("restore", "k", 0, ours("dump k"), "replace")
            assert contents(ours) == contents(real), body
        else:
            assert reply == BAD_DATA or reply.startswith(b"-ERR the payload has "), body
    assert 50 < accepted < 950
    comparison.finish()


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(b"\0" + zeros(400_000), id="a string of 100 MB"),
        pytest.param(b"\1" + length(100) + zeros(4000) * 100, id="a list of 100 MB"),
        pytest.param(b"\x12" + length(200_000) + (b"\2" + listpack()) * 200_000, id="nodes without elements"),
    ],
)
def test_decoding_stops_at_the_memory_limit(body):
    local, data = LocalEngine(memory_bytes=8 << 20), payload(body)
    tracemalloc.start()
    reply = local("restore", "k", 0, data)
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert b"limits.request_memory_bytes" in reply
    assert peak_bytes < 5 * len(data) + (8 << 20)
    assert local.table.key_count == 0


@pytest.mark.parametrize("body", [b"\0" + zeros(4), b"\2\1" + zeros(4)], ids=["string", "member"])
def test_a_value_that_is_too_long_is_refused(body):
    assert b"limits.value_bytes" in LocalEngine(value_limit_bytes=1000)("restore", "k", 0, payload(body))


def test_dump_needs_read_permission_and_restore_write_permission(local):
    grants = Grants("writer")
    grants.replace([], [(b"k", b"l")])
    writer = Caller("writer", grants)
    assert local("restore", "k", 0, payload(b"\0\1v"), caller=writer) == OK
    for command in (["dump", "k"], ["restore", "other", 0, payload(b"\0\1v")]):
        request = local.submit([words(command)], caller=writer)
        local.run()
        assert request.status == Status.PERMISSION_DENIED
