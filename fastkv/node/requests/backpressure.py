"""When writes wait for a store or a disk, and for how long. Checkpoints come in bursts, so a wait is usually short."""

from fastkv.kv.state_machine import StateMachine
from fastkv.node.interfaces import NodeParameters
from fastkv.raft import Raft


class Backpressure:
    """What holds back the writes of all APIs. `admission` sets the attributes."""

    def __init__(self, parameters: NodeParameters, raft: Raft, machine: StateMachine) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self.refuses_growth = False
        """Whether the leader refuses the batches that may add data, because a disk is full."""
        self.is_paused = False
        """Whether the leader lets writes wait, because a voter has no room for a longer log."""
        self.in_flight_limit_bytes = 1 << 62
        """Writes wait while the leader has more uncommitted bytes, which might not fit the disk or the memory."""

    @property
    def is_behind(self) -> bool:
        """Whether writes wait for a store or a disk."""
        state = self._raft.leader_state
        if state is not None and (self.is_paused or state.uncommitted.nbytes > self.in_flight_limit_bytes):
            return True
        return self._machine.checkpointer.is_behind or (state is not None and self._machine.checkpointer.lags)

    def has_waited_out(self, deadline: int, now: int) -> bool:
        """Return whether a write that is held back must fail with OVERLOADED.

        It does so in time for its origin, which would report an unknown outcome at `deadline`. If checkpoints fail, it
        waits less than for a leader: its client would otherwise try another node, which would not help.
        """
        timeout = self._parameters.request_timeout_ticks
        if self._machine.checkpointer.is_stalled:
            return now >= deadline - timeout + min(self._parameters.leader_wait_ticks, timeout) // 2
        return now >= deadline - timeout // 5
