"""Virtual time: an event queue with one seed and no real clock. The same seed gives the same run on every machine."""

import heapq
import random
from collections.abc import Callable
from typing import Any

MS = 1000
"""Virtual time is counted in whole microseconds."""


class Events:
    """Scheduled events, ordered by time and then by when they were scheduled."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.now = 0
        self.count = 0
        """The number of events that have run."""
        self._stopped = False
        self._scheduled = 0
        self._queue: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []

    def after(self, delay: int, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule `action` to run `delay` microseconds from now."""
        self._scheduled += 1
        heapq.heappush(self._queue, (self.now + delay, self._scheduled, action, arguments))

    def between(self, low: int, high: int) -> int:
        """Return a random integer from `low` to `high`. Several times cheaper than `randint`, and good enough here."""
        return low + int(self.rng.random() * (high - low + 1))

    def chance(self, probability: float) -> bool:
        """Return True with the given probability."""
        return self.rng.random() < probability

    def run(self, until: int) -> bool:
        """Run events until `stop` is called or the time is `until`. Return whether `stop` was called."""
        queue, pop = self._queue, heapq.heappop
        self._stopped = False
        while not self._stopped:
            if not queue or queue[0][0] > until:
                self.now = until
                break
            self.now, _, action, arguments = pop(queue)
            self.count += 1
            action(*arguments)
        return self._stopped

    def stop(self) -> None:
        """Make `run` return after the current event."""
        self._stopped = True
