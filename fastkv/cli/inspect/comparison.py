"""Compares the data of several nodes by merging their ordered scans.

Each scan reads one view at a known revision. Nodes that apply the same log have the same state at the same revision. At
different revisions, the older view must contain every item of the newer view that is not newer than itself. A cluster
can therefore be compared while it accepts writes: only a mismatch that lag cannot explain counts as a difference.
"""

import asyncio
import enum
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field

from fastkv.client import AsyncClient
from fastkv.client.results import Item
from fastkv.client.scan import Scan
from fastkv.errors import FastKVError


class Agreement(enum.Enum):
    """The result of comparing one key across nodes. The worst result of any two nodes applies."""

    SAME = "same"
    BEHIND = "behind"
    """The mismatch can be explained by replication lag."""
    DIFFERENT = "different"


@dataclass(frozen=True, slots=True)
class Pair:
    """A key and each node's item for it; None if the node lacks the key."""

    key: bytes
    items: Mapping[str, Item | None]
    agreement: Agreement


@dataclass(slots=True)
class Comparison:
    """The running totals of a comparison."""

    revisions: dict[str, int] = field(default_factory=dict)
    keys: dict[str, int] = field(default_factory=dict)
    unread: dict[str, FastKVError] = field(default_factory=dict)
    """The error of each node that could not be scanned. These nodes are not compared."""
    behind: int = 0
    different: int = 0

    def count(self, pair: Pair) -> None:
        """Add one key to the totals."""
        for node, item in pair.items.items():
            self.keys[node] += item is not None
        self.behind += pair.agreement is Agreement.BEHIND
        self.different += pair.agreement is Agreement.DIFFERENT


async def compare(nodes: Mapping[str, AsyncClient], prefix: bytes, result: Comparison) -> AsyncIterator[Pair]:
    """Yield every key that any node has, in order. `result` is complete once the iterator is exhausted.

    Uses stale reads to get each node's local state. A node whose scan fails to start is left out; a later scan error is
    raised.
    """
    scans = {name: client.scan(prefix or None, consistency="stale") for name, client in nodes.items()}
    firsts = await asyncio.gather(*map(_next, scans.values()), return_exceptions=True)
    heads: dict[str, Item | None] = {}
    for (name, scan), first in zip(scans.items(), firsts, strict=True):
        if isinstance(first, FastKVError):
            result.unread[name] = first
        elif isinstance(first, BaseException):
            raise first
        else:
            assert scan.revision is not None
            heads[name], result.revisions[name], result.keys[name] = first, scan.revision, 0
    while keys := [head.key for head in heads.values() if head is not None]:
        key = min(keys)
        items = {name: head if head is not None and head.key == key else None for name, head in heads.items()}
        pair = Pair(key, items, agreement_of(items, result.revisions))
        result.count(pair)
        yield pair
        for name, item in items.items():
            if item is not None:
                heads[name] = await _next(scans[name])


def agreement_of(items: Mapping[str, Item | None], revisions: Mapping[str, int]) -> Agreement:
    """Return whether the nodes' items for one key are consistent with one history, given each node's revision."""
    agreement = Agreement.SAME
    order = sorted(items, key=revisions.__getitem__)
    for at, older in enumerate(order):
        for newer in order[at + 1 :]:
            if items[older] == items[newer]:
                continue
            newer_item = items[newer]
            is_later = newer_item is not None and newer_item.revision > revisions[older]
            may_be_deleted = newer_item is None and revisions[newer] > revisions[older]
            if not is_later and not may_be_deleted:
                return Agreement.DIFFERENT
            agreement = Agreement.BEHIND
    return agreement


async def _next(scan: Scan) -> Item | None:
    return await anext(scan, None)
