"""Blocking connections to the nodes' Redis API, which is the only one that has the elements of collections."""

import re
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Self

from fastkv.client import Client, Item
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.client.advertised import Location, ShardAddresses, shard_addresses, usable_nodes
from fastkv.client.plaintext import TlsRequired, require_loopback
from fastkv.client.settings import PASSWORD_CHECK_S
from fastkv.client.tls import ClientTls
from fastkv.errors import NotDone, OutcomeUnknown, RequestError, Unavailable
from fastkv.import_export.redis.sync_stream import SyncStream
from fastkv.model.shard_map import Shard
from fastkv.wire.credentials import auth_arguments
from fastkv.wire.resp import ONE_SHARD_CAPABILITY, Argument, Command, ReplyError, RespReader, encode_command

ANY_SHARD = Shard("")
THREADS = 16
MAX_ATTEMPTS = 8
CHUNK_BYTES = 256 << 10
TRANSFER_TIMEOUT_S = 60
TEMPORARY = re.compile(r"(EXECABORT [^:]*: )?(LOADING|MOVED|NOTDONE|UNCERTAIN) ")
RATE_LIMITED = re.compile(r"(EXECABORT [^:]*: )?NOTDONE .*rate limit")
RATE_LIMIT_WAIT_S = 1
"""A rate limit allows a burst of one second's requests."""


class Interrupted(Exception):
    """A request failed for a temporary reason, and may have been executed."""


class RateLimited(Interrupted):
    """A request exceeded a rate limit, and was not executed."""


class Connection:
    """A connection to one database of one node."""

    def __init__(self, stream: socket.socket) -> None:
        self._socket = stream
        self._reader = RespReader()
        self.db = 0

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def call(self, *command: Argument) -> Any:
        """Execute a command. Raises ReplyError or Interrupted."""
        for _ in range(MAX_ATTEMPTS):
            try:
                return self._pipeline([command])[0]
            except RateLimited:
                time.sleep(RATE_LIMIT_WAIT_S)
        return self._pipeline([command])[0]

    def transaction(self, commands: Sequence[Command]) -> list[Any] | None:
        """Execute commands atomically, and return their replies.

        Return None, with nothing executed, if a watched key has changed or after waiting for a rate limit.
        """
        try:
            replies: list[Any] | None = self._pipeline([("MULTI",), *commands, ("EXEC",)])[-1]
        except RateLimited:
            time.sleep(RATE_LIMIT_WAIT_S)
            return None
        _raise_errors(replies or [])
        return replies

    def sync(self) -> Iterator[bytes]:
        """Yield an RDB file of all keys. The node then closes the connection. Raises ReplyError or Interrupted."""
        self.call("REPLCONF", "capa", "eof", "rdb-only", 1)
        stream = SyncStream(self._receive)
        try:
            self._socket.sendall(encode_command(["SYNC"]))
            if (line := stream.read_line()).startswith(b"-"):
                _raise_errors([ReplyError(line[1:].decode(errors="replace"))])
            self._socket.settimeout(TRANSFER_TIMEOUT_S)     # it reads a long stream once before it sends any of it
            yield from stream.read_file(line)
        except OSError as error:
            raise Interrupted(str(error)) from None

    def _pipeline(self, commands: Sequence[Command]) -> list[Any]:
        replies: list[Any] = []
        try:
            self._socket.sendall(b"".join(map(encode_command, commands)))
            while len(replies) < len(commands):
                replies += [reply for reply, _ in self._reader.feed(self._receive())]
        except OSError as error:
            raise Interrupted(str(error)) from None
        _raise_errors(replies)
        return replies

    def _receive(self) -> bytes:
        if not (data := self._socket.recv(CHUNK_BYTES)):
            raise ConnectionError("the node closed the connection")
        return data


def _raise_errors(replies: list[Any]) -> None:
    for reply in replies:
        if isinstance(reply, ReplyError):
            if RATE_LIMITED.match(str(reply)):
                raise RateLimited(str(reply))
            raise Interrupted(str(reply)) if TEMPORARY.match(str(reply)) else reply


def _require_cluster(connection: Connection, name: str) -> None:
    """Raise Interrupted if the node belongs to another cluster, which may have taken over a member's address."""
    found = re.search(r"^fastkv_cluster:(.*)\r$", connection.call("INFO", "server").decode(), re.MULTILINE)
    if found is None:
        raise Interrupted("this server is not a fastkv node of release 0.6 or later")
    if found[1] != name:
        raise Interrupted(f"this node belongs to cluster {found[1]!r}, not {name!r}")


