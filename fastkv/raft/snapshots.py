"""Followers that need compacted entries, and snapshots that replace a log (thesis chapter 5).

Raft itself transfers no snapshots. The leader only tells a follower up to which index the log is compacted. The
follower's node fetches a snapshot from any member, makes it durable, and then calls `restored`. A transfer can
therefore fail, resume or change its source without affecting Raft.
"""

from typing import TYPE_CHECKING

from fastkv.raft import follower, promotion
from fastkv.raft.membership import Membership
from fastkv.raft.messages import SNAPSHOT, Message
from fastkv.support.invariants import require

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft


def send_snapshot_required(raft: Raft, peer: str, index: int) -> None:
    """Tell `peer` that it needs a snapshot at or after `index`, which is in the leader's log or is its base."""
    term = raft.log.term(index) or 0
    raft.send(Message(SNAPSHOT, raft.node_id, peer, raft.term, index=index, log_term=term, low_water=raft.low_water))


def handle_snapshot(raft: Raft, message: Message) -> None:
    """Request a snapshot because the leader compacted needed entries. Acknowledge instead if the message is stale."""
    follower.follow(raft, message)
    if raft.is_superseded and not promotion.may_restore(raft, message):
        return
    if message.index > raft.commit_index:
        raft.next_ready.snapshot_wanted = message.index
    else:
        follower.acknowledge(raft, message.frm, raft.commit_index)


def restored(raft: Raft, index: int, term: int, membership: Membership, *, log_kept: bool) -> None:
    """Advance to a durable snapshot that has moved the state machine to entry `index`.

    "If existing log entry has same index and term as snapshot's last included entry, retain log entries following it";
    otherwise discard the whole log (thesis figure 5.3). `log_kept` selects the case. The caller has already done the
    same to the log on disk.
    """
    require(raft.leader_state is None, "a leader cannot restore a snapshot")
    # A snapshot taken before the first membership change lists no members, so the initial membership applies.
    membership = membership or raft.history.oldest
    require(index > raft.applied_index, f"snapshot index {index} is not after applied index {raft.applied_index}")
    if term > raft.term:
        raft.become_follower(term, "")      # the snapshot's source has seen a newer leader
    if log_kept:
        raft.log.restore(index, term)
        raft.history.restore(index, membership)
    else:
        require(index > raft.commit_index, f"snapshot {index} of term {term} conflicts with committed entries")
        raft.drop_log()
        raft.log.reset(index, term)
        raft.history = type(raft.history)(index, membership)
    raft.skip_to(index)
    raft.membership_changed()
    if raft.leader:
        follower.acknowledge(raft, raft.leader, index)
