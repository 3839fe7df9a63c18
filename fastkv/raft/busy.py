"""BUSY: a member that is running but stalled postpones the timeouts that would treat it as dead (docs/adr/0055).

BUSY only delays an election or a leader's stepping down, and Raft is safe with any timeouts. So it needs no term. It
confirms no read, extends no lease and commits nothing. It counts only for `busy_ticks` after the sender's last other
message, so a stuck member cannot block the cluster.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft


def handle_busy(raft: Raft, sender: str) -> None:
    """Restart the election timer if the sender is the leader. On the leader, count the sender for check-quorum."""
    oldest = raft.ticks - raft.parameters.busy_ticks
    if raft.leader_state is not None:
        progress = raft.leader_state.progress.get(sender)
        if progress is not None and progress.last_active_tick > oldest:
            progress.last_busy_tick = raft.ticks
    elif sender == raft.leader and raft.leader_message_tick > oldest:
        raft.elapsed = raft.since_leader = 0
