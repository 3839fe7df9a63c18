"""The simulated network. It delays every frame, may drop, duplicate or reorder frames, and may break links.

As with TCP, a frame reaches the right process intact or not at all, and a sender eventually notices a broken link.
Unlike TCP, a working link may drop, duplicate and reorder frames. It does not duplicate those that no higher layer
guards against, such as a forwarded batch without a tag.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol

from fastkv._core.codes import FRAME_HEADER_BYTES, Opcode
from fastkv.wire.peer import decode_forward
from tests.sim.events import MS, Events

DUPLICABLE = frozenset({Opcode.RAFT, Opcode.APPEND, Opcode.RELAY, Opcode.EXECUTE, Opcode.EXECUTE_REPLY})
Link = tuple[str, str]


def _is_duplicable(frame: bytes) -> bool:
    if frame[4] == Opcode.FORWARD:
        return decode_forward(frame[FRAME_HEADER_BYTES:]).tag is not None
    return frame[4] in DUPLICABLE


@dataclass(frozen=True, slots=True)
class Conditions:
    """The rates of loss, duplication and delay."""

    loss: float = 0.0
    duplicate: float = 0.0
    slow: float = 0.0
    """The share of frames that are delayed by up to `slow_us`."""
    slow_us: int = 60 * MS

    def __str__(self) -> str:
        if self == RELIABLE:
            return "fair weather"
        shares = f"{self.loss:.0%} lost, {self.duplicate:.0%} twice, {self.slow:.0%}"
        return f"bad weather: {shares} up to {self.slow_us // MS} ms late"


RELIABLE = Conditions()


class Host(Protocol):
    """One process on the network. A restarted node is a new host."""

    alive: bool

    def receive(self, sender: str, frame: bytes) -> None:
        """Deliver a frame."""

    def lost(self, peer: str) -> None:
        """Report that the link to a peer broke."""


class Network:
    """Delivers frames between nodes. `cut` holds the one-way links that drop everything."""

    def __init__(self, events: Events, *, wire_us: int = 450, detours: float = 0.0) -> None:
        self.conditions = RELIABLE
        self.cut: set[Link] = set()
        self.sites: dict[str, str] = {}
        """The site of each node."""
        self.site_delay_us = 0
        self.has_link_between_sites = True
        self.delivered = 0
        self.lost = 0
        self._events = events
        self._wire_us = wire_us
        self._detours = detours
        self._hosts: dict[str, Host] = {}
        self._busy_until: dict[Link, int] = {}

    def plug_in(self, node: str, host: Host) -> None:
        """Register a process that has started."""
        self._hosts[node] = host

    def unplug(self, node: str) -> None:
        """Remove a process. Frames in flight to it are lost, and the other hosts notice after a delay."""
        del self._hosts[node]
        for other in self._hosts:
            self._notice_later(other, node)

    def is_connected(self, a: str, b: str) -> bool:
        """Return whether both directions between two nodes work, which a new connection needs."""
        return not self._drops(a, b) and not self._drops(b, a)

    def _drops(self, sender: str, receiver: str) -> bool:
        is_severed = not self.has_link_between_sites and self.sites[sender] != self.sites[receiver]
        return is_severed or (sender, receiver) in self.cut

    def send(self, sender: str, receiver: str, host: Host, frame: bytes) -> None:
        """Schedule the delivery of a frame, unless it is lost."""
        random, conditions = self._events.rng.random, self.conditions
        if self._drops(sender, receiver) or (conditions.loss and random() < conditions.loss):
            self.lost += 1
            return
        self._arrives_later(sender, receiver, host, frame)
        if conditions.duplicate and _is_duplicable(frame) and random() < conditions.duplicate:
            self._arrives_later(sender, receiver, host, frame)

    def _arrives_later(self, sender: str, receiver: str, host: Host, frame: bytes) -> None:
        events, conditions = self._events, self.conditions
        random = events.rng.random
        delay = 50 + int(random() * self._wire_us)
        distance = self.site_delay_us if self.site_delay_us and self.sites[sender] != self.sites[receiver] else 0
        if self._detours and random() < self._detours:
            delay *= 4
        elif conditions.slow and random() < conditions.slow:
            delay += int(random() * conditions.slow_us)
        else:
            link, at = (sender, receiver), events.now + delay
            if at < self._busy_until.get(link, 0):
                at = self._busy_until[link]
                delay = at - events.now
            self._busy_until[link] = at
        events.after(distance + delay, self._arrive, sender, receiver, host, frame)

    def _arrive(self, sender: str, receiver: str, host: Host, frame: bytes) -> None:
        if host.alive and not self._drops(sender, receiver):
            self.delivered += 1
            host.receive(sender, frame)
        else:
            self.lost += 1

    # -- broken links ------------------------------------------------------------------------------------------------

    def break_links(self, links: Iterable[Link]) -> None:
        """Cut exactly these links. Only some senders notice."""
        self.cut.clear()
        for sender, receiver in links:
            self.cut.add((sender, receiver))
            if sender in self._hosts and self._events.chance(0.5):
                self._notice_later(sender, receiver)

    def heal(self) -> None:
        """Restore every link."""
        self.cut.clear()

    def _notice_later(self, who: str, lost: str) -> None:
        self._events.after(self._events.between(0, 50 * MS), self._notice, self._hosts[who], lost)

    @staticmethod
    def _notice(host: Host, lost: str) -> None:
        if host.alive:
            host.lost(lost)


def between_sides(left: Iterable[str], right: Iterable[str], *, one_way: bool = False) -> list[Link]:
    """Return the links from one side to the other, and back unless `one_way` is set."""
    right = list(right)
    there = [(a, b) for a in left for b in right]
    return there if one_way else there + [(b, a) for a, b in there]
