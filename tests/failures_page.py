"""The tables of docs/failures.md, for the tests that compare them with the code."""

import re
from pathlib import Path

PAGE = (Path(__file__).parents[1] / "docs" / "failures.md").read_text()
ROWS = [[cell.strip() for cell in line[1:-1].split("|")] for line in PAGE.splitlines() if line.startswith("| ")]
ALERT_SECTIONS: list[tuple[str, str]] = re.findall(r"^### (Fastkv\w+)\n\n(.*?)(?=^#)", PAGE, re.MULTILINE | re.DOTALL)
"""The name and text of each alert's section."""


def codes_and_numbers(column: int) -> set[tuple[int, str]]:
    """Return each number in this column of the error code tables, paired with its row's code."""
    return {
        (int(number), row[0].strip("`"))
        for row in ROWS
        if len(row) == 5 and re.fullmatch(r"`[A-Z_]+`", row[0])
        for number in re.findall(r"\d+", row[column])
    }


HTTP = codes_and_numbers(1)
"""The HTTP statuses of the error codes."""

TCP = codes_and_numbers(2)
"""The status numbers of the binary protocol."""
