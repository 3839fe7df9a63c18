"""The connections of Redis clients to this node, and what each has said of itself."""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, NamedTuple, Protocol, TypeVar

from fastkv._core.codes import Status
from fastkv.api.redis.errors import COMMAND_TIMEOUT_TICKS, TIMEOUT_TICKS, error_for_status
from fastkv.api.redis.globs import check_pattern
from fastkv.api.redis.limits import MAX_CHANNELS_BYTES, MAX_PATTERNS_BYTES, SUBSCRIPTION_BYTES
from fastkv.api.redis.optimistic_txn import OptimisticTxnRunner
from fastkv.api.redis.pubsub_registry import PubSubRegistry
from fastkv.api.redis.replies import CommandError, Reply
from fastkv.api.redis.service_call import call_service
from fastkv.api.redis.txn_buffer import TxnBuffer
from fastkv.api.redis.write_coalescing import WriteCoalescer
from fastkv.net.certificates import common_name
from fastkv.net.peer_address import is_local_client, network_of
from fastkv.service.authentication import AuthCallback
from fastkv.service.interface import Service
from fastkv.service.principal import ANONYMOUS, UNRESTRICTED, Caller

T = TypeVar("T")
Cleanup = Callable[[], None] | None


class Connection(Protocol):
    """The connection itself, as far as commands are about it."""

    wrote: bool
    """Whether it has written something that this node may not have applied yet. Its reads are not stale then."""

    def get_extra_info(self, name: str) -> Any:
        """What the transport's `get_extra_info` knows; None once the connection is closed."""

    @property
    def unread(self) -> int:
        """How much the client was told that it has not taken yet, in bytes."""

    def push(self, message: bytes) -> None:
        """Tell the client something that it has not asked for just now. At any time."""

    def close(self) -> None:
        """Close the connection, with what it has sent."""

    def abort(self) -> None:
        """Close it at once."""


class ScanCursors:
    """Where scans go on: the keys that cursors stand for, as many as there may be scans under way."""

    LIMIT = 10_000

    def __init__(self) -> None:
        self._keys: OrderedDict[int, bytes] = OrderedDict()

    def put(self, cursor: int, key: bytes) -> None:
        """Remember one, and forget the oldest where there are too many."""
        self._keys[cursor] = key
        self._keys.move_to_end(cursor)
        if len(self._keys) > self.LIMIT:
            self._keys.popitem(last=False)

    def get(self, cursor: int) -> bytes | None:
        """The key; None if this node has not given the cursor out, or has forgotten it."""
        return self._keys.get(cursor)


class BoundCommand(NamedTuple):
    """A command with its arguments, which only has to be done: either to keys, or by the connection."""

    on_keys: Callable[[TxnBuffer], Reply] | None = None
    on_session: Callable[[], Awaitable[Reply]] | None = None
    keys: Sequence[bytes] = ()
    """What it is known to look at."""
    writes: bool = False


