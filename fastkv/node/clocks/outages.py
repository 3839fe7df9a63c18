"""Measures the time in which the cluster could accept no keep-alive, which pausable leases get back (docs/adr/0076).

Every node notes when it last knew the cluster to be available. A new leader, or one that has stalled, puts the time
since then into its next time entry. All times are cluster time.
"""

from typing import Final

MIN_STALL_MS: Final = 1000
"""A leader's shorter stalls are covered by the grace period. An idle node ticks more often than this."""
MARK_INTERVAL_MS: Final = 2000
"""The log gets the time at least this often. After a restart of all nodes, the outage is counted from there."""


class Outages:
    """One node's knowledge of the cluster's availability."""

    def __init__(self) -> None:
        self._available_ms = self._ran_ms = self._credited_ms = 0
        self._since_ms = 0
        """The start of an outage that this leader has yet to propose, or 0."""

    def confirm(self, available_ms: int, logged_ms: int) -> None:
        """Note that a leader had a majority at this time, unless the log does not cover the last outage yet."""
        if not self._since_ms and logged_ms >= self._credited_ms:
            self._available_ms = max(self._available_ms, available_ms)

    def take_over(self, now_ms: int, logged_ms: int) -> None:
        """Begin to lead, after an outage."""
        self._since_ms, self._ran_ms = max(self._available_ms, logged_ms), now_ms

    def step_down(self) -> None:
        """Leave any outage to the next leader."""
        self._since_ms = 0

    def check_stall(self, now_ms: int, logged_ms: int) -> None:
        """Note that the leader is running, and count a long time without that as an outage."""
        last_ms, self._ran_ms = max(self._ran_ms, logged_ms), now_ms
        if now_ms - last_ms >= MIN_STALL_MS and not self._since_ms:
            self._since_ms = last_ms

    def next_entry_ms(self, proposed_ms: int) -> int:
        """Return when the leader must propose a time entry, given the time of the last one."""
        return self._since_ms or proposed_ms + MARK_INTERVAL_MS

    def length_ms(self, now_ms: int) -> int:
        """Return the length of the outage for a time entry, or 0."""
        return max(0, now_ms - self._since_ms) if self._since_ms else 0

    def proposed(self, now_ms: int) -> None:
        """Note that a time entry has the outage."""
        if self._since_ms:
            self._since_ms, self._credited_ms = 0, now_ms
