"""Bulk conversion of keys and values to bytes: str is encoded as UTF-8, and bytes is unchanged."""

from cpython.bytes cimport PyBytes_CheckExact, PyBytes_GET_SIZE
from cpython.unicode cimport PyUnicode_AsUTF8String

from fastkv._core.codes cimport MAX_KEY_BYTES

cdef extern from "Python.h":
    bint PyUnicode_CheckExact(object text)


cdef inline bytes to_bytes(object text):
    """Convert an exact str or bytes. Returns None for any other type, including subclasses."""
    if PyBytes_CheckExact(text):
        return text
    return PyUnicode_AsUTF8String(text) if PyUnicode_CheckExact(text) else None


def encode_pairs(pairs, encode_key, encode_value):
    """Convert (key, value) pairs to a dictionary of bytes. The last value of a repeated key wins.

    `encode_key` and `encode_value` are called for other types and for invalid keys; they convert the input or raise.
    """
    cdef dict result = {}
    cdef bytes key_bytes, value_bytes
    for key, value in pairs:
        key_bytes = to_bytes(key)
        if key_bytes is None or not 0 < PyBytes_GET_SIZE(key_bytes) <= MAX_KEY_BYTES:
            key_bytes = encode_key(key)
        value_bytes = to_bytes(value)
        if value_bytes is None:
            value_bytes = encode_value(value)
        result[key_bytes] = value_bytes
    return result
