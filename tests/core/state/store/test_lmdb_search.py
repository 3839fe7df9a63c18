"""The compiled search in an LMDB file matches the `lmdb` package, in every state of the file."""

import os
import random
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import lmdb
import pytest

from fastkv._core.internal_key import internal_key, internal_range
from fastkv._core.state.store.lmdb_search import LmdbSearch
from fastkv._core.state.store.store_lookup import Span
from fastkv.errors import DamagedStore
from fastkv.storage.lmdb.extended import TrieWriter
from fastkv.storage.lmdb.format import EXTENDED_TREE
from fastkv.storage.lmdb.page_filler import PageFiller
from fastkv.storage.lmdb.verify import MetaPage, newer_lmdb_format, read_metas
from tests.reference.trie import decode_trie
from tests.storage.stores import checksums_of, trees_of


class Opened(NamedTuple):
    environment: lmdb.Environment
    fd: int
    search: LmdbSearch


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[Opened]:
    environment = lmdb.open(str(tmp_path), map_size=1 << 28, max_dbs=3, sync=False)
    environment.open_db(b"data")
    fd = os.open(tmp_path / "data.mdb", os.O_RDWR)
    yield Opened(environment, fd, LmdbSearch())
    os.close(fd)
    environment.close()


def attach(opened: Opened) -> None:
    file = Path(opened.environment.path()) / "data.mdb"
    trees_of(file, checksums_of(file)).attach(opened.search)


def some_bytes(rng: random.Random, most: int) -> bytes:
    return rng.randbytes(rng.randint(1, most)).translate(b"\0ab\xff" * 64)


def agree(opened: Opened, keys: set[bytes]) -> int:
    """Ask both for keys that are there, for others, and for their neighbours; how many were there."""
    found = 0
    data = opened.environment.open_db(b"data")
    with opened.environment.begin(db=data) as reader:
        attach(opened)
        for key in keys:
            for asked in (key, key + b"\0", key[:-1] or b"\0", bytes([*key[:-1], key[-1] ^ 1])):
                expected = reader.get(asked)
                assert opened.search(internal_key(0, asked)) == expected
                found += expected is not None
    return found


