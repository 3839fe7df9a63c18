"""Keys and values as printable text: the pure-Python version of `_core/client/escape.pyx`."""

from fastkv.codec.items import page_header, row_offsets


def escape(character: str) -> str:
    """Escape one character: `\\n`, `\\u200b`, or `\\xff` for the stand-in of a byte that is not UTF-8."""
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:  # from surrogateescape
        return f"\\x{code - 0xDC00:02x}"
    if 0x80 <= code <= 0xFF:
        return f"\\u{code:04x}"
    return ascii(character)[1:-1]


def escape_bytes(data: bytes) -> str:
    """Convert bytes to one unambiguous line of text, escaping backslashes and everything unprintable."""
    text = data.decode(errors="surrogateescape")
    if text.isprintable() and "\\" not in text:
        return text
    return "".join(c if c.isprintable() and c != "\\" else escape(c) for c in text)


def format_page(page: bytes, count: int, keys_only: bool) -> bytes:
    """Format the first `count` items of a SCAN response as lines of key, tab and value, in UTF-8.

    Raises ValueError if the page has fewer items.
    """
    _, _, start = page_header(page)
    found = []
    for number in range(1, count + 1):
        offsets = row_offsets(page, start)
        if offsets is None:
            raise ValueError(f"scan page is truncated in item {number}")
        key_at, value_at, start = offsets
        key = escape_bytes(page[key_at:value_at])
        no_value = keys_only or page[key_at - 9]        # the record's type, which precedes the lease field
        found.append(f"{key}\n" if no_value else f"{key}\t{escape_bytes(page[value_at:start])}\n")
    return "".join(found).encode()
