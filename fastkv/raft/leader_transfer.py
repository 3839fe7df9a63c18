"""Leadership transfer (thesis 3.10): a follower with the complete log campaigns without waiting for a timeout.

The leader rejects proposals while the target catches up, and aborts the transfer after an election timeout. It first
revokes its lease for the rest of the term: the lease relies on stickiness, which the target's vote request overrides
even if it arrives late.
"""

from typing import TYPE_CHECKING

from fastkv.raft import leader
from fastkv.raft.leader_state import LeaderState, Transfer
from fastkv.raft.membership import ChangeRefused
from fastkv.raft.messages import TIMEOUT_NOW, Message
from fastkv.raft.progress import REPLICATE
from fastkv.raft.types import NotLeader

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft


def start_transfer(raft: Raft, to: str, reason: int) -> str:
    """Start a transfer to `to`, or to the most up-to-date voter, and return the target.

    Raises NotLeader or ChangeRefused.
    """
    state = raft.leader_state
    if state is None:
        raise NotLeader(raft.leader)
    if state.transfer is not None:
        raise ChangeRefused(f"leadership is already being transferred to {state.transfer.to}")
    if to == raft.node_id:
        raise ChangeRefused(f"{to} is already the leader")
    if to and raft.membership.get(to) is None:
        raise ChangeRefused(f"member {to!r} not found")
    if to and to not in raft.membership.voters:
        raise ChangeRefused(f"{to} is not a voter")
    chosen = to or pick_transferee(raft, state)
    if not chosen:
        raise ChangeRefused("no other voter is reachable and caught up")
    if not leader.is_active(raft, state, chosen):
        raise ChangeRefused(f"{chosen} is unreachable")
    if not leader.caught_up(state, chosen):
        raise ChangeRefused(f"{chosen} is lagging: it has not caught up with the log yet")
    _start(raft, state, Transfer(chosen, reason))
    return chosen


def _start(raft: Raft, state: LeaderState, transfer: Transfer) -> None:
    state.leader_lease.revoke()
    state.transfer = transfer
    leader.resume_deferred(raft, state)
    maybe_send_timeout_now(raft, state)


def pick_transferee(raft: Raft, state: LeaderState) -> str:
    """Return the most up-to-date active voter that is replicating, or "" if there is none."""
    candidates = [
        (state.progress[voter].match, voter)
        for voter in raft.membership.voters
        if voter != raft.node_id
        and leader.is_active(raft, state, voter)
        and state.progress[voter].state == REPLICATE
    ]
    return max(candidates)[1] if candidates else ""


def maybe_send_timeout_now(raft: Raft, state: LeaderState) -> None:
    """Send TIMEOUT_NOW once the target has the whole log and all of it is committed, so clients get their results."""
    transfer = state.transfer
    if transfer is not None and state.progress[transfer.to].match == raft.log.last_index == raft.commit_index:
        _send_timeout_now(raft, transfer.to, transfer.reason)


def tick(raft: Raft, state: LeaderState) -> None:
    """Resend TIMEOUT_NOW in case it was lost, and abort a transfer that takes too long."""
    transfer = state.transfer
    if transfer is None:
        return
    transfer.elapsed += 1
    if transfer.elapsed >= raft.quorum_ticks:
        state.transfer = None
        if not raft.membership.votes(raft.node_id):
            raft.become_follower(raft.term, "")     # this leader was removed, so it steps down anyway
    elif transfer.elapsed % raft.parameters.heartbeat_ticks == 0:
        maybe_send_timeout_now(raft, state)


def resign_after_removal(raft: Raft, state: LeaderState) -> None:
    """Give up leadership after losing the vote (thesis 4.2.2), by a transfer if possible to avoid a timeout."""
    if state.transfer is not None:
        return
    successor = pick_transferee(raft, state)
    if successor:
        _start(raft, state, Transfer(successor))
    else:
        raft.become_follower(raft.term, "")


def step_down(raft: Raft, state: LeaderState, reason: int) -> None:
    """Step down immediately, and ask the most up-to-date voter to campaign."""
    successor = pick_transferee(raft, state)
    if successor:
        _send_timeout_now(raft, successor, reason)
    raft.become_follower(raft.term, "")


def _send_timeout_now(raft: Raft, to: str, reason: int) -> None:
    raft.send(Message(TIMEOUT_NOW, raft.node_id, to, raft.term, context=reason))
