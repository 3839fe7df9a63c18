"""Notifies systemd that the node is ready or stopping; see sd_notify(3).

systemd names a datagram socket in NOTIFY_SOCKET, and each datagram has lines such as `READY=1`. The protocol is simple
enough to need no library. If the variable is not set, nothing is sent.
"""

import logging
import os
import socket

log = logging.getLogger(__name__)

VARIABLE = "NOTIFY_SOCKET"
READY = "READY=1"
"""The node is listening. It may have no leader yet (see /readyz), because a start must not wait for other machines."""
STOPPING = "STOPPING=1"
TIMEOUT_S = 1.0
"""How long to wait if the service manager's datagram queue is full."""


def notify(*lines: str) -> bool:
    """Send the lines to the service manager. Return False if there is none or sending fails, which is not fatal.

    This may block, so do not call it on the event loop.
    """
    path = os.environ.get(VARIABLE, "")
    if not path:
        return False
    # A leading @ denotes the abstract socket namespace, whose names start with a NUL byte.
    address = "\0" + path[1:] if path.startswith("@") else path
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sender:
            sender.settimeout(TIMEOUT_S)
            sender.sendto("\n".join(lines).encode(), address)
    except OSError as error:
        log.warning("cannot notify the service manager at %s=%s: %s", VARIABLE, path, error)
        return False
    return True
