"""Keeps every server of the source from accepting a write, which would be lost after the cutover (ADR 89)."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from fastkv.client.addresses import Address
from fastkv.import_export.follow.errors import Disconnected, FollowError
from fastkv.import_export.follow.primary import Primary
from fastkv.import_export.follow.sentinels import PERMISSIONS, Announcement, Sentinel, find_sentinels
from fastkv.import_export.follow.server import Server, list_replicas
from fastkv.wire.resp import Argument, ReplyError

PAUSE_MS = 365 * 86_400_000


class Fence:
    """Pauses the primary and its replicas, and suspends its Sentinels. Methods raise FollowError or Disconnected."""

    def __init__(self, primary: Primary, warn: Callable[[str], None], *, primary_only: bool) -> None:
        self._primary = primary
        self._warn = warn
        self._primary_only = primary_only
        self._replicas: dict[Address, Server] = {}
        self._sentinels: list[Sentinel] = []

    @property
    def sentinels(self) -> list[Announcement]:
        """The Sentinels, which a later run cannot find while the primary is paused."""
        return [each.announcement for each in self._sentinels]

    def survey(self, known: Iterable[Announcement] = ()) -> None:
        """Find the replicas and Sentinels, and check that each server can be paused. Change nothing."""
        self._primary.require_only_shard()
        self._primary.slots()
        self._pause_primary(0)
        if self._primary_only:
            return
        with self._explained():
            self._pause_replicas(0)
            try:
                self._sentinels = find_sentinels(self._primary, [*known, *self.sentinels])
            except ReplyError as error:
                cause = f"looking for Sentinels needs the permissions {PERMISSIONS} ({error})"
                if self._replicas:
                    raise FollowError(cause) from None
                self._warn(cause)

    def close(self) -> None:
        """Stop all writes. Call `survey` first."""
        with self._explained():
            for sentinel in self._sentinels:
                sentinel.suspend()
        self._pause_primary(PAUSE_MS)
        if not self._primary_only:
            with self._explained():
                self._pause_replicas(PAUSE_MS)

    def open(self) -> None:
        """Undo `close`, even if that has failed halfway. Warn about each step that fails."""
        for server, command in self._steps_to_open():
            try:
                server.call(*command)
            except (ReplyError, Disconnected, FollowError) as error:
                self._warn(f"{server.name} may still be paused ({error}): run `{server.shell_command(*command)}`")

    def describe_opening(self) -> str:
        """Return the shell commands with which an operator undoes `close`."""
        return "\n".join(f"  {server.shell_command(*command)}" for server, command in self._steps_to_open())

    def _steps_to_open(self) -> Iterator[tuple[Server, tuple[Argument, ...]]]:
        for server in (self._primary, *self._replicas.values()):
            yield server, ("CLIENT", "UNPAUSE")
        for sentinel in self._sentinels:        # last, when the primary responds again
            yield sentinel, sentinel.resume_command

    def _pause_primary(self, duration_ms: int) -> None:
        try:
            self._primary.call("CLIENT", "PAUSE", duration_ms, "WRITE")
        except ReplyError as error:
            raise FollowError(
                f"{self._primary.name} refused CLIENT PAUSE WRITE ({error}), which needs Redis 6.2 and +client|pause. "
                "Without it, stop the writers, wait until --follow shows a lag of 0 bytes, and run --detach"
            ) from None

    def _pause_replicas(self, duration_ms: int) -> None:
        """Pause the replicas and theirs, including those seen earlier: a promoted one is no longer listed."""
        source, info = self._primary.source, self._primary.info("replication")
        pending, paused = {*self._replicas, *_addresses(info)}, set()
        while pending:
            address = min(pending)
            replica = Server(source, source.url.of_replica(address))
            try:
                if address not in self._replicas:       # behind NAT, the address may lead to any server
                    _check_replica(replica, info["master_replid"])
                    self._replicas[address] = replica
                replica.call("CLIENT", "PAUSE", duration_ms, "WRITE")
                further = _addresses(_check_replica(replica, info["master_replid"]))
            except ReplyError as error:
                raise FollowError(f"the replica {address} refused INFO or CLIENT PAUSE ({error})") from None
            paused.add(address)
            pending = (pending | further) - paused

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except (FollowError, Disconnected) as error:
            raise FollowError(
                f"cannot rule out a failover to a replica, which would lose writes: {str(error).rstrip('.')}. "
                "Remove the cause and run the command again. Or prevent failovers yourself: send `CONFIG SET "
                "replica-priority 0` to every replica (in a Redis Cluster, `cluster-replica-no-failover yes`), stop "
                "any other program that promotes replicas, and run --cutover --primary-only on the current primary"
            ) from None


def _addresses(info: dict[str, str]) -> set[Address]:
    addresses = [each.address for each in list_replicas(info)]
    if shared := [each for each in addresses if addresses.count(each) > 1]:
        raise FollowError(f"several replicas announce the address {shared[0]}")
    return set(addresses)


def _check_replica(server: Server, replication_id: str) -> dict[str, str]:
    """Return a server's INFO. Raises FollowError unless it replicates this stream."""
    info = server.info("replication")
    if (info.get("role"), info.get("master_replid")) != ("slave", replication_id):
        raise FollowError(f"the replica {server.name} is not in sync yet, was promoted, or announces a wrong address")
    return info
