"""Progress output: a status line that is updated in place on a terminal, and plain lines otherwise.

It goes to stderr, so that stdout contains only the result.
"""

import sys
import time
from typing import TextIO

LINE_INTERVAL_S = 10.0
WIDTH = 110


class Progress:
    """The progress of a run. `log` reports an event, and `update` sets the status line."""

    def __init__(self, stream: TextIO | None = None) -> None:
        self._stream = stream or sys.stderr
        self._terminal = self._stream.isatty()
        self._last_line_at = time.monotonic()
        self._shown = False

    def log(self, text: str) -> None:
        """Print a permanent line."""
        self._clear()
        self._write(text + "\n")

    def update(self, text: str) -> None:
        """Replace the status line on a terminal. Otherwise print it at most every `LINE_INTERVAL_S`."""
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
