"""Elections: thesis 3.4 (voting), 3.6.1 (election restriction), 9.6 (pre-vote) and 4.2.3 (leader stickiness)."""

from typing import TYPE_CHECKING

from fastkv.model.sites import first_term, timeline_of
from fastkv.raft import leader, quorum
from fastkv.raft.messages import (
    APPEND,
    HEARTBEAT,
    HEARTBEAT_REPLY,
    PRE_VOTE,
    PRE_VOTE_REPLY,
    SNAPSHOT,
    TIMEOUT_NOW,
    TRANSFERRED,
    VOTE,
    VOTE_REPLY,
    Message,
)
from fastkv.raft.types import CANDIDATE, PRE_CANDIDATE

if TYPE_CHECKING:
    from fastkv.raft.membership import Membership
    from fastkv.raft.raft import Raft

FROM_LEADER = (APPEND, HEARTBEAT, SNAPSHOT, TIMEOUT_NOW)


def campaign(raft: Raft, *, pre_vote: bool, transferred: bool = False, promotion: Membership | None = None) -> None:
    """Request votes, or pre-votes (thesis 9.6), from the other voters.

    A pre-vote changes no node's term, so a member that rejoins after a partition with a stale log does not disrupt the
    cluster. The target of a leadership transfer skips the pre-vote. With `promotion`, its voters decide.
    """
    if promotion is None and raft.is_out_of_terms:
        return
    raft.become_follower(raft.term, "")
    raft.transfer_reason = None
    raft.promotion = promotion
    term = _next_term(raft)
    if pre_vote:
        raft.role, kind = PRE_CANDIDATE, PRE_VOTE
    else:
        raft.role, kind = CANDIDATE, VOTE
        raft.enter_term(term)
        raft.vote = raft.node_id
    raft.votes = {raft.node_id: True}
    # The candidate's own vote must be durable before it requests others (thesis 3.8).
    send = raft.send if pre_vote else raft.send_once_durable
    context = TRANSFERRED if transferred or _overrides_leader(raft) else 0
    index, log_term = raft.log.last_index, raft.log.last_term
    for peer in raft.peers:
        if _electorate(raft).votes(peer):
            send(Message(kind, raft.node_id, peer, term, index=index, log_term=log_term, context=context))
    _count_votes(raft)


def _next_term(raft: Raft) -> int:
    return raft.term + 1 if raft.promotion is None else first_term(raft.promotion.promotions[-1].timeline)


def _overrides_leader(raft: Raft) -> bool:
    """Return whether this is a superseded member's promotion. Its voters may still hear the leader that it rejects."""
    return raft.promotion is not None and raft.is_superseded


def _electorate(raft: Raft) -> Membership:
    return raft.membership if raft.promotion is None else raft.promotion


def handle_newer_term(raft: Raft, message: Message) -> bool:
    """Adopt a message's newer term if the rules allow it. Return whether to handle the message."""
    kind = message.kind
    if kind in (PRE_VOTE, VOTE) and _sticks_to_leader(raft, message):
        # Leader stickiness (thesis 4.2.3): a member with an active leader neither votes nor adopts the term.
        return False
    if kind == PRE_VOTE or (kind == PRE_VOTE_REPLY and not message.reject):
        return True         # a pre-vote refers to a term that no node has entered yet
    raft.become_follower(message.term, message.frm if kind in FROM_LEADER else "")
    return True


def handle_older_term(raft: Raft, message: Message) -> None:
    """Reply to a message from an older term with the current term, so that the sender steps down."""
    if message.kind == PRE_VOTE:
        raft.send(Message(PRE_VOTE_REPLY, raft.node_id, message.frm, raft.term, reject=True))
    elif message.kind == VOTE:
        raft.send_once_durable(Message(VOTE_REPLY, raft.node_id, message.frm, raft.term, reject=True))
    elif message.kind in FROM_LEADER:
        raft.send(Message(HEARTBEAT_REPLY, raft.node_id, message.frm, raft.term))


def _sticks_to_leader(raft: Raft, request: Message) -> bool:
    """Return whether to deny a vote because this node is the leader, or a leader's lease may depend on it."""
    may_disrupt = request.kind == VOTE or timeline_of(request.term) > timeline_of(raft.term)
    if not raft.parameters.check_quorum or (may_disrupt and request.context == TRANSFERRED):
        return False
    may_have_granted = raft.since_leader < raft.parameters.election_ticks or raft.ticks < raft.abstains_until
    return raft.leader_state is not None or may_have_granted


def handle_vote_request(raft: Raft, message: Message) -> None:
    """Grant at most one vote per term, to a candidate whose log is up to date (thesis 3.6.1).

    A node without a membership does not vote: no legitimate member needs its vote, but one that lost its disk might use
    it. A node that still has its log, and lost only its state machine, does vote.
    """
    if not raft.membership.members and not raft.restoring:
        return
    up_to_date = raft.log.is_up_to_date(message.index, message.log_term)
    if message.kind == PRE_VOTE:
        # A pre-vote promises nothing, so the reply need not wait for the disk. `handle_newer_term` has already checked
        # stickiness for requests from later terms.
        grant = up_to_date and message.term > raft.term
        term = message.term if grant else raft.term
        raft.send(Message(PRE_VOTE_REPLY, raft.node_id, message.frm, term, reject=not grant))
        if not up_to_date and raft.leader and raft.parameters.election_ticks <= raft.since_leader:
            # Both have lost the leader and the sender lacks entries, as a deferred follower does: campaign now instead
            # of waiting for a second timeout.
            raft.campaign()
        return
    # A late reply may have given this node the candidate's term, just after it granted a lease in the previous one.
    free = raft.vote == message.frm or (raft.vote == raft.leader == "" and not _sticks_to_leader(raft, message))
    grant = free and up_to_date and raft.leader_state is None
    if grant:
        raft.vote = message.frm
        raft.elapsed = 0        # give the candidate time to win
    raft.send_once_durable(Message(VOTE_REPLY, raft.node_id, message.frm, raft.term, reject=not grant))


def handle_vote_reply(raft: Raft, message: Message) -> None:
    """Count a vote or pre-vote for the current campaign, once per voter."""
    expected = {PRE_CANDIDATE: PRE_VOTE_REPLY, CANDIDATE: VOTE_REPLY}.get(raft.role)
    if message.kind != expected:
        return
    if message.kind == PRE_VOTE_REPLY and not message.reject and message.term != _next_term(raft):
        return                  # granted for an earlier campaign
    raft.votes.setdefault(message.frm, not message.reject)
    _count_votes(raft)


def _count_votes(raft: Raft) -> None:
    electorate = _electorate(raft)
    outcome = quorum.tally(electorate.voters, raft.votes, electorate.outgoing)
    if outcome == quorum.LOST:
        raft.become_follower(raft.term, "")
    elif outcome == quorum.WON:
        if raft.role == PRE_CANDIDATE:
            campaign(raft, pre_vote=False, promotion=raft.promotion)
        else:
            leader.become_leader(raft)
