"""Local addresses that never respond, like a host that is down or behind a firewall."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager


@contextmanager
def silent(host: str, port: int = 0) -> Iterator[int]:
    """Yield a port whose accept queue is full, so that the kernel drops connection attempts."""
    with ExitStack() as opened:
        listener = opened.enter_context(socket.socket())
        listener.bind((host, port))
        listener.listen(0)
        address = listener.getsockname()
        for _ in range(8):      # connect until the queue is full
            waiting = opened.enter_context(socket.socket())
            waiting.settimeout(0.05)
            try:
                waiting.connect(address)
            except TimeoutError:
                break
        else:
            raise AssertionError("the queue is never full")
        yield address[1]
