"""Rate and concurrency limits per user or per client address."""

from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.frontend.request_metrics import RequestStats

MIN_CAPACITY = 1024


class RateLimiterRegistry:
    """Holds one `RateLimiter` per user or address. Idle limiters are evicted."""

    def __init__(self, stats: RequestStats, *, per_s: int = 0, in_flight: int = 0) -> None:
        self._stats = stats
        self._per_s = per_s
        self._in_flight = in_flight
        self._limiters: dict[str, RateLimiter] = {}
        self._capacity = MIN_CAPACITY
        self._refused = 0

    def configure(self, per_s: int, in_flight: int) -> None:
        """Change the limits. A caller that keeps a limiter must then call `of` again."""
        self._per_s, self._in_flight, self._refused, self._limiters = per_s, in_flight, self.refused, {}

    def of(self, name: str) -> RateLimiter | None:
        """Return the limiter for a user or address, or None if no limit is configured."""
        if not self._per_s and not self._in_flight:
            return None
        limiter = self._limiters.get(name)
        if limiter is None:
            if len(self._limiters) >= self._capacity:
                self._evict_idle()
            limiter = RateLimiter(self._stats, per_s=self._per_s, in_flight=self._in_flight)
            self._limiters[name] = limiter
        return limiter

    def _evict_idle(self) -> None:
        for name, limiter in list(self._limiters.items()):
            if limiter.is_idle:
                self._refused += limiter.refused
                del self._limiters[name]
        self._capacity = max(MIN_CAPACITY, 2 * len(self._limiters))

    @property
    def refused(self) -> int:
        """The total number of requests rejected by these limiters."""
        return self._refused + sum(limiter.refused for limiter in self._limiters.values())
