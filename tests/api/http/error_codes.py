"""Finds the error codes that the source raises."""

import re
from pathlib import Path

import fastkv.api.http
from fastkv.api.http.responses import _HTTP_STATUS

PACKAGE = Path(fastkv.api.http.__file__).parent


def raised() -> set[tuple[int, str]]:
    """Status and code of each error that stands in the package's source."""
    pairs = {(status, code) for code, status in _HTTP_STATUS.items()}
    for path in PACKAGE.rglob("*.py"):
        for status, code in re.findall(r'(?:HttpError|refuse)\(\s*(\d{3}),\s*"([A-Z_]+)"', path.read_text()):
            pairs.add((int(status), code))
    return pairs
