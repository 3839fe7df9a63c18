"""Resolves host names for every connection attempt, without blocking the event loop.

In containers, a peer's address changes at each start and its name may temporarily not exist; a DNS server may respond
late or never. The event loop's own resolver uses four threads that cannot be cancelled, so a few stalled lookups would
block all others and delay process exit. Each lookup therefore has its own daemon thread, and callers share a lookup
that is in flight. If a lookup fails, the last result is used; this is safe because a peer must identify itself anyway.
"""

import asyncio
import contextlib
import ipaddress
import logging
import socket
import threading
from collections.abc import Callable
from itertools import zip_longest

log = logging.getLogger(__name__)

Lookup = Callable[[str], list[str]]


def system_lookup(host: str) -> list[str]:
    """Return a host's addresses in the order in which to try them. May block. Raise OSError if there are none."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except UnicodeError as error:      # an empty or overlong label
        raise OSError(f"{host!r} is not a valid host name: {error}") from None
    return _interleaved(list(dict.fromkeys(str(address[0]) for _, _, _, _, address in found)))


def _interleaved(addresses: list[str]) -> list[str]:
    """Alternate between IPv6 and IPv4, starting with the family of the first address (RFC 8305, section 4).

    If one family is unreachable, the other is then tried early.
    """
    first = [address for address in addresses if (":" in address) == (":" in addresses[0])]
    second = [address for address in addresses if address not in first]
    return [address for pair in zip_longest(first, second) for address in pair if address is not None]


class Resolver:
    """An asynchronous DNS resolver that falls back to each host's last result."""

    def __init__(self, lookup: Lookup = system_lookup) -> None:
        self._lookup = lookup
        self._in_flight: dict[str, asyncio.Future[list[str]]] = {}
        self._last: dict[str, list[str]] = {}

    async def addresses(self, host: str, timeout_s: float) -> list[str]:
        """Return at least one address. Raise OSError if the lookup fails or times out with no earlier result."""
        with contextlib.suppress(ValueError):
            return [str(ipaddress.ip_address(host))]
        future = self._in_flight.get(host)
        if future is None:
            future = self._in_flight[host] = self._start_lookup(host)
        # Not wait_for, which would cancel a lookup that other callers and the next attempt share.
        await asyncio.wait((future,), timeout=timeout_s)
        if future.done() and future.exception() is None:
            return future.result()
        reason = future.exception() if future.done() else f"timed out after {timeout_s:g} s"
        if host in self._last:
            log.debug("%s cannot be resolved (%s); using the last known addresses", host, reason)
            return self._last[host]
        raise OSError(f"{host} cannot be resolved: {reason}")

    def _start_lookup(self, host: str) -> asyncio.Future[list[str]]:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[list[str]] = loop.create_future()

        def on_done(found: list[str], error: OSError | None) -> None:
            self._in_flight.pop(host, None)
            if error is None:
                self._last[host] = found
                future.set_result(found)
            else:
                future.set_exception(error)
                future.exception()     # mark as retrieved, because there may be no waiter left

        def run() -> None:
            found: list[str] = []
            error: OSError | None = None
            try:
                found = self._lookup(host)
            except OSError as failure:
                error = failure
            with contextlib.suppress(RuntimeError):     # the event loop is closed
                loop.call_soon_threadsafe(on_done, found, error)

        threading.Thread(target=run, name=f"lookup of {host}", daemon=True).start()
        return future
