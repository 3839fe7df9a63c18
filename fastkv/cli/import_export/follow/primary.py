"""The Redis that is followed: its position in the stream, its write pause, and sockets for replication."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from fastkv.cli.import_export.collection_reader import Argument, ReplyError
from fastkv.cli.import_export.follow.errors import Disconnected, FollowError
from fastkv.cli.import_export.redis_source import RedisSource

BUSY = ("LOADING", "BUSY", "NOMASTERLINK", "MASTERDOWN")
"""The errors with which Redis asks to retry later."""


class Position(NamedTuple):
    """A place in a replication stream."""

    replication_id: str
    offset: int


class Primary:
    """Sends each request on a new connection, so that any thread may. Methods raise Disconnected or FollowError."""

    def __init__(self, source: RedisSource) -> None:
        self._source = source
        self.name = source.name

    def call(self, *command: Argument) -> Any:
        """Execute a command. Raises ReplyError if Redis refuses it."""
        with self._connect() as connection:
            connection.send_command(*command)
            return connection.read_response()

    def position(self) -> Position:
        """Return the end of the stream."""
        try:
            lines = self.call("INFO", "replication").decode().splitlines()
        except ReplyError as error:
            raise self.refusal("INFO", error) from None
        info = dict(line.split(":", 1) for line in lines if ":" in line)
        if info.get("role") == "slave":
            address = f"{info.get('master_host')}:{info.get('master_port')}"
            raise FollowError(f"{self.name} is a replica: run the command with the URL of its primary, {address}")
        if "master_replid" not in info:
            raise self.refusal("PSYNC", "INFO has no replication ID")
        return Position(info["master_replid"], int(info["master_repl_offset"]))

    @contextmanager
    def replication_socket(self) -> Iterator[socket.socket]:
        """Yield an authenticated socket, on which Redis may send a snapshot without saving it first."""
        self.position()     # a replica's stream does not start with SELECT, and its writers cannot be paused
        try:
            with self._connect() as connection:
                connection.send_command("REPLCONF", "capa", "eof", "capa", "psync2")
                connection.read_response()
                _announce_version(connection)
                yield connection._sock      # redis-py has no public way to read what is not RESP
        except ReplyError as error:
            raise self.refusal("REPLCONF", error) from None

    def refusal(self, command: str, cause: object) -> FollowError:
        """Return the error for a Redis that does not accept this replica."""
        return FollowError(
            f"{self.name} does not allow {command} ({cause}). Following needs a user with +psync +replconf +info. "
            "If a hosted service forbids them, import without --follow, stop the writers, and import again with "
            "--delete"
        )

    @contextmanager
    def _connect(self) -> Iterator[Any]:
        from redis import AuthenticationError, RedisError, ResponseError

        connection = self._source.make_connection()
        try:
            yield connection
        except AuthenticationError as error:
            raise FollowError(f"{self.name}: authentication failed: {error} Check REDISCLI_AUTH") from None
        except ResponseError as error:
            if str(error).startswith(BUSY):
                raise Disconnected(f"{self.name}: {error}") from None
            raise ReplyError(str(error)) from None
        except (RedisError, OSError) as error:
            raise Disconnected(f"{self.name}: {error}") from None
        finally:
            connection.disconnect()


def _announce_version(connection: Any) -> None:
    """Accept Valkey 9's snapshots. Otherwise it disconnects without a reason if a hash has fields with a TTL."""
    from redis import ResponseError

    connection.send_command("REPLCONF", "version", "9.0.0")
    with suppress(ResponseError):       # Redis has no such option
        connection.read_response()
