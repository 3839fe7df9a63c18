"""Long answers that are made a piece in each turn of the event loop, so that nobody else has to wait for them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import TypeVar

T = TypeVar("T")

PIECE = 2000
"""How many items of an answer are dealt with in one turn: some milliseconds' worth."""


def in_pieces(items: Sequence[T], make: Callable[[Sequence[T]], bytes], done: Callable[[list[bytes]], None]) -> None:
    """Call `done` with what `make` has made of the items, a piece at a time; at once if there are few of them."""
    made: list[bytes] = []

    def go_on(at: int) -> None:
        made.append(make(items[at : at + PIECE]))
        if at + PIECE < len(items):
            asyncio.get_running_loop().call_soon(go_on, at + PIECE)
        else:
            done(made)

    go_on(0)
