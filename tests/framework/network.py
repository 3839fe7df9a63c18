"""`fastkv.chaos.injection.proxy` for tests without an event loop: delayed, partitioned and slow links."""

import asyncio
import threading
from collections.abc import Collection, Coroutine, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Self

from fastkv.chaos.injection.proxy import BLOCKED, PASS, Links, Pipe, Rule
from fastkv.chaos.local.node import Node


@dataclass
class Line:
    """A bandwidth that all traffic from one group of nodes to another shares."""

    sources: Collection[str]
    targets: Collection[str]
    bytes_per_s: int
    crossed_bytes: int = 0


class Network(Links):
    """Proxies on a thread of their own, as a context manager. A rule is in effect when the call returns."""

    def __init__(self, nodes: Mapping[str, tuple[int, int]]) -> None:
        super().__init__(nodes)
        self.bytes_per_s: dict[int, int] = {}
        """The bandwidth that all connections to a node's own port share. Replies are not slowed."""
        self._free_at: dict[int, float] = {}
        self.line: Line | None = None

    def __enter__(self) -> Self:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="links", daemon=True)
        self._thread.start()
        self._wait(self.start())
        return self

    def __exit__(self, *error: object) -> None:
        self._wait(self.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _wait(self, coroutine: Coroutine[Any, Any, None]) -> None:
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def receive(self, pipe: Pipe, data: bytes) -> None:
        if (line := self.line) and pipe.source in line.sources and pipe.target in line.targets:
            line.crossed_bytes += len(data)
            port, bytes_per_s = 0, line.bytes_per_s
        elif (port := pipe.receiver.transport.get_extra_info("peername")[1]) in self.bytes_per_s:
            bytes_per_s = self.bytes_per_s[port]
        else:
            return super().receive(pipe, data)
        # A late wake-up is made up for, so that a busy machine does not lower the rate.
        begins_at = max(self._free_at.get(port, 0), self._loop.time() - 0.1)
        self._free_at[port] = begins_at + len(data) / bytes_per_s
        pipe.sender.transport.max_size = 64 << 10       # of one read
        pipe.sender.throttle(True)      # until the delivery, so that the sender's socket fills up
        self._loop.call_at(self._free_at[port], pipe.receive, data)
        return None

    def set_between(self, sources: Iterable[Node], targets: list[Node], rule: Rule) -> None:
        """Set the rule for one direction."""
        for source in sources:
            for target in targets:
                self._loop.call_soon_threadsafe(self.set, source.node_id, target.node_id, rule)
        self._wait(asyncio.sleep(0))

    def set_around(self, node: Node, others: list[Node], rule: Rule) -> None:
        """Set the rule for both directions between a node and others."""
        self.set_between([node], others, rule)
        self.set_between(others, [node], rule)

    def lose_in_flight(self, one: Node, other: Node) -> None:
        """Discard all further data on the connections between two nodes, until `break_lossy`."""
        self._loop.call_soon_threadsafe(self.make_half_open, one.node_id, other.node_id)
        self._wait(asyncio.sleep(0))

    def break_lossy(self) -> None:
        """Close the connections that `lose_in_flight` has affected."""
        self._loop.call_soon_threadsafe(self.close_half_open)
        self._wait(asyncio.sleep(0))

    @contextmanager
    def cut_off(self, node: Node, others: list[Node]) -> Iterator[None]:
        """Block traffic between a node and others. Data sent meanwhile arrives afterwards."""
        self.set_around(node, others, BLOCKED)
        try:
            yield
        finally:
            self.set_around(node, others, PASS)
