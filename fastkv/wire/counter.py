"""Counters: whole numbers of 64 bits with a sign, stored as decimal text."""

from __future__ import annotations

import re

LOW, HIGH = -(1 << 63), (1 << 63) - 1
_INTEGER = re.compile(rb"[+-]?[0-9]{1,19}")


def parse_counter(text: bytes) -> int | None:
    """Read a whole number of 64 bits; None if the text is none."""
    if not _INTEGER.fullmatch(text) or not LOW <= int(text) <= HIGH:
        return None
    return int(text)


def encode_number(number: int) -> bytes:
    """Encode what an INCR adds, or what it answers. OverflowError for more than 64 bits."""
    return number.to_bytes(8, "little", signed=True)


def decode_number(encoded: bytes) -> int:
    """Decode what `encode_number` has encoded. ValueError for any other bytes."""
    if len(encoded) != 8:
        raise ValueError(f"invalid integer: expected 8 bytes, got {len(encoded)}")
    return int.from_bytes(encoded, "little", signed=True)
