"""A TCP load balancer that also observes the replies, and can lose one of them."""

import re
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress

from fastkv.chaos.injection.proxy import CLIENT, Pipe
from fastkv.chaos.local.ports import free_ports
from tests.framework.network import Network

ERROR_REPLY = re.compile(rb"(?:\A|\r\n)-([A-Z]+ [^\r]*)")
EXPECTED_ERRORS = re.compile(r"NOSCRIPT |ERR unknown subcommand '(SETINFO|MAINT_NOTIFICATIONS)'", re.IGNORECASE)
"""Redis 7.0 returns these too: clients load scripts on demand, and probe for newer features."""


class Forwarder(Network):
    """Connects each client to the first of `ports` that accepts."""

    def __init__(self, ports: Sequence[int]) -> None:
        (self.port,), self._ports = free_ports(1), ports
        super().__init__({"node": (self.port, 0)})
        self.errors: list[str] = []
        """The error replies and the connections that a node closed, which a library might retry silently."""
        self.intercepted = threading.Event()
        self._interception: tuple[bytes, Callable[[], None]] | None = None
        self._requests: dict[object, bytes] = {}

    def intercept(self, pattern: bytes, action: Callable[[], None]) -> None:
        """At the next exchange that matches `pattern`, call `action` and disconnect instead of delivering the reply.

        An exchange is the end of a request, followed by the start of its reply.
        """
        self._interception = (pattern, action)

    async def connect(self, node: str):
        for port in self._ports:
            self._nodes[node] = (self.port, port)
            with suppress(ConnectionError):
                return await super().connect(node)
        raise ConnectionRefusedError

    def receive(self, pipe: Pipe, data: bytes) -> None:
        if pipe.source == CLIENT:
            self._requests[pipe.sender] = data
        else:
            self.errors.extend(error.decode(errors="replace") for error in ERROR_REPLY.findall(data))
            if self._interception and re.search(self._interception[0], self._requests[pipe.receiver] + data, re.DOTALL):
                (_, action), self._interception = self._interception, None
                action()
                pipe.close()
                self.intercepted.set()
        pipe.receive(data)

    def disconnect(self, pipe: Pipe, error: Exception | None) -> None:
        if pipe.target == CLIENT and not pipe.receiver.transport.is_closing():
            self.errors.append("the node closed the connection")
        super().disconnect(pipe, error)
