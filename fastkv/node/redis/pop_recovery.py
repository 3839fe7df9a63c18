"""Tells the leader which popped elements have reached this node's clients, and recovers those of nodes that are gone.

`_core/redis/leader/pop_copies.pyx` has the commands, and `_core/redis/internal_commands/kept_pops.pyx` those for pops
without a copy and for protocol version 11. All are idempotent, so they are simply retried. See docs/adr/0067.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from hashlib import blake2b
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.connection.pop_tickets import Releaser, TicketSets
from fastkv._core.redis.encoding.requests import ENCODED_REPLY, CommandBatch, decode_list, encode_list
from fastkv._core.redis.internal_commands import kept_pops
from fastkv._core.redis.leader.pop_copies import (
    CANCEL,
    MAX_TICKET_BYTES,
    RECOVER,
    RELEASE,
    RETURN,
    TICKET_SET,
    holder_of,
)
from fastkv.kv.state_machine import StateMachine
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import NodeParameters, PeerStatus
from fastkv.raft import LEADER, Raft

log = logging.getLogger(__name__)

type Command = list[bytes]

MAX_IN_FLIGHT: Final = 64
GROUP_SIZE: Final = 64
FIRST_UNDO_TICKET: Final = 1 << 63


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
        is_guest_running: Callable[[int], bool],
    ) -> None:
        self._parameters, self._raft, self._machine = parameters, raft, machine
        self._ingress, self._gossip, self._is_guest_running = ingress, gossip, is_guest_running
        self._copies, self._old_copies = ingress.engine.copies, ingress.engine.kept_pops
        self._sink = CallbackSink(outbox, _reraise)
        self._name = _name_of(parameters.node_id, run)
        self._holder = _holder_named(self._name)
        self.tickets = ingress.tickets
        self.tickets.holder = int.from_bytes(self._holder, "little")
        self._releaser = ingress.releaser = Releaser(outbox, self.tickets)
        self._undo_ticket = FIRST_UNDO_TICKET
        self._now = self._retry_at = self._in_flight = self._searched_term = 0
        self._undone: list[Command] = []
        self._unsent: deque[Command] = deque()
        self._missed_since: dict[tuple[bytes, bytes], int] = {}
        """On the leader, the command that recovers each holder without a recent status, and since which tick."""
        self._recovering: set[tuple[bytes, bytes]] = set()
        self.returned_count = 0
        """The elements that were pushed back at this node's request."""

    @property
    def busy(self) -> bool:
        """Whether a release or a return is not committed yet."""
        tickets, in_flight = self.tickets, self._in_flight + len(self._releaser.in_flight)
        return any((tickets.released, tickets.returned, tickets.cancelled, self._undone, self._unsent, in_flight))

    def issue_old_ticket(self) -> tuple[int, Command]:
        """Return a ticket for a pop under protocol version 11, and the arguments to put before the pop's own."""
        ticket = self.tickets.issue(is_old=True)
        return ticket, [kept_pops.KEEP, self._name, _encode(ticket)]

    def undo(self, record: list[bytes]) -> None:
        """Undo a pop that was not kept. `record` comes from `undo_record`."""
        self._undo_ticket += 1
        self._undone.append([kept_pops.RETURN, self._name, _encode(self._undo_ticket), encode_list(record)])

    def await_peers(self, is_stopping: Callable[[PeerStatus], bool]) -> Iterator[None]:
        """Yield while running peers have copies that are in the log now, or stopping peers have any."""
        raft, machine, last_index = self._raft, self._machine, self._raft.log.last_index
        awaited: set[bytes] | None = None
        while raft.peers and (raft.leader or awaited):
            if machine.applied_index >= last_index and not machine.is_applying:
                peers = {int.from_bytes(_holder_named(name), "little"): each for name, each in self._running_peers()}
                copies = {key for key in self._copies.find_applied() if holder_of(key) in peers}
                awaited = {
                    key for key in copies if awaited is None or key in awaited or is_stopping(peers[holder_of(key)])
                }
                if not awaited:
                    return
            yield

    def tick(self, now: int) -> None:
        """Send what is due and, on the leader, look for holders that are gone."""
        self._now = now
        machine = self._machine
        if self._raft.role == LEADER and machine.applied_term == self._raft.term and not machine.is_applying:
            self._recover_gone_holders()
        if self._unsent or self._releaser.has_failed:
            self.flush()

    def flush(self) -> None:
        """Send the releases and returns now, unless one has just failed."""
        tickets, undone, self._undone, self._releaser.has_failed = self.tickets, self._undone, [], False
        self._unsent.extend(self._commands_for(RELEASE, tickets.released))
        self._unsent.extend(self._commands_for(CANCEL, tickets.cancelled))
        self._unsent.extend(self._commands_for(RETURN, tickets.returned))
        self._unsent.extend(reversed(undone))
        if self._now < self._retry_at or not self._machine.capabilities.is_known:
            return
        while self._unsent and self._in_flight < MAX_IN_FLIGHT and (batch := self._ingress.open_writes()) is not None:
            self._send(batch, self._unsent.popleft())

    def _commands_for(self, name: bytes, tickets: TicketSets) -> list[Command]:
        """Empty `tickets`, and return the commands for them, the newest first."""
        sets, first_new = sorted(TICKET_SET.iter_unpack(tickets.take()), reverse=True), self.tickets.first_new_group
        encoded = b"".join([TICKET_SET.pack(group, mask) for group, mask in sets if group >= first_new])
        step = MAX_TICKET_BYTES
        commands = [[name, self._holder, encoded[at : at + step]] for at in range(0, len(encoded), step)]
        for group, mask in sets:
            if group < first_new:
                commands += self._old_commands_for(name, group, mask)
        return commands

    def _old_commands_for(self, name: bytes, group: int, mask: int) -> list[Command]:
        tickets = [_encode(group * GROUP_SIZE + at) for at in reversed(range(GROUP_SIZE)) if mask >> at & 1]
        if name == RELEASE:
            return [[kept_pops.RELEASE, self._name, *tickets]]
        return [[kept_pops.RETURN, self._name, ticket] for ticket in tickets]

    def _send(self, batch: CommandBatch, command: Command) -> None:
        self._in_flight += 1
        batch.add(self._sink, self._sink.expect(partial(self._answered, command)), [command])

    def _answered(self, command: Command, status: int, flags: int, revision: int, payload: bytes) -> None:
        self._in_flight -= 1
        is_recovery = command[0] in (RECOVER, kept_pops.RECOVER)
        if is_recovery:
            self._recovering.discard((command[0], command[1]))      # the leader continues while the holder has records
        if status == Status.OK:
            count, *more = map(int, payload.split(b":")[1:])
            self._count_returned(command, count)
            if any(more) and not is_recovery:
                self._unsent.appendleft(command)
        elif _has_record(command) and flags & ENCODED_REPLY:
            _log_loss(command, payload[1:].decode().strip())
        else:
            self._retry_at = self._now + self._parameters.status_ticks
            if flags & ENCODED_REPLY:
                log.error("cannot return popped elements, and will retry: %s", payload[1:].decode().strip())
            if not is_recovery:
                self._unsent.append(command)

    def _count_returned(self, command: Command, count: int) -> None:
        if _has_record(command):
            self._unsent.append([kept_pops.RELEASE, self._name, command[2]])
        if count:
            self.returned_count += count
            by_whom = "this node has" if command[1] in (self._holder, self._name) else "a lost node may have"
            log.warning("returned %d popped elements that %s not delivered", count, by_whom)

    def stop(self) -> None:
        """Log the elements of which only this process has a copy."""
        for command in filter(_has_record, (*self._undone, *self._unsent)):
            _log_loss(command, "the node is stopping")

    def _running_peers(self) -> Iterator[tuple[bytes, PeerStatus]]:
        for peer, status in self._gossip.recent_statuses(self._now).items():
            if status.clocks is not None:
                yield _name_of(peer, status.clocks.run), status

    def _recover_gone_holders(self) -> None:
        if self._machine.table.shard.position:      # on a standby, the holders are the source's nodes
            return
        if self._searched_term != self._raft.term:
            self._searched_term, self._missed_since = self._raft.term, {}
            self._old_copies.find_holders()
        self._copies.load()
        if not self._copies.holders and not self._old_copies.holders:
            self._missed_since.clear()
            return
        running = {self._name, *(name for name, _ in self._running_peers())}
        holders = {each.to_bytes(8, "little") for each in self._copies.holders if not self._is_guest_running(each)}
        missed = [(RECOVER, holder) for holder in sorted(holders.difference(map(_holder_named, running)))]
        missed += [(kept_pops.RECOVER, name) for name in sorted(self._old_copies.holders - running)]
        self._missed_since = {command: self._missed_since.get(command, self._now) for command in missed}
        for command, since in self._missed_since.items():
            if self._now - since >= self._parameters.status_expiry_ticks and command not in self._recovering:
                self._recovering.add(command)
                self._unsent.append([*command, b""])


def _has_record(command: Command) -> bool:
    return command[0] == kept_pops.RETURN and len(command) > 3


def _log_loss(command: Command, reason: str) -> None:
    log_loss(decode_list(command[3])[0][0], reason)


def log_loss(db: int, reason: str) -> None:
    """Report that a pop without a copy could not be undone."""
    log.error(
        "elements that were popped from a key in database %d for a disconnected client may be lost, because pushing "
        "them back failed: %s", db, reason,
    )  # fmt: skip


def _name_of(node_id: str, run: str) -> bytes:
    return f"{node_id}/{run}".encode()


def _holder_named(name: bytes) -> bytes:
    return blake2b(name, digest_size=8).digest()


def _encode(ticket: int) -> bytes:
    return ticket.to_bytes(8, "big")


def _reraise(error: BaseException) -> None:
    raise error
