"""The file in which a node records how far the cluster's time lags its wall clock; see `node.clocks.cluster_time`.

It has one line: the lag in milliseconds, a space, and the xxh3_64 of that text in hexadecimal. The lag can be negative
once the time has been corrected.
"""

import logging
import threading
from pathlib import Path

from xxhash import xxh3_64_hexdigest

from fastkv.support.fsync import write_durably

log = logging.getLogger(__name__)

LAG_FILE = "time_lag"
MAX_FILE_BYTES = 64
RETRY_S = 5.0


def read_lag(directory: Path) -> int | None:
    """Return the lag that a data directory records, or None if it has no intact record."""
    path = directory / LAG_FILE
    try:
        with path.open("rb") as file:
            line = file.read(MAX_FILE_BYTES)
    except FileNotFoundError:
        return None
    digits = line.partition(b" ")[0]
    if digits.removeprefix(b"-").isdigit() and line == _encode(int(digits)):
        return int(digits)
    log.warning("%s is corrupt and is ignored: if all nodes were down, TTLs may expire early by the lost lag", path)
    return None


def write_lag(directory: Path, lag_ms: int) -> None:
    """Record the lag durably. Raises OSError."""
    write_durably(directory / LAG_FILE, _encode(lag_ms))


def _encode(lag_ms: int) -> bytes:
    digits = b"%d" % lag_ms
    return b"%s %s\n" % (digits, xxh3_64_hexdigest(digits).encode())


class LagFile:
    """The `LagRecord` of a running node. A thread writes the latest value, so the event loop never waits for a disk."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.lag_ms = read_lag(directory)
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._writer: threading.Thread | None = None

    def save(self, lag_ms: int) -> None:
        """Write a new value durably, in the background."""
        with self._lock:
            self.lag_ms = lag_ms
            if self._writer is None and not self._closed.is_set():
                self._writer = threading.Thread(target=self._write, name="time-lag", daemon=True)
                self._writer.start()

    def close(self) -> None:
        """Wait for the write in progress."""
        with self._lock:
            self._closed.set()
            writer = self._writer
        if writer is not None:
            writer.join()

    def _write(self) -> None:
        written = None
        while True:
            with self._lock:
                lag_ms = self.lag_ms
                if lag_ms is None or lag_ms == written:
                    self._writer = None
                    return
            try:
                write_lag(self._directory, lag_ms)
                written = lag_ms
            except OSError as error:
                log.warning(
                    "cannot write %s, retrying: %s. Until then, a restart of all nodes can shorten TTLs by up to %d ms",
                    self._directory / LAG_FILE, error, lag_ms,
                )  # fmt: skip
                if self._closed.wait(RETRY_S):
                    return
