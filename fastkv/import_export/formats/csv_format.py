"""Reads and writes keys and values as CSV.

An export has the header `key,value`, followed by the expiry and database columns if any key needs them, and one row per
key. If a key or value is not UTF-8, both are written in base64 and the row gets an extra cell, `base64`. The reader
also accepts other delimiters, additional columns and a title above the header, as other programs and spreadsheets write
them.
"""

import contextlib
import csv
import io
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TextIO

from fastkv.import_export.formats import expiry
from fastkv.import_export.formats.cells import as_formula, escape, unescape
from fastkv.import_export.records import (
    BadImportError,
    Entry,
    Refused,
    UnreadableError,
    encode_text,
    from_base64,
    to_base64,
)

BASE64_MARKER = "base64"
DELIMITERS = ",;\t|"
SAMPLE_ROWS = 50
"""The number of rows used to detect the delimiter."""
TITLE_ROWS = 5
"""The number of rows searched for a header."""
EXPECTED = "expected two columns, key and value, or a header that names them"
KEY_NAMES = ("key", "keys", "name", "key_name", "setting", "parameter", "property", "variable", "option", "path", "id")
VALUE_NAMES = ("value", "values", "val")
"""The column names that a header is recognized by, in order of preference."""
ESCAPED_KEY = as_formula("key")
"""The first cell of a table whose cells are escaped. A spreadsheet that saves the table unescapes it with the rest."""
COMMENT = re.compile(r"\s*(#|//)")
ASSIGNMENT = re.compile(r"\s*(export\s+)?[\w./-]+(\s*=|: )")
"""The start of a line of a .env, properties or YAML file."""


@dataclass(frozen=True, slots=True)
class _Layout:
    """The delimiter, header position and columns of a table."""

    delimiter: str
    spaced: bool = False
    """Whether a space after a delimiter is ignored."""
    first_line: int = 1
    """The first line below the header."""
    key: int = 0
    value: int = 1
    names: tuple[str, ...] = ("key", "value")
    escaped: bool = False
    guessed: bool = False
    """Whether neither a header nor an option confirms that every row is data."""


def header_row(more: Sequence[str] = (), *, escaped: bool = False) -> str:
    """Return the header of an export that has the columns `more` after key and value."""
    if escaped:     # without the byte-order mark, Excel decodes the file with a legacy code page
        return "\ufeff" + _line([ESCAPED_KEY, "value", *more])
    return _line(["key", "value", *more])


def row(key: bytes, value: bytes, more: Sequence[str] = (), *, escaped: bool = False) -> str:
    """Return a row of an export."""
    try:
        cells = [key.decode(), value.decode(), *more]
    except UnicodeDecodeError:
        cells = [to_base64(key), to_base64(value), *more, BASE64_MARKER]
    return _line(map(escape, cells) if escaped else cells)


def _line(cells: Iterable[str]) -> str:
    return ",".join(map(_quoted, cells)) + "\n"


def _quoted(cell: str) -> str:
    unquoted = cell.isprintable() and not any(mark in cell for mark in '",;') and cell == cell.strip()
    return cell if unquoted else '"' + cell.replace('"', '""') + '"'


def read_table(
    text: TextIO, head: str, *, header: bool | None = None, certain: bool = False
) -> Iterator[Entry | Refused]:
    """Yield the entries of a table that starts with `head`. `certain` means that the user specified the format."""
    csv.field_size_limit((1 << 31) - 1)  # a C long, which has 32 bits on Windows
    layout = _detect_layout(head, header, certain)
    first = True
    for line, cells in _rows(_terminated(text) if layout.escaped else text, layout.delimiter, spaced=layout.spaced):
        if line < layout.first_line or not any(cells) or (len(cells) == 1 and cells[0].isspace()):
            continue
        entry = _entry(line, list(map(unescape, cells)) if layout.escaped else cells, layout)
        if layout.guessed and COMMENT.match(cells[0]):
            yield Refused(line, "this looks like a comment; remove it, or pass --no-header if every row is data")
            continue
        if isinstance(entry, Entry) and not layout.escaped and (warning := _row_warning(entry, layout, first=first)):
            entry = replace(entry, warnings=(*entry.warnings, warning))
        first = False
        yield entry


def _terminated(lines: Iterable[str]) -> Iterator[str]:
    """Yield the lines of an export, all of which end with a line break unless it is truncated."""
    for number, line in enumerate(lines, 1):
        if not line.endswith(("\n", "\r")):
            raise BadImportError(f"line {number}: the file is truncated: an export ends with a line break")
        yield line


def _row_warning(entry: Entry, layout: _Layout, *, first: bool) -> str | None:
    """Return a warning if a row is stored as is but looks unintended."""
    key, value = entry.key.lower(), entry.value.lower() if first else entry.value
    if first and layout.guessed and (not value or b"value" in value or key.decode(errors="replace") in KEY_NAMES):
        return f"line {entry.line} is stored as data; pass --header if it is a header or title"
    if not value and key in (b"total", b"sum", b"grand total"):
        return f"line {entry.line} is stored as data; remove it if it is a row of totals"
    if key != key.strip():
        return "the key is stored with the white space around it"
    if layout.guessed and value.startswith(b" "):
        return "the value is stored with the space after the delimiter"
    return None


