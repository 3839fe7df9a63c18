"""What the caller of Raft has to do next, and in which order that is safe.

Raft decides; whoever runs it carries a `Ready` out. The order that safety needs:

1. `hard_state` and `segments` are handed to the log store, in this order, as one write.
2. `send_now` may leave before that write is durable. It holds what promises nothing about this node's disk: a
   leader's APPENDs and heartbeats (the leader counts its own copy only once `persisted` says so, thesis 10.2.1), the
   answers to heartbeats, and read indexes.
3. `send_after_persist` leaves once that write, and every write before it, is durable: votes and requests for votes
   (their term and vote must not be forgotten, thesis 3.8) and acknowledgements of entries.
4. `committed` is applied. It may be applied before it is durable *here*: it is durable on a majority.
5. `reads` are served once their index is applied.

When the write of 1 is durable, `Raft.persisted(index, term)` is called with its last entry.
"""

from __future__ import annotations

from fastkv.raft.membership import Membership
from fastkv.raft.messages import Message
from fastkv.raft.types import Leadership, ReadState
from fastkv.raft_log_types import HardState, Segment


class Ready:
    """One batch of decisions. `Raft` gathers them in the next one, and begins another when it hands that out."""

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
        """Term, vote and commit index to persist; None when term and vote are as before and there are no entries."""
        self.segments: list[Segment] = []
        """Entries to persist. One that begins at or before the stored log's end replaces that end."""
        self.send_now: list[Message] = []
        self.send_after_persist: list[Message] = []
        self.committed: list[Segment] = []
        """Exactly the entries behind those handed out before, up to the commit index or a budget."""
        self.reads: list[ReadState] = []
        self.reads_failed: list[int] = []
        """Contexts that nobody will answer: ask again, under a fresh one."""
        self.leadership: Leadership | None = None
        """Set when role, leader or term have changed."""
        self.membership: Membership | None = None
        """Set when another membership is in force: who is to be reached, and where."""
        self.snapshot_wanted = 0
        """The leader has cut entries that this member needs: fetch a snapshot of this index or later. 0: none."""
        self.has_more = False
        """A budget was reached, and the next Ready goes on with the rest. First handle what else has been waiting."""
