"""Sorting a Range in steps, against sorting it at once."""

from io import BytesIO
from operator import itemgetter
from random import Random

import pytest

from fastkv.api.etcd.sorted_items import ITEM_OVERHEAD_BYTES, SortedItems


@pytest.mark.parametrize("is_descending", [False, True])
@pytest.mark.parametrize("limit", [-1, 0, 1, 2500, 4500, 6000])
def test_the_first_items_are_written_and_equal_ones_keep_their_order(limit, is_descending):
    random = Random(limit)
    items = [(random.randrange(50), b"%04d" % number) for number in range(5000)]
    expected = sorted(items, key=itemgetter(0), reverse=is_descending)[: limit if limit > 0 else None]
    sorting = SortedItems(limit, is_descending=is_descending)
    for start in range(0, len(items), 300):
        list(sorting.add(items[start : start + 300]))
        assert sorting.response_bytes <= 4 * len(expected)
        assert sorting.nbytes <= 1.25 * (8 + ITEM_OVERHEAD_BYTES) * len(expected)
    out = BytesIO()
    list(sorting.write_to(out))
    assert out.getvalue() == b"".join(field for _, field in expected)
