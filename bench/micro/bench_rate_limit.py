"""The overhead of rate limiting per request."""

from bench.micro.measure import Measure
from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.frontend.request_metrics import RequestStats


def bench_acquire(measure: Measure) -> None:
    """Acquire and release a permit."""
    limiter = RateLimiter(RequestStats(), per_s=1_000_000_000, in_flight=1)

    def acquire_and_release() -> bool:
        allowed = limiter.acquire()
        limiter.release()
        return allowed

    measure.repeat(acquire_and_release)
    assert limiter.in_flight == 0
