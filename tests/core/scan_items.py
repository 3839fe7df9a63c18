"""Encodes the items of a scan."""

import struct
from dataclasses import replace

from fastkv.wire.client import Record, encode_record


def encoded(row: tuple[bytes, Record]) -> bytes:
    key, record = row
    header = encode_record(replace(record, value=b""))
    return struct.pack("<HHI", len(key), 0, len(record.value)) + header + key + record.value
