"""Membership changes: joint consensus (thesis 4.3), learner catch-up (4.2.1) and removal of the leader (4.2.2).

`MembershipHistory` tracks the membership entries in a log. The latest one is in effect; if it is truncated, the
previous one takes effect again (4.1). The functions below run on the leader, and validate, propose and complete
changes.

Changing the voters takes two entries. After the first, decisions need a majority of both the old and the new voters.
Once it is committed, the leader appends the second, after which only the new voters count. Any leader appends the
second entry, so a change completes even if the leader that started it fails.

A switch of sites begins once the whole log is committed, and no leader accepts proposals while a voter is in another
site. So an uncommitted write never reaches a site that the log could continue without (docs/adr/0172).
"""

from typing import TYPE_CHECKING

from fastkv._core.codes import Kind
from fastkv._core.log.entry import BatchBuilder
from fastkv.raft import leader, leader_transfer, quorum
from fastkv.raft.membership import Change, ChangeRefused, Membership, Promote, SwitchSite, plan
from fastkv.raft.types import NotLeader

if TYPE_CHECKING:
    from fastkv.raft.leader_state import LeaderState
    from fastkv.raft.raft import Raft


class MembershipHistory:
    """The memberships in the log, oldest first. The first one is committed, so it is never truncated."""

    __slots__ = ("_entries",)

    def __init__(self, index: int, membership: Membership) -> None:
        self._entries = [(index, membership)]

    @property
    def index(self) -> int:
        """The index of the latest membership's entry or snapshot; 0 for the initial membership."""
        return self._entries[-1][0]

    @property
    def oldest(self) -> Membership:
        """The latest membership that is known to be committed."""
        return self._entries[0][1]

    @property
    def newest(self) -> Membership:
        """The membership in effect."""
        return self._entries[-1][1]

    def append(self, index: int, membership: Membership) -> None:
        """Record the membership in entry `index`."""
        self._entries.append((index, membership))

    def truncate(self, from_index: int) -> bool:
        """Drop the entries from `from_index` on. Return whether the membership changed."""
        kept = [entry for entry in self._entries if entry[0] < from_index]
        changed = len(kept) < len(self._entries)
        self._entries = kept
        return changed

    def committed(self, index: int) -> bool:
        """Discard all but the last of the committed entries up to `index`. Return whether any were discarded."""
        entries = self._entries
        discarded = False
        while len(entries) > 1 and entries[1][0] <= index:
            del entries[0]
            discarded = True
        return discarded

    def may_campaign(self, node_id: str) -> bool:
        """Return whether the node is a voter, or was one before an entry that is not known to be committed.

        A node that is missing from the latest configuration may be the only one whose log has that configuration. It
        must then lead until the entry is committed (thesis 4.2.2).
        """
        return any(membership.votes(node_id) for _, membership in self._entries)

    def restore(self, index: int, membership: Membership) -> None:
        """Replace the entries up to `index` with a snapshot's membership."""
        self._entries = [(index, membership), *(entry for entry in self._entries if entry[0] > index)]


def propose(raft: Raft, change: Change, since: int | None = None) -> int:
    """Begin a change, and return the index of its first entry. Raise NotLeader or ChangeRefused.

    Members that have been inactive since tick `since` (default: one election timeout ago) count as unreachable.
    """
    state = raft.leader_state
    if state is None:
        raise NotLeader(raft.leader)
    if not state.knows_commit(raft.commit_index):
        # Otherwise changes by two leaders could overlap unnoticed (Ongaro's 2015 note on thesis 4.1).
        raise ChangeRefused("the new leader has not committed an entry in its term yet; retry shortly")
    if raft.history.index > raft.commit_index or state.planned_switch is not None:
        raise ChangeRefused("another membership change is in progress")
    if state.transfer is not None:
        raise ChangeRefused(f"leadership is being transferred to {state.transfer.to}")
    planned = plan(raft.membership, change)
    if isinstance(change, Promote) and not leader.caught_up(state, change.node_id):
        raise ChangeRefused(f"{change.node_id} is lagging: it has not caught up with the log yet")
    _check_quorum(raft, state, planned, raft.ticks - raft.parameters.election_ticks if since is None else since)
    if isinstance(change, SwitchSite):
        lagging = [voter for voter in planned.voters if not leader.caught_up(state, voter)]
        if len(planned.voters) - len(lagging) < quorum.size(planned.voters):
            raise ChangeRefused(f"site {change.site!r} is lagging: {', '.join(lagging)} have not caught up yet")
        if raft.commit_index < raft.log.last_index:
            state.planned_switch = planned
            return raft.log.last_index + 1
    return append_membership(raft, state, planned)


def _check_quorum(raft: Raft, state: LeaderState, planned: Membership, since: int) -> None:
    """Raise ChangeRefused if a quorum of the planned membership would depend on unreachable members."""
    for voters in (planned.voters, planned.outgoing):
        reachable = [voter for voter in voters if leader.active_since(raft, state, voter, since)]
        if voters and len(reachable) < quorum.size(voters):
            raise ChangeRefused(
                f"the cluster would lose its quorum: voters: {', '.join(voters)}; "
                f"reachable: {', '.join(reachable) or 'none'}"
            )


def append_membership(raft: Raft, state: LeaderState, membership: Membership) -> int:
    """Append a membership entry without validating it, and return its index."""
    entry = BatchBuilder()
    entry.append(Kind.ENTRY_CONFIG, membership.encode())
    return leader.append(raft, state, entry.take())


def maybe_finish_change(raft: Raft, state: LeaderState) -> None:
    """Take the next step of a change, or resign if this leader was removed. Called after each commit."""
    if raft.history.index > raft.commit_index:
        return
    membership = raft.membership
    if state.planned_switch is not None:
        if raft.commit_index == raft.log.last_index:
            planned, state.planned_switch = state.planned_switch, None
            append_membership(raft, state, planned)
    elif membership.outgoing:
        append_membership(raft, state, membership.final())
    elif raft.node_id not in membership.voters:
        leader_transfer.resign_after_removal(raft, state)        # "steps down once C_new is committed" (4.2.2)


def promote_learners(raft: Raft, state: LeaderState) -> None:
    """Promote the learners that are marked for promotion and have caught up. Called every election timeout."""
    for member in raft.membership.members:
        if member.promote and member.site == raft.membership.active_site and leader.caught_up(state, member.node_id):
            try:
                propose(raft, Promote(member.node_id))
            except ChangeRefused:
                return              # retried on the next call
