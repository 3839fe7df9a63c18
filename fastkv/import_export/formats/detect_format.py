"""Detects whether a text file is JSON or CSV, and reads its entries."""

from collections.abc import Iterator
from typing import Literal, TextIO

from fastkv.import_export.formats.charset import HEAD_BYTES
from fastkv.import_export.formats.csv_format import read_table
from fastkv.import_export.formats.json_reader import is_json, read_json
from fastkv.import_export.records import BadImportError, Entry, Refused

Format = Literal["auto", "json", "csv"]
UNSUPPORTED_SUFFIXES = {
    ".yaml": "YAML", ".yml": "YAML", ".toml": "TOML", ".ini": "INI", ".xml": "XML", ".sql": "SQL",
    ".xlsx": "Excel workbooks", ".xls": "Excel workbooks", ".parquet": "Parquet", ".fkvbackup": "backups",
    ".gz": "compressed files", ".zst": "compressed files", ".zip": "compressed files",
}  # fmt: skip
"""File name suffixes of formats that are neither read nor written."""


def read_entries(
    text: TextIO, kind: Format = "auto", *, header: bool | None = None, partial: bool = False
) -> Iterator[Entry | Refused]:
    """Yield every entry of the file in order. Raises BadImportError if its format is unknown or it is incomplete.

    `header` specifies whether a table's first row is a header; None detects it. `partial` accepts a file that declares
    that it has only some of the keys.
    """
    head = text.read(HEAD_BYTES)
    text.seek(0)
    if not head.strip():
        raise BadImportError("the file is empty")
    if kind == "json" or (kind == "auto" and header is None and is_json(head)):
        yield from read_json(text, partial=partial)
    else:
        yield from read_table(text, head, header=header, certain=kind == "csv" or header is not None)
