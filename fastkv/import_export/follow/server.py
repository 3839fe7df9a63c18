"""Requests to one server of the source: its primary, a replica or a Sentinel."""

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from fastkv.client.addresses import Address
from fastkv.import_export.follow.errors import Disconnected, FollowError
from fastkv.import_export.redis.redis_source import RedisSource
from fastkv.import_export.redis.redis_url import RedisUrl
from fastkv.wire.resp import Argument, ReplyError

BUSY = ("LOADING", "BUSY", "NOMASTERLINK", "MASTERDOWN")
"""The errors with which Redis asks to retry later."""


class Server:
    """Sends each request on a new connection, so that any thread may.

    Methods raise Disconnected or FollowError, and ReplyError if the server refuses a command.
    """

    password_variable = "REDISCLI_AUTH"

    def __init__(self, source: RedisSource, url: RedisUrl | None = None) -> None:
        self.source = source
        self._url = url
        self.name = source.name if url is None else str(url.address)

    def call(self, *command: Argument) -> Any:
        """Execute a command."""
        with self.connect() as connection:
            connection.send_command(*command)
            return connection.read_response()

    def info(self, section: str = "default") -> dict[str, str]:
        """Return the fields of INFO."""
        return parse_info(self.call("INFO", section))

    def shell_command(self, *command: Argument) -> str:
        """Return how an operator sends a command, apart from credentials."""
        url = self._url or self.source.url
        address = url.address
        where = ("-s", address) if isinstance(address, Path) else ("-h", address.host, "-p", address.port)
        return shlex.join(map(str, ("redis-cli", *["--tls"] * url.tls, *where, *command)))

    @contextmanager
    def connect(self) -> Iterator[Any]:
        """Yield a connection of redis-py."""
        from redis import AuthenticationError, RedisError, ResponseError

        connection = self.source.make_connection(self._url)
        try:
            yield connection
        except AuthenticationError as error:
            raise FollowError(f"{self.name}: authentication failed: {error} Check {self.password_variable}") from None
        except ResponseError as error:
            if str(error).startswith(BUSY):
                raise Disconnected(f"{self.name}: {error}") from None
            raise ReplyError(str(error)) from None
        except (RedisError, OSError) as error:
            raise Disconnected(f"{self.name}: {error}") from None
        finally:
            connection.disconnect()


def parse_info(reply: bytes) -> dict[str, str]:
    """Return the fields in a reply to INFO."""
    return dict(line.split(":", 1) for line in reply.decode(errors="replace").splitlines() if ":" in line)


class Replica(NamedTuple):
    """A replica, as its primary sees it."""

    address: Address
    is_online: bool
    lag_s: int


def list_replicas(info: dict[str, str]) -> list[Replica]:
    """Return the replicas in INFO that could become a primary. Importers and other tools announce no port."""
    lines = (line for name, line in info.items() if name.removeprefix("slave").isdigit())
    described = (dict(field.partition("=")[::2] for field in line.split(",")) for line in lines)
    return [
        Replica(Address(each["ip"], int(each["port"])), each["state"] == "online", int(each["lag"]))
        for each in described
        if each["port"] != "0"
    ]
