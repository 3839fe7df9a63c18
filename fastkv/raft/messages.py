"""What members say to each other. One class for all kinds: plain fields, no behaviour.

Kinds are plain ints so that a dispatch is one table look-up. What a field means depends on the kind:

| kind | index, log_term | commit | hint_index, hint_term | context |
|---|---|---|---|---|
| PRE_VOTE, VOTE | the candidate's last entry | | | VOTE: `TRANSFERRED` where the leader asked for it |
| PRE_VOTE_REPLY, VOTE_REPLY | `reject` says no | | | |
| APPEND | the entry before `segments` | the leader's | | |
| APPEND_REPLY | last entry that is durable and matches; rejected: the `index` of the APPEND | | where to look next | |
| HEARTBEAT | the receiver's last entry known to match | the leader's | | newest read round |
| HEARTBEAT_REPLY | the follower's last index | | | the round it confirms |
| READ_INDEX | `reject`, set by the receiver: the asker does not count towards a majority | | | the asker's context |
| READ_INDEX_REPLY | the read index | the leader's | | the asker's context |
| TIMEOUT_NOW | | | | why the leader hands over, as its caller has numbered reasons |
| SNAPSHOT | the entry up to which the sender has cut its log | | | |
"""

from __future__ import annotations

from typing import Final

from fastkv.raft_log_types import Segment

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

TRANSFERRED: Final = 1
"""The `context` of a VOTE that the leader has asked for: members answer it even if they hear a leader."""

QUORUM_KINDS = frozenset({PRE_VOTE, PRE_VOTE_REPLY, VOTE, VOTE_REPLY, APPEND_REPLY, HEARTBEAT_REPLY})
"""Kinds that count towards a majority, or begin a candidacy. They count only if the sender is surely that member."""

URGENT: Final = frozenset(
    {PRE_VOTE, PRE_VOTE_REPLY, VOTE, VOTE_REPLY, HEARTBEAT, HEARTBEAT_REPLY, APPEND_REPLY, READ_INDEX, READ_INDEX_REPLY}
)
"""Kinds that keep a leader in office or choose one, and answers: on their way they may overtake everything else.

Not TIMEOUT_NOW: the results of forwarded writes that were sent before it have to arrive before leadership moves.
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
    """One message, from `frm` to `to`, in the sender's `term`. See the module's table for the rest."""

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
        segments: list[Segment] = NO_SEGMENTS,  # never changed in place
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
