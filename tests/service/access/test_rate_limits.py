"""Who shares an allowance, and whose is forgotten."""

from typing import Any

import pytest

from fastkv._core.frontend.request_metrics import RequestStats
from fastkv.net.peer_address import network_of
from fastkv.service.access.rate_limits import MIN_CAPACITY, RateLimiterRegistry


def test_without_limits_nothing_is_tracked() -> None:
    assert RateLimiterRegistry(RequestStats()).of("10.0.0.1") is None


def test_each_client_has_a_limiter_and_idle_ones_are_evicted() -> None:
    allowances = RateLimiterRegistry(RequestStats(), in_flight=1)
    busy = allowances.of("busy")
    assert busy is not None
    assert (busy.acquire(), busy.acquire()) == (True, False)
    resting = allowances.of("resting")
    assert resting is not None
    assert (resting.acquire(), resting.acquire()) == (True, False)
    resting.release()
    resting.release()
    for number in range(MIN_CAPACITY):
        allowances.of(str(number))
    assert allowances.of("busy") is busy
    assert allowances.of("resting") is not resting
    assert allowances.refused == 2


@pytest.mark.parametrize(
    ("address", "network"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ("fe80::1%eth0", "fe80::/64"),
    ],
)
def test_addresses_of_one_subnet_share_a_limiter(address: str, network: str) -> None:
    about: dict[str, Any] = {"peername": (address, 1234)}
    assert network_of(about.get) == network


def test_a_closed_connection_has_no_address() -> None:
    assert network_of({}.get) == ""
