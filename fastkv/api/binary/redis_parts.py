"""This shard's parts of the Redis commands that nodes of other shards run on all shards (`api/redis/all_shards/`).

Each runs as the connection's caller, who could send the same commands to the Redis port.
"""

from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv._core.frontend.binary_connection import BinaryConnection
from fastkv.api.redis.all_shards.parts import PARTS
from fastkv.api.redis.all_shards.table import NAMES
from fastkv.api.redis.command_table import find
from fastkv.api.redis.dispatch import COMMANDS
from fastkv.api.redis.replies import CommandError, encode
from fastkv.api.redis.server import RedisServer
from fastkv.errors import FastKVError, OutcomeUnknown, Overloaded
from fastkv.net.peer_address import format_address
from fastkv.service.access.principal import Guest
from fastkv.service.shards.topology import Spawn
from fastkv.wire.shards import Part, decode_part

MAX_RUNNING = 32
"""The parts that a node executes concurrently, besides counts of receivers, which never wait. Senders retry others."""

Reply = Callable[[int, bytes], None]


class RedisParts:
    """The parts in progress."""

    def __init__(self, redis: RedisServer, spawn: Spawn) -> None:
        self._redis, self._spawn = redis, spawn
        self._unanswered: set[Reply] = set()
        self._running = 0

    def handle_request(self, connection: BinaryConnection, body: bytes, db: int, reply: Reply) -> None:
        """Execute the part in the body of `Ask.REDIS_COMMAND`."""
        address = format_address(connection.get_extra_info("peername"))
        self._unanswered.add(reply)
        self._spawn(self._answer(Guest(connection.caller, address, db, b"shard", is_for_one_shard=True), body, reply))

    async def _answer(self, guest: Guest, body: bytes, reply: Reply) -> None:
        status, payload = Status.OUTCOME_UNKNOWN, b"internal error; see the log of the shard's node"
        try:
            status, payload = Status.OK, await self._execute(guest, *decode_part(body))
        except CommandError as error:
            status, payload = Status.OK, encode(error, 2)
        except FastKVError as error:
            status, payload = Status.__members__.get(error.code, Status.INVALID_REQUEST), str(error).encode()
        except ValueError as error:
            status, payload = Status.INVALID_REQUEST, f"invalid part of a Redis command: {error}".encode()
        finally:
            self._send(reply, status, payload)

    async def _execute(self, guest: Guest, part: Part, words: list[bytes]) -> bytes:
        if part is not Part.RECEIVERS and self._running >= MAX_RUNNING:
            raise Overloaded("this node is executing too many commands for other shards; retry")
        self._running += 1
        try:
            if part is not Part.COMMAND:
                return encode(await PARTS[part](self._redis.clients, guest.caller, guest.db, words), 2)
            if not words or find(COMMANDS, words).name not in NAMES:
                raise ValueError("the command does not cover all shards")
            if reply := await self._redis.run_command(guest, words):
                return reply
            raise OutcomeUnknown("the node has ended the command without a reply")
        finally:
            self._running -= 1

    def _send(self, reply: Reply, status: int, payload: bytes) -> None:
        if reply in self._unanswered:
            self._unanswered.remove(reply)
            reply(status, payload)

    def close(self) -> None:
        """Answer the parts in progress, which GOODBYE would declare not done."""
        for reply in list(self._unanswered):
            self._send(reply, Status.OUTCOME_UNKNOWN, b"the node is shutting down")
