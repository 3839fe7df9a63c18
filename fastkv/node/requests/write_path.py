"""The way of every write from its client's node to the leader and back. Each is executed at most once.

A batch has an *origin*, which is the process that accepted it. It is sent, under a new ID, to the leader of one term,
which alone may execute it. The log reveals its outcome to the origin even if that leader dies (docs/adr/0183):

* The origin applies its entries, and delivers the replies. Usually the leader has already sent a copy.
* The origin applies an entry of a later term first, or the leader refuses the batch. The requests without a reply were
  then not executed and never will be, so the origin sends them again.

Within a term, a batch may be repeated freely, because the leader ignores duplicates.

Invariant: a write is reported as *not done* only if that is provable. Its outcome is unknown only if none of the above
happens in time, if the node stops, or if the node may have missed the batch in the log.

This module has the rules. `native_path` and `redis.command_path` add the two formats of a batch.
"""

from operator import attrgetter
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.redis.encoding.requests import Unexecuted
from fastkv.kv.state_machine import StateMachine
from fastkv.node.interfaces import NodeParameters
from fastkv.node.requests.auth_guard import OUTDATED_STAMP, AuthGuard
from fastkv.node.requests.pending_batch import DONE, NEVER, SENT, UNSENT, Attempt, BatchState, PendingBatch
from fastkv.raft import Raft
from fastkv.support.invariants import require

BY_AGE: Final = attrgetter("number")