@pytest.mark.parametrize("seed", range(4))
def test_search_matches_the_lmdb_package(opened: Opened, seed: int) -> None:
    rng = random.Random(seed)
    data = opened.environment.open_db(b"data")
    keys = {some_bytes(rng, 12) for _ in range(3000)} | {some_bytes(rng, 500) for _ in range(200)}
    assert agree(opened, keys) == 0, "the tree is empty"
    for part in (0.01, 0.3, 1.0):       # a leaf alone, then more and more levels
        for key in rng.sample(sorted(keys), round(part * len(keys))):
            with opened.environment.begin(db=data, write=True) as writer:
                writer.put(key, some_bytes(rng, rng.choice((1, 200, 9000))))
        assert agree(opened, keys) >= part * len(keys)
    for key in rng.sample(sorted(keys), len(keys) // 2):
        with opened.environment.begin(db=data, write=True) as writer:
            writer.delete(key)
    assert agree(opened, keys) >= len(keys) // 2


def test_a_corrupt_page_ends_the_search(opened: Opened) -> None:
    data = opened.environment.open_db(b"data")
    with opened.environment.begin(db=data, write=True) as writer:
        for number in range(1000):
            writer.put(b"%06d" % number, b"v" * 100)
    attach(opened)
    assert opened.search(b"000500") == b"v" * 100
    for page in range(2, os.fstat(opened.fd).st_size // 4096):
        os.pwrite(opened.fd, b"\xff" * 16, page * 4096)
    with pytest.raises(DamagedStore, match="is corrupt"):
        opened.search(b"000500")


def test_nothing_is_found_in_a_file_that_was_closed(opened: Opened) -> None:
    with opened.environment.begin(db=opened.environment.open_db(b"data"), write=True) as writer:
        writer.put(b"k", b"v")
    assert agree(opened, {b"k"}) == 1
    opened.search.close()
    assert opened.search(b"k") is None


# -- the trie of long keys and other databases -------------------------------------------------------------------------

TRIE_KEYS = [
    internal_key(db, b"p" * length + b"%02d" % number)
    for db, length in ((0, 600), (0, 958), (0, 4094), (1, 0), (1, 476), (1, 477), (1, 600))
    for number in range(40)
]


def create_trie(directory: Path) -> dict[bytes, bytes]:
    """Create a store with half of TRIE_KEYS, check its entries against the reference, and return its records."""
    records = {key: b"%d," % number * (3000 if number % 9 == 0 else 50) for number, key in enumerate(TRIE_KEYS)}
    with lmdb.open(str(directory), map_size=1 << 28, max_dbs=3) as environment:
        environment.open_db(b"data")
        with environment.begin(db=environment.open_db(EXTENDED_TREE), write=True) as writer:
            trie = TrieWriter(writer.cursor())
            trie.put(list(records.items()), PageFiller())
            for key in {*TRIE_KEYS[::2], *TRIE_KEYS[40:80]}:
                trie.delete([key])
                del records[key]
            assert decode_trie(dict(writer.cursor())) == sorted(records.items())
    return records


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("db", [0, 1])
def test_a_cold_range_of_the_trie_is_warm_after_a_fetch(tmp_path: Path, db: int, reverse: bool) -> None:
    records = create_trie(tmp_path)
    span = Span(*internal_range(db, b"p" * 600 + b"1", b""), reverse, 1000, 1 << 30)
    with (tmp_path / "data.mdb").open("rb") as file:
        found = checksums_of(Path(file.name))
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        with lmdb.open(str(tmp_path), max_dbs=3, readahead=False):
            search = LmdbSearch()
            trees_of(Path(file.name), found).attach(search)
            was_warm = search.is_warm(span)
            search.fetch([span])
            assert search.is_warm(span)
            search.fetch(list(TRIE_KEYS))
            for key in TRIE_KEYS:
                assert [search(key), search(key[:-1]), search(key[:-1] + b"x")] == [records.get(key), None, None]
    if was_warm:
        pytest.skip("this file system does not evict pages")


# -- stores that were created on a kernel with another page size -------------------------------------------------------

PAGE_SIZES = [2048, 4096, 16384, 32768]
RECORDS = {b"%04d" % number: b"v" * 100 for number in range(500)} | {b"large": b"x" * (9 << 20)}


def create_store(directory: Path, page_bytes: int) -> Path:
    """Create a store with this page size, and return its file. LMDB takes the size from the meta pages."""
    file = directory / "data.mdb"
    lmdb.open(str(directory)).close()
    empty = file.read_bytes()
    metas = [bytearray(empty[offset : offset + 512].ljust(page_bytes, b"\0")) for offset in (0, len(empty) // 2)]
    for meta in metas:
        struct.pack_into("<I", meta, 40, page_bytes)
    file.write_bytes(b"".join(metas))
    with lmdb.open(str(directory), map_size=1 << 28, max_dbs=3) as environment:
        assert environment.stat()["psize"] == page_bytes
        with environment.begin(db=environment.open_db(b"data"), write=True) as writer:
            writer.cursor().putmulti(RECORDS.items())
    return file


@pytest.mark.parametrize("as_span", [False, True])
@pytest.mark.parametrize("page_bytes", PAGE_SIZES)
def test_a_fetch_brings_records_into_memory_at_any_page_size(tmp_path: Path, page_bytes: int, as_span: bool) -> None:
    """With 16 KiB pages, a large value overran the buffer of `mincore`, and a fetch read one kernel page in four."""
    span = Span(b"", b"", False, 1000, 1 << 30)
    with create_store(tmp_path, page_bytes).open("rb") as file:
        found = checksums_of(Path(file.name))
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        with lmdb.open(str(tmp_path), max_dbs=3, readahead=False):
            search = LmdbSearch()
            trees_of(Path(file.name), found).attach(search)
            search.fetch([span] if as_span else list(RECORDS))
            assert search.is_warm(span)
            assert {key: search(key) for key in RECORDS} == RECORDS


@pytest.mark.parametrize("page_bytes", PAGE_SIZES)
def test_the_second_meta_page_is_found_if_the_first_is_corrupt(tmp_path: Path, page_bytes: int) -> None:
    path = create_store(tmp_path, page_bytes)
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), struct.pack("<I", 2), 20)      # the format version
        first, second = read_metas(file.fileno(), path.stat().st_size)
    assert isinstance(first, str)
    assert isinstance(second, MetaPage)
    assert newer_lmdb_format(path) == 0
