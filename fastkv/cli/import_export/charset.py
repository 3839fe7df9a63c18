"""A file's text: decoded as the file itself marks it, or else as UTF-8.

Editors and shells on Windows save UTF-16 and begin UTF-8 with a byte-order mark. What a file does not mark is never
guessed: a byte that is not UTF-8 stays in the text as a lone surrogate, and `entries.plain` refuses the entry it is in.
"""

from __future__ import annotations

import codecs
from typing import BinaryIO, TextIO

from fastkv.cli.import_export.records import BadImportError

HEAD_BYTES = 1 << 16
MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),        # before UTF-16, whose mark it begins with
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
NOT_TEXT = (
    (b"PK\x03\x04", "is a spreadsheet or another zip archive: save it as CSV"),
    (b"\x1f\x8b", "is compressed: `zcat FILE | fastkv import -` reads it"),
)


def encoding_of(head: bytes) -> str:
    """The encoding of a text that begins so. BadImportError where it is none."""
    for mark, encoding in MARKS:
        if head.startswith(mark):
            return encoding
    for magic, cause in NOT_TEXT:
        if head.startswith(magic):
            raise BadImportError(f"the file {cause}")
    # UTF-16 without a mark: every other byte of what is mostly ASCII is 0.
    for first, encoding in ((1, "utf-16-le"), (0, "utf-16-be")):
        sample = head[first:1024:2]
        if 0 in sample[:4] and sample.count(0) > len(sample) // 2:     # a UTF-8 table may have zero bytes further on
            return encoding
    return "utf-8"


def open_text(file: BinaryIO, encoding: str | None = None) -> TextIO:
    """The text of a file from its beginning, with its line ends as they are. Closing it leaves the file open."""
    file.seek(0)
    encoding = encoding or encoding_of(file.read(HEAD_BYTES))
    file.seek(0)
    try:
        return open(file.fileno(), encoding=encoding, errors="surrogateescape", newline="", closefd=False)
    except LookupError:
        raise BadImportError(f"there is no encoding called {encoding!r}") from None
