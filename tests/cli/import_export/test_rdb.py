"""The files that a real Redis saves: every encoding is read, and corruption is detected."""

import io
import random
import struct
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from redis import ResponseError

from fastkv.import_export.collections.collection_reader import CollectionReader
from fastkv.import_export.formats.rdb import read_rdb
from fastkv.import_export.records import BadImportError, Entry, Refused
from fastkv.wire.resp import ReplyError
from tests.api.redis.real_redis import RealRedis, both_installed, redis_7_0
from tests.e2e.redis_collections import raw_redis
from tests.framework.cluster import eventually

pytestmark = both_installed

LONG = "x" * 10_000


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[RealRedis]:
    with closing(redis_7_0(tmp_path, databases=2)) as started:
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


def test_functions_are_skipped_and_keys_keep_their_database(redis: RealRedis) -> None:
    redis(b"function", b"load", b"#!lua name=l\nredis.register_function('f', function() end)")
    entries, refused = read(saved(redis, "set k v", "select 1", "rpush other v"))
    assert ({key: entry.db for key, entry in entries.items()}, refused) == ({b"k": 0, b"other": 1}, [])


def test_a_module_s_own_data_is_named() -> None:
    module_id = 0
    for letter in (18, 30, 26, 43, 28, 33, 62, 52, 63):
        module_id = module_id << 6 | letter
    record = b"\xf7\x81" + (module_id << 10 | 3).to_bytes(8, "big") + b"\2\2\5\1x\0"
    notes: list[str] = []
    assert not list(read_rdb(io.BytesIO(b"REDIS0009" + record + b"\xff" + bytes(8)), verify=True, notes=notes))
    assert notes == ["the data of the Redis module 'Search-0_', such as its indexes, is not imported"]


def string(data: bytes) -> bytes:
    return b"\x80" + len(data).to_bytes(4, "big") + data


def ziplist(*entries: bytes) -> bytes:
    body, previous = b"", 0
    for entry in entries:
        stored = (bytes([previous]) if previous < 254 else b"\xfe" + previous.to_bytes(4, "little")) + entry
        body, previous = body + stored, len(stored)
    return string(struct.pack("<IIH", 11 + len(body), 10 + len(body) - previous, len(entries)) + body + b"\xff")


def listpack(*cells: bytes) -> bytes:
    body = b"".join(bytes([0x80 | len(cell)]) + cell + bytes([len(cell) + 1]) for cell in cells)
    return string(struct.pack("<IH", 7 + len(body), len(cells)) + body + b"\xff")


def file_with(record: bytes) -> bytes:
    return b"REDIS0009" + record[:1] + b"\x01k" + record[1:] + b"\xff" + bytes(8)


ZIPLIST = ziplist(
    b"\x01a", b"\x41\x2c" + b"b" * 300, b"\x80\0\0\x40\0" + b"c" * 16_384, b"\xf1", b"\xfd", b"\xfe\x80",
    b"\xc0\0\x80", b"\xf0\0\0\x80", b"\xd0\0\0\0\x80", b"\xe0" + bytes(7) + b"\x80",
)  # fmt: skip
STREAM_ID = struct.pack(">QQ", 5, 1)
STREAM = b"\x01" + string(STREAM_ID) + listpack(b"1", b"0", b"1", b"f", b"0", b"2", b"0", b"0", b"v", b"4") + b"\1\5\1"
PENDING = b"\x01" + STREAM_ID + (1000).to_bytes(8, "little") + b"\x03\x01\x01c" + bytes(8)
OLD_RECORDS = {
    "linked list": b"\x01\x02\x01a\xc0\x07",
    "ziplist": b"\x0a" + ZIPLIST,
    "quicklist": b"\x0e\x02" + ZIPLIST + ZIPLIST,
    "plain node": b"\x12\x02\x01\x03big\x02" + listpack(b"a"),
    "text scores": b"\x03\x03\x01a\xff\x01b\x031.5\x01c\xfe",
    "zset ziplist": b"\x0c" + ziplist(b"\x01a", b"\x031.5", b"\x01b", b"\xf3"),
    "zipmap": b"\x09" + string(b"\x02\x01f\x01\x02v..\x01g\x02\x00ww\xff"),
    "hash ziplist": b"\x0d" + ziplist(b"\x01f", b"\xf3"),
    "stream 1": b"\x0f" + STREAM + b"\x01\x01g\x05\x01" + PENDING + b"\x01" + STREAM_ID,
}


