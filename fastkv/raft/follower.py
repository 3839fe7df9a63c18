"""The follower's handling of messages from the leader (thesis 3.5, paper 5.3)."""

from typing import TYPE_CHECKING

from fastkv.model.raft_log_types import Segment
from fastkv.raft import promotion
from fastkv.raft.messages import APPEND_REPLY, HEARTBEAT_REPLY, READ_INDEX, Message
from fastkv.raft.read_index import MAX_PENDING_READS
from fastkv.raft.types import FOLLOWER, LEARNER, DiskReverted
from fastkv.support.invariants import InvariantViolation

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft


def follow(raft: Raft, message: Message) -> None:
    """Accept the sender as the leader of the current term."""
    if raft.leader_state is not None:
        raise InvariantViolation(f"{message.frm} and {raft.node_id} are both leaders in term {raft.term}")
    if raft.role not in (FOLLOWER, LEARNER) or raft.leader != message.frm:
        raft.become_follower(raft.term, message.frm)
    raft.elapsed = raft.since_leader = 0
    raft.leader_message_tick = raft.ticks
    raft.leader_commit = max(raft.leader_commit, message.commit)
    raft.low_water = max(raft.low_water, message.low_water)
    if raft.restoring and (raft.verified_index or not raft.is_superseded):
        raft.next_ready.snapshot_wanted = raft.restoring


def handle_append(raft: Raft, message: Message) -> None:
    """Handle AppendEntries: append new entries, replace conflicting ones, and acknowledge once they are durable."""
    follow(raft, message)
    log = raft.log
    if raft.is_superseded and not promotion.may_append(raft, message):
        return
    if message.index < log.base_index:
        # A late message about committed entries that are already compacted. They match (leader completeness).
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
    # Entries after the last verified one may be from another leader, so they are not committed (paper figure 2).
    raft.commit_to(min(message.commit, raft.verified_index))
    acknowledge(raft, message.frm, verified)


def _merge_segment(raft: Raft, segment: Segment) -> None:
    """Append the entries that the log lacks. A shorter or older message never truncates matching entries."""
    log = raft.log
    index = max(segment.first_index, log.base_index + 1)       # compacted entries are committed, so they match
    shared = min(segment.last_index, log.last_index)
    if index <= shared:
        # The previous entry matches and terms never decrease, so all entries up to the last one of this term match too
        # (Log Matching, thesis figure 3.2). If this log has no entry of this term, none matches.
        same, term = log.find_conflict_by_term(shared, segment.term)
        if term == segment.term:
            index = max(index, same + 1)
        if index <= shared:
            raft.truncate_conflict(index)    # "delete the existing entry and all that follow it" (paper figure 2)
    if index <= segment.last_index:
        raft.store(segment.slice(index, segment.last_index))


def acknowledge(raft: Raft, to: str, index: int) -> None:
    """Acknowledge the entries up to `index` once they are durable."""
    raft.acknowledged_term = raft.term
    raft.send_once_durable(Message(APPEND_REPLY, raft.node_id, to, raft.term, index=index))


def handle_heartbeat(raft: Raft, message: Message) -> None:
    """Handle a heartbeat. Reply immediately, because the reply promises nothing about the disk."""
    follow(raft, message)
    raft.match_index = message.index
    if message.index > raft.verified_index:
        if message.index > raft.log.last_index or raft.acknowledged_term < raft.term:
            raise DiskReverted(f"it has acknowledged entry {message.index} to {message.frm} in term {raft.term}")
        # Entries that this member acknowledged in this term match, even if it has since restarted and lost track.
        raft.verified_index = message.index
    raft.commit_to(min(message.commit, raft.verified_index))
    raft.send(
        Message(
            HEARTBEAT_REPLY,
            raft.node_id,
            message.frm,
            raft.term,
            index=raft.log.last_index,
            # With an empty disk, this member would restart as a new one, which votes immediately.
            hint_index=raft.parameters.leader_lease_ns if raft.log.durable_index else 0,
            context=message.context,
        )
    )


def request_read_index(raft: Raft, context: int) -> None:
    """Request a read index from the leader for a local read (thesis 6.4)."""
    raft.pending_reads.append(context)
    if len(raft.pending_reads) > MAX_PENDING_READS:
        raft.fail_reads([raft.pending_reads.popleft()])
    raft.send(Message(READ_INDEX, raft.node_id, raft.leader, raft.term, context=context))


def handle_read_index_reply(raft: Raft, message: Message) -> None:
    """Confirm a local read and all earlier ones. Ignore a reply for an abandoned read.

    The reply also carries the leader's commit index, so the read need not wait for another message.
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
    """Campaign immediately as the target of a leadership transfer, overriding stickiness (thesis 3.10)."""
    if raft.leader == message.frm:
        raft.campaign(transferred=True)
        raft.transfer_reason = message.context
