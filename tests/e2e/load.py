"""Continuous writers, for tests that change a cluster under load."""

from __future__ import annotations

import time
from functools import partial
from typing import Any

import fastkv
from tests.e2e.background import Background


class Writers(Background):
    """Threads that each put increasing values under their own key, through the client library.

    `failures` holds the errors, `acknowledged` the latest acknowledged value of each key, and `longest_gap_s` the
    longest time without any acknowledged write.
    """

    FIRST_WRITES = 20

    def __init__(self, endpoints: str, count: int = 8, *, exactly_once: bool = True, **options: Any) -> None:
        super().__init__(*(partial(self._write, f"writer-{number}") for number in range(count)))
        self.acknowledged: dict[str, int] = {}
        self.longest_gap_s = 0.0
        self._newest = time.monotonic()
        self._client = fastkv.connect(endpoints, exactly_once=exactly_once, timeout=60, **options)

    def _write(self, key: str) -> None:
        number = 0
        while not self.ended.is_set():
            number += 1
            try:
                self._client.put(key, str(number))
            except fastkv.FastKVError as error:
                self.failures.append(f"{key} {number}: {error!r}")
                continue
            self._acknowledged(key, number)

    def _acknowledged(self, key: str, number: int) -> None:
        with self.lock:
            now = time.monotonic()
            self.longest_gap_s = max(self.longest_gap_s, now - self._newest)
            self._newest = now
            self.writes += 1
            self.acknowledged[key] = number

    def lost(self) -> list[str]:
        """Return the acknowledged values that are missing. Call this after the writers have stopped."""
        with self._client as kv:
            return [
                f"{key}: {kv.get(key).value!r}, not {number}"
                for key, number in self.acknowledged.items()
                if kv.get(key).value != str(number).encode()
            ]
