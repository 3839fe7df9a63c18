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


def keys_of(list written not None):
    """Return the keys of (key, record) pairs."""
    return [(<tuple?>item)[0] for item in written]


def count_bytes(list written not None):
    """Return the total length of (key, record) pairs."""
    cdef Py_ssize_t nbytes = 0
    cdef bytes key, record
    for key, record in written:
        nbytes += len(key) + len(record)
    return nbytes


def is_ascending(list written not None):
    """Return whether each key of (key, record) pairs is greater than the one before it."""
    cdef Py_ssize_t i
    return all((<tuple?>written[i - 1])[0] < (<tuple?>written[i])[0] for i in range(1, len(written)))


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
