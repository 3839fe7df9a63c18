"""Writes a new bbolt file from sorted items, a page at a time. `bbolt` reads the same format."""

import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import BinaryIO

from fastkv.offline.bbolt import BRANCH, BRANCH_FLAG, BUCKET, ELEMENT_BYTES, LEAF_FLAG, MAGIC, PAGE, VERSION, fnv1a

PAGE_BYTES = 4096
_META_FLAG, _FREELIST_FLAG = 0x04, 0x10
_FREELIST_PAGE = 2
_META = struct.Struct("<III4xQ8xQQQ")
"""Magic, version, page size, root page, free list's page, number of pages, transaction."""
_LEAF = struct.Struct("<IIII")
"""1 if the value is a bucket, offset of the key from the element, key length, value length."""

Item = tuple[bytes, bytes]


def write_bbolt(file: BinaryIO, buckets: Mapping[bytes, Iterable[Item]]) -> None:
    """Write top-level buckets into an empty file. The items of each must be in ascending order."""
    file.seek(_FREELIST_PAGE * PAGE_BYTES)
    _write_page(file, _FREELIST_FLAG, 0, b"")
    roots = [(name, BUCKET.pack(_write_tree(file, buckets[name]))) for name in sorted(buckets)]
    root = _write_tree(file, roots, has_buckets=True)
    pages = file.tell() // PAGE_BYTES
    file.seek(0)
    for transaction in range(2):
        meta = _META.pack(MAGIC, VERSION, PAGE_BYTES, root, _FREELIST_PAGE, pages, transaction)
        _write_page(file, _META_FLAG, 0, meta + fnv1a(meta).to_bytes(8, "little"))


def _write_tree(file: BinaryIO, items: Iterable[Item], *, has_buckets: bool = False) -> int:
    """Write a B+tree from the leaves up, and return its root page."""
    level = [(group[0][0], _write_leaf(file, group, has_buckets)) for group in _fill_pages(items)]
    if not level:
        return _write_leaf(file, [], has_buckets)
    while len(level) > 1:
        groups = list(_fill_pages((key, b"") for key, _ in level))
        if len(groups[-1]) == 1:        # bbolt requires two children of a branch
            groups[-2:] = [groups[-2] + groups[-1]]
        pages = dict(level)
        level = [(group[0][0], _write_branch(file, [(key, pages[key]) for key, _ in group])) for group in groups]
    return level[0][1]


def _fill_pages(items: Iterable[Item]) -> Iterator[list[Item]]:
    """Group items so that each group fits a page, unless it has only one item."""
    group: list[Item] = []
    nbytes = PAGE.size
    for key, value in items:
        item_bytes = ELEMENT_BYTES + len(key) + len(value)
        if group and nbytes + item_bytes > PAGE_BYTES:
            yield group
            group, nbytes = [], PAGE.size
        group.append((key, value))
        nbytes += item_bytes
    if group:
        yield group


def _write_leaf(file: BinaryIO, items: list[Item], has_buckets: bool) -> int:
    elements, distance = [], len(items) * ELEMENT_BYTES
    for key, value in items:
        elements.append(_LEAF.pack(has_buckets, distance, len(key), len(value)))
        distance += len(key) + len(value) - ELEMENT_BYTES
    return _write_page(file, LEAF_FLAG, len(items), b"".join([*elements, *(part for item in items for part in item)]))


def _write_branch(file: BinaryIO, children: list[tuple[bytes, int]]) -> int:
    elements, distance = [], len(children) * ELEMENT_BYTES
    for key, page in children:
        elements.append(BRANCH.pack(distance, len(key), page))
        distance += len(key) - ELEMENT_BYTES
    return _write_page(file, BRANCH_FLAG, len(children), b"".join([*elements, *(key for key, _ in children)]))


def _write_page(file: BinaryIO, flags: int, count: int, body: bytes) -> int:
    """Write a page at the file's position, with as many further pages as it needs. Return its number."""
    number, padding = file.tell() // PAGE_BYTES, -(PAGE.size + len(body)) % PAGE_BYTES
    further = (PAGE.size + len(body) + padding) // PAGE_BYTES - 1
    file.writelines((PAGE.pack(number, flags, count, further), body, bytes(padding)))
    return number
