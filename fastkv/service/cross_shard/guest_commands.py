"""Executes the Redis batches that nodes of other shards forward to this one, as the user of their connection.

This node only relays a batch of writes: the leader and the log know it by the sender's own numbers. So if this node is
lost, the sender repeats it to another, which finds its outcomes in the log (docs/adr/0187).
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from hashlib import blake2b
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import Outbox, status_message
from fastkv._core.redis.commands.scripting import Scripts
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.encoding.forwarded import ReplyCollector
from fastkv._core.redis.encoding.requests import CommandBatch
from fastkv.config import NodeConfig
from fastkv.node import NodeState
from fastkv.node.redis.command_path import CommandPath
from fastkv.node.redis.pending_commands import BlockedCommand, GuestAttempt, PendingCommands
from fastkv.node.shard_log import ShardLog
from fastkv.service.access.principal import Caller
from fastkv.service.requests.slices import pause
from fastkv.service.shards.topology import Spawn
from fastkv.wire.forwarded_commands import MAX_POLL_S, BatchResponse, ForwardedBatch, Mode, Position, Rest

RESPONSE_BYTES: Final = 8 << 20
POLL_SHARE: Final = 0.4
"""The part of the request timeout after which a response says that the batch is still pending."""
MAX_LAG_ENTRIES: Final = 10_000
"""How old the position of a new attempt may be. It bounds the search of the log."""
MAX_SENDERS: Final = 1 << 14
"""For each user in one term. The leader must remember them all."""
BATCHES_PER_CONNECTION: Final = 4
"""The batches in progress, as a multiple of `limits.connections`."""

Reply = Callable[[int, bytes], None]


class _Open:
    """A batch of writes whose frame has no response yet."""

    def __init__(self, connection: object, pending: PendingCommands, respond: Callable[[], None], due_s: float) -> None:
        self.connection, self.pending, self.respond, self.due_s = connection, pending, respond, due_s


class GuestCommands:
    """The forwarded batches in progress."""

    def __init__(
        self, config: NodeConfig, node: NodeState, path: CommandPath, ingress: CommandIngress, scripts: Scripts,
        log: ShardLog, outbox: Outbox, spawn: Spawn,
    ) -> None:  # fmt: skip
        self._ingress, self._scripts = ingress, scripts
        self._node, self._path, self._log, self._outbox, self._spawn = node, path, log, outbox, spawn
        self._poll_s = min(MAX_POLL_S, POLL_SHARE * config.limits.request_timeout_ms / 1000)
        self._max_batches = BATCHES_PER_CONNECTION * config.limits.connections
        self._open: OrderedDict[tuple[int, int], _Open] = OrderedDict()
        """By origin and attempt, oldest first."""
        self._timer: asyncio.TimerHandle | None = None
        self._senders: dict[str, set[int]] = {}
        self._senders_term = 0

    def handle_request(self, connection: object, caller: Caller, body: bytes, reply: Reply) -> None:
        """Execute a batch. A status other than OK and OUTCOME_UNKNOWN means that this frame has had no effect."""
        try:
            message = ForwardedBatch.decode(body)
            if caller.revoked:
                reply(Status.PERMISSION_DENIED, b"the user or its password was removed; log in again")
            elif message.mode is Mode.READS:
                self._read(caller, message, reply)
            elif message.is_repeated:
                self._spawn(self._resume(connection, caller, message, reply))
            elif self._log.is_standby:      # it would hold the batch, whose outcome could then be unknown
                reply(Status.NO_LEADER, b"it has not taken over its slots yet")
            elif self._is_current(message.position):
                self._write(connection, caller, message, reply, [])
            else:
                self._respond(reply, Rest.NOT_STARTED)
        except ValueError as error:
            _refuse_invalid(reply, error)

    def on_disconnect(self, connection: object) -> None:
        """End the blocked commands of a sender that may have died, so that nothing is popped for its clients."""
        for each in self._open.values():
            if each.connection is connection and isinstance(each.pending, BlockedCommand):
                each.pending.cancel()

    def _respond_when_due(self) -> None:
        loop = asyncio.get_running_loop()
        while self._open and (oldest := next(iter(self._open.values()))).due_s <= loop.time():
            oldest.respond()
        self._timer = loop.call_at(oldest.due_s, self._respond_when_due) if self._open else None

    def _is_current(self, position: Position) -> bool:
        return position.term == self._node.term and self._log.is_recent(position.entry, MAX_LAG_ENTRIES)

    def _respond(self, reply: Reply, rest: Rest, body: bytes = b"") -> None:
        if rest is Rest.NOT_STARTED and not self._node.leader:
            reply(Status.NO_LEADER, status_message(Status.NO_LEADER))
        else:
            reply(Status.OK, BatchResponse(Position(self._node.term, self._path.settled_index), rest, body).encode())

    def _lacks_scripts(self, message: ForwardedBatch, names: set[bytes]) -> bool:
        scripts = self._scripts
        for source in message.scripts or ():
            scripts.add(source)
        return message.scripts is None and any(scripts.source(name) is None for name in names)

    def _read(self, caller: Caller, message: ForwardedBatch, reply: Reply) -> None:
        ingress, collector = self._ingress, ReplyCollector(self._outbox, caller, RESPONSE_BYTES, False)

        def respond() -> None:
            collector.on_complete = None
            if collector.failure:
                reply(collector.failure, status_message(collector.failure))
            else:
                self._respond(reply, Rest.PENDING, collector.take())

        if (batch := ingress.open_reads()) is None:
            reply(ingress.refusal(False), status_message(ingress.refusal(False)))
        elif self._lacks_scripts(message, collector.adopt(batch, message.requests, 0, False, 0)):
            self._respond(reply, Rest.NEEDS_SCRIPTS)
        else:
            collector.on_complete = respond

    async def _resume(self, connection: object, caller: Caller, message: ForwardedBatch, reply: Reply) -> None:
        """Collect what the log has about an attempt, and continue it without a gap between the two."""
        outcomes: list[bytes] = []
        for found in self._log.find_outcomes(message.position.entry, _origin_of(caller, message), message.attempt):
            if found is None:
                break
            outcomes += found
            await pause()
        else:
            found = []
        try:
            self._write(connection, caller, message, reply, outcomes, has_gap=found is None)
        except ValueError as error:
            _refuse_invalid(reply, error)

    def _write(
        self, connection: object, caller: Caller, message: ForwardedBatch, reply: Reply, outcomes: list[bytes], *,
        has_gap: bool = False,
    ) -> None:  # fmt: skip
        path, origin = self._path, _origin_of(caller, message)
        key = origin, message.attempt
        if key in self._open:
            self._open[key].respond()
        batch, collector = CommandBatch(), ReplyCollector(self._outbox, caller, RESPONSE_BYTES, True)
        holder = origin if self._ingress.has_tickets() else 0
        may_block = message.mode is not Mode.WRITES
        batch.scripts.update(collector.adopt(batch, message.requests, holder, may_block, message.answered))
        if self._lacks_scripts(message, batch.scripts):
            self._respond(reply, Rest.NEEDS_SCRIPTS)
            return
        if len(self._open) >= self._max_batches or not self._admit_sender(caller.name, origin):
            reply(Status.OVERLOADED, b"too many Redis commands or nodes of other shards use this node")
            return

        def respond() -> None:
            collector.on_complete = None
            if key not in self._open or self._open[key].pending is not pending:
                return
            del self._open[key]
            is_blocked = isinstance(pending, BlockedCommand) and pending.is_blocked
            is_lost = pending.attempt.has_gap and pending.answered == message.answered
            path.drop_guest(pending)
            if collector.failure == Status.OUTCOME_UNKNOWN or (is_lost and not collector.failure):
                reply(Status.OUTCOME_UNKNOWN, b"this node no longer has the entries that would tell")
            elif is_blocked:
                self._respond(reply, Rest.BLOCKED, pending.data)
            else:
                self._respond(reply, Rest.REFUSED if collector.failure else Rest.PENDING, collector.take())

        loop = asyncio.get_running_loop()
        attempt = GuestAttempt(origin, message.attempt, message.position.term, message.floor, has_gap)
        pending = path.create_guest(batch, attempt, may_block=may_block)
        pending.answered = message.answered
        if isinstance(pending, BlockedCommand):
            pending.is_cancelled, pending.has_blocked = message.is_cancelled, message.mode is Mode.HAS_BLOCKED
            if not pending.has_blocked:
                pending.on_block = lambda: loop.call_soon(respond)
        if status := path.add_guest(pending, outcomes, is_first=not message.is_repeated):
            reply(status, status_message(status))
            return
        self._open[key] = _Open(connection, pending, respond, loop.time() + self._poll_s)
        collector.on_complete = respond
        self._timer = self._timer or loop.call_later(self._poll_s, self._respond_when_due)

    def _admit_sender(self, user: str, origin: int) -> bool:
        if self._senders_term != self._node.term:
            self._senders, self._senders_term = {}, self._node.term
        known = self._senders.setdefault(user, set())
        if len(known) < MAX_SENDERS:
            known.add(origin)
        return origin in known


def _origin_of(caller: Caller, message: ForwardedBatch) -> int:
    """Return the name of the sender in the log. No user can choose another's, to get its replies or its pops."""
    digest = blake2b(caller.name.encode(), digest_size=8, salt=message.sender.to_bytes(8, "little")).digest()
    return int.from_bytes(digest, "little")


def _refuse_invalid(reply: Reply, error: ValueError) -> None:
    reply(Status.INVALID_REQUEST, f"invalid batch of Redis commands: {error}".encode())
