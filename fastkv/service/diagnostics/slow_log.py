"""One node's slow requests. Each API has its own list, so that delayed requests do not displace their cause."""

import time
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import NamedTuple

from fastkv._core.frontend.request_metrics import SlowFilter
from fastkv.service.diagnostics.fields import Json, as_field
from fastkv.storage.wall_clock import ClockSetting

NEVER_US = (1 << 63) - 1


class SlowClient(NamedTuple):
    """The sender of a request. A field is empty if it is unknown."""

    address: str = ""
    user: str = ""
    name: str = ""


def logged_key(key: bytes, *, is_prefix: bool) -> Json:
    """Return an item of an entry's `keys`. A key that was shortened counts as a prefix."""
    return as_field("prefix" if is_prefix else "key", key)


class SlowLog:
    """The newest requests that have reached a threshold."""

    def __init__(self) -> None:
        self._filters: list[SlowFilter] = []
        self._entries: defaultdict[str, deque[Json]] = defaultdict(deque)
        self._threshold_us, self._length, self._last_id = NEVER_US, 0, 0
        self._setting = ClockSetting.current()

    def configure(self, threshold_us: int, length: int) -> None:
        """Set the threshold, which is negative for none, and the number of entries for each API."""
        self._threshold_us, self._length = NEVER_US if threshold_us < 0 else threshold_us, length
        resized = {api: deque(entries, length) for api, entries in self._entries.items()}
        self._entries = defaultdict(partial(deque, maxlen=length), resized)
        for each in self._filters:
            each.threshold_us = self._threshold_us

    def connect(self, slow: SlowFilter, on_slow: Callable[..., object]) -> None:
        """Keep the threshold of an API's filter current. `on_slow` must call `add`."""
        slow.on_slow, slow.threshold_us = on_slow, self._threshold_us
        self._filters.append(slow)

    def add(self, api: str, client: SlowClient, words: Sequence[bytes], took_us: int, **details: object) -> None:
        """Record a request that has just ended. Its ID is the time in microseconds, which orders those of all nodes."""
        self._follow_clock()
        self._last_id = max(self._last_id + 1, time.time_ns() // 1000)
        self._entries[api].append({
            "id": self._last_id, "time": self._last_id / 1e6, "duration_us": took_us, "api": api,
            "words": [word.decode("latin-1") for word in words], **client._asdict(), **details,
        })  # fmt: skip

    def report(self, request: Json) -> Json:
        """Return the number of entries, and the first `limit` of them by `order`, a field, in descending order."""
        self._follow_clock()
        entries = [entry for each in self._entries.values() for entry in each]
        entries.sort(key=lambda entry: entry[request["order"]], reverse=True)
        return {"count": len(entries), "entries": entries[: request["limit"]]}

    def _follow_clock(self) -> None:
        """Move the entries with a step of the clock. Those from the future would otherwise hide all later ones."""
        setting = ClockSetting.current()
        if step_us := round(1e6 * self._setting.step_to(setting)):
            self._setting = setting
            self._last_id += step_us
            for entry in chain.from_iterable(self._entries.values()):
                entry["id"] += step_us
                entry["time"] = entry["id"] / 1e6

    def reset(self, request: Json) -> Json:
        """Discard all entries."""
        self._entries.clear()
        return {}
