"""`Ready`: the work that Raft's caller must do next, and the order in which it is safe.

1. Pass `hard_state` and `segments` to the log store, in this order, as one write.
2. `send_now` may be sent before that write is durable. These messages promise nothing about this node's disk: the
   leader's APPENDs and heartbeats, heartbeat replies, and read indexes. The leader counts its own copy of an entry only
   after `persisted` (thesis 10.2.1).
3. Send `send_after_persist` once that write and all earlier ones are durable. These are votes and vote requests, whose
   term and vote must survive a crash (thesis 3.8), and acknowledgements of entries.
4. Apply `committed`. The entries need not be durable *locally*, because they are durable on a majority.
5. Serve `reads` once their index is applied.

When the write of step 1 is durable, call `Raft.persisted(index, term)` with its last entry.
"""

from typing import Final

from fastkv.model.raft_log_types import HardState
from fastkv.raft.membership import Membership
from fastkv.raft.messages import NO_SEGMENTS, Message
from fastkv.raft.types import Leadership


class ReadState:
    """A confirmed read: the read with this `context` may be served once `index` is applied."""

    def __init__(self, context: int, index: int) -> None:
        self.context, self.index = context, index

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ReadState) and (self.context, self.index) == (other.context, other.index)

    __hash__ = None  # type: ignore[assignment]


# Shared, and so never mutated.
_NO_READS: Final[list[ReadState]] = []
_NO_CONTEXTS: Final[list[int]] = []
_NO_MESSAGES: Final[list[Message]] = []


class Ready:
    """One batch of work. `Raft` accumulates work in one instance, and starts another on `take_ready`."""

    __slots__ = (
        "committed",
        "hard_state",
        "has_more",
        "leadership",
        "membership",
        "reads",
        "reads_failed",
        "segments",
        "send_after_persist",
        "send_now",
        "snapshot_wanted",
    )

    def __init__(self) -> None:
        self.hard_state: HardState | None = None
        """The term, vote and commit index to persist; None if term and vote are unchanged and there are no entries."""
        self.segments = NO_SEGMENTS
        """Entries to persist. A segment that overlaps the stored log replaces the log from that index on."""
        self.send_now: list[Message] = []
        self.send_after_persist = _NO_MESSAGES
        self.committed = NO_SEGMENTS
        """The next entries to apply, up to the commit index or a size limit."""
        self.reads = _NO_READS
        self.reads_failed = _NO_CONTEXTS
        """Contexts that will never be confirmed. Retry these reads with a new context."""
        self.leadership: Leadership | None = None
        """Set if the role, leader or term changed."""
        self.membership: Membership | None = None
        """Set if the membership changed, so that the caller can update its links."""
        self.snapshot_wanted = 0
        """The minimum index of a snapshot to fetch, because the leader compacted needed entries; 0 if none."""
        self.has_more = False
        """Whether a size limit left work for the next Ready. The caller should handle other events first."""