class ClientRegistry:
    """All Redis clients of a node, and what they share."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.sessions: dict[int, Session] = {}
        self.started_at = time.monotonic()
        self.scan_cursors = ScanCursors()
        self.channels = PubSubRegistry(service.publish)
        self.internal_channels: dict[bytes, Callable[[bytes], object]] = {}
        """What takes the messages on channels that only nodes use."""
        service.on_published = self._on_published
        self.total_connections = 0
        """How many there have been."""
        self.coalescer = WriteCoalescer()

    def _on_published(self, channel: bytes, message: bytes) -> None:
        """Another node has published something."""
        handler = self.internal_channels.get(channel)
        if handler is not None:
            handler(message)
        else:
            self.channels.deliver_local(channel, message)

    def add_session(self, connection: Connection) -> Session:
        """A client has connected."""
        self.total_connections += 1
        session = self.sessions[self.total_connections] = Session(self, self.total_connections, connection)
        return session

    def remove_session(self, session: Session) -> None:
        """Its connection is closed."""
        del self.sessions[session.id]
        session.unsubscribe_all()


class Session:
    """One connection. Its commands are done one after the other, by `commands.answer`."""

    def __init__(self, clients: ClientRegistry, session_id: int, connection: Connection) -> None:
        self.clients = clients
        self.service = clients.service
        self.id = session_id
        self.connection = connection
        self.address = self.service.addresses.of(network_of(connection.get_extra_info))
        """What may be asked for from where the client is."""
        self.started_at = time.monotonic()
        self.close_after_reply = False
        """Whether the connection is closed once this command is answered."""
        self.in_exec = False
        """Whether EXEC is running the queued commands that are not about keys."""
        self.library = self.library_version = b""
        """What the client library says of itself."""
        self.channels: dict[bytes, Cleanup] = {}
        self.patterns: dict[bytes, Cleanup] = {}
        """What it listens to, by name and by pattern; see `channels` and `notices`."""
        self._subscribed_bytes = {False: 0, True: 0}
        """What its channels (False) and its patterns (True) count towards their limits."""
        self.reset()

    def reset(self) -> None:
        """Know nothing of the client but its connection: it has just connected, or says RESET."""
        self.unsubscribe_all()
        self.protocol = 2
        self.name = b""
        self.stale = self.service.config.server.redis_reads == "stale"
        """Whether its reads may be answered from what this node has."""
        self.replies_off = False
        """Whether the client wants no answers."""
        self.skip_next_reply = False
        """Whether it wants none to the next command."""
        self.reset_transaction()
        self.set_caller(ANONYMOUS if self.service.auth_required else UNRESTRICTED)

    def set_caller(self, caller: Caller) -> None:
        """Do commands for somebody else from now on; STRANGER has not signed in."""
        self.caller = caller
        self.runner = OptimisticTxnRunner(self.service, caller)

    async def execute(self, function: Callable[[TxnBuffer], T], keys: Sequence[bytes], *, writes: bool) -> T:
        """Do something to keys: see `OptimisticTxnRunner.execute`."""
        self.connection.wrote |= writes
        async with self.timeout(Status.OUTCOME_UNKNOWN if writes else Status.TIMEOUT):
            if writes and keys:
                return await self.clients.coalescer.execute(self.runner, function, keys)
            return await self.runner.execute(function, keys)

    async def execute_read(self, function: Callable[[TxnBuffer], T], keys: Sequence[bytes]) -> T:
        """Carry out a command that only reads, as strictly as the client has chosen."""
        async with self.timeout(Status.TIMEOUT):
            if self.stale and self.connection.wrote:
                await call_service(self.service.confirm)
                self.connection.wrote = False
            return await self.runner.execute(function, keys, stale=self.stale)

    async def confirm_permissions(self) -> None:
        """Wait until this node has the current permissions, for commands that bypass the log."""
        if self.caller.grants is not None:
            async with self.timeout(Status.TIMEOUT):
                await call_service(self.service.confirm_permissions)

    @asynccontextmanager
    async def timeout(self, status: int) -> AsyncIterator[None]:
        """Refuse with this status before the client would send the command again: see `refusals`."""
        timeout_s = self.service.config.limits.request_timeout_ms / 1000
        try:
            async with asyncio.timeout(timeout_s * COMMAND_TIMEOUT_TICKS / TIMEOUT_TICKS):
                yield
        except TimeoutError:
            raise error_for_status(status) from None

    def reset_transaction(self) -> None:
        """Begin without MULTI and WATCH."""
        self.queue: list[BoundCommand] | None = None
        """The commands since MULTI."""
        self.queued_bytes = self.queued_arguments = 0
        self.transaction_failed = False
        """Whether one of them was refused, so that EXEC does nothing."""
        self.watched: dict[bytes, int] = {}
        """The keys that must not change until EXEC, with the revisions that WATCH has seen."""
        self.watched_absent: dict[bytes, int] = {}
        """Those of them that were not there, with the revision of the cluster at that time."""
        self.failed_watches: set[bytes] = set()
        """Keys whose WATCH failed and has not succeeded since. EXEC does nothing while there are any."""

    @property
    def fast_path_allowed(self) -> bool:
        """Whether nothing changes what the plainest commands mean, so that the connection may do them by itself.

        It has to be asked after every answer.
        """
        unusual = self.replies_off or self.skip_next_reply or self.subscriber_mode or self.queue is not None
        return self.caller is not ANONYMOUS and not unusual

    # -- listening ---------------------------------------------------------------------------------------------------

    @property
    def subscription_count(self) -> int:
        """How many channels and patterns."""
        return len(self.channels) + len(self.patterns)

    @property
    def subscriber_mode(self) -> bool:
        """Whether it may do nothing else: in RESP2, nobody could tell answers from messages."""
        return self.protocol == 2 and self.subscription_count > 0

    def check_subscription_limit(self, names: Sequence[bytes], *, by_pattern: bool) -> None:
        """Raise Refused if these new subscriptions would exceed the connection's limit."""
        limit_bytes = MAX_PATTERNS_BYTES if by_pattern else MAX_CHANNELS_BYTES
        if self._subscribed_bytes[by_pattern] + sum(len(name) + SUBSCRIPTION_BYTES for name in names) > limit_bytes:
            kind = "patterns" if by_pattern else "channels"
            raise CommandError(
                f"ERR the {kind} of this connection would exceed {limit_bytes >> 10} KiB; unsubscribe first"
            )
        if by_pattern:
            for name in names:
                check_pattern(name)

    def subscribe(self, name: bytes, *, by_pattern: bool, end: Cleanup = None) -> None:
        """Hear what is said on a channel, or on all that are like a pattern. `end` is called when it no longer does."""
        (self.patterns if by_pattern else self.channels)[name] = end
        self._subscribed_bytes[by_pattern] += len(name) + SUBSCRIPTION_BYTES
        self.clients.channels.subscribe(self, name, by_pattern=by_pattern)

    def unsubscribe(self, name: bytes, *, by_pattern: bool) -> None:
        """Hear no more of that. Nothing happens if it did not listen to it."""
        subscribed = self.patterns if by_pattern else self.channels
        if name in subscribed:
            self._subscribed_bytes[by_pattern] -= len(name) + SUBSCRIPTION_BYTES
            self.clients.channels.unsubscribe(self, name, by_pattern=by_pattern)
            if (end := subscribed.pop(name)) is not None:
                end()

    def unsubscribe_all(self) -> None:
        """Listen to nothing any more."""
        for name in list(self.channels):
            self.unsubscribe(name, by_pattern=False)
        for name in list(self.patterns):
            self.unsubscribe(name, by_pattern=True)

    def push_message(self, message: bytes) -> None:
        """Pass a message on. A client that does not read is disconnected, as by Redis, before it fills the memory."""
        if self.connection.unread > self.service.config.limits.watch_bytes:
            self.connection.abort()
        else:
            self.connection.push(message)

    # -- who it is ---------------------------------------------------------------------------------------------------

    @property
    def certificate(self) -> Any:
        """The client's, as `ssl` describes it; None without one."""
        secured = self.connection.get_extra_info("ssl_object")
        return secured.getpeercert() if secured else None

    def identify(self, credentials: str, on_result: AuthCallback) -> None:
        """Tell `on_result` whom the credentials name, as HTTP has them in `Authorization`, or else the certificate."""
        certificate_name = common_name(self.certificate) if self.certificate else ""
        is_local = is_local_client(self.connection.get_extra_info)
        self.service.authenticate(credentials, certificate_name, on_result, is_local=is_local)

    async def authenticate(self, credentials: str = "") -> str:
        """Speak for whom `identify` finds. If that is nobody, nothing changes, and the answer says why."""
        found: asyncio.Future[tuple[Caller | None, str]] = asyncio.get_running_loop().create_future()

        def on_result(caller: Caller | None, reason: str) -> None:
            if not found.done():
                found.set_result((caller, reason))

        self.identify(credentials, on_result)
        caller, reason = await found
        if caller is not None:
            self.set_caller(caller)
        return reason
