"""The per-connection state of Redis clients, and the state that they share."""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, NamedTuple, Protocol

from fastkv._core.codes import PIPELINING_MIN_VERSION, Status
from fastkv._core.frontend.denials import admin_denied
from fastkv._core.redis.dispatcher import MessageRoute
from fastkv.api.binary.backup_sender import BackupServer
from fastkv.api.memory_costs import strings_bytes
from fastkv.api.redis.acl_rules import escape_name
from fastkv.api.redis.client_pause import ClientPause, PauseMode
from fastkv.api.redis.denial_log import Denial, DenialLog
from fastkv.api.redis.diagnostics.command_stats import CommandStats
from fastkv.api.redis.diagnostics.monitor import Monitor
from fastkv.api.redis.diagnostics.slow_commands import log_slow_command
from fastkv.api.redis.errors import COMMAND_TIMEOUT_TICKS, REDIS_CHANNEL_DENIED, TIMEOUT_TICKS, error_for_status
from fastkv.api.redis.limits import (
    MAX_CHANNELS_BYTES,
    MAX_PATTERNS_BYTES,
    MAX_PEER_CHANNELS_BYTES,
    SUBSCRIPTION_BYTES,
    SUBSCRIPTION_MEMORY_BYTES,
    WATCHED_KEY_BYTES,
)
from fastkv.api.redis.master import MasterTracker
from fastkv.api.redis.messaging.invalidations import Invalidations
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN, SHARD_CHANNEL, PubSubRegistry
from fastkv.api.redis.messaging.script_messages import ScriptMessages
from fastkv.api.redis.messaging.subscriber_counts import SubscriberCounts
from fastkv.api.redis.messaging.tracker import Tracker, TrackingMode
from fastkv.api.redis.replies import NO_REPLY, CommandError, EncodedReply, Reply, ReplySequence, encode
from fastkv.api.redis.service_call import call_service, to_reply
from fastkv.config.memory_budget import MemoryBudget
from fastkv.net.certificates import common_name
from fastkv.net.peer_address import format_address, is_local_client, network_of
from fastkv.node.redis.pending_batch import BlockedCommand
from fastkv.service.authentication import USERS_NOT_LOADED, AuthCallback
from fastkv.service.command_request import CommandReply, CommandRequest
from fastkv.service.node_service import NodeService
from fastkv.service.principal import ANONYMOUS, UNRESTRICTED, Caller
from fastkv.service.slices import run_in_slices
from fastkv.wire.peer_requests import DeliverMessages, PeerReply, SubscriptionKind

log = logging.getLogger(__name__)

Cleanup = Callable[[], None] | None
DbKey = tuple[int, bytes]
"""A database and a key in it."""
SessionHandler = Callable[["Session", Sequence[bytes]], Awaitable[Reply]]
"""Executes a command that the engine does not have. Receives the arguments after the command name."""

SHARING_MIN_VERSION = 6
"""Older nodes would pass the internal channels for SCAN cursors and script requests on to their subscribers."""
SUBSCRIPTION_COMMANDS = frozenset(b"subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe".split())
MAX_UNCONFIRMED_BYTES = 256 << 10
CLIENT_ID_BITS = 52
"""A process counts its client IDs from a random number of this size, so that no other process has the same IDs.
JavaScript and Lua represent such numbers exactly.
"""


