"""Decodes a file by its byte-order mark, or else by `--encoding`, or else as UTF-8. Nothing is guessed.

One invalid byte refuses the whole file, because other lines in a wrong encoding may happen to be valid.
"""

import codecs
import io
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO, TextIO

from fastkv.import_export.records import BadImportError
from fastkv.support.byte_order_marks import marked_encoding
from fastkv.support.file_kinds import identify

HEAD_BYTES = 1 << 16
RAW_EXPORT_HEADER = b"key,value"
"""The start of `fastkv export --format csv --raw`, which has no mark, and whose keys and values may contain NULs."""


@contextmanager
def open_text(file: BinaryIO, encoding: str | None = None) -> Iterator[TextIO]:
    """Read a file as text from its start, without newline translation, and leave it open. Raises BadImportError."""
    file.seek(0)
    head = file.read(HEAD_BYTES)
    file.seek(0)
    if kind := identify(head):
        raise BadImportError(f"the file is {kind.name}: {kind.advice}")
    marked = marked_encoding(head)
    text = io.TextIOWrapper(file, encoding=marked or _unmarked_encoding(head, encoding), newline="")
    try:
        yield text
    except UnicodeDecodeError as error:
        name = text.encoding.upper().removesuffix("-SIG")
        advice = "it is corrupt or truncated" if marked else "pass its --encoding, such as cp1252"
        line = _line_at(file, text.encoding, file.tell() - len(error.object) + error.start)
        raise BadImportError(
            f"line {line}: the file is not {name} (byte {error.object[error.start]:#04x}: {error.reason}): {advice}"
        ) from None
    finally:
        text.detach()


def _unmarked_encoding(head: bytes, option: str | None) -> str:
    """Return the encoding of a file without a mark. Raises BadImportError rather than misread it."""
    if not option:
        if b"\0" in head and not head.startswith(RAW_EXPORT_HEADER):        # UTF-16 is often valid UTF-8 too
            raise BadImportError(
                "the file has NUL bytes, like UTF-16 without a byte-order mark: pass its --encoding, such as "
                "utf-16-le, or utf-8 if the NULs are data"
            )
        return "utf-8"
    try:
        name = codecs.lookup(option).name
        "".encode(name)     # fails for codecs such as base64, which are not for text
    except LookupError:
        raise BadImportError(f"unknown encoding {option!r}") from None
    if name in ("utf-16", "utf-32"):
        raise BadImportError(f"the file has no byte-order mark: pass --encoding {name}-le or {name}-be")
    return option


def _line_at(file: BinaryIO, encoding: str, offset: int) -> int:
    """Return the number of the line that contains a file's first invalid byte."""
    file.seek(0)
    chunks = iter(lambda: file.read(min(HEAD_BYTES, offset - file.tell())), b"")
    return 1 + sum(text.count("\n") for text in codecs.iterdecode(chunks, encoding))
