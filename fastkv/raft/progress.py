"""The leader's replication state and flow control for one follower.

* PROBE: the last matching entry is unknown. One APPEND is sent at a time, until one is acknowledged.
* REPLICATE: the logs match up to `match`, and APPENDs are pipelined (thesis 10.2.1). `next` advances as they are sent,
  and a window limits the bytes in flight.
* NEEDS_SNAPSHOT: the follower needs compacted entries. It receives only heartbeats and SNAPSHOT messages while it
  fetches a snapshot.
"""

from collections import deque
from typing import Final

PROBE: Final = 0
REPLICATE: Final = 1
NEEDS_SNAPSHOT: Final = 2

# What a learner in another site reports about its fitness to be that site's feeder.
NOT_REPORTED: Final = -1
CANNOT_RELAY: Final = 0
"""Its release has no feeders. It can be fed entries, but chooses the source of a snapshot itself."""
UNFIT: Final = 1
FIT: Final = 2
FETCHING: Final = 3
"""It is fit, and is receiving a snapshot. Entries would only compete with that."""


class Progress:
    """The replication state of one follower during one leader's term."""

    __slots__ = (
        "_inflight", "awaits_feeder", "base_index", "check_due", "commit_index", "feeder", "fitness",
        "has_replied_behind", "inflight_bytes", "is_remote", "is_remote_learner", "last_active_tick", "last_busy_tick",
        "last_sent_tick", "match", "next", "probing", "state",
    )  # fmt: skip

    def __init__(self, next_index: int, now: int) -> None:
        self.state = PROBE
        self.match = 0
        """The last entry known to be durable on the follower and to match the leader's log."""
        self.next = next_index
        """The next entry to send."""
        self.probing = False
        """Whether a probe is in flight. No second one is sent."""
        self.check_due = False
        """Whether a heartbeat interval has passed since the last check for lost messages."""
        self.has_replied_behind = False
        """Whether the follower had not caught up at the last check, which takes a reply from it."""
        self.last_active_tick = now
        """The tick of the follower's last message. It starts at the current tick to give the follower time to reply."""
        self.last_busy_tick = now
        """The tick of the follower's last BUSY that counted. Only check-quorum uses it."""
        self.last_sent_tick = now
        """The tick at which entries were last sent."""
        self.is_remote = False
        """Whether the follower is in another site than the leader."""
        self.is_remote_learner = False
        """Whether no request waits for it either. It then gets only committed entries, in one batch per heartbeat."""
        self.feeder = ""
        """The learner of its site from whose log and snapshot it is supplied; empty if the leader supplies it."""
        self.awaits_feeder = False
        """Whether that is undecided. It is only probed meanwhile."""
        # From the latest heartbeat reply of a learner in another site.
        self.fitness = NOT_REPORTED
        self.base_index = self.commit_index = 0
        self.inflight_bytes = 0
        self._inflight: deque[tuple[int, int]] = deque()

    def sent(self, last_index: int, nbytes: int) -> None:
        """Record that the entries up to `last_index` were sent."""
        if self.state == REPLICATE:
            self.next = last_index + 1
            self._inflight.append((last_index, nbytes))
            self.inflight_bytes += nbytes
        else:
            self.probing = True

    def acknowledged(self, index: int) -> bool:
        """Record that the follower has the entries up to `index` durably. Return whether `match` advanced."""
        inflight = self._inflight
        while inflight and inflight[0][0] <= index:
            self.inflight_bytes -= inflight.popleft()[1]
        updated = index > self.match
        if updated:
            self.match = index
            self.next = max(self.next, index + 1)
        if self.state != REPLICATE and index >= self.match:
            self.state = REPLICATE
            self.next = self.match + 1
            self.probing = False
        return updated

    def rejected(self, rejected_index: int, next_index: int) -> bool:
        """Handle a rejection at `rejected_index`, with `next_index` as the hint. Return False if it is stale."""
        if self.state == REPLICATE:
            if rejected_index <= self.match:
                return False
            self.become_probe()
            return True
        if rejected_index != self.next - 1:
            return False            # a reply to an earlier probe
        self.next = max(min(rejected_index, next_index), self.match + 1)
        self.probing = False
        return True

    def require_snapshot(self) -> None:
        """Stop sending entries until the follower reports that it has restored a snapshot."""
        self.become_probe()
        self.state = NEEDS_SNAPSHOT

    def become_probe(self) -> None:
        """Probe for the last matching entry again, because entries in flight may have been lost."""
        if self.state == REPLICATE:
            # `match` is reliable only in this state. While probing it may still be 0, and `next` is the better guess.
            self.state = PROBE
            self.next = self.match + 1
        self.probing = False
        self._inflight.clear()
        self.inflight_bytes = 0
