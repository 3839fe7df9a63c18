"""Shows the phase of `fastkv import --follow`, and how far it is behind Redis."""

import sys
import threading
import time
from collections import deque
from typing import Self

import click

from fastkv.cli.output import print_json
from fastkv.cli.stages import LINE_INTERVAL_S
from fastkv.import_export.follow.errors import Disconnected, FollowError
from fastkv.import_export.follow.primary import Primary
from fastkv.import_export.follow.progress import Progress

INTERVAL_S = 1.0
MAX_SAMPLES = 86_400
CLEAR_LINE = "\r\033[K"


class PrintedProgress(Progress):
    """Within a `with` block, a thread of its own prints the progress."""

    def __init__(self, primary: Primary, *, as_json: bool) -> None:
        super().__init__(self._print_message)
        self._primary = primary
        self._as_json = as_json
        self._overwrites = sys.stderr.isatty() and not as_json
        self._samples: deque[tuple[int, float]] = deque()
        """Offsets of Redis that are not applied yet, and when each was seen."""
        self._finished = threading.Event()
        self._thread = threading.Thread(target=self._run, name="progress")

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._finished.set()
        self._thread.join()
        if self._overwrites:
            click.echo(CLEAR_LINE, err=True, nl=False)

    def _print_message(self, message: str) -> None:
        click.echo(CLEAR_LINE * self._overwrites + message, err=True)

    def _run(self) -> None:
        printed, printed_s = None, 0.0
        while not self._finished.wait(INTERVAL_S):
            phase, (lag_bytes, lag_s) = self.phase, self._measure_lag()
            if self._as_json:
                counts = {"snapshot_bytes": self.snapshot_bytes, "keys": self.keys, "commands": self.commands}
                print_json({"phase": phase, **counts, "offset": self.offset, "lag_bytes": lag_bytes, "lag_s": lag_s})
            elif self._overwrites:
                click.echo(CLEAR_LINE + self._describe(lag_bytes, lag_s), err=True, nl=False)
            elif phase != printed or time.monotonic() > printed_s + LINE_INTERVAL_S:
                printed, printed_s = phase, time.monotonic()
                click.echo(self._describe(lag_bytes, lag_s), err=True)

    def _measure_lag(self) -> tuple[int, float] | tuple[None, None]:
        """Return the bytes that are not applied, and how long ago the oldest of them was seen."""
        try:
            end = self._primary.position().offset
        except (Disconnected, FollowError):     # the link reports the cause
            return None, None
        offset, now_s = self.offset, time.monotonic()
        if offset is None or offset > end:      # Redis has begun another stream
            self._samples.clear()
            return None, None
        if len(self._samples) < MAX_SAMPLES:
            self._samples.append((end, now_s))
        while self._samples and self._samples[0][0] <= offset:
            self._samples.popleft()
        if self.has_stale_documents and offset == end:      # a lag of 0 allows --detach
            return None, None
        return end - offset, round(now_s - self._samples[0][1], 1) if self._samples else 0.0

    def _describe(self, lag_bytes: int | None, lag_s: float | None) -> str:
        if self.phase == "receiving":
            return f"receiving the snapshot: {self.snapshot_bytes:,} bytes"
        if self.phase == "loading":
            percent = 100 * self.loaded_bytes // max(1, self.snapshot_bytes)
            return f"loading the snapshot: {percent}%, {self.keys:,} keys"
        lag = "unknown" if lag_s is None else f"{lag_bytes:,} bytes, {lag_s:.0f} s"
        return f"{self.phase}: {self.commands:,} commands applied, lag {lag}"