class RespClient:
    """Threads with one connection each. Connects on demand.

    With `cluster`, requests without a slot go only to the cluster with that name. Without `finds_members`, all go to
    the endpoints.
    """

    def __init__(
        self,
        endpoints: str,
        timeout_s: float,
        *,
        cluster: str = "",
        tls: ClientTls | None = None,
        credentials: bytes = b"",
        trusted_network: bool = False,
        finds_members: bool = True,
    ) -> None:
        self._cluster = cluster
        self.threads = ThreadPoolExecutor(THREADS)
        self._addresses = {"": ShardAddresses(parse_endpoints(endpoints), [])}
        """By shard. The empty name stands for the cluster at the endpoints."""
        self._timeout_s = timeout_s
        self._tls = tls
        self._credentials = credentials
        self._trusted_network = trusted_network
        self._endpoints = endpoints
        self._clients: dict[int, Client] = {}
        self._clients_lock = threading.Lock()
        self._connections: dict[tuple[int, str], Connection] = {}
        """By thread and shard."""
        self._shards: list[Shard] = []
        self._knows_members = not finds_members
        self._closed = threading.Event()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set()
        self.threads.shutdown(cancel_futures=True)
        for connection in self._connections.values():
            connection.close()
        for client in self._clients.values():
            client.close()

    def check_open(self) -> None:
        """Raise Unavailable if the command is ending, so that a long task stops."""
        if self._closed.is_set():
            raise Unavailable("the command was interrupted")

    def lookup(self, db: int, key: bytes) -> Item:
        """Return a key's current revision, type and expiry."""
        return self._native(db).get(key)

    def _native(self, db: int) -> Client:
        with self._clients_lock:
            if db not in self._clients:
                self._clients[db] = Client(
                    self._endpoints, timeout=self._timeout_s, tls=self._tls or False, credentials=self._credentials,
                    trusted_network=self._trusted_network, db=db, cluster=self._cluster,
                )  # fmt: skip
            return self._clients[db]

    @property
    def shards(self) -> list[Shard]:
        """The shards; none for an ordinary cluster."""
        self._find_members()
        return self._shards

    def run[T](
        self, db: int, task: Callable[[Connection], T], *, writes: bool = False, what: str = "a collection",
        slot: int | None = None,
    ) -> T:  # fmt: skip
        """Run a task on this thread's connection. If it is interrupted, run it again from its start on a new one.

        With `slot`, it runs on the shard that has that hash slot.
        """
        for attempt in range(MAX_ATTEMPTS):
            self.check_open()
            shard = next((each for each in self.shards if slot is not None and each.owns(slot)), ANY_SHARD)
            try:
                connection = self._connections.get((threading.get_ident(), shard.name)) or self._connect(shard, attempt)
                if connection.db != db:
                    connection.call("SELECT", db)
                    connection.db = db
                return task(connection)
            except Interrupted as error:
                cause = str(error)
                self._knows_members &= not cause.startswith("MOVED ")
                self._disconnect(shard)
                self._closed.wait(min(0.05 * 2**attempt, self._timeout_s / 4))
            except ReplyError:
                self._disconnect(shard)      # it may still watch a key
                raise
        failure = f"{what} could not be {'written' if writes else 'read'} in {MAX_ATTEMPTS} attempts: {cause}"
        raise OutcomeUnknown(failure) if writes else Unavailable(failure)

    def _disconnect(self, shard: Shard) -> None:
        if connection := self._connections.pop((threading.get_ident(), shard.name), None):
            connection.close()

    def _connect(self, shard: Shard, attempt: int) -> Connection:
        """Connect to the first node that responds. Each attempt starts with another node."""
        addresses, fallbacks = self._addresses[shard.name]
        first = attempt % len(addresses)
        causes = []
        for address in dict.fromkeys(addresses[first:] + addresses[:first] + fallbacks):
            try:
                return self._open(shard, address)
            except (OSError, Interrupted, TlsRequired) as error:
                self._disconnect(shard)
                causes.append(f"{address}: {error}")
        raise Interrupted("; ".join(causes))

    def _find_members(self) -> None:
        """Learn the other members and the shards, if the user may read the status."""
        if self._knows_members:
            return
        with suppress(RequestError, NotDone):
            self._learn(self._native(0).status())
        self._knows_members = True

    def _learn(self, status: dict[str, Any]) -> None:
        endpoints = parse_endpoints(self._endpoints)
        nodes = usable_nodes(status, endpoints).values()
        location = Location.of(endpoints, (node["address"] for node in nodes))
        members = [location.addresses(node["address"], node.get("advertised_address", "")) for node in nodes]
        shards = list(map(Shard.from_json, status.get("shards", ())))
        reached = dict.fromkeys(endpoints, status.get("cluster", ""))
        site = status.get("site", {}).get("name", "")
        preferred = list(dict.fromkeys(endpoints + [addresses[0] for addresses in members]))
        own = ShardAddresses(preferred, [address for addresses in members for address in addresses[1:]])
        self._addresses |= shard_addresses(shards, endpoints, reached, site) | {"": own}
        self._shards = shards
        if not shards:
            self._cluster = status.get("cluster", self._cluster)

    def _open(self, shard: Shard, address: Address) -> Connection:
        stream = socket.create_connection((address.host, address.port), self._timeout_s)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._tls is not None:
            stream = self._tls.context().wrap_socket(stream, server_hostname=address.host)
        stream.settimeout(self._timeout_s + PASSWORD_CHECK_S)
        connection = self._connections[threading.get_ident(), shard.name] = Connection(stream)
        if self._credentials:
            if self._tls is None and not self._trusted_network:
                require_loopback(address, stream.getpeername()[0])
            try:
                connection.call("AUTH", *auth_arguments(self._credentials))
            except ReplyError:
                connection.call("PING")     # succeeds if the cluster needs no credentials
        if expected := shard.name or self._cluster:
            _require_cluster(connection, expected)
        if self.shards or self._cluster:
            connection.call("REPLCONF", "capa", ONE_SHARD_CAPABILITY)
        connection.call("READWRITE")        # `server.redis_reads` may make stale reads the default
        return connection
