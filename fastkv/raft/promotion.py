"""The forced promotion of a site: an election among its members, without the voters (docs/architecture/sites.md).

It breaks Raft's guarantee on purpose: committed entries that the winner lacks are lost. So the election is for the
first term of a new timeline, whose first entry makes the winner's site the voters. Within a timeline, Raft's rules
hold.

A member is *superseded* from the moment it adopts a term of a later timeline until its log has an entry of that
timeline. The term is durable, so this survives a restart. Such a member does not campaign, and the caller must not
serve its state. It follows the leader only if it can do so without dropping entries. Otherwise it has *diverged*: it
acknowledges nothing, and waits for an operator to save its changes and to empty it.
"""

from typing import TYPE_CHECKING

from fastkv.model.sites import Promotion
from fastkv.raft import election
from fastkv.raft.membership import ChangeRefused
from fastkv.raft.messages import Message

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft


def campaign(raft: Raft, promotion: Promotion) -> None:
    """Start the election. As in any other, it needs a majority that has no more advanced log.

    That majority must have no leader either, unless the site is superseded, or its own leader is the candidate.
    """
    membership, site = raft.membership, promotion.site
    if raft.leader_state is not None:
        if membership.outgoing or raft.history.index > raft.commit_index or site != membership.active_site:
            raise ChangeRefused("a membership change is in progress")
        # It gives up its lease, as for a transfer.
        election.campaign(raft, pre_vote=False, transferred=True, promotion=membership.promoted(promotion))
        return
    if raft.node_id not in membership.voters_in(site):
        raise ChangeRefused(f"{raft.node_id} is not one of the members that would vote in site {site!r}")
    is_active = site == membership.active_site and not membership.outgoing and not raft.is_superseded
    if is_active and not raft.is_out_of_terms:
        raise ChangeRefused(f"site {site!r} is already active")
    if raft.hears_leader and not raft.is_superseded:
        raise ChangeRefused(f"the leader {raft.leader} is reachable")
    if not raft.can_campaign or raft.ticks < raft.abstains_until:
        raise ChangeRefused(f"{raft.node_id} cannot lead now; see its problems in `fastkv inspect status`")
    election.campaign(raft, pre_vote=True, promotion=membership.promoted(promotion))


def may_append(raft: Raft, message: Message) -> bool:
    """Return whether a superseded member may handle an APPEND as usual.

    The leader probes from the end of the log. If this log is a prefix of the leader's, it matches exactly at its end.
    """
    if raft.verified_index or message.index > raft.log.last_index:
        return True
    # A member that has voted for this leader has agreed to lose what is not committed.
    kept_index = raft.commit_index if raft.vote == message.frm else raft.log.last_index
    if raft.log.matches(message.index, message.log_term):
        return _record(raft, can_follow=message.index >= kept_index)
    return message.index > kept_index or _record(raft, can_follow=False)


def may_restore(raft: Raft, message: Message) -> bool:
    """Return whether a superseded member may replace its state with a snapshot."""
    has_agreed = raft.vote == message.frm and message.index > raft.commit_index
    return _record(raft, can_follow=raft.verified_index > 0 or raft.log.last_index == 0 or has_agreed)


def _record(raft: Raft, *, can_follow: bool) -> bool:
    raft.has_diverged = not can_follow
    if raft.has_diverged:       # the last entries may have been acknowledged too, so the operator must see them
        raft.commit_to(raft.log.last_index)
    return can_follow
