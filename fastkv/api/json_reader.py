"""Reads a large JSON body in parts, so that the caller can return to the event loop between them."""

import binascii
import io
import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from fastkv._core.json_bounds import PART_BYTES, skip_space, string_part_end, value_end
from fastkv.wire.requests import Incremental

WINDOW_BYTES = 2048
"""An object or array of up to this size is parsed in one step."""
LARGE = object()
"""Stands for an object, an array or a string that must be read in parts."""
TOO_DEEP = "the body is nested too deeply"


class JsonReader:
    """Walks through a JSON text in UTF-8, and gives small values to `loads`. Raises ValueError if it is invalid."""

    def __init__(self, text: bytes, loads: Callable[[bytes], Any]) -> None:
        self.text, self._loads = text, loads
        self.position = 0

    def peek(self) -> bytes:
        """Skip white space, and return the next byte; empty at the end."""
        self.position = skip_space(self.text, self.position)
        return self.text[self.position : self.position + 1]

    def read_small(self) -> Any:
        """Return the next value, or LARGE."""
        first = self.peek()
        is_container = first in (b"{", b"[")
        end = value_end(self.text, self.position, WINDOW_BYTES if is_container else PART_BYTES)
        if end is None:
            if is_container or first == b'"':
                return LARGE
            raise self.invalid(f"expected a value of at most {PART_BYTES} bytes")
        try:
            value = self.parse(self.position, end)
        except ValueError:
            if is_container:        # reading its parts finds the position
                return LARGE
            raise
        self.position = end
        return value

    def parse(self, start: int, end: int, template: bytes = b"%b") -> Any:
        """Return the small value in a part of the text."""
        try:
            return self._loads(template % self.text[start:end])
        except json.JSONDecodeError as error:
            raise ValueError(f"{error.msg}, in the value at byte {start}") from None
        except UnicodeDecodeError:
            raise ValueError(f"invalid UTF-8 in the value at byte {start}") from None
        except RecursionError:
            raise ValueError(TOO_DEEP) from None

    def parts(self) -> Iterator[str]:
        """Enter an object or array. Yield the name of each field, or "" for each item; the caller reads the value."""
        closer = b"}" if self._take(b"{[") == b"{" else b"]"
        if self.peek() == closer:
            self.position += 1
            return
        while True:
            yield self._read_name() if closer == b"}" else ""
            if self._take(b"," + closer) == closer:
                return

    def string_parts(self) -> Iterator[bytes]:
        """Read a string, and yield its parts in UTF-8."""
        self._take(b'"')
        while not self.text.startswith(b'"', self.position):
            if self.position == len(self.text):
                raise self.invalid("expected the end of the string")
            start, self.position = self.position, string_part_end(self.text, self.position)
            yield self.parse(start, self.position, b'"%b"').encode(errors="replace")
        self.position += 1

    def invalid(self, problem: str) -> ValueError:
        """Return the error for the current position."""
        return ValueError(f"{problem} at byte {self.position}")

    def _read_name(self) -> str:
        if self.peek() != b'"' or not isinstance(name := self.read_small(), str):
            raise self.invalid("expected the name of a field")
        self._take(b":")
        return name

    def _take(self, expected: bytes) -> bytes:
        found = self.peek()
        if not found or found not in expected:
            raise self.invalid(f"expected {' or '.join(map(repr, expected.decode()))}")
        self.position += 1
        return found


def join_parts(parts: Iterable[bytes]) -> Incremental[bytes]:
    """Return the concatenation of the parts, yielding after each."""
    joined = io.BytesIO()       # unlike a bytearray, it becomes bytes without a copy
    for part in parts:
        joined.write(part)
        yield
    return joined.getvalue()


def decode_base64(parts: Iterable[bytes], *, pads: bool = False) -> Iterator[bytes]:
    """Decode Base64 that is split anywhere, whose padding is optional if `pads`. Raises binascii.Error."""
    rest = b""
    for part in parts:
        text = rest + part
        end = max(0, len(text) - 1) // 4 * 4        # the last group may have padding
        if text.find(b"=", 0, end) >= 0:
            raise binascii.Error("Excess data after padding")
        yield binascii.a2b_base64(text[:end], strict_mode=True)
        rest = text[end:]
    yield binascii.a2b_base64(rest + b"=" * (-len(rest) % 4 if pads else 0), strict_mode=True)