def _entry(line: int, cells: list[str], layout: _Layout) -> Entry | Refused:
    width = len(layout.names)
    while len(cells) > width and not cells[-1]:
        cells.pop()                                     # spreadsheets pad rows to the widest one
    coded = cells[width:] == [BASE64_MARKER]
    if not max(layout.key, layout.value) < len(cells) <= width + coded:
        hint = "; a value that contains the delimiter must be quoted" if len(cells) > width else ""
        return Refused(line, f"{len(cells)} columns, not {width}{hint}")
    read = from_base64 if coded else encode_text
    try:
        entry = Entry(line, read(cells[layout.key], "key"), read(cells[layout.value], "value"))
        if width == 2:
            return entry
        named = enumerate(zip(layout.names, cells, strict=False))
        others = {name: cell for at, (name, cell) in named if at not in (layout.key, layout.value)}
        return expiry.apply(entry, others, may_group=layout.delimiter != ",")
    except UnreadableError as error:
        return Refused(line, str(error))


def _rows(lines: Iterable[str], delimiter: str, *, spaced: bool = False) -> Iterator[tuple[int, list[str]]]:
    """Yield each row with its starting line number."""
    reader = csv.reader(lines, delimiter=delimiter, skipinitialspace=spaced, strict=True)
    first_line = 1
    try:
        for cells in reader:
            yield first_line, cells
            first_line = reader.line_num + 1
    except csv.Error as error:
        raise BadImportError(f"line {first_line}: a quoted value is not terminated correctly ({error})") from None


# -- layout detection --------------------------------------------------------------------------------------------------


def _detect_layout(head: str, has_header: bool | None, certain: bool) -> _Layout:
    """Detect the table's layout. Raises BadImportError if it is ambiguous or the file is not a table."""
    declared = re.match(r"sep=(.)\r?\n", head, re.IGNORECASE)       # a spreadsheet's delimiter declaration
    scores: dict[str, int] = {}
    spaced: dict[str, bool] = {}
    second_row: dict[str, int] = {}
    for delimiter in declared[1] if declared else DELIMITERS:
        rows = _sample_rows(head, delimiter)[1 if declared else 0 :]
        header = None if has_header is False else _header(rows, delimiter)
        if header is not None:
            return header
        pairs = sum(len(cells) == 2 or cells[2:] == [BASE64_MARKER] for _, cells in rows)
        scores[delimiter] = pairs if 2 * pairs >= len(rows) else 0
        second_row[delimiter] = rows[0][0] + 1 if rows else 1
        spaced[delimiter] = any(cell.startswith(' "') for _, cells in rows for cell in cells)
    best = [delimiter for delimiter, score in scores.items() if 0 < score == max(scores.values())]
    if not certain:
        _refuse_assignments(head)
    if len(best) == 1:
        first_line = second_row[best[0]] if has_header else 2 if declared else 1
        return _Layout(best[0], spaced[best[0]], first_line, guessed=has_header is None)
    if best:
        marks = " or ".join(map(repr, best))
        raise BadImportError(f"line 1: ambiguous delimiter, {marks}: add a header row, such as key;value")
    line, text = next((number, line) for number, line in enumerate(head.splitlines(), 1) if line.strip())
    raise BadImportError(f"line {line} is {text[:60]!r}: {EXPECTED}, or JSON")


def _refuse_assignments(head: str) -> None:
    """Raise BadImportError for a file of `NAME=VALUE` lines, which a comma in a value can make look like a table."""
    lines = [line for line in head.splitlines()[:SAMPLE_ROWS] if line.strip() and not COMMENT.match(line)]
    assignments = [line for line in lines if ASSIGNMENT.match(line)]
    if assignments and 2 * len(assignments) >= len(lines):
        raise BadImportError(
            f"{assignments[0][:60]!r} looks like a line of a .env, properties or YAML file, which import does not "
            "read: convert the file to JSON or CSV, or pass --format csv if it is a table"
        )


def _sample_rows(head: str, delimiter: str) -> list[tuple[int, list[str]]]:
    """Return the first non-empty rows, split at `delimiter`."""
    rows: list[tuple[int, list[str]]] = []
    with contextlib.suppress(BadImportError):       # the head may end inside quotes, or use another delimiter
        for line, cells in _rows(io.StringIO(head, newline=""), delimiter):
            while len(cells) > 2 and not cells[-1]:
                cells.pop()
            if any(cells):
                rows.append((line, cells))
            if len(rows) == SAMPLE_ROWS:
                break
    return rows


def _header(rows: list[tuple[int, list[str]]], delimiter: str) -> _Layout | None:
    """Return the layout defined by a header row, if any. Comments and single-cell titles may precede it."""
    comments = 0
    for number, (line, cells) in enumerate(rows):
        escaped = cells[0] == ESCAPED_KEY
        names = tuple(expiry.field_name(unescape(cell).lstrip("#")) for cell in cells)
        key, value = (next((name for name in known if name in names), None) for known in (KEY_NAMES, VALUE_NAMES))
        if key and value:
            for name in (key, value, *expiry.EXPORT_FIELDS, *expiry.TTL_UNITS):
                if names.count(name) > 1:
                    raise BadImportError(f"line {line}: the header has more than one column named {name!r}")
            spaced = any(cell.startswith(" ") for cell in cells[1:])
            return _Layout(delimiter, spaced, line + 1, names.index(key), names.index(value), names, escaped)
        if COMMENT.match(cells[0]):
            comments += 1
        elif sum(map(bool, cells)) > 1 or number + 1 - comments == TITLE_ROWS:
            return None
    return None
