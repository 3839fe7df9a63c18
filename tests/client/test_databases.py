"""Databases, long keys, large values and key types in the Python client."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator

import pytest

import fastkv
from fastkv.client.marshalling import ITEMS, item_of
from fastkv.codec import escaping, format_page
from fastkv.codec import items as pure_items
from fastkv.codec.record import RECORD_HEADER, decode_record
from fastkv.testing import TemporaryCluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[TemporaryCluster]:
    with TemporaryCluster() as running:
        yield running


@pytest.mark.e2e
@pytest.mark.xdist_group("client-databases")
class TestAgainstANode:
    def test_every_kind_of_request_uses_the_database(self, cluster: TemporaryCluster) -> None:
        with cluster.connect(db=3) as kv, cluster.connect() as zero, kv.watch(prefix="") as changes:
            kv.put("a", "1")
            kv.put_many({"b": "2", "c": "3"})
            with kv.txn() as txn:
                txn.require("a", value="1")
                txn.incr("n", 4)
            assert [item.value for item in kv.get_many(["a", "b", "n"])] == [b"1", b"2", b"4"]
            assert [item.value for item in kv.get_many(["a", "c"], consistency="lease")] == [b"1", b"3"]
            assert [next(changes).key for _ in range(4)] == [b"a", b"b", b"c", b"n"]
            with kv.lock("job"):
                assert list(kv.scan("fastkv/"))
                assert list(zero.scan()) == []
            assert [item.key for item in zero.scan(end="d", db=3)] == [b"a", b"b", b"c"]
            assert list(kv.scan(db=0)) == []

    def test_the_pure_python_codec_uses_the_database(self, cluster: TemporaryCluster) -> None:
        program = "import fastkv\nwith fastkv.connect(from_env=True) as kv: kv.put_many({'x': '1', 'y': '2'})"
        environ = {**os.environ, "FASTKV_NO_EXTENSIONS": "1", "FASTKV_DB": "4", "FASTKV_ENDPOINTS": cluster.endpoints}
        subprocess.run([sys.executable, "-c", program], env=environ, check=True)
        with cluster.connect(db=4) as kv:
            assert [item.key for item in kv.scan()] == [b"x", b"y"]

    def test_a_missing_database_is_reported(self, cluster: TemporaryCluster) -> None:
        with cluster.connect(db=16) as kv:
            assert kv.status()["cluster_size"] == 1
            for call in (lambda: kv.put("a", "1"), lambda: kv.get("a"), lambda: kv.put_many({"a": "1", "b": "2"})):
                with pytest.raises(fastkv.InvalidDatabase):
                    call()
            with pytest.raises(fastkv.InvalidDatabase), kv.watch("a"):
                pass

    def test_long_keys_and_large_values(self, cluster: TemporaryCluster) -> None:
        keys = [b"%04d" % number + b"k" * 4092 for number in range(1024)]
        large = os.urandom(4 << 20)

        async def run() -> None:
            async with fastkv.AsyncClient(cluster.endpoints, db=5, timeout=60) as kv:
                await kv.put_many(dict.fromkeys(keys, b"v"))
                assert [item.value for item in await kv.get_many(keys)] == [b"v"] * len(keys)
                assert [item.key async for item in kv.scan()] == keys
                await asyncio.gather(*(kv.put(key, large) for key in keys[:7]))
                assert all(item.value == large for item in await kv.get_many(keys[:7]))

        asyncio.run(run())


@pytest.mark.parametrize(("db", "error"), [(-1, ValueError), (255, ValueError), ("1", TypeError), (True, TypeError)])
def test_an_impossible_database_is_rejected(db: int, error: type[Exception]) -> None:
    with pytest.raises(error, match="db must be"):
        fastkv.AsyncClient("127.0.0.1:1", db=db)


@pytest.mark.parametrize(("code", "name", "value"), [(0, "string", b""), (2, "hash", None), (255, "unknown", None)])
def test_the_type_is_separated_from_the_version(code: int, name: str, value: bytes | None) -> None:
    record = RECORD_HEADER.pack(9, 8, code << 56 | 3, 0)
    item = ITEMS.from_record(b"k", record)
    assert (item.type, item.version, item.value, item.exists) == (name, 3, value, True)
    assert item == pure_items.ItemFactory(fastkv.Item).from_record(b"k", record) == item_of(b"k", decode_record(record))
    assert (item == fastkv.Item(b"k", value, 9, 3, 8)) == (code == 0)
    page = pure_items.PAGE.pack(9, 1, 0) + pure_items.ROW.pack(1, 0) + record + b"k"
    assert format_page(page, 1, False) == escaping.format_page(page, 1, False) == (b"k\n" if code else b"k\t\n")
