"""How a client reaches nodes: it tries all addresses side by side, and takes the first that answers a HELLO.

A name may have several addresses, of which some are silent, lead to somebody else, or to a process that hangs; a name
server may not answer. None of that may cost a caller more than its own timeout.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from fastkv.client.addresses import Address
from fastkv.client.connection import Connection
from fastkv.client.settings import Settings
from fastkv.client.transport_errors import ClientClosed
from fastkv.errors import FastKVError
from fastkv.net.happy_eyeballs import AllFailed, race
from fastkv.net.resolver import Resolver


class Dialer:
    """Opens connections for one client, which is told of their ends as `Connection` says."""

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
        """The nodes that have not answered yet, for people; empty while the client dials none."""
        return "; ".join(self._in_progress)

    async def first(self, addresses: Sequence[Address]) -> Connection:
        """Connect to one of several nodes; early ones of the list come first. AllFailed says why none answered."""
        return await race([partial(self.open, address) for address in addresses], _close_loser)

    async def open(self, address: Address) -> Connection:
        """A connection to the node at an address. Errors as of `Connection.open`."""
        timeout_s = self._settings.connect_timeout_s
        with self._waiting_for(f"no DNS response for {address.host}"):
            found = await self._names.addresses(address.host, timeout_s)
        try:
            return await race([partial(self._open_at, address, numeric) for numeric in found], _close_loser)
        except AllFailed as failed:
            refusals = [error for error in failed.errors if isinstance(error, FastKVError)]
            if refusals or len(found) == 1:
                raise (refusals or failed.errors)[0] from None
            reasons = zip(found, failed.errors, strict=True)
            raise OSError("; ".join(f"{numeric}: {error}" for numeric, error in reasons)) from None

    async def _open_at(self, address: Address, numeric: str) -> Connection:
        where = f" at {numeric}" if numeric != address.host else ""
        with self._waiting_for(f"no response from {address}{where}"):
            return await Connection.open(address, self._settings, self._on_lost, self._on_silent, numeric=numeric)

    @contextlib.contextmanager
    def _waiting_for(self, what: str) -> Iterator[None]:
        self._in_progress.append(what)
        try:
            yield
        finally:
            self._in_progress.remove(what)


def _close_loser(connection: Connection) -> None:
    connection.lose(ClientClosed("another address responded first"))