class Connection(Protocol):
    """The part of a connection that commands use."""

    wrote: bool
    """Whether the connection made a write that this node may not have applied. A stale read must then catch up first.
    """
    used_db: bool
    """Whether the client has selected a database or accessed a key."""
    route: MessageRoute
    blocked: BlockedCommand | None
    on_input: Callable[[], None] | None
    """Called when `next_command` may have changed."""
    last_command: bytes
    no_touch: bool
    """Set by CLIENT NO-TOUCH."""

    @property
    def io_state(self) -> dict[str, int | str]:
        """The fields of CLIENT LIST that describe its socket and its buffers."""

    @property
    def queue_size(self) -> tuple[int, int]:
        """The number of commands that the connection itself has queued since MULTI, and their bytes."""

    @property
    def active_s(self) -> int:
        """When the last input arrived, on the monotonic clock."""

    @property
    def memory_bytes(self) -> int:
        """The memory of its buffers."""

    @property
    def is_queueing(self) -> bool:
        """Whether the connection itself queues the commands of a transaction."""

    @property
    def next_command(self) -> bytes | None:
        """The name of the command that would start as soon as the current one finishes, or None."""

    @property
    def has_requests_in_flight(self) -> bool:
        """Whether commands that the connection has sent to the engine itself await their replies."""

    @property
    def may_wait(self) -> bool:
        """Whether a command may wait for long. It may not once the connection is ending."""

    def take_back(self, arguments: list[bytes], is_muted: bool) -> None:
        """Execute the current command, which may block or keep its popped elements."""

    def leave_fast_path(self) -> None:
        """Pass the next command to the session, which then decides again."""

    def get_extra_info(self, name: str) -> Any:
        """Return the transport's `get_extra_info(name)`, or None once the connection is closed."""

    @property
    def unread(self) -> int:
        """The number of output bytes that the client has not read yet."""

    def push(self, message: bytes) -> None:
        """Send an out-of-band message. May be called at any time."""

    def finish(self, rejection: bytes) -> None:
        """Close the connection once all commands have a reply. Those that have not started get `rejection`."""

    def close(self) -> None:
        """Close the connection after flushing its output."""

    def abort(self) -> None:
        """Close the connection immediately."""


class QueuedCommand(NamedTuple):
    """A command between MULTI and EXEC."""

    arguments: list[bytes] | None
    """What the engine executes in the transaction."""
    on_session: Callable[[], Awaitable[Reply]] | None
    """What runs after the transaction has committed."""
    writes: bool
    is_script: bool = False
    """Whether it is a script that may publish."""
    publish: list[bytes] | None = None
    """The name and the arguments of a PUBLISH or an SPUBLISH."""
    changes_tracking: bool = False


class ClientRegistry:
    """All Redis sessions of a node, and their shared state."""

    def __init__(self, service: NodeService, on_monitor_switched: Callable[[], None] = lambda: None) -> None:
        self.service = service
        self.sessions: dict[int, Session] = {}
        self.started_at = time.monotonic()
        self.channels = PubSubRegistry(service.config.limits.subscriber_bytes)
        budget = MemoryBudget.of(service.config.limits.memory_bytes)
        service.commands.scripts.budget_bytes = budget.share(16)
        self.counts = SubscriberCounts(service.peers, self.channels, budget.share(32, MAX_PEER_CHANNELS_BYTES))
        service.peers.handlers[DeliverMessages] = self._on_deliver_messages
        self.pause = ClientPause(self.sessions.values())
        self.is_redirecting = False
        """Whether the node is stopping, and sends cluster clients to the primary; see `planned_failover`."""
        self.denials = DenialLog()
        self.masters = MasterTracker(service)
        self.listing = asyncio.Lock()
        """Held by CLIENT LIST, so that the peers' long replies cannot congest their links."""
        self._first_id = secrets.randbits(CLIENT_ID_BITS)
        self.fetch_scripts: Callable[[Sequence[bytes]], Awaitable[None]] | None = None
        """Fetches the scripts with these SHA-1s from other nodes; see `script_sharing`."""
        self.backups: BackupServer | None = None
        service.on_published = self.channels.deliver_local
        self.invalidations, self.monitor = Invalidations(service), Monitor(service, on_monitor_switched)
        self.stats = CommandStats(service.commands.stats)
        for slow in (service.commands.activity.slow, self.stats.sessions.slow):
            service.diagnostics.slow_log.connect(slow, partial(log_slow_command, service))
        self.run_id = secrets.token_hex(20)
        self.total_connections = self.rejected_connections = self.slow_subscribers = 0
        self.stats_at_reset: dict[tuple[str, str], int] = {}
        """The counters of INFO at the last CONFIG RESETSTAT."""
        self.script_messages = ScriptMessages(service, self.channels, self.counts)

    @property
    def needs_dispatch(self) -> bool:
        """Whether all commands must pass `dispatch`, which may hold or redirect them."""
        return bool(self.pause.mode) or self.is_redirecting

    async def _on_deliver_messages(self, peer: str, request: DeliverMessages) -> PeerReply:
        await self.service.held_messages.wait_until_delivered()
        return PeerReply()

    def share(self, channel: bytes, message: bytes) -> None:
        """Send a message on an internal channel, if all nodes understand it. It may be lost."""
        if self.service.protocol_version >= SHARING_MIN_VERSION:
            self.service.publish(channel, message)

    def add_session(self, connection: Connection) -> Session:
        """Create the session of a new connection."""
        self.total_connections += 1
        session_id = self._first_id + self.total_connections
        session = self.sessions[session_id] = Session(self, session_id, connection)
        return session

    def remove_session(self, session: Session) -> None:
        """Remove the session of a closed connection."""
        del self.sessions[session.id]
        session.stop_observing()
        session.release_if_closed()
        run_in_slices(session.unsubscribe_incrementally())


