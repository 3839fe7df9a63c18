"""Addresses of this machine that answer nothing, as one does behind a firewall, or whose machine is gone."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager


@contextmanager
def silent(host: str, port: int = 0) -> Iterator[int]:
    """Nobody who connects there hears anything: the queue of who waits is full, so the kernel drops what comes."""
    with ExitStack() as opened:
        listener = opened.enter_context(socket.socket())
        listener.bind((host, port))
        listener.listen(0)
        address = listener.getsockname()
        for _ in range(8):      # as many as the kernel takes, and one that it does not
            waiting = opened.enter_context(socket.socket())
            waiting.settimeout(0.05)
            try:
                waiting.connect(address)
            except TimeoutError:
                break
        else:
            raise AssertionError("the queue is never full")
        yield address[1]
