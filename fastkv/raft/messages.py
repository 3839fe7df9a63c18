"""Raft messages. One plain class represents all kinds.

Kinds are plain ints, so dispatch is one table lookup. The meaning of a field depends on the kind:

| kind | index, log_term | commit | hint_index, hint_term | context |
|---|---|---|---|---|
| PRE_VOTE, VOTE | the candidate's last entry | | | VOTE: `TRANSFERRED` after a leadership transfer |
| PRE_VOTE_REPLY, VOTE_REPLY | unused; `reject` denies the vote | | | |
| APPEND | the entry before `segments` | the leader's | | |
| APPEND_REPLY | last durable matching entry; if rejected, the APPEND's `index` | | where to probe next | |
| HEARTBEAT | the receiver's last entry known to match | the leader's | see `staleness` | the latest read round |
| HEARTBEAT_REPLY | the follower's last index | see `feeders` | the leader lease in ns | the acknowledged round |
| READ_INDEX | unused; the receiver sets `reject` to exclude the sender from the quorum | | | the request's context |
| READ_INDEX_REPLY | the read index | the leader's | | the request's context |
| TIMEOUT_NOW | | | | the caller-defined reason for the transfer |
| SNAPSHOT | the last compacted entry, of the sender or the feeder | | | |
"""

from typing import Final

from fastkv.model.raft_log_types import Segment

PRE_VOTE: Final = 1
PRE_VOTE_REPLY: Final = 2
VOTE: Final = 3
VOTE_REPLY: Final = 4
APPEND: Final = 5
APPEND_REPLY: Final = 6
HEARTBEAT: Final = 7
HEARTBEAT_REPLY: Final = 8
READ_INDEX: Final = 9
READ_INDEX_REPLY: Final = 10
TIMEOUT_NOW: Final = 11
SNAPSHOT: Final = 12
BUSY: Final = 13
"""The sender is running, but cannot send other messages for now. It has no term and no fields; see `busy`."""

TRANSFERRED: Final = 1
"""The `context` of a VOTE during a leadership transfer. Members respond to it even if they have an active leader."""

QUORUM_KINDS = frozenset({PRE_VOTE, PRE_VOTE_REPLY, VOTE, VOTE_REPLY, APPEND_REPLY, HEARTBEAT_REPLY})
"""Kinds that count towards a quorum or start a campaign. They are accepted only from a verified member."""

URGENT: Final = frozenset(
    {PRE_VOTE, PRE_VOTE_REPLY, VOTE, VOTE_REPLY, HEARTBEAT, HEARTBEAT_REPLY, APPEND_REPLY, READ_INDEX, READ_INDEX_REPLY}
)
"""Election messages, heartbeats, read index requests and replies. They may overtake other messages in transit.

TIMEOUT_NOW is excluded: the results of forwarded writes sent before it must arrive before leadership moves.
"""

KIND_NAMES = {
    PRE_VOTE: "PreVote",
    PRE_VOTE_REPLY: "PreVoteReply",
    VOTE: "Vote",
    VOTE_REPLY: "VoteReply",
    APPEND: "Append",
    APPEND_REPLY: "AppendReply",
    HEARTBEAT: "Heartbeat",
    HEARTBEAT_REPLY: "HeartbeatReply",
    READ_INDEX: "ReadIndex",
    READ_INDEX_REPLY: "ReadIndexReply",
    TIMEOUT_NOW: "TimeoutNow",
    SNAPSHOT: "Snapshot",
}

NO_SEGMENTS: Final[list[Segment]] = []


class Message:
    """A message from `frm` to `to` in the sender's `term`. The module docstring describes the other fields."""

    __slots__ = (
        "commit",
        "context",
        "frm",
        "hint_index",
        "hint_term",
        "index",
        "kind",
        "log_term",
        "low_water",
        "reject",
        "segments",
        "term",
        "to",
    )

    def __init__(
        self,
        kind: int,
        frm: str,
        to: str,
        term: int,
        index: int = 0,
        log_term: int = 0,
        commit: int = 0,
        reject: bool = False,
        hint_index: int = 0,
        hint_term: int = 0,
        context: int = 0,
        low_water: int = 0,
        segments: list[Segment] = NO_SEGMENTS,  # never mutated
    ) -> None:
        self.kind = kind
        self.frm = frm
        self.to = to
        self.term = term
        self.index = index
        self.log_term = log_term
        self.commit = commit
        self.reject = reject
        self.hint_index = hint_index
        self.hint_term = hint_term
        self.context = context
        self.low_water = low_water
        self.segments = segments

    def __repr__(self) -> str:
        parts = [f"{KIND_NAMES.get(self.kind, self.kind)} {self.frm}->{self.to} term={self.term}"]
        for name in ("index", "log_term", "commit", "hint_index", "hint_term", "context", "low_water"):
            value = getattr(self, name)
            if value:
                parts.append(f"{name}={value}")
        if self.reject:
            parts.append("reject")
        parts += [f"{s.first_index}..{s.last_index}@{s.term}" for s in self.segments]
        return " ".join(parts)
