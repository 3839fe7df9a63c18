"""A text stream whose writers never wait for its reader.

A pipe that is full, a terminal that is paused and a disk that hangs all hold up a write, and an event loop that waits
for one log line serves nobody. So a thread of its own does the writing. What it cannot get rid of in time is lost,
oldest lines first, and the place where they are missing is marked.
"""

from __future__ import annotations

import errno
import io
import os
import select
import threading
from collections import deque
from collections.abc import Callable
from typing import TextIO

BACKLOG_BYTES = 1 << 20
"""How much may wait to be written."""
DRAIN_LIMIT_S = 2.0
"""How long a process that ends waits for its last lines to be taken."""


class NonblockingStream(io.TextIOBase):
    """Writes to the file of another stream, from a thread; takes that stream's place.

    `notice` makes the line that says how many are missing. `on_gone` is called, on the thread, when a write finds that
    the terminal or the reader of the pipe is gone.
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
        """Lines that were never written."""
        self._target = target
        self._fd = target.fileno()
        self._notice = notice
        self._on_gone = on_gone
        self._backlog_bytes = backlog_bytes
        self._unfinished = ""
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._unmarked = 0
        """Of the lost lines, those that no notice has told of."""
        self._is_idle = True
        self._is_torn = False
        """Whether the last line in the file is only the beginning of one."""
        # Its lock is reentrant: a destructor that complains may run in the middle of a write.
        self._changed = threading.Condition()
        threading.Thread(target=self._work, name="output", daemon=True).start()

    # -- as a text stream --------------------------------------------------------------------------------------------

    @property
    def encoding(self) -> str:      # type: ignore[override]
        """The encoding of the stream that this one replaces."""
        return self._target.encoding

    def fileno(self) -> int:
        """The descriptor of the file."""
        return self._fd

    def isatty(self) -> bool:
        """Whether the file is a terminal."""
        return self._target.isatty()

    def writable(self) -> bool:
        """Always."""
        return True

    def write(self, text: str) -> int:
        """Take a text; the thread writes it once its last line is complete."""
        with self._changed:
            self._unfinished += text
            if text.endswith("\n"):
                self.flush()
        return len(text)

    def flush(self) -> None:
        """Let the thread write what has been taken. Does not wait: see `drain`."""
        with self._changed:
            if self._unfinished:
                chunk = self._unfinished.encode(self.encoding, "backslashreplace")
                self._unfinished = ""
                self._waiting.append(chunk)
                self._waiting_bytes += len(chunk)
                while self._waiting_bytes > self._backlog_bytes and len(self._waiting) > 1:
                    self._drop_oldest()
                self._changed.notify_all()

    # -- at the end --------------------------------------------------------------------------------------------------

    def drain(self, limit_s: float = DRAIN_LIMIT_S) -> bool:
        """Wait until everything is written, but not for longer than that; whether it is.

        The last words matter most: when half of the time has passed, all that waits before them gives way.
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

    # -- under the lock ----------------------------------------------------------------------------------------------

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

    # -- on the thread -----------------------------------------------------------------------------------------------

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
            except BlockingIOError:         # whoever shares the terminal or pipe may have made it non-blocking
                select.select([], [self._fd], [])
