"""The progress of a run: on a terminal one line that changes, else a line for each event.

It goes to stderr, so that stdout is the verdict's alone.
"""

from __future__ import annotations

import sys
import time
from typing import TextIO

LINE_INTERVAL_S = 10.0
WIDTH = 110


class Progress:
    """The progress of a run: `log` reports an event, `update` the current figures."""

    def __init__(self, stream: TextIO | None = None) -> None:
        self._stream = stream or sys.stderr
        self._terminal = self._stream.isatty()
        self._last_line_at = time.monotonic()
        self._shown = False

    def log(self, text: str) -> None:
        """Print a line that stays."""
        self._clear()
        self._write(text + "\n")

    def update(self, text: str) -> None:
        """How it goes now: replaces the last one on a terminal; elsewhere it is said now and then."""
        if self._terminal:
            self._write("\r" + text[:WIDTH].ljust(WIDTH))
            self._shown = True
        elif time.monotonic() - self._last_line_at >= LINE_INTERVAL_S:
            self._last_line_at = time.monotonic()
            self._write(text + "\n")

    def _clear(self) -> None:
        if self._shown:
            self._write("\r" + " " * WIDTH + "\r")
            self._shown = False

    def _write(self, text: str) -> None:
        self._stream.write(text)
        self._stream.flush()
