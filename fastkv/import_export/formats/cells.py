"""CSV cells that stay text in a spreadsheet.

A spreadsheet computes `=1+1`, and converts `01234` or `MARCH1` to a number or date, even in quotes. It shows the
formula `="01234"` as exactly that text, so such cells are written as formulas that only join string literals.
"""

import re

LITERAL_CHARACTERS = 120
"""Excel limits a string literal to 255 UTF-16 code units."""
CONVERTED = re.compile(
    r"""
      [\s=+\-@'#\x00-\x1f\ufeff＝＋－＠]                         # a formula, an error value, or trimmed
    | [^\w{\[<]*+\d                                             # a number, amount, date or time
    | (?:[^\W\d_]++[\s.,/$-]*+){1,2}\d[\d\s.,/:-]*+(?:[ap]m)?$  # Jan 5, SEPT2, USD 10
    | (?:true|false|wahr|falsch|vrai|faux|verdadero|falso)\s*$
    """,
    re.VERBOSE | re.IGNORECASE,
)
"""Matches the start of a cell that a spreadsheet might not show as it is."""
FORMULA_START = re.compile(r"\s*[=+\-@＝＋－＠]")
BREAKS = {"\n": "CHAR(10)", "\r": "CHAR(13)"}
"""LibreOffice does not evaluate a cell that has a line break in it."""
PIECE = re.compile(rf"[\r\n]|[^\r\n]{{1,{LITERAL_CHARACTERS}}}")
TERM = re.compile(r'"((?:[^"]++|"")*+)"|CHAR\((1[03])\)')
FORMULA = re.compile(f"=(?:{TERM.pattern})(?:&(?:{TERM.pattern}))*")


def escape(text: str) -> str:
    """Return the cell that a spreadsheet shows as `text`."""
    risky = FORMULA_START if "\n" in text.strip() else CONVERTED    # several lines are never a number or a date
    return as_formula(text) if risky.match(text) else text


def as_formula(text: str) -> str:
    """Return a formula whose result is `text`, which is not empty."""
    return "=" + "&".join(BREAKS.get(piece) or '"' + piece.replace('"', '""') + '"' for piece in PIECE.findall(text))


def unescape(cell: str) -> str:
    """Return the text that `escape` turned into `cell`."""
    if not FORMULA.fullmatch(cell):
        return cell
    return "".join(chr(int(code)) if code else literal.replace('""', '"') for literal, code in TERM.findall(cell))
