"""Decides when the leader corrects the offset between cluster time and Unix time (docs/adr/0116).

A Unix time that is ahead deletes keys whose absolute deadline has not come, whereas one that is behind only keeps them
longer. The leader therefore follows the voters' clocks back almost immediately, and forward only once they persist.
"""

from typing import Final

TOLERATED_ERROR_MS: Final = 1000
"""A smaller error is left alone, because each correction changes the absolute deadlines that clients read back."""
REPORTED_SKEW_MS: Final = 5000
"""A node whose clock differs more reports a problem. The alert FastkvClockIsWrong has the same threshold."""
BACKWARD_DELAY_MS: Final = 500
FORWARD_DELAY_MS: Final = 10_000
EARLIEST_PLAUSIBLE_MS: Final = 1_577_836_800_000
"""The start of 2020. An earlier clock has not been set."""


def becomes_plausible(before_ms: int, after_ms: int) -> bool:
    """Return whether the step between two Unix times is that of a clock that is set for the first time."""
    return before_ms < EARLIEST_PLAUSIBLE_MS <= after_ms


class Correction:
    """Tracks for how long the voters' clocks have differed from the cluster's Unix time in one direction."""

    def __init__(self) -> None:
        self._since_ms: int | None = None
        self._is_forward = False

    def reset(self) -> None:
        """Start to observe from scratch."""
        self._since_ms = None

    def is_due(self, unix_ms: int, error_ms: int, steady_ms: int, *, is_urgent: bool = False) -> bool:
        """Observe that the clocks are `error_ms` ahead of `unix_ms`, and return whether to follow them now."""
        if abs(error_ms) <= TOLERATED_ERROR_MS or becomes_plausible(unix_ms + error_ms, unix_ms):
            self.reset()
            return False
        is_forward = error_ms > 0
        if self._since_ms is None or is_forward != self._is_forward:
            self._since_ms = steady_ms
            self._is_forward = is_forward
        is_doubtful = is_forward and not becomes_plausible(unix_ms, unix_ms + error_ms)
        return is_urgent or steady_ms - self._since_ms >= (FORWARD_DELAY_MS if is_doubtful else BACKWARD_DELAY_MS)
