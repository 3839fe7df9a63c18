"""Exponential backoff with jitter, so that retries neither overload a struggling cluster nor arrive in step."""

import random


class Backoff:
    """Doubles the delay up to a cap, and subtracts a random fraction of up to half."""

    __slots__ = ("_cap_s", "_first_s", "_next_s", "_rng")

    def __init__(self, rng: random.Random, *, first_s: float = 0.01, cap_s: float = 0.5) -> None:
        self._rng = rng
        self._first_s = first_s
        self._cap_s = cap_s
        self._next_s = first_s

    def next_s(self) -> float:
        """Return the next delay in seconds."""
        pause_s = self._next_s
        self._next_s = min(self._cap_s, 2 * pause_s)
        return pause_s * self._rng.uniform(0.5, 1.0)

    def reset(self) -> None:
        """Return to the shortest delay, after a success."""
        self._next_s = self._first_s
