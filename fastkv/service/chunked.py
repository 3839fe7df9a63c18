"""Long answers that are made a piece in each turn of the event loop, so that nobody else has to wait for them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import TypeVar

T = TypeVar("T")

CHUNK_ITEMS = 2000
"""How many items of an answer are dealt with in one turn: some milliseconds' worth."""


def map_in_chunks(items: Sequence[T], encode: Callable[[Sequence[T]], bytes], done: Callable[[list[bytes]], None]) -> None:
    """Call `done` with what `encode` has made of the items, a piece at a time; at once if there are few of them."""
    chunks: list[bytes] = []

    def run_chunk(start: int) -> None:
        chunks.append(encode(items[start : start + CHUNK_ITEMS]))
        if start + CHUNK_ITEMS < len(items):
            asyncio.get_running_loop().call_soon(run_chunk, start + CHUNK_ITEMS)
        else:
            done(chunks)

    run_chunk(0)
