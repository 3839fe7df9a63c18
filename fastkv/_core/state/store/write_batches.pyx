"""Splits a checkpoint into batches: the per-key part of `storage.lmdb.write_batches`."""

from libc.stdint cimport uint8_t

from fastkv._core.internal_key cimport Key, key_bytes, to_short


def take_batch(items, Py_ssize_t limit, Py_ssize_t limit_bytes):
    """Take the next batch from an iterator of (key, record or None). Return (pairs to write, keys to delete).

    A batch ends after `limit` items, or with the item that reaches `limit_bytes`. Both lists are empty at the end.
    """
    cdef list written = [], deleted = []
    cdef tuple item
    for item in items:
        key, record = item
        limit_bytes -= len(key)
        if record is None:
            deleted.append(key)
        else:
            written.append(item)
            limit_bytes -= len(record)
        limit -= 1
        if limit <= 0 or limit_bytes <= 0:
            break
    return written, deleted


def split_by_tree(list written not None):
    """Split (internal key, record) pairs into those of the `data` tree, with their user keys, and the others."""
    cdef list short_items = [], extended_items = []
    cdef tuple item
    cdef bytes key
    cdef Key short
    for item in written:
        key = item[0]
        short = to_short(<const uint8_t*><char*>key, len(key))
        if short.at == NULL:
            extended_items.append(item)
        else:
            short_items.append(item if short.nbytes == len(key) else (key_bytes(short), item[1]))
    return short_items, extended_items
