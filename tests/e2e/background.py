"""Background threads that write, and possibly read, for the duration of a `with` block."""

import threading
from collections.abc import Callable
from types import TracebackType
from typing import ClassVar, Self

from tests.framework.cluster import eventually

LIMIT_S = 60.0


class Background:
    """Runs each `work` function on its own thread. The functions poll `ended` and count `writes` under `lock`."""

    FIRST_WRITES: ClassVar[int] = 0
    """The number of acknowledged writes to wait for before entering the block."""

    def __init__(self, *work: Callable[[], None]) -> None:
        self.writes = 0
        """The number of acknowledged writes."""
        self.failures: list[str] = []
        """Descriptions of unexpected failures."""
        self.lock = threading.Lock()
        self.ended = threading.Event()
        self._threads = [threading.Thread(target=each) for each in work]

    def until(self, more_writes: int) -> None:
        """Wait until this many more writes are acknowledged, or a failure occurs."""
        wanted = self.writes + more_writes
        eventually(lambda: self.writes >= wanted or self.failures, within_s=LIMIT_S, what=f"{more_writes} more writes")

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        try:
            self.until(self.FIRST_WRITES)
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end()

    def _end(self) -> None:
        self.ended.set()
        for thread in self._threads:
            thread.join()
