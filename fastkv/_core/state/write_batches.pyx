"""What a checkpoint writes, cut into bursts: the part of `storage.lmdb.bursts` that runs for each key."""


def take_batch(items, Py_ssize_t limit, Py_ssize_t limit_bytes):
    """The next of an iterator's (key, record or None), as (the pairs with a record, the keys without one).

    It ends after `limit` of them, or with the record that makes it `limit_bytes` long. At the end both lists are empty.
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