@pytest.mark.parametrize("name", OLD_RECORDS)
def test_older_encodings_are_read_as_redis_reads_them(tmp_path: Path, name: str) -> None:
    data = file_with(OLD_RECORDS[name])
    (tmp_path / "dump.rdb").write_bytes(data)
    entry = read(data)[0][b"k"]
    with closing(redis_7_0(tmp_path)) as redis, raw_redis(f"unix://{tmp_path}/redis.sock") as execute:

        def call(*words):
            try:
                return execute(*words)
            except ResponseError as error:
                raise ReplyError(str(error)) from error

        eventually(lambda: redis(b"exists", b"k") == b":1\r\n", within_s=60, what="Redis to load the file")
        expected = list(CollectionReader(call, b"k").read(entry.type) or ())
    if entry.type == "zset":
        expected = [(member, repr(float(score)).encode()) for member, score in expected]
    if entry.type == "stream":      # Redis estimates how many entries the group has read
        expected[2] = (*expected[2][:3], b"-1")
    assert list(entry.elements or ()) == expected != []


def test_the_encodings_of_redis_7_2_are_read() -> None:
    assert list(read(file_with(b"\x14" + listpack(b"a", b"b")))[0][b"k"].elements or ()) == [(b"a",), (b"b",)]
    record = b"\x15" + STREAM + b"\5\1\0\0\x09" + b"\x01\x01g\x05\x01\x08" + PENDING + bytes(8) + b"\x01" + STREAM_ID
    assert list(read(file_with(record))[0][b"k"].elements or ()) == [
        (b"entry", b"5-1", b"f", b"v"), (b"state", b"5-1", b"9", b"0-0"), (b"group", b"g", b"5-1", b"8"),
        (b"consumer", b"g", b"c"), (b"pending", b"g", b"c", b"5-1", b"1000", b"3"),
    ]  # fmt: skip


@pytest.mark.parametrize(
    "record",
    [
        b"\x18" + struct.pack("<Q", 2**45) + b"\1\1\1f\1v",
        b"\x19" + struct.pack("<Q", 2**45) + listpack(b"f", b"v", b"%d" % 2**45),
    ],
)
def test_the_field_ttls_of_redis_7_4_are_read(record: bytes) -> None:
    assert list(read(file_with(record))[0][b"k"].elements or ()) == [(b"f", b"v", b"%d" % 2**45)]


def test_any_corruption_is_detected(redis: RealRedis) -> None:
    data = saved(redis, f"set k {'abc' * 30} ex 1000", "rpush l 1", "xadd s * f v")
    broken = [data + b"*1\r\n$8\r\nFLUSHALL\r\n"]
    for at in range(len(data)):
        broken += [data[:at], *(data[:at] + bytes([data[at] ^ 1 << bit]) + data[at + 1 :] for bit in range(8))]
    for each in broken:
        with pytest.raises(BadImportError):
            read(each)
    assert set(read(data[:-8] + bytes(8))[0]) == {b"k", b"l", b"s"}, "a file may have no checksum"


@pytest.mark.parametrize("mark", [b"\xf4\x05\x01\x00", b"\xfa\x09slot-info\x055,1,0"], ids=["redis", "valkey"])
def test_the_file_of_a_cluster_shard_is_refused_unless_allowed(mark: bytes) -> None:
    data = b"REDIS0012" + mark + b"\x00\x01k\x01v\xff" + bytes(8)
    with pytest.raises(BadImportError, match="one shard of a Redis Cluster"):
        read(data)
    assert list(read_rdb(io.BytesIO(data), verify=True, partial=True)) == [Entry(1, b"k", b"v")]


@pytest.mark.parametrize("length", [b"\x00\xff\xff", b"\x7f\xff"], ids=["Redis 7", "later"])
def test_a_listpack_entry_at_a_length_boundary(length: bytes) -> None:
    element = b"x" * 16_378
    cells = b"\xf0" + len(element).to_bytes(4, "little") + element + length + b"\x81a\x02\x81b\x02\xff"
    entry = read(file_with(b"\x14" + string(struct.pack("<IH", 6 + len(cells), 3) + cells)))[0][b"k"]
    assert list(entry.elements or ()) == [(element,), (b"a",), (b"b",)]
