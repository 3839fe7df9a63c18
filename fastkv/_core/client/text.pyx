"""Bytes as text for people: what a scan prints for each key and value."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer


cdef bint is_plain(bytes data) noexcept:
    """Whether all of it is printable ASCII but for the backslash, as most keys and values are."""
    cdef const unsigned char* text = <const unsigned char*>PyBytes_AS_STRING(data)
    cdef Py_ssize_t i
    cdef unsigned char others = 0
    for i in range(PyBytes_GET_SIZE(data)):         # without a way out, so that many bytes are looked at together
        others |= (text[i] < 32) | (text[i] > 126) | (text[i] == 92)
    return not others


cpdef str escape(str character):
    """One character as an escape: `\\n`, `\\xff` for what stands for a byte that is not UTF-8, `\\u200b`."""
    cdef int code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:            # surrogateescape's stand-in for a byte
        return f"\\x{code - 0xDC00:02x}"
    if 0x80 <= code <= 0xFF:
        return f"\\u{code:04x}"
    quoted = ascii(character)
    return quoted[1:len(quoted) - 1]


cdef tuple OF_ASCII = tuple([escape(chr(code)) for code in range(0x80)])
cdef tuple OF_BYTES = tuple([escape(chr(0xDC00 + byte)) for byte in range(0x80, 0x100)])


cpdef str shown(bytes data):
    """Bytes as one line of text that stands for them and for no others.

    What is not printable is escaped: `\\n`, `\\xff` for a byte that is not UTF-8, `\\u200b` for a character; so is the
    backslash itself.
    """
    if is_plain(data):
        return data.decode("ascii")
    cdef str text = data.decode("utf-8", "surrogateescape")
    cdef Py_ssize_t at, plain_from = 0
    cdef Py_UCS4 character
    cdef list parts = None
    for at, character in enumerate(text):
        if 32 <= character < 127 and character != 92 or character >= 127 and character.isprintable():
            continue
        if parts is None:
            parts = []
        if at > plain_from:
            parts.append(text[plain_from:at])
        if character < 0x80:
            parts.append(OF_ASCII[<int>character])
        elif 0xDC80 <= character <= 0xDCFF:
            parts.append(OF_BYTES[<int>character - 0xDC80])
        else:
            parts.append(escape(text[at]))
        plain_from = at + 1
    if parts is None:
        return text
    parts.append(text[plain_from:])
    return "".join(parts)


cdef int put_shown(WriteBuffer out, bytes data) except -1:
    if not is_plain(data):
        data = shown(data).encode()
    out.put(<const uint8_t*>PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
    return 0


def lines(list items not None):
    """A line for each item: its key and, where there is one, a tab and its value."""
    cdef WriteBuffer out = WriteBuffer()
    cdef object item, value
    for item in items:
        put_shown(out, item.key)
        value = item.value
        if value is not None:
            out.put_u8(ord("\t"))
            put_shown(out, value)
        out.put_u8(ord("\n"))
    return (<char*>out.data)[:out.length - 1].decode("utf-8") if items else ""
