"""Connects to a cluster by racing all addresses and keeping the first that completes the handshake.

A host name may resolve to several addresses, some of which are unreachable or lead to another service or a hung
process. DNS may not respond at all. None of this may delay a caller beyond its timeout.
"""

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from fastkv.client.addresses import Address
from fastkv.client.connection import Connection
from fastkv.client.settings import Settings
from fastkv.client.transport_errors import ClientClosed
from fastkv.errors import FastKVError
from fastkv.net.happy_eyeballs import AllFailed, race
from fastkv.net.resolver import Resolver


class Dialer:
    """Opens the connections of one client. See `Connection.open` for the callbacks."""

    def __init__(
        self,
        settings: Settings,
        on_lost: Callable[[Connection], None] = lambda _: None,
        on_silent: Callable[[Connection], bool] = lambda _: False,
        names: Resolver | None = None,
    ) -> None:
        self._settings = settings
        self._on_lost = on_lost
        self._on_silent = on_silent
        self._names = names or Resolver()
        self._in_progress: list[str] = []

    @property
    def pending_attempts(self) -> str:
        """A human-readable list of the attempts that await a response; empty if there are none."""
        return "; ".join(self._in_progress)

    async def first(self, addresses: Sequence[Address], clusters: Mapping[Address, str] | None = None) -> Connection:
        """Connect to the first node that responds, preferring earlier addresses. Raises AllFailed if none does.

        `clusters` has the name that is expected at some of the addresses.
        """
        expected = clusters or {}
        return await race([partial(self.open, each, expected.get(each, "")) for each in addresses], _close_loser)

    async def open(self, address: Address, cluster: str = "") -> Connection:
        """Resolve an address and connect to it. Raises the same errors as `Connection.open`.

        `cluster` is the expected name, if the settings have none.
        """
        settings = replace(self._settings, cluster=self._settings.cluster or cluster)
        timeout_s = settings.connect_timeout_s
        with self._waiting_for(f"no DNS response for {address.host}"):
            found = await self._names.addresses(address.host, timeout_s)
        try:
            return await race([partial(self._open_at, address, numeric, settings) for numeric in found], _close_loser)
        except AllFailed as failed:
            refusals = [error for error in failed.errors if isinstance(error, FastKVError)]
            if refusals or len(found) == 1:
                raise (refusals or failed.errors)[0] from None
            reasons = zip(found, failed.errors, strict=True)
            raise OSError("; ".join(f"{numeric}: {error}" for numeric, error in reasons)) from None

    async def _open_at(self, address: Address, numeric: str, settings: Settings) -> Connection:
        where = f" at {numeric}" if numeric != address.host else ""
        with self._waiting_for(f"no response from {address}{where}"):
            return await Connection.open(address, settings, self._on_lost, self._on_silent, numeric=numeric)

    @contextlib.contextmanager
    def _waiting_for(self, what: str) -> Iterator[None]:
        self._in_progress.append(what)
        try:
            yield
        finally:
            self._in_progress.remove(what)


def _close_loser(connection: Connection) -> None:
    connection.lose(ClientClosed("another address responded first"))
