"""What a checkpoint writes, cut into bursts: the part of `storage.lmdb.bursts` that runs for each key."""


def take_burst(items, Py_ssize_t most, Py_ssize_t most_bytes):
    """The next of an iterator's (key, record or None), as (the pairs with a record, the keys without one).

    It ends after `most` of them, or with the record that makes it `most_bytes` long. At the end both lists are empty.
    """
    cdef list written = [], deleted = []
    cdef tuple item
    for item in items:
        key, record = item
        if record is None:
            deleted.append(key)
        else:
            written.append(item)
            most_bytes -= len(record)
        most -= 1
        if most <= 0 or most_bytes <= 0:
            break
    return written, deleted
