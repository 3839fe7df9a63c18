"""The encodings that a file can declare in its first bytes, as Windows editors and shells do."""

import codecs

_ENCODINGS = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF32_LE: "utf-32",      # before UTF-16, whose mark is a prefix of this one
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}


def marked_encoding(head: bytes) -> str | None:
    """Return the codec for a file that starts with a byte-order mark, or None. The codec removes the mark."""
    return next((encoding for mark, encoding in _ENCODINGS.items() if head.startswith(mark)), None)
