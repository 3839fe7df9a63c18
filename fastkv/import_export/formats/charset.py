"""Decodes a file according to its byte-order mark, or as UTF-8 by default.

Windows editors and shells write UTF-16, or UTF-8 with a byte-order mark. Legacy encodings are never guessed: an invalid
UTF-8 byte becomes a lone surrogate, and `records.encode_text` refuses the entry that contains it.
"""

import codecs
import io
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO, TextIO

from fastkv.import_export.records import BadImportError
from fastkv.support.file_kinds import identify

HEAD_BYTES = 1 << 16
BOMS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),        # before UTF-16, whose BOM is a prefix of this one
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)


def detect_encoding(head: bytes) -> str:
    """Return the encoding of a file that starts with `head`. Raises BadImportError for another kind of file."""
    if kind := identify(head):
        raise BadImportError(f"the file is {kind.name}: {kind.advice}")
    for bom, encoding in BOMS:
        if head.startswith(bom):
            return encoding
    # UTF-16 without a BOM: in mostly ASCII text, every other byte is 0.
    for first, encoding in ((1, "utf-16-le"), (0, "utf-16-be")):
        sample = head[first:1024:2]
        if 0 in sample[:4] and sample.count(0) > len(sample) // 2:     # UTF-8 CSV may contain NULs further on
            return encoding
    return "utf-8"


@contextmanager
def open_text(file: BinaryIO, encoding: str | None = None) -> Iterator[TextIO]:
    """Read a file as text from its start, without newline translation, and leave it open."""
    file.seek(0)
    encoding = encoding or detect_encoding(file.read(HEAD_BYTES))
    file.seek(0)
    try:
        text = io.TextIOWrapper(file, encoding=encoding, errors="surrogateescape", newline="")
    except LookupError:
        raise BadImportError(f"unknown encoding {encoding!r}") from None
    try:
        yield text
    finally:
        text.detach()
