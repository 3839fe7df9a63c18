"""The acknowledged writes, and which of them may be lost. It uses none of the product's code.

Clients write to a few *lanes*, each in its own slot. A write names the one before it, so the writes of a lane form a
tree, which branches only if two sides have served. Each confirmed promotion permits one branch.
"""

from collections.abc import Collection, Hashable, Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from tests.shards.operator.model import KEYS

LANES = KEYS[8::16]
"""One in each half of the slots."""


class Rank(NamedTuple):
    """Of two sides that meet, that with the higher rank must continue."""

    founding: int = 0
    """Negative in a cluster that emptied nodes have founded by mistake."""
    promotion: int = 0


@dataclass(eq=False)
class Write:
    number: int
    """0 stands for an empty lane."""
    rank: Rank
    parent: Write | None = None
    is_done: bool = False
    """Whether it has been acknowledged or read."""
    is_continued: bool = False
    """Whether a write after this one is done."""
    keepers: set[Hashable] = field(default_factory=set)
    """The nodes that have served this write, unless a disaster has taken it from them. Advice excuses no loss."""

    def __repr__(self) -> str:
        return self.name

    @property
    def name(self) -> str:
        """A text that occurs in this write's key, and in no other."""
        return f"order-{self.number:05}"

    @property
    def chain(self) -> list[Write]:
        """This write, and all before it."""
        found, write = [], self
        while write.parent is not None:
            found.append(write)
            write = write.parent
        return found

    def includes(self, other: Write) -> bool:
        return not other.number or other in self.chain


class Lane:
    def __init__(self, tag: str) -> None:
        self.tag = tag
        self.writes: dict[int, Write] = {0: Write(0, Rank())}
        self.seen: dict[Hashable, Write] = {}
        """The last write that each node has served."""
        self.floors: dict[Hashable, Rank] = {}
        """The highest rank that each node has served or met."""
        self.shard = ""
        """The cluster that has last served the lane."""
        self._permits: list[set[Write]] = []
        """For each unused promotion, the writes after which the lane may branch."""

    def permit_branch(self, nodes: Iterable[Hashable]) -> None:
        """Let a promotion of these nodes drop what none of them has, and serve their side again if it had stopped."""
        known = {node: self.seen[node] for node in nodes if node in self.seen}
        self.floors |= {node: write.rank for node, write in known.items()}
        best = max(known.values(), key=lambda write: (write.rank, write.number), default=self.writes[0])
        self._permits.append({write for write in self.writes.values() if write.includes(best)})

    def may_continue(self, write: Write) -> bool:
        return not write.is_continued or any(write in permit for permit in self._permits)

    def record_read(self, node: Hashable, write: Write) -> None:
        if not write.is_done and (parent := write.parent):
            if parent.is_continued and (permits := [each for each in self._permits if parent in each]):
                self._permits.remove(permits[0])
            write.is_done = parent.is_continued = True
        for each in write.chain:
            each.keepers.add(node)
        self.seen[node] = write
        self.floors[node] = write.rank

    @property
    def kept(self) -> list[Write]:
        """The writes that must not be lost."""
        return [write for write in self.writes.values() if write.keepers]

    @property
    def last_choice(self) -> Write:
        """The first write of the side that the operator has chosen last, among those that still exist."""
        return max(self.kept, key=lambda write: (write.rank, -write.number))


@dataclass
class Revocation:
    token: str
    keepers: set[Hashable]
    """The nodes that have refused the token, and still have their data."""
    is_everywhere: bool
    """Whether the command has exited with 0, or the sites have met since."""


class History:
    def __init__(self, lanes: int) -> None:
        self.lanes = [Lane(tag) for tag in LANES[:lanes]]
        self.consenting: set[Hashable] = set()
        """The nodes that the operator has allowed to discard their writes."""
        self.revocations: list[Revocation] = []
        self._numbers = count(1)

    def new_write(self, lane: Lane, parent: Write, promotion: int = 0) -> Write:
        """Return a write that is about to be sent."""
        write = Write(next(self._numbers), Rank(parent.rank.founding, promotion or parent.rank.promotion), parent)
        lane.writes[write.number] = write
        return write

    def new_promotion(self) -> int:
        return next(self._numbers)

    def record_emptying(self, nodes: Collection[Hashable]) -> None:
        """Forget what these nodes had. Their writes must be somewhere else."""
        for lane in self.lanes:
            for node in nodes:
                lane.seen.pop(node, None)
                lane.floors.pop(node, None)
        for revocation in self.revocations:
            revocation.keepers -= set(nodes)

    def record_loss(self, nodes: Collection[Hashable]) -> None:
        """Give up the writes that only these nodes had."""
        self.record_emptying(nodes)
        for lane in self.lanes:
            for write in lane.writes.values():
                write.keepers -= set(nodes)

    def record_founding(self) -> None:
        """Let emptied nodes start every lane again, until they meet the real cluster."""
        for lane in self.lanes:
            lane.writes[0] = Write(0, Rank(founding=-next(self._numbers)))
