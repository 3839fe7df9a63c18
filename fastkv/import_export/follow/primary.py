"""The Redis that is followed: its position in the stream, and sockets for replication."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from fastkv.import_export.follow.errors import FollowError
from fastkv.import_export.follow.server import Server
from fastkv.import_export.redis.redis_source import RedisSource
from fastkv.wire.resp import ReplyError


class Position(NamedTuple):
    """A place in a replication stream."""

    replication_id: str
    offset: int


class History(NamedTuple):
    """What a server knows about the origin of its data."""

    run_id: str
    end: Position
    previous_end: Position | None
    """Where the stream before a failover or a restart ends in this server's data."""

    @property
    def ids(self) -> set[str]:
        """The IDs of the process and of its streams."""
        return {self.run_id, *(each.replication_id for each in (self.end, self.previous_end) if each)} - {""}

    def contains(self, position: Position, run_id: str) -> bool:
        """Return whether the data includes all changes up to a position, which a process with `run_id` has sent."""
        ends = {each.replication_id: each.offset for each in (self.end, self.previous_end) if each is not None}
        if position.replication_id in ends:
            return position.offset <= ends[position.replication_id]
        # A primary changes its ID when it frees or creates its backlog. A promoted one would name a previous stream.
        return run_id == self.run_id and self.previous_end is None and position.offset <= self.end.offset


class Primary(Server):
    """The server at the source's URL. With `is_partial`, it is one shard of a Redis Cluster."""

    def __init__(self, source: RedisSource, *, is_partial: bool = False) -> None:
        super().__init__(source)
        self._is_partial = is_partial

    def require_only_shard(self) -> None:
        """Raise FollowError if other servers have some of the keys, unless that is expected."""
        if not self._is_partial and self.source.is_shard():
            raise FollowError(
                f"{self.name} is one shard of a Redis Cluster: follow every primary into a cluster of its own, with "
                "--allow-partial. If it is the only shard, its user needs +cluster|info"
            )

    def slots(self) -> str:
        """Return the hash slots of a partial source. Raise FollowError while one of them migrates."""
        if not self._is_partial:
            return ""
        try:
            nodes = [line.split() for line in self.call("CLUSTER", "NODES").decode(errors="replace").splitlines()]
        except ReplyError as error:
            raise FollowError(f"--allow-partial needs a Redis Cluster, and +cluster|nodes ({error})") from None
        slots = ",".join(run for fields in nodes if "myself" in fields[2] for run in fields[8:])
        if "[" in slots:
            raise FollowError(f"{self.name} is migrating a slot: let that finish, or run `redis-cli --cluster fix`")
        return slots

    def position(self) -> Position:
        """Return the end of the stream."""
        return self.position_in(self._required_info("replication"))

    def history(self) -> History:
        """Return the streams from which the data comes."""
        info = self._required_info("default")
        next_offset = int(info.get("second_repl_offset", -1))
        previous_end = Position(info["master_replid2"], next_offset - 1) if next_offset > 0 else None
        return History(info.get("run_id", ""), self.position_in(info), previous_end)

    def _required_info(self, section: str) -> dict[str, str]:
        try:
            return self.info(section)
        except ReplyError as error:
            raise self.refusal("INFO", error) from None

    def position_in(self, info: dict[str, str]) -> Position:
        """Return the end of the stream according to INFO. Raises FollowError unless the server is a primary."""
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
            with self.connect() as connection:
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
            "--replace --delete"
        )


def _announce_version(connection: Any) -> None:
    """Accept Valkey 9's snapshots. Otherwise it disconnects without a reason if a hash has fields with a TTL."""
    from redis import ResponseError

    connection.send_command("REPLCONF", "version", "9.0.0")
    with suppress(ResponseError):       # Redis has no such option
        connection.read_response()
