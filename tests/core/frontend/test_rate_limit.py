"""The rate limiter for a user or an address. `test_binary_connection.py` tests its use by a connection."""

import time

from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.frontend.request_metrics import RequestStats


def test_without_limits_everything_is_counted_and_allowed() -> None:
    allowance = RateLimiter(RequestStats(), per_s=0, in_flight=0)
    assert all(allowance.acquire() for _ in range(1000))
    assert (allowance.in_flight, allowance.refused) == (1000, 0)


def test_concurrency_limit() -> None:
    allowance = RateLimiter(RequestStats(), per_s=0, in_flight=2)
    assert [allowance.acquire() for _ in range(4)] == [True, True, False, False]
    for _ in range(4):      # those that were refused have an answer, too
        allowance.release()
    assert allowance.acquire()
    assert (allowance.in_flight, allowance.refused) == (1, 2)


def test_rate_limit_with_a_burst_of_one_second() -> None:
    stats = RequestStats()
    stats.update_clock()
    began = time.monotonic()
    allowance = RateLimiter(stats, per_s=1000, in_flight=0)
    taken = 0
    while allowance.refused < 50:
        taken += allowance.acquire()
        allowance.release()
    passed = time.monotonic() - began
    assert 1000 <= taken <= 1000 + 1000 * passed + 1


def test_a_refused_request_costs_nothing() -> None:
    allowance = RateLimiter(RequestStats(), per_s=5, in_flight=1)
    assert [allowance.acquire() for _ in range(100)].count(True) == 1
    for _ in range(100):
        allowance.release()
    assert [(allowance.acquire(), allowance.release())[0] for _ in range(4)] == [True] * 4


def test_limiter_is_idle_once_its_credit_is_refilled() -> None:
    allowance = RateLimiter(RequestStats(), per_s=0, in_flight=3)
    assert allowance.is_idle
    allowance.acquire()
    assert not allowance.is_idle
    allowance.release()
    assert allowance.is_idle
    spent = RateLimiter(RequestStats(), per_s=1, in_flight=0)
    spent.acquire()
    spent.release()
    assert not spent.is_idle
