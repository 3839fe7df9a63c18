"""Range reads of a mapped tree match the cursors of the `lmdb` package."""

import random
from pathlib import Path

import lmdb
import pytest

from tests.storage.stores import checksums_of, trees_of


@pytest.mark.parametrize("count", [0, 1, 30, 3000])
def test_ranges_match_the_lmdb_package(tmp_path: Path, count: int) -> None:
    rng = random.Random(count)

    def some_key() -> bytes:
        return rng.randbytes(rng.randint(1, 12)).translate(b"\0ab\xff" * 64) + b"." * rng.choice([0, 300])

    with lmdb.open(str(tmp_path), map_size=1 << 28, max_dbs=1) as environment:
        with environment.begin(db=environment.open_db(b"data"), write=True) as writer:
            keys = [some_key() for _ in range(2 * count)]
            for key in keys:
                writer.put(key, rng.randbytes(rng.choice([1, 100, 100, 9000])), overwrite=False)
            for key in keys[count:]:        # the branches keep some of them as separators
                writer.delete(key)
            items = list(writer.cursor())
        tree = trees_of(tmp_path / "data.mdb", checksums_of(tmp_path / "data.mdb")).data
        assert list(tree.entries()) == items
        assert list(tree.entries(large_values=False)) == [(key, value * (len(value) < 9000)) for key, value in items]
        for _ in range(50):
            start, end = (rng.choice([b"", some_key(), *rng.sample(keys, min(count, 3))]) for _ in range(2))
            expected = [item for item in items if item[0] >= start and (not end or item[0] < end)]
            assert list(tree.entries(start, end)) == expected
            assert list(tree.entries(start, end, reverse=True)) == expected[::-1]
        assert [tree.get(key) for key in keys] == list(map(dict(items).get, keys))
        tree.close()
        if items:
            with pytest.raises(AssertionError, match="closed"):
                next(tree.entries())
