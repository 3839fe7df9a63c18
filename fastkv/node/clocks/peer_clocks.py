"""Measures how long a peer's status was in transit, using monotonic clocks.

A status can wait in a socket for as long as its receiver is paused, and the arrival time does not show that. So each
status carries the sender's monotonic clock, from which the receiver maintains a lower bound on that clock. A status
whose clock is below the bound is at least that much older than it looks. Each status also echoes the sender's bound on
the receiver's clock: the status was sent after that moment, which gives an upper bound on its age.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from fastkv.node.interfaces import ClockReading


class Age(NamedTuple):
    """The lower and upper bound on the age of a status."""

    least_ns: int = 0
    most_ns: int | None = None
    """None if the sender has received no status from this node yet."""


class _Bound(NamedTuple):
    run: str
    peer_ns: int
    own_ns: int


class PeerClocks:
    """A lower bound on each peer's monotonic clock. Two clock rates differ by at most the fraction `drift`."""

    def __init__(self, node_id: str, clock: Callable[[], int], wall_ms: Callable[[], int], drift: float) -> None:
        self._node_id = node_id
        self._clock = clock
        self._wall_ms = wall_ms
        self._slowest = 1 - drift
        self._run = f"{wall_ms():x}-{clock():x}"
        self._bounds: dict[str, _Bound] = {}

    def read(self, peers: Iterable[str]) -> ClockReading:
        """Read this node's clocks for a status to `peers`."""
        now_ns = self._clock()
        echoes = {peer: self._advance(self._bounds[peer], now_ns) for peer in peers if peer in self._bounds}
        return ClockReading(self._run, now_ns, self._wall_ms(), echoes)

    def measure(self, node_id: str, reading: ClockReading | None) -> Age:
        """Return the age of a status that has just arrived, and update the bound of its sender's clock."""
        if reading is None:
            return Age()
        now_ns, bound, least_ns = self._clock(), self._bounds.get(node_id), 0
        if bound is not None and bound.run == reading.run:
            least_ns = max(0, self._advance(bound, now_ns) - reading.steady_ns)
        echo_ns, most_ns = reading.echoes.get(self._node_id), None
        if echo_ns is not None and echo_ns <= now_ns:       # a later echo predates this machine's reboot
            most_ns = int((now_ns - echo_ns) / self._slowest)
            least_ns = min(least_ns, most_ns)
        self._bounds[node_id] = _Bound(reading.run, reading.steady_ns + least_ns, now_ns)
        return Age(least_ns, most_ns)

    def convert(self, node_id: str, own_ns: int) -> int:
        """Return a lower bound on a peer's clock at a time of this node's clock, or 0 if none is known."""
        bound = self._bounds.get(node_id)
        return 0 if bound is None else self._advance(bound, own_ns)

    def _advance(self, bound: _Bound, own_ns: int) -> int:
        passed_ns = own_ns - bound.own_ns
        return bound.peer_ns + int(passed_ns * self._slowest if passed_ns >= 0 else passed_ns / self._slowest)
