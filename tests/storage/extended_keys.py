"""Keys and records for the store's `extended` tree."""

import struct

from fastkv._core.internal_key import internal_key
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.lmdb.verify import read_raw_meta
from tests.storage.stores import Items

LONG = b"p" * 600


def record(value=b"", lease=0):
    return struct.pack("<4Q", 1, 1, 1, lease) + value


def stored_format(path):
    return int.from_bytes(read_raw_meta(path / DATA_FILE)[:4], "little")


CHANGES: Items = {
    b"kept": record(b"changed"),
    **{internal_key(number % 2, LONG + b"%d" % number): record(bytes(1000)) for number in range(1000)},
}
