"""Handing leadership over (thesis 3.10): to a follower that has the whole log, which then need not wait for a timeout.

The leader takes no proposals while it waits for the follower to catch up; if leadership has not moved within an
election timeout, it goes on leading. The leader first gives up its lease, for the rest of the term. The lease relies on
stickiness, and the follower's request for votes overrides that, even if it arrives late.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from fastkv.raft import leader
from fastkv.raft.leader_state import Office, Transfer
from fastkv.raft.membership import ChangeRefused
from fastkv.raft.messages import TIMEOUT_NOW, Message
from fastkv.raft.progress import REPLICATE
from fastkv.raft.types import NotLeader

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft


def begin(raft: Raft, to: str, reason: int) -> str:
    """Hand over to `to`, or to the voter that has most of the log; returns which. NotLeader, or ChangeRefused."""
    office = raft.office
    if office is None:
        raise NotLeader(raft.leader)
    if office.transfer is not None:
        raise ChangeRefused(f"leadership is being transferred to {office.transfer.to} already")
    if to == raft.node_id:
        raise ChangeRefused(f"{to} leads already")
    if to and raft.membership.get(to) is None:
        raise ChangeRefused(f"there is no member {to!r}")
    if to and to not in raft.membership.voters:
        raise ChangeRefused(f"{to} has no vote")
    chosen = to or best(raft, office)
    if not chosen:
        raise ChangeRefused("there is no other voter that can be reached and has caught up")
    if not leader.is_active(raft, office, chosen):
        raise ChangeRefused(f"{chosen} cannot be reached")
    if not leader.caught_up(office, chosen):
        raise ChangeRefused(f"{chosen} lags: it has not caught up with the log yet")
    _start(raft, office, Transfer(chosen, reason))
    return chosen


def _start(raft: Raft, office: Office, transfer: Transfer) -> None:
    office.leader_lease.give_up()
    office.transfer = transfer
    leader.recall_spares(raft, office)
    go_on(raft, office)


def best(raft: Raft, office: Office) -> str:
    """The voter that can be reached and has most of the log; empty where there is none that keeps up."""
    able = [
        (office.progress[voter].match, voter)
        for voter in raft.membership.voters
        if voter != raft.node_id
        and leader.is_active(raft, office, voter)
        and office.progress[voter].state == REPLICATE
    ]
    return max(able)[1] if able else ""


def go_on(raft: Raft, office: Office) -> None:
    """Have the follower campaign if it has the whole log, and that is committed: then clients have their answers."""
    transfer = office.transfer
    if transfer is not None and office.progress[transfer.to].match == raft.log.last_index == raft.commit_index:
        _timeout_now(raft, transfer.to, transfer.reason)


def tick(raft: Raft, office: Office) -> None:
    """Repeat the message to the follower, which may be lost, and give up a transfer that takes too long."""
    transfer = office.transfer
    if transfer is None:
        return
    transfer.elapsed += 1
    if transfer.elapsed >= raft.parameters.election_ticks:
        office.transfer = None
        if not raft.membership.votes(raft.node_id):
            raft.become_follower(raft.term, "")     # it was to leave in any case
    elif transfer.elapsed % raft.parameters.heartbeat_ticks == 0:
        go_on(raft, office)


def leave(raft: Raft, office: Office) -> None:
    """Hand over, because this leader has lost its vote (thesis 4.2.2; by a transfer, 3.10, to lose no time)."""
    if office.transfer is not None:
        return
    successor = best(raft, office)
    if successor:
        _start(raft, office, Transfer(successor))
    else:
        raft.become_follower(raft.term, "")


def hand_over(raft: Raft, office: Office, reason: int) -> None:
    """Stop leading at once, and have the best other voter campaign at once."""
    successor = best(raft, office)
    if successor:
        _timeout_now(raft, successor, reason)
    raft.become_follower(raft.term, "")


def _timeout_now(raft: Raft, to: str, reason: int) -> None:
    raft.send(Message(TIMEOUT_NOW, raft.node_id, to, raft.term, context=reason))
