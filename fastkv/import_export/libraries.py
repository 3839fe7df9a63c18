"""The sources of Redis' function libraries, which belong to no database."""

import re
from collections.abc import Iterable
from typing import Any

from fastkv.codec import escape_bytes

LIST_LIBRARIES = ("FUNCTION", "LIST", "WITHCODE")
_NAME = re.compile(rb"""\bname=["']?(\w+)""", re.IGNORECASE)


def library_name(source: bytes) -> str:
    """Return the name that a library declares, or the start of an invalid one."""
    match = _NAME.search(source)
    return match[1].decode() if match else escape_bytes(source[:80])


def sources_by_name(reply: Iterable[list[Any]]) -> dict[str, bytes]:
    """Return the libraries in the RESP2 reply to LIST_LIBRARIES."""
    described = (dict(zip(cells[::2], cells[1::2], strict=True)) for cells in reply)
    return {each[b"library_name"].decode(): each[b"library_code"] for each in described}
