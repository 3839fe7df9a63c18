"""Closes the client sockets that a forked child inherits, so that a connection ends when the parent closes it.

Each descriptor is replaced with /dev/null instead of being freed, because the inherited event loop may still close that
descriptor number.
"""

import os
import weakref
from typing import Protocol


class SocketOwner(Protocol):
    """An object that owns a socket."""

    def fileno(self) -> int | None:
        """Return the socket's file descriptor, or None if it is closed."""


_socket_owners: weakref.WeakSet[SocketOwner] = weakref.WeakSet()


def close_after_fork(holder: SocketOwner) -> None:
    """Close this socket in every child process that is forked from now on."""
    _socket_owners.add(holder)


def _close_inherited_sockets() -> None:
    null = os.open(os.devnull, os.O_RDWR)
    for holder in list(_socket_owners):
        number = holder.fileno()
        if number is not None:
            os.dup2(null, number, inheritable=False)
    os.close(null)


if hasattr(os, "register_at_fork"):  # Windows does not fork
    os.register_at_fork(after_in_child=_close_inherited_sockets)
