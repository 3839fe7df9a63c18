"""The names under which a run records its keys. A name is short, and identifies both a database and a key.

`db15/hot/~3` is the key `hot/`, 600 padding bytes and `3`, in database 15. Names without such a prefix are in
database 0. The checkers see only names, so to them the same key in two databases is two keys.
"""

import re

DATABASES = (0, 1, 15)
LONG = "~"
"""Stands for PADDING in a name."""
PADDING = "_" * 600
"""The part that long keys share. It is longer than LMDB allows a key to be."""

_NAME = re.compile(r"(?:db(\d+)/)?(.*)", re.DOTALL)


def name_of(db: int, key: str) -> str:
    """Return the name of a key in a database."""
    return (f"db{db}/" if db else "") + key.replace(PADDING, LONG)


def locate(name: str) -> tuple[int, str]:
    """Return the database and the key that a name stands for."""
    match = _NAME.fullmatch(name)
    assert match is not None, "every string matches"
    return int(match[1] or 0), match[2].replace(LONG, PADDING)