class Session:
    """The state of one connection. `dispatch.dispatch` executes its commands in order."""

    def __init__(self, clients: ClientRegistry, session_id: int, connection: Connection) -> None:
        self.clients = clients
        self.service = clients.service
        self.id = session_id
        self.connection = connection
        self.peer = format_address(connection.get_extra_info("peername"))
        self.address = self.service.addresses.of(network_of(connection.get_extra_info))
        """The rate limiter for the client's address."""
        self.started_at = time.monotonic()
        self.served_s = 0
        """When the node last sent a message or kept the client waiting, for the idle timeout."""
        port, server = self.local_port or None, self.service.config.server
        self.on_sentinel_port, self.on_cluster_port = port == server.sentinel_port, port == server.redis_cluster_port
        self.used_sentinel = False
        """Whether the client has queried the master's address on this connection."""
        self.checked_read_only = False
        """Whether the client has asked with CONFIG GET whether replicas are read-only."""
        self._dropped = False
        self.close_after_reply = False
        self.in_exec = False
        """Whether EXEC is running the queued session commands."""
        self.runs_write = False
        """Whether `dispatch` is executing a command that CLIENT PAUSE WRITE would have held."""
        self._held: asyncio.Event | None = None
        """Wakes the command that CLIENT PAUSE holds."""
        self._deadline: float | None = None
        self.library = self.library_version = b""
        """Set by CLIENT SETINFO."""
        self.sync_options: dict[bytes, str] = {}
        """What the client has declared with REPLCONF."""
        self.subscriptions: dict[SubscriptionKind, dict[bytes, Cleanup]] = {CHANNEL: {}, PATTERN: {}, SHARD_CHANNEL: {}}
        """The subscriptions, each with its cleanup function; see `pubsub_registry` and `keyspace_notifications`."""
        self.channels, self.patterns, self.shard_channels = self.subscriptions.values()
        self._subscribed_bytes = {False: 0, True: 0}
        """The bytes that all channels (False) and patterns (True) count towards their limits."""
        self.notification_bytes = self.command_bytes = 0
        """The memory of the watches for keyspace notifications, and of the current command, which may wait for long."""
        self.subscriptions_changed = False
        """Whether the peers may not know of a change yet; see `share_subscriptions`."""
        self._unconfirmed: bytearray | None = None
        """The confirmations and later messages that wait while the peers learn of a change."""
        self.publish_after = 0
        """The log index that a node must have applied before it delivers this client's messages."""
        self.reset()

    def reset(self) -> None:
        """Set the initial state, on connect and on RESET."""
        self.unsubscribe_all()
        self.stop_observing()
        self.protocol = 2
        self.db = 0
        self.db_unknown = False
        """Whether the client may assume that another database is selected. Commands on keys then fail."""
        self.connection.used_db = self.connection.no_touch = False
        self.name = b""
        self.stale = self.service.config.server.redis_reads == "stale"
        """Whether reads may be served from this node's local state."""
        self.replies_off = False
        """Set by CLIENT REPLY OFF."""
        self.skip_next_reply = False
        """Set by CLIENT REPLY SKIP."""
        self.reset_transaction()
        self.set_caller(ANONYMOUS if self.service.auth_required else UNRESTRICTED)

    def stop_observing(self) -> None:
        """End CLIENT TRACKING and MONITOR."""
        self.clients.invalidations.remove(self)
        self.clients.monitor.viewers.discard(self)

    @property
    def tracker(self) -> Tracker | None:
        """The state of CLIENT TRACKING, or None if it is off."""
        tracker = self.clients.invalidations.trackers.get(self.id)
        return None if tracker is None or tracker.mode is TrackingMode.OFF else tracker

    @property
    def tracking(self) -> tuple[int, int]:
        """The client ID and the flags with which the next request leaves a footprint, or zeros."""
        tracker = self.clients.invalidations.trackers.get(self.id)
        return (0, 0) if tracker is None else (tracker.id, tracker.flags)

    @property
    def memory_bytes(self) -> int:
        """The memory of all that the client makes this node keep, including the buffers of its connection."""
        watched_count, tracker = len(self.watched) + len(self.failed_watches), self.tracker
        return (
            self.connection.memory_bytes + self.command_bytes + self.transaction_bytes
            + strings_bytes((self.name, self.label, self.library, self.library_version))
            + self.watched_bytes + self.failed_watch_bytes + WATCHED_KEY_BYTES * watched_count
            + sum(self._subscribed_bytes.values()) + SUBSCRIPTION_MEMORY_BYTES * self.subscription_count
            + self.notification_bytes + len(self._unconfirmed or b"")
            + (tracker.memory_bytes if tracker else 0)
        )  # fmt: skip

    @property
    def transaction_bytes(self) -> int:
        """The memory of the commands that are queued since MULTI."""
        return self.queued_bytes + self.queued_overhead_bytes if self.queue else 0

    def release_if_closed(self) -> None:
        """Free the state of a closed connection after its last command, without waiting for a garbage collection."""
        if not self.is_open and not self.command_bytes:
            self.reset_transaction()

    @property
    def is_open(self) -> bool:
        """Whether the client is still connected."""
        return self.id in self.clients.sessions

    @property
    def is_queueing(self) -> bool:
        """Whether the client has sent MULTI, and no EXEC yet."""
        return self.queue is not None or self.connection.is_queueing

    @property
    def label(self) -> bytes:
        """The client's address, user and name, for the slow log of whichever node executes a command."""
        return f"{self.peer} {escape_name(self.caller.name)} ".encode() + self.name

    def _labelled(self, request: CommandRequest) -> CommandRequest:
        is_supported = self.service.protocol_version >= PIPELINING_MIN_VERSION
        return request._replace(label=self.label if is_supported else None, no_touch=self.connection.no_touch)

    @property
    def local_port(self) -> int:
        """The port to which the client has connected, or 0."""
        local = self.connection.get_extra_info("sockname")
        return int(local[1]) if isinstance(local, tuple) else 0

    @property
    def server_mode(self) -> str:
        """The mode that INFO and HELLO report on this connection's port."""
        return "sentinel" if self.on_sentinel_port else "cluster" if self.on_cluster_port else "standalone"

    @property
    def needs_master(self) -> bool:
        """Whether the client is StackExchange.Redis, which does not write to a replica even if that accepts writes.

        Its older versions send no library name, but all check in their handshake whether replicas are read-only.
        """
        return self.checked_read_only or self.library.startswith(b"SE.Redis")

    def set_caller(self, caller: Caller) -> None:
        """Execute later commands as `caller`. ANONYMOUS means not authenticated."""
        self.caller = caller

    def select(self, db: int) -> None:
        """Execute later commands in database `db`."""
        self.db, self.db_unknown = db, False
        self.connection.used_db = True

    def require_db(self) -> int:
        """Return the database for the next command, including a SELECT that is queued. Raise CommandError if unknown.
        """
        if self.queued_db is not None:
            return self.queued_db
        if self.db_unknown:
            last = self.service.config.limits.databases - 1
            raise CommandError(f"ERR no database is selected because SELECT failed; select one from 0 to {last}")
        self.connection.used_db = True
        return self.db

    async def write(self, request: CommandRequest) -> CommandReply:
        """Execute a request that may write. Raise CommandError if the engine has no reply."""
        self.connection.wrote, request = True, self._labelled(request)
        async with self.timeout(Status.OUTCOME_UNKNOWN):
            return await call_service(lambda done: self.service.commands.write(self.caller, request, done))

    async def read(self, request: CommandRequest, *, stale: bool = False) -> CommandReply:
        """Execute a read-only request. Even a `stale` read sees this connection's writes."""
        stale, request = stale and not self.connection.wrote, self._labelled(request)
        async with self.timeout(Status.TIMEOUT):
            reply: CommandReply = await call_service(
                lambda done: self.service.commands.read(self.caller, request, done, stale=stale)
            )
        self.connection.wrote = False
        return reply

    def run_local(self, arguments: list[bytes]) -> tuple[EncodedReply, int]:
        """Execute an engine command that uses no key. Return its reply and the database that it selects."""
        payload, db = self.service.commands.run_local(arguments, self.db)
        return to_reply(CommandReply(Status.INVALID_REQUEST if payload.startswith(b"-") else Status.OK, payload)), db

    @property
    def is_waiting(self) -> bool:
        """Whether it is blocked, or held by CLIENT PAUSE. Redis reports both as blocked."""
        blocked = self.connection.blocked
        return self._held is not None or (blocked is not None and blocked.is_blocked)

    async def confirm_state(self) -> None:
        """Wait until this node has applied all acknowledged writes."""
        async with self.timeout(Status.TIMEOUT):
            await call_service(self.service.kv.confirm)

    async def require_version(self, version: int, what: str) -> None:
        """Raise CommandError if the cluster has not reached the protocol version that the command `what` needs."""
        if self.service.protocol_version < version:
            await self.confirm_state()      # this node may only be lagging
        if self.service.protocol_version < version:
            problem = f"{what} is not supported until all nodes of the cluster are upgraded; nothing was done"
            raise error_for_status(Status.UNSUPPORTED, problem.encode())

    async def confirm_permissions(self) -> None:
        """Wait until this node has the current permissions, for commands that bypass the log."""
        if self.caller.grants is not None and not self.in_exec:     # EXEC confirms once for all its commands
            async with self.timeout(Status.TIMEOUT):
                await call_service(self.service.kv.confirm_permissions)

    def require_permission(self, permission: str) -> None:
        """Raise CommandError if the caller lacks an administrative permission."""
        if not self.caller.has_permission(permission):
            raise error_for_status(Status.PERMISSION_DENIED, admin_denied(self.caller, permission))

    @asynccontextmanager
    async def timeout(self, status: int) -> AsyncIterator[None]:
        """Raise the error for `status` if the block takes so long that the client would soon resend; see `errors`."""
        loop, deadline = asyncio.get_running_loop(), self._deadline or self._new_deadline()
        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            if (left_s := deadline - self.service.request_time()) > 0:      # the clock was paused
                timer = loop.call_later(left_s, check)
            else:
                timeout.reschedule(loop.time())

        timer = loop.call_later(deadline - self.service.request_time(), check)
        try:
            async with asyncio.timeout(None) as timeout:
                yield
        except TimeoutError:
            raise error_for_status(status) from None
        finally:
            timer.cancel()

    @contextmanager
    def shared_deadline(self) -> Iterator[None]:
        """Give all `timeout` blocks within this block one deadline, counted from now."""
        self._deadline = self._new_deadline()
        try:
            yield
        finally:
            self._deadline = None

    def _new_deadline(self) -> float:
        timeout_s = self.service.config.limits.request_timeout_ms / 1000
        return self.service.request_time() + timeout_s * COMMAND_TIMEOUT_TICKS / TIMEOUT_TICKS

    def reset_transaction(self) -> None:
        """Clear the MULTI and WATCH state."""
        self.queue: list[QueuedCommand] | None = None
        """The commands queued since MULTI, or None outside MULTI."""
        self.queued_bytes = self.queued_overhead_bytes = 0
        self.queued_db: int | None = None
        """The database of the last valid SELECT in the queue. It is selected only if EXEC succeeds."""
        self.transaction_failed = False
        """Whether a command was rejected after MULTI, so that EXEC must fail."""
        self.unwatch()

    def unwatch(self) -> None:
        """Clear the WATCH state."""
        self.watched: dict[DbKey, int] = {}
        """The keys that must not change before EXEC, with the cluster's revision at their WATCH."""
        self.failed_watches: set[DbKey] = set()
        """Keys whose WATCH failed and has not succeeded since. EXEC does nothing while there are any."""
        self.watched_bytes = self.failed_watch_bytes = 0
        """The length of the keys in each."""

    @property
    def fast_path_allowed(self) -> bool:
        """Whether the session's state lets the compiled connection execute fast-path commands itself.

        It must be checked again after every reply.
        """
        if (tracker := self.tracker) is not None and tracker.makes_exception:
            return False
        unusual = self.replies_off or self.skip_next_reply or self.subscriber_mode or self.queue is not None
        return self.caller is not ANONYMOUS and not unusual and not self.db_unknown and not self.clients.needs_dispatch

    # -- CLIENT PAUSE ------------------------------------------------------------------------------------------------

    async def wait_while_paused(self, mode: PauseMode) -> bool:
        """Wait while the pause has at least this mode. Return False if the connection is closing before it ends."""
        while self.clients.pause.mode >= mode:
            if not self.connection.may_wait:
                return False
            self.connection.push(b"")       # send the replies to the earlier commands of a pipeline
            self._held = asyncio.Event()
            await self._held.wait()
            self._held = None
        return True

    def on_pause_changed(self) -> None:
        """Send the next commands through `dispatch`, and let a held one check whether it may continue."""
        self.connection.leave_fast_path()
        self.wake_held()

    def wake_held(self) -> None:
        """Let a held command check whether it still has to wait."""
        if self._held is not None:
            self._held.set()

    @property
    def may_be_writing(self) -> bool:
        """Whether a command that has started may still write. A blocked pop cannot, because no push can wake it."""
        if self.in_exec or not self.is_open:
            return False
        return self.runs_write or self.connection.has_requests_in_flight

    # -- message order -----------------------------------------------------------------------------------------------
    # PUBLISH sends its message over the peer links, and a script's messages travel in the log (docs/adr/0070).

    async def order_publish(self) -> None:
        """Make the next PUBLISH follow the messages of this client's earlier scripts, on every node."""
        if self.connection.route == MessageRoute.BY_LOG:
            if self.connection.wrote:
                await self.confirm_state()
            self.publish_after = self.service.applied_index
            async with self.timeout(Status.TIMEOUT):
                await self.service.held_messages.wait_until_delivered()
            self.connection.route = MessageRoute.NO_MESSAGES

    async def order_script(self) -> None:
        """Wait until the reachable nodes have delivered this client's earlier messages. Call it before a script."""
        if self.connection.route == MessageRoute.BY_LINKS:
            await self.service.peers.ask_all(DeliverMessages())
        self.connection.route = MessageRoute.BY_LOG

    # -- subscriptions -----------------------------------------------------------------------------------------------

    @property
    def subscription_count(self) -> int:
        """The number of subscribed channels and patterns."""
        return len(self.channels) + len(self.patterns) + len(self.shard_channels)

    @property
    def subscriber_mode(self) -> bool:
        """Whether only pub/sub commands are allowed, because RESP2 cannot distinguish replies from messages."""
        return self.protocol == 2 and self.subscription_count > 0

    def check_subscription_limit(self, names: Sequence[bytes], *, by_pattern: bool) -> None:
        """Raise Refused if these new subscriptions would exceed the connection's limit."""
        limit_bytes = MAX_PATTERNS_BYTES if by_pattern else MAX_CHANNELS_BYTES
        if self._subscribed_bytes[by_pattern] + sum(len(name) + SUBSCRIPTION_BYTES for name in names) > limit_bytes:
            kind = "patterns" if by_pattern else "channels"
            raise CommandError(
                f"ERR the {kind} of this connection would exceed {limit_bytes >> 10} KiB; unsubscribe first"
            )

    def selects_all_events(self, name: bytes, kind: SubscriptionKind) -> bool:
        """Return whether a subscription is for all of a sentinel's events, and so for no application's messages."""
        return self.on_sentinel_port and kind == PATTERN and name == b"*"

    def subscribe(self, name: bytes, kind: SubscriptionKind, end: Cleanup = None) -> None:
        """Subscribe to a channel or a pattern. `end` is called on unsubscribe."""
        self.subscriptions[kind][name] = end
        self._subscribed_bytes[kind == PATTERN] += len(name) + SUBSCRIPTION_BYTES
        if not self.selects_all_events(name, kind):
            self.clients.channels.subscribe(self, name, kind)
        self.subscriptions_changed = True

    def unsubscribe(self, name: bytes, kind: SubscriptionKind) -> None:
        """Unsubscribe from a channel or a pattern. Do nothing if not subscribed."""
        subscribed = self.subscriptions[kind]
        if name in subscribed:
            self._subscribed_bytes[kind == PATTERN] -= len(name) + SUBSCRIPTION_BYTES
            if not self.selects_all_events(name, kind):
                self.clients.channels.unsubscribe(self, name, kind)
            self.subscriptions_changed = True
            if (end := subscribed.pop(name)) is not None:
                end()

    async def share_subscriptions(self, confirmation: Reply, *, ends_command: bool) -> Reply:
        """Wait until the reachable nodes count the changed subscriptions.

        Return `confirmation`, followed by the messages that arrived meanwhile. The caller must send it immediately.

        If the next command changes subscriptions too, leave the waiting and the output to it, and return NO_REPLY.
        Clients such as Celery do not wait for a confirmation, so a subscription must not take effect late.
        """
        if self._unconfirmed:
            confirmation = ReplySequence((EncodedReply(self._unconfirmed), confirmation))
        messages = self._unconfirmed = bytearray()
        shared, woken = self.clients.counts.share(), asyncio.Event()
        shared.add_done_callback(lambda _: woken.set())
        self.connection.on_input = woken.set
        try:
            while not shared.done():
                if ends_command and (self.connection.next_command or b"").lower() in SUBSCRIPTION_COMMANDS:
                    output = encode(confirmation, self.protocol)
                    if len(output) < MAX_UNCONFIRMED_BYTES:
                        messages[:0] = output
                        return NO_REPLY
                    ends_command = False
                await woken.wait()
                woken.clear()
        finally:
            self.connection.on_input = None
        self.subscriptions_changed, self._unconfirmed = False, None
        return ReplySequence((confirmation, EncodedReply(messages))) if messages else confirmation

    def unsubscribe_all(self) -> None:
        """Unsubscribe from all channels and patterns."""
        for _ in self.unsubscribe_incrementally():
            continue

    def unsubscribe_incrementally(self) -> Generator[None, None, None]:
        """Unsubscribe from all channels and patterns, yielding after each."""
        for kind, names in self.subscriptions.items():
            for name in list(names):
                self.unsubscribe(name, kind)
                yield

    def push_message(self, message: bytes) -> None:
        """Send a pub/sub message. As in Redis, disconnect a slow client before its output exhausts the memory."""
        limit_bytes = self.service.config.limits.subscriber_bytes
        self.served_s = int(time.monotonic())
        if self.connection.unread + len(self._unconfirmed or b"") > limit_bytes:
            self.clients.slow_subscribers += not self._dropped
            self.drop_subscriber(f"its unread messages exceed limits.subscriber_bytes ({limit_bytes})")
        elif self._unconfirmed is not None:
            self._unconfirmed += message
        else:
            self.connection.push(message)

    def drop_subscriber(self, reason: str) -> None:
        """Log why the subscriber will miss messages, and close its connection."""
        if not self._dropped:
            self._dropped = True
            address = self.connection.get_extra_info("peername")
            log.warning("disconnecting Redis subscriber %d at %s: %s", self.id, address, reason)
            self.connection.abort()

    # -- authentication ----------------------------------------------------------------------------------------------

    def log_denial(self, denial: Denial) -> None:
        """Add an entry to ACL LOG."""
        self.clients.denials.add(denial, f"id={self.id} addr={self.peer} name={self.name.decode()} db={self.db}")

    def log_if_denied(self, error: CommandError, name: bytes) -> None:
        """Add an entry to ACL LOG if the command `name` has failed for lack of a permission."""
        if error.code == Status.PERMISSION_DENIED.name:
            text = str(error).encode(errors="surrogateescape")
            reason = "channel" if REDIS_CHANNEL_DENIED in text else "key" if b" permission on " in text else "command"
            context = "multi" if name.lower() == b"exec" or self.queue is not None else "toplevel"
            is_script = name.lower().startswith((b"eval", b"fcall"))
            self.log_denial(Denial(reason, text, self.caller.name.encode(), "lua" if is_script else context))

    @property
    def certificate(self) -> Any:
        """The client certificate as `ssl` describes it, or None."""
        secured = self.connection.get_extra_info("ssl_object")
        return secured.getpeercert() if secured else None

    def identify(self, credentials: str, on_result: AuthCallback) -> None:
        """Pass `on_result` the caller named by `credentials` (as in HTTP `Authorization`) or by the certificate."""
        certificate_name = common_name(self.certificate) if self.certificate else ""
        is_local = is_local_client(self.connection.get_extra_info)

        def on_identified(caller: Caller | None, reason: str) -> None:
            if certificate_name and caller is not None and caller.grants is not None and not caller.name:
                # This caller may only create the first user. Keeping it would deny everything once the users exist.
                caller, reason = None, USERS_NOT_LOADED
            on_result(caller, reason)

        self.service.authenticate(credentials, certificate_name, on_identified, is_local=is_local)

    async def authenticate(self, credentials: str = "") -> str:
        """Switch to the caller that `identify` finds and return "". On failure, keep the caller and return the reason.
        """
        found: asyncio.Future[tuple[Caller | None, str]] = asyncio.get_running_loop().create_future()

        def on_result(caller: Caller | None, reason: str) -> None:
            if not found.done():
                found.set_result((caller, reason))

        self.identify(credentials, on_result)
        caller, reason = await found
        if caller is not None:
            self.set_caller(caller)
        return reason
