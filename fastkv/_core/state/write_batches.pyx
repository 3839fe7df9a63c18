"""Splits a checkpoint into batches: the per-key part of `storage.lmdb.write_batches`."""


def take_batch(items, Py_ssize_t limit, Py_ssize_t limit_bytes):
    """Take the next batch from an iterator of (key, record or None). Return (pairs to write, keys to delete).

    A batch ends after `limit` items, or with the record that reaches `limit_bytes`. Both lists are empty at the end.
    """
    cdef list written = [], deleted = []
    cdef tuple item
    for item in items:
        key, record = item
        if record is None:
            deleted.append(key)
        else:
            written.append(item)
            limit_bytes -= len(record)
        limit -= 1
        if limit <= 0 or limit_bytes <= 0:
            break
    return written, deleted