class WritePath[Batch: PendingBatch]:
    """The batches of one format that this node has accepted and not yet answered."""

    def __init__(
        self, parameters: NodeParameters, raft: Raft, machine: StateMachine, ingress: Ingress, guard: AuthGuard,
        origin: int,
    ) -> None:  # fmt: skip
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._ingress = ingress
        self._guard = guard
        self._origin = origin
        """The random number under which leaders know this process."""
        self._last_id = 0
        """The ID of the latest attempt."""
        self._accepted = 0
        """The number of batches so far."""
        self._now = 0
        """The requests' tick, as of the latest call that has passed it."""
        self._nbytes = 0
        """The size of the unfinished batches."""
        self._applied_term = machine.applied_term
        self._unsent: list[Batch] = []
        self._active: dict[int, Batch] = {}
        """The batches that have been sent, in the order of their IDs."""
        self.failed = 0
        """The number of writes that were rejected, or that failed with an unknown outcome."""

    @property
    def busy(self) -> bool:
        """Whether any request waits for its reply."""
        return len(self._unsent) + len(self._active) > 0

    @property
    def is_retrying(self) -> bool:
        """Whether any work waits for the next `tick`."""
        return len(self._unsent) > 0

    @property
    def pending(self) -> int:
        """The number of requests that wait for their replies."""
        return sum([each.count - each.answered for each in [*self._unsent, *self._active.values()]])

    @property
    def largest_sent_bytes(self) -> int:
        """The size of the largest batch that the leader has not answered."""
        return max([each.frame_bytes for each in self._active.values()]) if self._active else 0

    # -- what each format implements -----------------------------------------------------------------------------------

    def _submit_locally(self, pending: Batch) -> None:
        """Pass a new attempt to this node's own leader."""
        raise NotImplementedError

    def _transmit(self, pending: Batch, floor: int, is_first: bool) -> bool:
        """Send the frame of an attempt, or return False. The leader must not start an ID below `floor`."""
        raise NotImplementedError

    def _refuse_open(self, status: int) -> None:
        """Fail the writes that are still in the ingress."""
        raise NotImplementedError

    # -- states --------------------------------------------------------------------------------------------------------

    def _accept(self, pending: Batch) -> bool:
        """Take responsibility for a batch, which the caller routes or queues. Return False if it was refused."""
        self._count(pending)
        status: int = self._ingress.refuse_writes
        if not status and 0 < pending.nbytes < self._nbytes and self._nbytes > self._parameters.waiting_limit_bytes:
            status = Status.OVERLOADED
        if status or not pending.count:        # its members may have timed out
            self._fail(pending, status)
            return False
        return True

    def _count(self, pending: Batch) -> None:
        self._accepted += 1
        pending.number, pending.stamp = self._accepted, self._guard.stamp
        self._nbytes += pending.nbytes

    def _move(self, pending: Batch, state: BatchState) -> None:
        """Change a batch's state, and the table that holds it. The caller adds to and takes from `_unsent`."""
        if pending.state is SENT:
            del self._active[pending.attempt.batch_id]
        pending.move(state)
        if state is SENT:
            self._active[pending.attempt.batch_id] = pending

    def _finish(self, pending: Batch, status: int = 0) -> None:
        """Forget a batch whose waiters need nothing more from this class."""
        pending.answered = pending.count
        self._move(pending, DONE)
        self._nbytes -= pending.nbytes

    def _fail(self, pending: Batch, status: int) -> None:
        if status != Unexecuted.CANCELLED:
            self.failed += pending.count - pending.answered
        pending.waiters.fail(status, pending.answered)
        self._finish(pending, status)

    def _give_up(self, pending: Batch) -> None:
        self._fail(pending, Status.OUTCOME_UNKNOWN)

    def _attempts(self) -> list[Batch]:
        """Return the batches that have been sent."""
        return list(self._active.values())

    # -- sending -------------------------------------------------------------------------------------------------------

    def _send_unsent(self) -> None:
        unsent, self._unsent = self._unsent, []
        if len(unsent) > 1:     # a retried batch goes before the newer ones
            unsent.sort(key=BY_AGE)
        for pending in unsent:
            self._route(pending)

    def _route(self, pending: Batch) -> None:
        """Send an unsent batch, fail it, or leave it in `_unsent`."""
        now = self._now
        if not pending.deadline:
            pending.deadline = now + self._parameters.request_timeout_ticks
            pending.leader_deadline = now + self._parameters.leader_wait_ticks
        if not self._is_authorized(pending):
            self._fail(pending, Status.OVERLOADED)
        elif now >= pending.deadline or not (self._may_send(pending) and self._start_attempt(pending)):
            if status := self._timeout_status(pending):
                self._fail(pending, status)
            else:
                self._unsent.append(pending)

    def _is_authorized(self, pending: Batch) -> bool:
        """Return whether this node still has the permissions that it has checked a batch against."""
        return pending.stamp == self._guard.stamp or (not pending.is_outdated and self._guard.is_current(pending.stamp))

    def _may_send(self, pending: Batch) -> bool:
        is_led = self._raft.leader != "" and self._machine.capabilities.is_known
        return is_led and not pending.is_outdated and not self._is_backing_off(pending)

    def _is_backing_off(self, pending: Batch) -> bool:
        """Return whether the current leader has just refused a batch, as it does when this node has been silent."""
        attempt = pending.attempt
        return attempt.term == self._raft.term and self._raft.leader == attempt.leader and self._now < attempt.repeat_at

    def _timeout_status(self, pending: Batch) -> int:
        """Return the status with which an unsent batch fails now, or 0 if it may wait."""
        is_overdue = self._now >= pending.leader_deadline and not self._is_backing_off(pending)
        return Status.NO_LEADER if is_overdue or self._now >= pending.deadline else 0

    def _start_attempt(self, pending: Batch) -> bool:
        """Send a batch with the next ID. Return False if there is no link."""
        raft = self._raft
        self._last_id += 1
        pending.attempt = Attempt(self._last_id, raft.term, raft.leader, pending.answered)
        self._move(pending, SENT)
        if raft.leader_state is not None:
            pending.attempt.repeat_at = NEVER       # it cannot be lost
            self._submit_locally(pending)
        elif not self._send(pending, is_first=True):
            self._move(pending, UNSENT)
            self._last_id -= 1      # no leader has seen it
            pending.attempt.repeat_at = 0
            return False
        return True

    def _send(self, pending: Batch, *, is_first: bool = False) -> bool:
        """Send or repeat the current attempt. Return False if there is no link."""
        parameters = self._parameters
        interval = min(parameters.status_expiry_ticks, parameters.request_timeout_ticks // 2)
        pending.attempt.repeat_at = self._now + interval
        return self._transmit(pending, next(iter(self._active), self._last_id + 1), is_first)

    def _repeat(self, pending: Batch) -> None:
        """Repeat an attempt that has had no answer for a while."""
        self._send(pending)

    # -- outcomes ------------------------------------------------------------------------------------------------------

    def _answered(self, pending: Batch, count: int) -> None:
        """Record that `count` more requests have their replies."""
        pending.answered += count
        if pending.answered == pending.count:
            self._finish(pending)

    def refused(self, pending: Batch, status: int) -> None:
        """Handle a leader's failure status. All but OUTCOME_UNKNOWN prove that it never executes the rest."""
        if status in (Status.NOT_LEADER, Status.SHUTTING_DOWN):
            parameters = self._parameters
            self._retry(pending, self._now + min(parameters.read_retry_ticks, parameters.leader_wait_ticks // 2))
        elif status != OUTDATED_STAMP:
            self._fail(pending, status)
        elif pending.stamp != self._guard.stamp:
            self._fail(pending, Status.OVERLOADED)
        else:       # the client's retry can succeed only when this node has the leader's permissions too
            pending.is_outdated = True
            self._retry(pending, 0)

    def _retry(self, pending: Batch, not_before: int) -> None:
        """Queue the requests that provably were not executed. `not_before` applies to the same leader only."""
        self._move(pending, UNSENT)
        pending.attempt.repeat_at = not_before
        self._unsent.append(pending)
        self._ingress.request_wake()

    def _follow_term(self) -> None:
        """Settle the attempts of earlier terms. The replies in the applied entries must have been delivered."""
        self._applied_term = self._machine.applied_term
        for pending in self._attempts():
            if pending.attempt.term < self._applied_term:
                self._settle(pending)

    def _settle(self, pending: Batch) -> None:
        if pending.attempt.has_gap:
            self._fail(pending, Status.OUTCOME_UNKNOWN)
        else:
            self._retry(pending, 0)

    # -- timeouts and failures -----------------------------------------------------------------------------------------

    def _expire(self, now: int) -> None:
        """Repeat or fail the batches that have waited too long."""
        self._now = now
        for pending in list(self._active.values()):
            if pending.state is not SENT:       # a local leader answers immediately
                continue
            if now >= pending.deadline:
                self._give_up(pending)
            elif now >= pending.attempt.repeat_at:
                self._repeat(pending)
        if self._unsent:        # try again
            self._ingress.request_wake()

    def peer_linked(self, node_id: str) -> None:
        """Repeat what may have been lost with the previous link to a node."""
        for pending in self._attempts():
            if pending.attempt.leader == node_id:
                self._send(pending)

    def auth_changed(self) -> None:
        """Refuse the batches in the ingress, which would get the stamp of the new permissions."""
        if self._guard.auth_required:
            self._refuse_open(Status.OVERLOADED)

    def installed(self) -> None:
        """Handle a snapshot, which may have replaced a batch's entries. Only the leader can still send the replies."""
        for pending in self._attempts():
            pending.attempt.has_gap = True

    def promoted(self) -> None:
        """Handle a site's promotion. A reply of the old leader would acknowledge a write that may be lost."""
        for pending in list(self._active.values()):
            self._give_up(pending)

    def refuse_waiting(self, status: int) -> None:
        """Fail the batches that wait to be sent."""
        unsent, self._unsent = self._unsent, []
        for pending in unsent:
            self._fail(pending, status)

    def stop(self) -> None:
        """Fail all pending requests at shutdown."""
        self._refuse_open(Status.SHUTTING_DOWN)
        self.refuse_waiting(Status.SHUTTING_DOWN)
        for pending in self._attempts():
            self._give_up(pending)

    def check_invariants(self, *, thorough: bool) -> None:
        """Check what is true between any two events. Unless `thorough`, skip the checks that visit every batch."""
        if not (self._unsent or self._active):
            require(self._nbytes == 0, "finished batches have freed their memory")
        if not thorough:
            return
        batches = [*self._unsent, *self._attempts()]
        require(self._nbytes == sum([each.nbytes for each in batches]), "the size of the batches is their sum")
        for pending in batches:
            is_active = self._active.get(pending.attempt.batch_id) is pending
            require(pending.count == len(pending.waiters), "each write has one waiter")
            require(pending.answered < pending.count, "a batch is kept only while a waiter lacks its reply")
            require((pending.state is SENT) == is_active, "sent batches are active")
