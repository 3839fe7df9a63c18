"""How much each user, or each address, may ask of this node."""

from __future__ import annotations

from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.frontend.request_metrics import RequestStats

FIRST_ROOM = 1024


class Allowances:
    """The `RateLimiter` of each of them. Those who have asked for nothing lately are forgotten."""

    def __init__(self, stats: RequestStats, *, per_s: int = 0, in_flight: int = 0) -> None:
        self._stats = stats
        self._per_s = per_s
        self._in_flight = in_flight
        self._known: dict[str, RateLimiter] = {}
        self._room = FIRST_ROOM
        self._refused = 0

    def of(self, who: str) -> RateLimiter | None:
        """What they may ask for; None for as much as they like."""
        if not self._per_s and not self._in_flight:
            return None
        allowance = self._known.get(who)
        if allowance is None:
            if len(self._known) >= self._room:
                self._forget()
            allowance = RateLimiter(self._stats, per_s=self._per_s, in_flight=self._in_flight)
            self._known[who] = allowance
        return allowance

    def _forget(self) -> None:
        for who, allowance in list(self._known.items()):
            if allowance.is_idle:
                self._refused += allowance.refused
                del self._known[who]
        self._room = max(FIRST_ROOM, 2 * len(self._known))

    @property
    def refused(self) -> int:
        """Requests that were too much."""
        return self._refused + sum(allowance.refused for allowance in self._known.values())
