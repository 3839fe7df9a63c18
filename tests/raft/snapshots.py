"""Installs snapshots on a node under test."""

from fastkv.raft import Membership, Message
from tests.raft.harness import members
from tests.raft.single_node import SingleNode


def install(member: SingleNode, index: int, term: int, membership: Membership) -> bool:
    """A snapshot takes the place of the log, or of its beginning, on the disk; Raft is not told yet."""
    kept = member.raft.log.matches(index, term)
    member.disk.install(index, term, membership, log_kept=kept)
    member.disk.segments = [s for s in member.disk.segments if s.last_index > index]
    return kept


def restore(member: SingleNode, index: int, term: int, membership: Membership | None = None) -> list[Message]:
    """It installs a snapshot; what it says to that."""
    membership = membership or members(*"abc")
    kept = install(member, index, term, membership)
    member.raft.restored(index, term, membership, log_kept=kept)
    return member.act()
