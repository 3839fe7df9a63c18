"""How the membership changes: joint consensus (thesis 4.3), learners that catch up (4.2.1), leaders that leave (4.2.2).

`MembershipHistory` is what a log says of the membership: the newest entry counts, and where entries are truncated the one before
counts again (4.1). The functions below are the leader's: when a change may be proposed, and how it goes on by itself.

A change of voters takes two entries. With the first, old and new voters decide together; once that is committed the
leader appends the second, and only the new ones decide. Whichever member leads at that moment does this, so a change
goes on if the leader that began it fails.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from fastkv._core.codes import Kind
from fastkv._core.log.entry import BatchBuilder
from fastkv.raft import leader, leader_transfer, quorum
from fastkv.raft.membership import Change, ChangeRefused, Membership, Promote, plan
from fastkv.raft.types import NotLeader

if TYPE_CHECKING:
    from fastkv.raft.leader_state import LeaderState
    from fastkv.raft.raft import Raft


class MembershipHistory:
    """The memberships that the log has, oldest first. The first one is behind every truncation: it is committed."""

    __slots__ = ("_entries",)

    def __init__(self, index: int, membership: Membership) -> None:
        self._entries = [(index, membership)]

    @property
    def index(self) -> int:
        """The index of the newest membership: of its entry or of a snapshot, or 0 for a cluster's first one."""
        return self._entries[-1][0]

    @property
    def oldest(self) -> Membership:
        """The last one that is known to be committed."""
        return self._entries[0][1]

    @property
    def newest(self) -> Membership:
        """What is in force."""
        return self._entries[-1][1]

    def append(self, index: int, membership: Membership) -> None:
        """Entry `index` is appended."""
        self._entries.append((index, membership))

    def truncate(self, from_index: int) -> bool:
        """Entries from `from_index` on are gone. Whether that changed the membership."""
        kept = [entry for entry in self._entries if entry[0] < from_index]
        changed = len(kept) < len(self._entries)
        self._entries = kept
        return changed

    def committed(self, index: int) -> bool:
        """Entries up to `index` cannot be truncated: forget all but the last. Returns whether there were any."""
        entries = self._entries
        discarded = False
        while len(entries) > 1 and entries[1][0] <= index:
            del entries[0]
            discarded = True
        return discarded

    def may_campaign(self, node_id: str) -> bool:
        """Whether that node has a vote, or had one until an entry that is not known to be committed.

        A node that is not in the newest configuration may be the only one whose log has it. Then it has to lead until
        that is committed (thesis 4.2.2).
        """
        return any(membership.votes(node_id) for _, membership in self._entries)

    def restore(self, index: int, membership: Membership) -> None:
        """A snapshot takes the place of all entries up to `index`."""
        self._entries = [(index, membership), *(entry for entry in self._entries if entry[0] > index)]


def propose(raft: Raft, change: Change, since: int | None = None) -> int:
    """Append the entry that begins a change; its index. NotLeader, or ChangeRefused with the reason.

    Members that were not heard from since tick `since`, by default an election timeout ago, count as gone.
    """
    state = raft.leader_state
    if state is None:
        raise NotLeader(raft.leader)
    if not state.knows_commit(raft.commit_index):
        # Else two leaders' changes could meet that know nothing of each other (Ongaro's note on thesis 4.1, 2015).
        raise ChangeRefused("the new leader has not committed an entry in its term yet; retry shortly")
    if raft.history.index > raft.commit_index:
        raise ChangeRefused("another membership change is in progress")
    if state.transfer is not None:
        raise ChangeRefused(f"leadership is being transferred to {state.transfer.to}")
    planned = plan(raft.membership, change)
    if isinstance(change, Promote) and not leader.caught_up(state, change.node_id):
        raise ChangeRefused(f"{change.node_id} is lagging: it has not caught up with the log yet")
    _check_quorum(raft, state, planned, raft.ticks - raft.parameters.election_ticks if since is None else since)
    return _append(raft, state, planned)


def _check_quorum(raft: Raft, state: LeaderState, planned: Membership, since: int) -> None:
    """Refuse a change after which decisions would wait for members that do not answer."""
    for voters in (planned.voters, planned.outgoing):
        reachable = [voter for voter in voters if leader.active_since(raft, state, voter, since)]
        if voters and len(reachable) < quorum.size(voters):
            raise ChangeRefused(
                f"the cluster would lose its quorum: voters: {', '.join(voters)}; "
                f"reachable: {', '.join(reachable) or 'none'}"
            )


def _append(raft: Raft, state: LeaderState, membership: Membership) -> int:
    entry = BatchBuilder()
    entry.append(Kind.ENTRY_CONFIG, membership.encode())
    return leader.append(raft, state, entry.take())


def maybe_finish_change(raft: Raft, state: LeaderState) -> None:
    """The commit index moved: finish a change whose first half is committed, or leave if this leader was removed."""
    if raft.history.index > raft.commit_index:
        return
    membership = raft.membership
    if membership.outgoing:
        _append(raft, state, membership.final())
    elif raft.node_id not in membership.voters:
        leader_transfer.resign_after_removal(raft, state)        # "steps down once C_new is committed" (4.2.2)


def promote_learners(raft: Raft, state: LeaderState) -> None:
    """Make learners that are to vote voters, once they have caught up. Called every election timeout."""
    for member in raft.membership.members:
        if member.promote and leader.caught_up(state, member.node_id):
            try:
                propose(raft, Promote(member.node_id))
            except ChangeRefused:
                return              # it is tried again
