"""Leader-only state, created when a member is elected and dropped when it steps down.

Keeping it in one object ensures that none of it leaks into a later term. The logic that changes it is in `leader`,
`leader_transfer` and `conf_change`.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass

from fastkv.raft.deferred_followers import DeferredFollowers
from fastkv.raft.leader_lease import LeaderLease
from fastkv.raft.membership import Membership
from fastkv.raft.progress import Progress
from fastkv.raft.read_index import ReadRounds
from fastkv.raft.types import REMOTE_TIMEOUTS


class Uncommitted:
    """The bytes that this leader has appended but not committed. Limiting them bounds memory use under overload."""

    __slots__ = ("_batches", "nbytes")

    def __init__(self) -> None:
        self.nbytes = 0
        self._batches: deque[tuple[int, int]] = deque()

    def can_append(self, nbytes: int, limit_bytes: int) -> bool:
        """Return whether a batch fits the limit. A batch of any size fits if nothing is uncommitted."""
        return self.nbytes == 0 or self.nbytes + nbytes <= limit_bytes

    def appended(self, last_index: int, nbytes: int) -> None:
        self._batches.append((last_index, nbytes))
        self.nbytes += nbytes

    def committed(self, index: int) -> None:
        while self._batches and self._batches[0][0] <= index:
            self.nbytes -= self._batches.popleft()[1]


@dataclass(slots=True)
class Transfer:
    """A leadership transfer in progress: the target is still catching up, or has not been elected yet."""

    to: str
    reason: int = 0
    """A caller-defined reason code, which is sent to the target."""
    elapsed: int = 0
    """Ticks since the transfer started."""


class LeaderState:
    """Leader-only state for one term. `Raft.leader_state` is None in every other role."""

    __slots__ = (
        "catch_up_index",
        "deferred",
        "first_index",
        "leader_lease",
        "next_catch_up_index",
        "past_indexes",
        "planned_switch",
        "progress",
        "prompt_peers",
        "reads",
        "released_index",
        "remote_learners",
        "replicate_due",
        "since_heartbeat",
        "since_quorum_check",
        "transfer",
        "uncommitted",
        "voting_peers",
    )

    def __init__(
        self, first_index: int, peers: Iterable[str], *, ticks: int, newest_round: int, leader_lease_ns: int
    ) -> None:
        self.first_index = first_index
        """The index of this leader's first entry. All entries from here on are of its term."""
        self.progress = {peer: Progress(first_index, ticks) for peer in peers}
        self.voting_peers: list[Progress] | None = None
        """The other voters, if this leader is one of a single set of voters. They decide nearly every commit."""
        self.prompt_peers = tuple(self.progress)
        """All peers but the learners in other sites."""
        self.remote_learners: list[str] = []
        """Those learners, each feeder before the learners that it feeds."""
        self.released_index = 0
        """They may be sent the entries up to this one."""
        self.uncommitted = Uncommitted()
        self.replicate_due = False
        """Whether the next Ready must check for entries to send to followers."""
        self.reads = ReadRounds(newest_round)
        self.deferred = DeferredFollowers()
        self.leader_lease = LeaderLease(leader_lease_ns)
        self.transfer: Transfer | None = None
        self.planned_switch: Membership | None = None
        """The first entry of a switch of sites, while it waits for the earlier entries to be committed."""
        self.catch_up_index = self.next_catch_up_index = first_index
        """The last log index one to two election timeouts ago, and less than one ago; see `leader.caught_up`."""
        self.past_indexes = deque([first_index], maxlen=REMOTE_TIMEOUTS + 1)
        """The same for members in other sites: the last log index at each of the latest quorum checks."""
        self.since_heartbeat = self.since_quorum_check = 0
        """Ticks since the last periodic heartbeat, and since the last quorum check."""

    def knows_commit(self, commit_index: int) -> bool:
        """Return whether an entry of this term, and thus every earlier one, is committed (thesis 3.6.2, 6.4)."""
        return commit_index >= self.first_index
