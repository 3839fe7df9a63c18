# Helpers for borrowed bytes, which the engine uses instead of Python objects. Header only.

from libc.stdint cimport uint8_t
from libc.string cimport memcmp, strlen, strncasecmp

from fastkv._core.internal_key cimport Key


cdef inline Key borrow(bytes data) noexcept:
    """Return the bytes of an object. Pass only a variable or a constant: a temporary would be freed too early."""
    return Key(<const uint8_t*>data, len(data))


cdef inline Key nothing() noexcept nogil:
    """Return the slice that stands for a missing value. Unlike an empty one, it has no address."""
    return Key(NULL, 0)


cdef inline Key empty() noexcept nogil:
    return Key(<const uint8_t*>b"", 0)


cdef inline Key skip(Key data, Py_ssize_t nbytes) noexcept nogil:
    return Key(data.at + nbytes, data.nbytes - nbytes)


cdef inline bint are_equal(Key left, Key right) noexcept nogil:
    return left.nbytes == right.nbytes and not memcmp(left.at, right.at, left.nbytes)


cdef inline bint is_word(Key text, const char* word) noexcept nogil:
    return are_equal(text, Key(<const uint8_t*>word, strlen(word)))


cdef inline bint is_option(Key text, const char* option) noexcept nogil:
    """Return whether an argument is this option, in any case."""
    return <size_t>text.nbytes == strlen(option) and not strncasecmp(<const char*>text.at, option, text.nbytes)
