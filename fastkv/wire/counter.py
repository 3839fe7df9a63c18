"""Counters: signed 64-bit integers that are stored as decimal text."""

import re

LOW, HIGH = -(1 << 63), (1 << 63) - 1
_INTEGER = re.compile(rb"[+-]?[0-9]{1,19}")


def parse_counter(text: bytes) -> int | None:
    """Parse a signed 64-bit decimal integer. Return None if the text is not one."""
    if not _INTEGER.fullmatch(text) or not LOW <= int(text) <= HIGH:
        return None
    return int(text)


def encode_number(number: int) -> bytes:
    """Encode the argument or result of INCR. Raises OverflowError if it does not fit in 64 bits."""
    return number.to_bytes(8, "little", signed=True)


def decode_number(encoded: bytes) -> int:
    """Decode the output of `encode_number`. Raises ValueError if the length is wrong."""
    if len(encoded) != 8:
        raise ValueError(f"invalid integer: expected 8 bytes, got {len(encoded)}")
    return int.from_bytes(encoded, "little", signed=True)
