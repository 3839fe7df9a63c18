"""Keys and values as CSV: a column for each, as fastkv, other programs and spreadsheets write it.

fastkv writes a header, `key,value`, and a row for each key. A row whose key or value is no text has both in base64, and
says so in a third column. Others use semicolons or tabs, name more columns, or write a title above them.
"""

from __future__ import annotations

import contextlib
import csv
import io
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TextIO

from fastkv.cli.transfer.entries import (
    BadImportError,
    Entry,
    Refused,
    UnreadableError,
    from_base64,
    plain,
    to_base64,
)

HEADER = "key,value\n"
CODED = "base64"
DELIMITERS = ",;\t|"
LOOKED_AT = 50
"""Rows from which the delimiter is told."""
TITLE_ROWS = 5
"""How far down a header is looked for."""
EXPECTED = "expected two columns, key and value, or a header that names them"


@dataclass(frozen=True, slots=True)
class _Layout:
    """Where a table has what."""

    delimiter: str
    spaced: bool = False
    """Whether a space after a delimiter belongs to it."""
    begins: int = 1
    """The first line below the header."""
    key: int = 0
    value: int = 1
    width: int = 2


def row(key: bytes, value: bytes) -> str:
    """A row of a table that fastkv writes."""
    try:
        cells = (key.decode(), value.decode())
    except UnicodeDecodeError:
        cells = (to_base64(key), to_base64(value), CODED)  # type: ignore[assignment]
    return ",".join(map(_quoted, cells)) + "\n"


def _quoted(cell: str) -> str:
    plainly = cell.isprintable() and not any(mark in cell for mark in '",') and cell == cell.strip()
    return cell if plainly else '"' + cell.replace('"', '""') + '"'


def read_table(text: TextIO, head: str) -> Iterator[Entry | Refused]:
    """The entries of a table that begins with `head`."""
    csv.field_size_limit((1 << 31) - 1)  # a C long, which has 32 bits on Windows
    layout = _layout_of(head)
    for line, cells in _rows(text, layout.delimiter, spaced=layout.spaced):
        if line >= layout.begins and any(cells) and not (len(cells) == 1 and cells[0].isspace()):
            yield _entry(line, cells, layout)


def _entry(line: int, cells: list[str], layout: _Layout) -> Entry | Refused:
    while len(cells) > layout.width and not cells[-1]:
        cells.pop()                                     # spreadsheets fill rows up to the widest
    coded = layout.width == 2 and cells[2:] == [CODED]
    if not max(layout.key, layout.value) < len(cells) <= layout.width + coded:
        hint = "; a value with the delimiter in it has to be in quotes" if len(cells) > layout.width else ""
        return Refused(line, f"{len(cells)} columns, not {layout.width}{hint}")
    read = from_base64 if coded else plain
    try:
        return Entry(line, read(cells[layout.key], "key"), read(cells[layout.value], "value"))
    except UnreadableError as error:
        return Refused(line, str(error))


def _rows(lines: Iterable[str], delimiter: str, *, spaced: bool = False) -> Iterator[tuple[int, list[str]]]:
    """Every row, and the line on which it begins."""
    reader = csv.reader(lines, delimiter=delimiter, skipinitialspace=spaced, strict=True)
    begins = 1
    try:
        for cells in reader:
            yield begins, cells
            begins = reader.line_num + 1
    except csv.Error as error:
        raise BadImportError(f"line {begins}: a value in quotes does not end as it should ({error})") from None


# -- what kind of table it is ------------------------------------------------------------------------------------------


def _layout_of(head: str) -> _Layout:
    """How the table is laid out. BadImportError where that cannot be told for certain."""
    said = re.match(r"sep=(.)\r?\n", head, re.IGNORECASE)       # a spreadsheet's own first line
    scores: dict[str, int] = {}
    spaced: dict[str, bool] = {}
    for delimiter in said[1] if said else DELIMITERS:
        rows = _beginning(head, delimiter)[1 if said else 0 :]
        header = _header(rows, delimiter)
        if header is not None:
            return header
        pairs = sum(len(cells) == 2 for _, cells in rows)
        scores[delimiter] = pairs if 2 * pairs >= len(rows) else 0
        spaced[delimiter] = any(cell.startswith(' "') for _, cells in rows for cell in cells)
    best = [delimiter for delimiter, score in scores.items() if 0 < score == max(scores.values())]
    if len(best) == 1:
        return _Layout(best[0], spaced[best[0]], begins=2 if said else 1)
    if best:
        marks = " or ".join(map(repr, best))
        raise BadImportError(f"line 1: columns may be separated by {marks}: put a header above them, such as key;value")
    line, text = next((number, line) for number, line in enumerate(head.splitlines(), 1) if line.strip())
    raise BadImportError(f"line {line} is {text[:60]!r}: {EXPECTED}, or JSON")


def _beginning(head: str, delimiter: str) -> list[tuple[int, list[str]]]:
    """The first rows that have anything in them, as this delimiter separates them."""
    rows: list[tuple[int, list[str]]] = []
    with contextlib.suppress(BadImportError):       # the head may end within quotes; and another delimiter may fit
        for line, cells in _rows(io.StringIO(head, newline=""), delimiter):
            while len(cells) > 2 and not cells[-1]:
                cells.pop()
            if any(cells):
                rows.append((line, cells))
            if len(rows) == LOOKED_AT:
                break
    return rows


def _header(rows: list[tuple[int, list[str]]], delimiter: str) -> _Layout | None:
    """The layout that a header names. Above it there may be a title, which is alone in its row."""
    for line, cells in rows[:TITLE_ROWS]:
        names = [cell.strip().lower() for cell in cells]
        if "key" in names and "value" in names:
            spaced = any(cell.startswith(" ") for cell in cells)
            return _Layout(delimiter, spaced, line + 1, names.index("key"), names.index("value"), len(names))
        if sum(map(bool, cells)) > 1:
            return None
    return None
