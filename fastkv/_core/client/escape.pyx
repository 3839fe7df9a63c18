"""Keys and values as printable text, as a scan prints them."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u64, read_span, read_u16, read_u32, read_u64
from fastkv._core.record cimport is_collection, record_type

cdef extern from "Python.h":
    bint Py_UNICODE_ISPRINTABLE(Py_UCS4 character)


cdef inline bint all_printable(uint64_t eight) noexcept:
    """Return whether eight bytes are all printable ASCII other than the backslash, which is the common case.

    The four terms set the high bit of a byte that is above 127, is 127, is below 32, or is the backslash.
    """
    cdef uint64_t each = 0x0101_0101_0101_0101
    return not (eight | (eight + each) | (eight - 32 * each) | ((eight ^ 92 * each) - each)) & 0x80 * each


cpdef str escape(str character):
    """Escape one character: `\\n`, `\\u200b`, or `\\xff` for the stand-in of a byte that is not UTF-8."""
    cdef int code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:            # surrogateescape's stand-in for a byte
        return f"\\x{code - 0xDC00:02x}"
    if 0x80 <= code <= 0xFF:
        return f"\\u{code:04x}"
    quoted = ascii(character)
    return quoted[1:len(quoted) - 1]


cdef tuple BYTE_ESCAPES = tuple([escape(chr(byte if byte < 0x80 else 0xDC00 + byte)).encode() for byte in range(0x100)])


cdef Py_ssize_t read_character(const uint8_t* text, Py_ssize_t left, uint32_t* character) noexcept:
    """Decode a non-ASCII UTF-8 character and return its length, or 0 if it is invalid (RFC 3629, section 4)."""
    cdef Py_ssize_t i, nbytes = 2 if text[0] < 0xE0 else 3 if text[0] < 0xF0 else 4
    cdef uint32_t code = text[0] & (0x7F >> nbytes)
    if not 0xC2 <= text[0] <= 0xF4 or left < nbytes:
        return 0
    for i in range(1, nbytes):
        if text[i] & 0xC0 != 0x80:
            return 0
        code = code << 6 | text[i] & 0x3F
    if (nbytes == 3 and (code < 0x800 or 0xD800 <= code <= 0xDFFF)) or (nbytes == 4 and not 0xFFFF < code <= 0x10FFFF):
        return 0
    character[0] = code
    return nbytes


cdef int put_escaped(WriteBuffer out, const uint8_t* text, Py_ssize_t end) except -1:
    """Append the result of `escape_bytes` to `out`, in UTF-8."""
    cdef Py_ssize_t nbytes, at = 0, written = 0
    cdef uint32_t character = 0
    cdef bytes escaped
    while at < end:
        if 32 <= text[at] < 127 and text[at] != 92:
            at += 1
            while end - at >= 8 and all_printable(load_u64(text + at)):
                at += 8
            continue
        nbytes = read_character(text + at, end - at, &character)
        if nbytes and Py_UNICODE_ISPRINTABLE(<Py_UCS4>character):
            at += nbytes
            continue
        escaped = escape(chr(character)).encode() if nbytes else BYTE_ESCAPES[text[at]]
        if at > written:
            out.put(text + written, at - written)
        out.put(<const uint8_t*>PyBytes_AS_STRING(escaped), PyBytes_GET_SIZE(escaped))
        at += nbytes or 1
        written = at
    if end > written:
        out.put(text + written, end - written)
    return 0


def escape_bytes(bytes data not None):
    """Convert bytes to one unambiguous line of text.

    Backslashes and everything unprintable are escaped: `\\n`, `\\u200b` for a character, `\\xff` for a non-UTF-8 byte.
    """
    cdef WriteBuffer out = WriteBuffer()
    put_escaped(out, data, len(data))
    return out.take().decode()


def format_page(bytes page not None, Py_ssize_t count, bint keys_only):
    """Format the first `count` items of a SCAN response as lines of key, tab and value, in UTF-8.

    Raises ValueError if the page has fewer items.
    """
    cdef WriteBuffer out = WriteBuffer()
    cdef Cursor cursor
    cdef const uint8_t* at = NULL
    cdef uint64_t revision = 0
    cdef uint32_t items = 0, value_len = 0
    cdef uint16_t cursor_len = 0, key_len = 0, reserved = 0
    cdef const uint8_t* record = NULL
    cdef Py_ssize_t number
    cursor_init(&cursor, page, len(page))
    if read_u64(&cursor, &revision) < 0 or read_u32(&cursor, &items) < 0 or read_u16(&cursor, &cursor_len) < 0 \
            or read_u16(&cursor, &reserved) < 0 or read_span(&cursor, cursor_len, &at) < 0:
        raise ValueError(f"scan page of {len(page)} bytes is truncated")
    for number in range(count):
        if read_u16(&cursor, &key_len) < 0 or read_u16(&cursor, &reserved) < 0 or read_u32(&cursor, &value_len) < 0 \
                or read_span(&cursor, RECORD_HEADER_BYTES, &record) < 0 or read_span(&cursor, key_len, &at) < 0 \
                or cursor_left(&cursor) < value_len:
            raise ValueError(f"scan page is truncated in item {number + 1}")
        put_escaped(out, at, key_len)
        read_span(&cursor, value_len, &at)
        if not keys_only and not is_collection(record_type(record)):
            out.put_u8(ord("\t"))
            put_escaped(out, at, value_len)
        out.put_u8(ord("\n"))
    return out.take()
