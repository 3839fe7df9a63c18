"""Returns the popped elements that have not reached this node's clients, and those kept for nodes that are gone.

`_core/redis/internal_commands/kept_pops.pyx` has the commands. All are idempotent, so they are simply retried. See
docs/adr/0067.
"""

import logging
from collections import deque
from functools import partial
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.internal_commands.kept_pops import KEEP, RECOVER, RELEASE, RETURN
from fastkv._core.redis.requests import ENCODED_REPLY, decode_list, encode_list
from fastkv.kv.state_machine import StateMachine
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import NodeParameters
from fastkv.node.upgrade import push_for_record
from fastkv.raft import LEADER, Raft

log = logging.getLogger(__name__)

TICKETS_PER_RELEASE: Final = 1000
MAX_IN_FLIGHT: Final = 64


class PopRecovery:
    """The kept pops of one process. `run` identifies it, as in the statuses that it sends."""

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        ingress: CommandIngress,
        outbox: Outbox,
        *,
        gossip: Gossip,
        run: str,
    ) -> None:
        self._parameters, self._raft, self._machine = parameters, raft, machine
        self._ingress, self._gossip, self._kept = ingress, gossip, ingress.engine.kept_pops
        self._sink = CallbackSink(outbox, _reraise)
        self._holder = _holder_of(parameters.node_id, run)
        self._last_ticket = self._now = self._retry_at = self._in_flight = self._searched_term = 0
        self._released: list[int] = []
        self._returned: list[list[bytes]] = []
        self._unsent: deque[list[bytes]] = deque()
        self._missed_since: dict[bytes, int] = {}
        """On the leader, the tick since which each holder has had no recent status."""
        self._recovering: set[bytes] = set()
        self.returned_count = 0
        """The elements that were pushed back at this node's request."""

    @property
    def busy(self) -> bool:
        """Whether a release or a return is not committed yet."""
        return bool(self._released or self._returned or self._unsent or self._in_flight)

    def new_ticket(self) -> tuple[int, list[bytes]]:
        """Return a ticket for a pop, and the arguments to put before the pop's own.

        If the pop may have taken elements, the caller must pass the ticket to `release` or `give_back`.
        """
        self._last_ticket += 1
        return self._last_ticket, [KEEP, self._holder, _encode(self._last_ticket)]

    def release(self, ticket: int) -> None:
        """Forget the elements of a pop, because its client has them."""
        self._released.append(ticket)

    def give_back(self, ticket: int) -> None:
        """Undo a pop, or prevent it if it has not been executed yet."""
        self._returned.append([RETURN, self._holder, _encode(ticket)])

    def undo(self, record: list[bytes]) -> None:
        """Undo a pop that was not kept. `record` comes from `undo_record`."""
        self._last_ticket += 1
        self._returned.append([RETURN, self._holder, _encode(self._last_ticket), encode_list(record)])

    def tick(self, now: int) -> None:
        """Send what is due and, on the leader, look for holders that are gone."""
        self._now = now
        machine = self._machine
        if self._raft.role == LEADER and machine.applied_term == self._raft.term and not machine.is_applying:
            self._recover_gone_holders()
        if self._released or self._returned or self._unsent:
            self.flush()

    def flush(self) -> None:
        """Send the releases and returns now, unless one has just failed."""
        released, returned, self._released, self._returned = self._released, self._returned, [], []
        for start in range(0, len(released), TICKETS_PER_RELEASE):
            self._unsent.append([RELEASE, self._holder, *map(_encode, released[start : start + TICKETS_PER_RELEASE])])
        self._unsent.extend(sorted(returned, reverse=True))
        if self._now < self._retry_at or not self._machine.capabilities.redis_effects:
            return
        while self._unsent and self._in_flight < MAX_IN_FLIGHT and (batch := self._ingress.open_writes()) is not None:
            command = self._unsent.popleft()
            self._in_flight += 1
            if _has_record(command) and not self._machine.capabilities.pop_records:
                db, push = push_for_record(decode_list(command[3]))
                request_id = self._sink.expect(partial(self._pushed, command))
                batch.add(self._sink, request_id, [push], db=db)
            else:
                batch.add(self._sink, self._sink.expect(partial(self._answered, command)), [command])

    def _pushed(self, command: list[bytes], status: int, flags: int, revision: int, payload: bytes) -> None:
        if status == Status.OUTCOME_UNKNOWN:        # an ordinary push must not be repeated
            self._in_flight -= 1
            _log_loss(command, payload.decode())
        else:
            self._answered(command, status, flags, revision, b":0" if status == Status.OK else payload)

    def _answered(self, command: list[bytes], status: int, flags: int, revision: int, payload: bytes) -> None:
        self._in_flight -= 1
        if _has_record(command) and status == Status.OK:
            self.release(int.from_bytes(command[2], "big"))
        elif _has_record(command) and flags & ENCODED_REPLY:
            _log_loss(command, payload[1:].decode().strip())
            return
        if status == Status.OK and (count := int(payload[1:])):
            self.returned_count += count
            log.warning("returned %d popped elements that %s may not have delivered", count, command[1].decode())
        elif status != Status.OK:
            self._retry_at = self._now + self._parameters.status_ticks
            if flags & ENCODED_REPLY:
                log.error("cannot return popped list elements, and will retry: %s", payload[1:].decode().strip())
        if command[0] == RECOVER:
            self._recovering.discard(command[1])        # the leader continues while the holder has records
        elif status != Status.OK:
            self._unsent.append(command)

    def stop(self) -> None:
        """Log the elements of which only this process has a copy."""
        for command in filter(_has_record, (*self._returned, *self._unsent)):
            _log_loss(command, "the node is stopping")

    def _recover_gone_holders(self) -> None:
        if self._machine.table.shard.position:      # on a standby, the holders are the source's nodes
            return
        if self._searched_term != self._raft.term:
            self._searched_term, self._missed_since = self._raft.term, {}
            self._kept.find_holders()
        if not self._kept.holders:
            return
        now, statuses = self._now, self._gossip.recent_statuses(self._now)
        alive = {_holder_of(peer, status.clocks.run) for peer, status in statuses.items() if status.clocks is not None}
        missed = sorted(self._kept.holders - alive - {self._holder})
        self._missed_since = {holder: self._missed_since.get(holder, now) for holder in missed}
        for holder, since in self._missed_since.items():
            if now - since >= self._parameters.status_expiry_ticks and holder not in self._recovering:
                self._recovering.add(holder)
                self._unsent.append([RECOVER, holder])


def _has_record(command: list[bytes]) -> bool:
    return command[0] == RETURN and len(command) > 3


def _log_loss(command: list[bytes], reason: str) -> None:
    db, *_ = decode_list(command[3])
    log.error(
        "elements that were popped from a key in database %d for a disconnected client may be lost, because pushing "
        "them back failed: %s", db[0], reason,
    )  # fmt: skip


def _holder_of(node_id: str, run: str) -> bytes:
    return f"{node_id}/{run}".encode()


def _encode(ticket: int) -> bytes:
    return ticket.to_bytes(8, "big")


def _reraise(error: BaseException) -> None:
    raise error
