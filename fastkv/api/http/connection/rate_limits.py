"""Applies the limits of a user or an address to a request. `_core/frontend/rate_limit.pyx` explains them."""

from collections.abc import Callable

from fastkv._core.frontend.rate_limit import RATE_LIMITED_MESSAGE, Pacer, RateLimiter
from fastkv.api.http.request import Request
from fastkv.api.http.responses import RETRY_AFTER, HttpError
from fastkv.api.memory_costs import REQUEST_BYTES


def within_limits(limiter: RateLimiter, request: Request, proceed: Callable[[], None]) -> None:
    """Count a request and call `proceed`, or raise HttpError. A part of a pipeline or of a scan waits instead."""
    if request.connection.is_pipelining or b"cursor=" in request.query:
        _Part(limiter, request, proceed).attempt()
    else:
        _count(limiter, request, is_paid=False)
        proceed()


def _count(limiter: RateLimiter, request: Request, *, is_paid: bool) -> None:
    is_allowed = limiter.acquire(is_paid=is_paid)
    if not is_allowed:
        for earlier in request.rate_limiters:
            earlier.refund()
    if request.op == "watch":       # watches have their own limit
        limiter.release()
    else:
        request.rate_limiters += (limiter,)
    if not is_allowed:
        raise HttpError(429, "OVERLOADED", RATE_LIMITED_MESSAGE.decode(), headers=RETRY_AFTER)


class _Part:
    """A request that may wait for a limiter. It is a `LongLivedResponse` meanwhile."""

    memory_bytes = REQUEST_BYTES

    def __init__(self, limiter: RateLimiter, request: Request, proceed: Callable[[], None]) -> None:
        self._limiter = limiter
        self._request = request
        self._proceed = proceed
        self._pacer: Pacer | None = Pacer(self._on_paced)
        """None once the wait is over, because it refers to this object."""

    def attempt(self) -> None:
        """Begin the request, or wait."""
        pacer = self._pacer
        assert pacer is not None
        if pacer.pay(self._limiter, None) and pacer.find_place(self._limiter, None):
            self._begin()
        else:
            self._request.is_held = True
            self._request.long_lived = self

    def _on_paced(self) -> None:
        self._request.resume(self.attempt)

    def _begin(self) -> None:
        is_paid = self._pacer is not None and self._pacer.is_paid
        self.cancel()
        self._request.long_lived = None
        _count(self._limiter, self._request, is_paid=is_paid)
        self._proceed()

    def finish_now(self) -> None:
        """Begin or refuse the request, because its client may have given up."""
        self._request.resume(self._begin)
        if self._request.long_lived is not None:    # such as a watch, which would keep the connection open
            self._request.long_lived.finish_now()

    def cancel(self) -> None:
        """Stop waiting."""
        if self._pacer is not None:
            self._pacer.cancel()
            self._pacer = None
