"""Tables for people."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

GAP = "  "


def print_table(headings: Sequence[str], rows: Iterable[tuple[Sequence[str], str | None]]) -> None:
    """Print a table. Each row is a pair of its cells and its style, which may be None.

    Cells are never truncated or interpreted as markup, because a truncated number would be misread. The terminal wraps
    lines that are too wide.
    """
    from rich.cells import cell_len
    from rich.console import Console
    from rich.text import Text

    lines = [(headings, "bold"), *rows]
    widths = [max(map(cell_len, column)) for column in zip(*(cells for cells, _ in lines), strict=True)]
    console = Console(highlight=False, soft_wrap=True)
    for cells, style in lines:
        padded = [cell + " " * (width - cell_len(cell)) for cell, width in zip(cells, widths, strict=True)]
        console.print(Text(GAP.join(padded).rstrip(), style=style or ""))
