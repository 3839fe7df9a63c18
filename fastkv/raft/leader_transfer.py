"""Handing leadership over (thesis 3.10): to a follower that has the whole log, which then need not wait for a timeout.

The leader takes no proposals while it waits for the follower to catch up; if leadership has not moved within an
election timeout, it goes on leading. The leader first gives up its lease, for the rest of the term. The lease relies on
stickiness, and the follower's request for votes overrides that, even if it arrives late.
"""

from __future__ import annotations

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
    """Hand over to `to`, or to the voter that has most of the log; returns which. NotLeader, or ChangeRefused."""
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
    """The voter that can be reached and has most of the log; empty where there is none that keeps up."""
    candidates = [
        (state.progress[voter].match, voter)
        for voter in raft.membership.voters
        if voter != raft.node_id
        and leader.is_active(raft, state, voter)
        and state.progress[voter].state == REPLICATE
    ]
    return max(candidates)[1] if candidates else ""


def maybe_send_timeout_now(raft: Raft, state: LeaderState) -> None:
    """Have the follower campaign if it has the whole log, and that is committed: then clients have their answers."""
    transfer = state.transfer
    if transfer is not None and state.progress[transfer.to].match == raft.log.last_index == raft.commit_index:
        _send_timeout_now(raft, transfer.to, transfer.reason)


def tick(raft: Raft, state: LeaderState) -> None:
    """Repeat the message to the follower, which may be lost, and give up a transfer that takes too long."""
    transfer = state.transfer
    if transfer is None:
        return
    transfer.elapsed += 1
    if transfer.elapsed >= raft.parameters.election_ticks:
        state.transfer = None
        if not raft.membership.votes(raft.node_id):
            raft.become_follower(raft.term, "")     # it was to leave in any case
    elif transfer.elapsed % raft.parameters.heartbeat_ticks == 0:
        maybe_send_timeout_now(raft, state)


def resign_after_removal(raft: Raft, state: LeaderState) -> None:
    """Hand over, because this leader has lost its vote (thesis 4.2.2; by a transfer, 3.10, to lose no time)."""
    if state.transfer is not None:
        return
    successor = pick_transferee(raft, state)
    if successor:
        _start(raft, state, Transfer(successor))
    else:
        raft.become_follower(raft.term, "")


def step_down(raft: Raft, state: LeaderState, reason: int) -> None:
    """Stop leading at once, and have the best other voter campaign at once."""
    successor = pick_transferee(raft, state)
    if successor:
        _send_timeout_now(raft, successor, reason)
    raft.become_follower(raft.term, "")


def _send_timeout_now(raft: Raft, to: str, reason: int) -> None:
    raft.send(Message(TIMEOUT_NOW, raft.node_id, to, raft.term, context=reason))
