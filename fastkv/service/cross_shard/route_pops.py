"""Tells another shard the fate of the pops that it keeps for this node, as `node/redis/pop_recovery.py` does here."""

from collections.abc import Callable
from functools import partial

from fastkv._core.codes import Status
from fastkv._core.redis.connection.pop_tickets import PopTickets, TicketSets
from fastkv._core.redis.encoding.requests import CommandBatch
from fastkv._core.redis.leader.pop_copies import CANCEL, MAX_TICKET_BYTES, RELEASE, RETURN, TICKET_SET
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.redis_commands import RedisCommands
from fastkv.service.requests.results import Failure

INCOMPLETE = b"\r\n:1\r\n"
"""How the reply to a command ends that must be sent again."""


class RoutePops:
    """Adds the commands for the tickets of one route to its batches. `is_known` returns whether its shard exists."""

    def __init__(self, tickets: PopTickets, commands: RedisCommands, is_known: Callable[[], bool]) -> None:
        self._sets = {RELEASE: tickets.released, CANCEL: tickets.cancelled, RETURN: tickets.returned}
        self._commands, self._is_known = commands, is_known

    @property
    def busy(self) -> bool:
        """Whether any ticket waits for a batch."""
        return any(self._sets.values())

    def add_to(self, batch: CommandBatch) -> None:
        """Add the tickets that wait, the newest first."""
        for name, sets in self._sets.items():
            if sets:
                newest_first = sorted(TICKET_SET.iter_unpack(sets.take()), reverse=True)
                encoded = b"".join([TICKET_SET.pack(*each) for each in newest_first])
                for at in range(0, len(encoded), MAX_TICKET_BYTES):
                    self._add_command(batch, name, encoded[at : at + MAX_TICKET_BYTES])

    def add_keep_alive(self, batch: CommandBatch) -> None:
        """Add a command without an effect, so that the leader hears from this node."""
        self._add_command(batch, RELEASE, b"")

    def _add_command(self, batch: CommandBatch, name: bytes, encoded: bytes) -> None:
        request = CommandRequest([[name, b"", encoded]])        # the shard fills in the holder
        self._commands.add(batch, UNRESTRICTED, request, partial(self._answered, self._sets[name], encoded))

    def _answered(self, sets: TicketSets, encoded: bytes, result: CommandReply | Failure) -> None:
        """Keep the tickets that must be sent again. If the shard refuses this user, it recovers the pops itself."""
        if isinstance(result, Failure):
            is_settled = result.status == Status.INVALID_REQUEST or not self._is_known()
        else:
            is_settled = result.status == Status.OK and not result.payload.endswith(INCOMPLETE)
        for group, mask in () if is_settled else TICKET_SET.iter_unpack(encoded):
            sets.add_set(group, mask)
