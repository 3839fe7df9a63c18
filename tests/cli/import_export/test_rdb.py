"""The files that a real Redis saves: strings are read, all else is walked through, and damage is noticed."""

from __future__ import annotations

import io
import random
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from fastkv.cli.import_export.rdb import read_rdb
from fastkv.cli.import_export.records import BadImportError, Entry, Refused
from tests.api.redis.real_redis import RealRedis, installed

pytestmark = installed

LONG = "x" * 10_000
"""With it, Redis keeps a collection in its other form."""


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[RealRedis]:
    with closing(RealRedis(tmp_path, databases=2)) as started:
        yield started


def saved(redis: RealRedis, *commands: str) -> bytes:
    for command in (*commands, "save"):
        assert not redis(*command.encode().split()).startswith(b"-"), command
    return (redis.directory / "dump.rdb").read_bytes()


def read(data: bytes) -> tuple[dict[bytes, Entry], list[str]]:
    """What can be stored, and why the rest cannot."""
    entries = list(read_rdb(io.BytesIO(data), verify=True))
    causes = sorted(each.cause for each in entries if isinstance(each, Refused))
    return {each.key: each for each in entries if isinstance(each, Entry)}, causes


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru", "allkeys-lfu"])
def test_strings_in_every_form(redis: RealRedis, policy: str) -> None:
    draw = random.Random(1)
    words = [draw.randbytes(draw.randint(1, 40)) for _ in range(50)]
    values = [b"007", LONG.encode(), *(draw.randbytes(nbytes) for nbytes in (0, 63, 64, 16_383, 16_384))]
    values += [b"%d" % (sign << bits) for sign in (1, -1) for bits in (0, 7, 15, 31, 63)]
    values += [b"".join(draw.choices(words, k=count)) for count in range(0, 1000, 50)]
    for value in values:
        redis(b"set", value[:100], value)
    entries, refused = read(saved(redis, f"config set maxmemory-policy {policy}"))
    assert {key: entry.value for key, entry in entries.items()} == {value[:100]: value for value in values}
    assert not refused


def test_keys_keep_their_remaining_ttl(redis: RealRedis, monkeypatch: pytest.MonkeyPatch) -> None:
    data = saved(redis, "set gone v exat 5000000000", "set soon v exat 5000000060", "set stays v")
    monkeypatch.setattr(time, "time", lambda: 5_000_000_010)
    assert {key: entry.ttl_s for key, entry in read(data)[0].items()} == {b"soon": 50, b"stays": None}


def test_what_fastkv_cannot_store_is_named(redis: RealRedis) -> None:
    makers = {"list": "rpush {} {}", "set": "sadd {} {}", "sorted set": "zadd {} 1.5 {}", "hash": "hset {} f {}"}
    makers["stream"] = "xadd {} * f {}"
    commands, expected = [], []
    for name, maker in makers.items():
        for member in ("1", "ab", LONG):
            key = f"{maker[:4]}-{len(member)}"
            commands.append(maker.format(key, member))
            expected.append(f"'{key}': fastkv stores strings, and this is a {name}")
    commands += ["xgroup create xadd-1 g 0", "xreadgroup group g c streams xadd-1 >"]
    redis(b"function", b"load", b"#!lua name=l\nredis.register_function('f', function() end)")
    entries, refused = read(saved(redis, *commands, "set k v", "select 1", "set other v"))
    assert ({key: entry.db for key, entry in entries.items()}, refused) == ({b"k": 0, b"other": 1}, sorted(expected))


def test_any_corruption_is_detected(redis: RealRedis) -> None:
    data = saved(redis, f"set k {'abc' * 30} ex 1000", "rpush l 1", "xadd s * f v")
    broken = [data + b"*1\r\n$8\r\nFLUSHALL\r\n"]
    for at in range(len(data)):
        broken += [data[:at], *(data[:at] + bytes([data[at] ^ 1 << bit]) + data[at + 1 :] for bit in range(8))]
    for each in broken:
        with pytest.raises(BadImportError):
            read(each)
    assert list(read(data[:-8] + bytes(8))[0]) == [b"k"], "a file may have no checksum"


@pytest.mark.parametrize("mark", [b"\xf4\x05\x01\x00", b"\xfa\x09slot-info\x055,1,0"], ids=["redis", "valkey"])
def test_the_file_of_a_cluster_shard_is_refused_unless_allowed(mark: bytes) -> None:
    data = b"REDIS0012" + mark + b"\x00\x01k\x01v\xff" + bytes(8)
    with pytest.raises(BadImportError, match="one shard of a Redis Cluster"):
        read(data)
    assert list(read_rdb(io.BytesIO(data), verify=True, partial=True)) == [Entry(1, b"k", b"v")]
