"""What a forked process does about its parent's connections: it lets go of their sockets.

So a connection ends when the parent closes it. Another file takes the number of each socket in the child, because the
event loop that was copied may still close that number.
"""

from __future__ import annotations

import os
import weakref
from typing import Protocol


class SocketOwner(Protocol):
    """Somebody who has a socket."""

    def fileno(self) -> int | None:
        """The socket's number; None once it is closed."""


_socket_owners: weakref.WeakSet[SocketOwner] = weakref.WeakSet()


def close_after_fork(holder: SocketOwner) -> None:
    """Have every process that is forked from now on let go of this socket."""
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
