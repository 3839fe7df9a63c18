"""Keys and values as callers give them, many at once: text as UTF-8, bytes as they are."""

from cpython.bytes cimport PyBytes_CheckExact, PyBytes_GET_SIZE
from cpython.unicode cimport PyUnicode_AsUTF8String

from fastkv._core.codes cimport MAX_KEY_BYTES

cdef extern from "Python.h":
    bint PyUnicode_CheckExact(object text)


cdef inline bytes to_bytes(object text):
    """The bytes; None where it is neither text nor bytes, or of a class of its own."""
    if PyBytes_CheckExact(text):
        return text
    return PyUnicode_AsUTF8String(text) if PyUnicode_CheckExact(text) else None


def encode_pairs(pairs, encode_key, encode_value):
    """A dictionary of the pairs: of a key that comes twice, it has the last value.

    `encode_key` and `encode_value` say what becomes of anything unusual, or raise the error for it.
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
