"""Checks that a node's disk holds what a message promises before the message is sent.

Three messages make a promise: a vote request (the sender has voted for itself), a vote, and an acknowledgement of
entries. The check inspects the disk itself, not the node's view of it. Likewise, when a leader advances its commit
index, the entry must be on the disks of a majority, counting disks that have since been lost. Every acknowledgement to
a client depends on that.
"""

from typing import TYPE_CHECKING

from fastkv.raft import LEADER, quorum
from fastkv.raft.messages import APPEND_REPLY, VOTE, VOTE_REPLY
from tests.reference.raft_frames import RAFT_BODY, REJECT
from tests.sim.memory_log import LogContent
from tests.sim.oracle import Violation

if TYPE_CHECKING:
    from tests.sim.process import Process

FRAME_HEADER_BYTES = 16
NEEDS_DURABILITY = frozenset({VOTE, VOTE_REPLY, APPEND_REPLY})


def check_frame(process: Process, to: str, frame: bytes) -> None:
    """Raise Violation if a RAFT frame of a `NEEDS_DURABILITY` kind promises what the sender's disk lacks."""
    kind, flags, _, _, term, index, *_ = RAFT_BODY.unpack_from(frame, FRAME_HEADER_BYTES)
    if flags & REJECT:
        return
    node, held = process.node_id, process.machine.disk.durable
    if kind == APPEND_REPLY:
        _check_acknowledged(process, to, term, index, held)
        return
    vote = node if kind == VOTE else to
    stored = held.hard_state
    if (stored.term, stored.vote) != (term, vote) and stored.term <= term:
        said = "asks for votes" if kind == VOTE else f"votes for {to}"
        raise Violation(
            f"durable before said: {node} {said} in term {term}, and its disk says term {stored.term}, "
            f"vote {stored.vote or 'nobody'!r}"
        )


def _check_acknowledged(process: Process, leader: str, term: int, index: int, held: LogContent) -> None:
    stored = held.hard_state.term
    if stored > term:
        return                      # the leader is deposed; it will not count this
    what = f"durable before said: {process.node_id} acknowledges entry {index} to {leader} in term {term}"
    if stored < term:
        raise Violation(f"{what}, and its disk says term {stored}")
    if index > held.last_index:
        raise Violation(f"{what}, and its disk ends at entry {held.last_index}")
    other = process.world.machines[leader].process if leader in process.world.machines else None
    if other is None or other.raft.term != term or other.raft.role != LEADER:
        return
    log = other.raft.log
    if index > max(held.base_index, log.base_index):
        found, wanted = term_at(held, index), log.term(index)
        if found != wanted:
            raise Violation(f"{what}, and its disk has one of term {found} there, the leader one of {wanted}")


def term_at(held: LogContent, index: int) -> int:
    """Return the term of an entry on a disk; usually it is the last entry."""
    return held.last_term if index == held.last_index else held.term_at(index)


def has(held: LogContent, index: int, term: int) -> bool:
    """Return whether a disk has that entry."""
    return held.base_index >= index or (held.last_index >= index and term_at(held, index) == term)


def check_commit(process: Process, index: int) -> None:
    """Check that the leader's new commit index is an entry of its own term, on the disks of a majority."""
    raft = process.raft
    term = raft.log.term(index)
    if term != raft.term:
        raise Violation(
            f"commit rule: {process.node_id} leads term {raft.term} and counts copies of entry {index} of term {term}"
        )
    holders = {
        node_id: True
        for node_id, machine in process.world.machines.items()
        if any(has(disk.durable, index, term) for disk in machine.disks)
    }
    # In the same iteration, a new membership may have taken effect or an old one may have been dropped.
    in_force = [membership for _, membership in raft.history._entries]
    if all(quorum.tally(members.voters, holders, members.outgoing) != quorum.WON for members in in_force):
        membership = raft.membership
        raise Violation(
            f"durable before said: {process.node_id} commits entry {index} of term {term}, which is on the disks of "
            f"{', '.join(holders) or 'nobody'}, and the voters are {', '.join(membership.voters)}"
            + (f" and {', '.join(membership.outgoing)}" if membership.outgoing else "")
        )
