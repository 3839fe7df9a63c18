"""The values of the JSON modules."""

import struct

import pytest

from fastkv.rdb import documents
from tests.core.redis.local import LocalEngine
from tests.core.redis.payloads import payload, string

FROM_VALKEY_JSON = bytes.fromhex("078145e25238df912c0305137b2262223a5b312c312e305d2c2261223a327d005000bde339f722ae2d1c")
"""The reply of valkey-json to DUMP."""


def module_value(encoding: int, data: bytes) -> bytes:
    return b"\7\x81" + struct.pack(">Q", documents.MODULE_ID - 3 + encoding) + b"\5" + string(data) + b"\0"


def test_a_dump_is_that_of_valkey_json() -> None:
    engine = LocalEngine()
    assert engine("RESTORE", "k", 0, FROM_VALKEY_JSON) == b"+OK\r\n"
    assert engine("JSON.GET k") == b'$19\r\n{"b":[1,1.0],"a":2}\r\n'
    assert FROM_VALKEY_JSON[:-10] in engine("DUMP k")


@pytest.mark.parametrize(("cbor", "text"), [
    ("a2 6162 83 01 20 f93c00 6161 a0", b'{"b":[1,-1,1.0],"a":{}}'),
    ("83 f4 f5 f6", b"[false,true,null]"),
    ("1b ffffffffffffffff", b"18446744073709551615"),
    ("d84d 44 0100 feff", b"[1,-2]"),
    ("d855 44 0000c03f", b"[1.5]"),
])  # fmt: skip
def test_cbor_is_converted(cbor: str, text: bytes) -> None:
    engine = LocalEngine()
    assert engine("RESTORE", "k", 0, payload(module_value(4, bytes.fromhex(cbor)))) == b"+OK\r\n"
    assert engine("JSON.GET k").split()[1] == text


@pytest.mark.parametrize(("encoding", "data"), [(3, b"[1,"), (4, b"\x82\1"), (4, b"\xa1\1\1"), (5, b"1")])
def test_other_values_are_refused(encoding: int, data: bytes) -> None:
    engine = LocalEngine()
    assert engine("RESTORE", "k", 0, payload(module_value(encoding, data))).startswith(b"-ERR")
    assert engine("EXISTS k") == b":0\r\n"
