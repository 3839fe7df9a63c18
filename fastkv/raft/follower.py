"""Followers: what a leader's messages do to the log (thesis 3.5, paper 5.3)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from fastkv.raft.messages import APPEND_REPLY, HEARTBEAT_REPLY, READ_INDEX, Message
from fastkv.raft.read_index import MAX_PENDING_READS
from fastkv.raft.types import FOLLOWER, LEARNER, InvariantViolation
from fastkv.raft_log_types import Segment

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft


def follow(raft: Raft, message: Message) -> None:
    """Follow the sender, which leads this term."""
    if raft.leader_state is not None:
        raise InvariantViolation(f"{message.frm} and {raft.node_id} are both leaders in term {raft.term}")
    if raft.role not in (FOLLOWER, LEARNER) or raft.leader != message.frm:
        raft.become_follower(raft.term, message.frm)
    raft.elapsed = raft.since_leader = 0
    raft.low_water = max(raft.low_water, message.low_water)
    if raft.restoring:
        raft.next_ready.snapshot_wanted = raft.restoring


def handle_append(raft: Raft, message: Message) -> None:
    """AppendEntries: append what is new, replace what conflicts, and acknowledge once it is durable."""
    follow(raft, message)
    log = raft.log
    if message.index < log.base_index:
        # A late message about entries that were committed and cut here; they match (leader completeness).
        acknowledge(raft, message.frm, raft.commit_index)
        return
    if not log.matches(message.index, message.log_term):
        hint_index, hint_term = log.find_conflict_by_term(message.index, message.log_term)
        raft.send_once_durable(
            Message(
                APPEND_REPLY,
                raft.node_id,
                message.frm,
                raft.term,
                index=message.index,
                reject=True,
                hint_index=hint_index,
                hint_term=hint_term,
            )
        )
        return
    for segment in message.segments:
        _merge_segment(raft, segment)
    verified = message.segments[-1].last_index if message.segments else message.index
    raft.verified_index = max(raft.verified_index, verified)
    # min(leader's commit, last verified entry): what lies behind may be another leader's (paper figure 2).
    raft.commit_to(min(message.commit, raft.verified_index))
    acknowledge(raft, message.frm, verified)


def _merge_segment(raft: Raft, segment: Segment) -> None:
    """Append what the log does not have; a shorter or older message never shortens it."""
    log = raft.log
    index = max(segment.first_index, log.base_index + 1)       # what is cut here was committed, so it is equal
    shared = min(segment.last_index, log.last_index)
    if index <= shared:
        # The entry before is equal, and terms never fall. So the entries up to the last one of this term are equal too
        # (Log Matching, thesis figure 3.2); if this log has none of this term, none is equal.
        same, term = log.find_conflict_by_term(shared, segment.term)
        if term == segment.term:
            index = max(index, same + 1)
        if index <= shared:
            raft.truncate_conflict(index)    # "delete the existing entry and all that follow it" (paper figure 2)
    if index <= segment.last_index:
        raft.store(segment.slice(index, segment.last_index))


def acknowledge(raft: Raft, to: str, index: int) -> None:
    """Tell the leader, once it is true, that everything up to `index` is durable here and equal to its own."""
    raft.send_once_durable(Message(APPEND_REPLY, raft.node_id, to, raft.term, index=index))


def handle_heartbeat(raft: Raft, message: Message) -> None:
    """Follow the leader, and answer at once: the answer promises nothing about the disk."""
    follow(raft, message)
    # What this member acknowledged in this term matches, even if it has restarted since and does not know that.
    raft.verified_index = max(raft.verified_index, message.index)
    raft.commit_to(min(message.commit, raft.verified_index))
    raft.send(
        Message(
            HEARTBEAT_REPLY,
            raft.node_id,
            message.frm,
            raft.term,
            index=raft.log.last_index,
            context=message.context,
        )
    )


def request_read_index(raft: Raft, context: int) -> None:
    """Ask the leader for the index of a read of this node's own (thesis 6.4)."""
    raft.pending_reads.append(context)
    if len(raft.pending_reads) > MAX_PENDING_READS:
        raft.fail_reads([raft.pending_reads.popleft()])
    raft.send(Message(READ_INDEX, raft.node_id, raft.leader, raft.term, context=context))


def handle_read_index_reply(raft: Raft, message: Message) -> None:
    """The leader confirms a read of this node, and with it those before. If the read was given up, that is ignored.

    The answer also has the leader's commit index, so that the read need not wait for that.
    """
    if raft.leader != message.frm:
        return
    raft.commit_to(min(message.commit, raft.verified_index))
    if message.context in raft.pending_reads:
        confirmed = None
        while confirmed != message.context:
            confirmed = raft.pending_reads.popleft()
            raft.confirm_read(confirmed, message.index)


def handle_timeout_now(raft: Raft, message: Message) -> None:
    """The leader hands over to this member: campaign at once, although the others hear a leader (thesis 3.10)."""
    if raft.leader == message.frm:
        raft.campaign(transferred=True)
        raft.transfer_reason = message.context
