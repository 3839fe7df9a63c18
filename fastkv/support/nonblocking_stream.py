"""A text stream whose writers never block.

A full pipe, a paused terminal or a hung disk can block a write, and an event loop that waits for a log line serves no
requests. A background thread therefore does the writing. If the backlog overflows, the oldest lines are dropped, and a
notice marks the gap.
"""

import errno
import io
import os
import select
import threading
from collections import deque
from collections.abc import Callable
from typing import TextIO

BACKLOG_BYTES = 1 << 20
"""The maximum amount of unwritten output."""
DRAIN_LIMIT_S = 2.0
"""How long an exiting process waits for its last lines to be written."""


class NonblockingStream(io.TextIOBase):
    """Replaces another text stream, and writes to its file descriptor from a background thread.

    `notice` builds the line that reports how many lines were dropped. `on_gone` is called on that thread if a write
    finds that the terminal or the pipe's reader has closed.
    """

    def __init__(
        self,
        target: TextIO,
        notice: Callable[[int], str],
        *,
        on_gone: Callable[[], object] = lambda: None,
        backlog_bytes: int = BACKLOG_BYTES,
    ) -> None:
        target.flush()
        self.lost = 0
        """The number of dropped lines."""
        self._target = target
        self._fd = target.fileno()
        self._notice = notice
        self._on_gone = on_gone
        self._backlog_bytes = backlog_bytes
        self._unfinished = ""
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._unmarked = 0
        """The number of dropped lines that no notice has reported yet."""
        self._is_idle = True
        self._is_torn = False
        """Whether the output ends with a partially written line."""
        # Its lock is reentrant, because a destructor may emit a warning in the middle of a write.
        self._changed = threading.Condition()
        threading.Thread(target=self._work, name="output", daemon=True).start()

    # -- text stream interface -----------------------------------------------------------------------------------------

    @property
    def encoding(self) -> str:      # type: ignore[override]
        """The encoding of the stream that this one replaces."""
        return self._target.encoding

    def fileno(self) -> int:
        """Return the underlying file descriptor."""
        return self._fd

    def isatty(self) -> bool:
        """Return whether the underlying file is a terminal."""
        return self._target.isatty()

    def writable(self) -> bool:
        """Return True."""
        return True

    def write(self, text: str) -> int:
        """Buffer text, and queue it for writing once its last line is complete."""
        with self._changed:
            self._unfinished += text
            if text.endswith("\n"):
                self.flush()
        return len(text)

    def flush(self) -> None:
        """Queue the buffered text for writing, without waiting; see `drain`."""
        with self._changed:
            if self._unfinished:
                chunk = self._unfinished.encode(self.encoding, "backslashreplace")
                self._unfinished = ""
                self._waiting.append(chunk)
                self._waiting_bytes += len(chunk)
                while self._waiting_bytes > self._backlog_bytes and len(self._waiting) > 1:
                    self._drop_oldest()
                self._changed.notify_all()

    # -- shutdown ------------------------------------------------------------------------------------------------------

    def drain(self, limit_s: float = DRAIN_LIMIT_S) -> bool:
        """Wait up to `limit_s` until everything is written, and return whether it is.

        The final output matters most, so after half of the time everything queued before it is dropped.
        """
        with self._changed:
            self.flush()
            if self._changed.wait_for(self._is_done, limit_s / 2):
                return True
            while len(self._waiting) > 1:
                self._drop_oldest()
            return self._changed.wait_for(self._is_done, limit_s / 2)

    def _is_done(self) -> bool:
        return self._is_idle and not self._waiting

    # -- with the lock held --------------------------------------------------------------------------------------------

    def _take_oldest(self) -> bytes:
        chunk = self._waiting.popleft()
        self._waiting_bytes -= len(chunk)
        return chunk

    def _drop_oldest(self) -> None:
        self._count_lost(self._take_oldest())

    def _count_lost(self, chunk: bytes) -> None:
        lines = chunk.count(b"\n")
        self.lost += lines
        self._unmarked += lines

    # -- background thread ---------------------------------------------------------------------------------------------

    def _work(self) -> None:
        while True:
            with self._changed:
                self._is_idle = True
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._waiting)
                self._is_idle = False
                chunk = self._take_oldest()
                missing, self._unmarked = self._unmarked, 0
            mark = self._notice(missing).encode(self.encoding, "backslashreplace") if missing else b""
            try:
                self._put(b"\n" * self._is_torn + mark + chunk)
            except OSError as error:
                with self._changed:
                    self._unmarked += missing
                    self._count_lost(chunk)
                if error.errno in (errno.EPIPE, errno.EIO):
                    self._on_gone()

    def _put(self, rest: bytes) -> None:
        while rest:
            try:
                rest = rest[os.write(self._fd, rest) :]
                self._is_torn = bool(rest)
            except BlockingIOError:  # another process that shares the terminal or pipe may have made it non-blocking
                select.select([], [self._fd], [])
