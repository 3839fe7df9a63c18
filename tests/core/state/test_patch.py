"""Patches reproduce any value, and are small for the edits that pages get."""

import random
import struct

import pytest

from fastkv._core.state.patch import make_patch, patched

SEGMENT = struct.Struct("<III")


def test_a_patch_reproduces_any_value():
    rng = random.Random(1)
    for _ in range(3000):
        alphabet = rng.choice([b"a", b"ab", bytes(range(256))])
        new = old = bytes(rng.choices(alphabet, k=rng.choice([0, 1, 15, 16, 17, 300, 700])))
        for _ in range(rng.randrange(4)):
            at = rng.randint(0, len(new))
            new = new[:at] + bytes(rng.choices(alphabet, k=rng.randrange(40))) + new[at + rng.randrange(40) :]
        assert patched(old, make_patch(old, new)) == new


@pytest.mark.parametrize("at", [1, 100, 1001, 1800])
@pytest.mark.parametrize(("removed", "inserted"), [(0, 132), (132, 0), (6, 6), (50, 70)])
def test_a_patch_holds_little_more_than_the_edit(at, removed, inserted):
    rng = random.Random(at)
    old = rng.randbytes(2000)
    new = bytearray(old[:at] + rng.randbytes(inserted) + old[at + removed :])
    new[500] ^= 1
    patch = make_patch(old, bytes(new))
    assert patched(old, patch) == new
    assert len(patch) <= inserted + 3 * SEGMENT.size + 2


@pytest.mark.parametrize("edits", [(+1, -1), (-1, +1), (+1, +1), (-1, -1, +1)])
def test_a_patch_holds_little_more_than_several_distant_edits(edits):
    rng = random.Random(1)
    items = [b"\x1b\0\0\0%bmember:%012d" % (rng.randbytes(8), rng.randrange(5000)) for _ in range(60)]
    old = b"".join(items[:50])
    for at, change in zip((45, 25, 5), edits, strict=False):
        items[at : at + (change < 0)] = [items.pop()] * (change > 0)
    new = b"".join(items[: 50 + sum(edits)])
    patch = make_patch(old, new)
    assert patched(old, patch) == new
    assert len(patch) <= edits.count(1) * len(items[0]) + (len(edits) + 1) * SEGMENT.size


@pytest.mark.parametrize(
    "patch",
    [b"\0", SEGMENT.pack(2, 0, 0) + b"a", SEGMENT.pack(0, 2, 2), SEGMENT.pack(0, 0xFFFF_FFFF, 2)],
    ids=["truncated segment", "truncated literal", "copy past the end", "overflowing offset"],
)
def test_an_invalid_patch_is_rejected(patch):
    with pytest.raises(ValueError, match="invalid patch"):
        patched(b"old", patch)
