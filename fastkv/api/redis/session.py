"""The per-connection state of Redis clients, and the state that they share."""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, cast

from fastkv._core.codes import Status
from fastkv._core.frontend.denials import admin_denied, redis_command_denied
from fastkv._core.redis.connection.client_state import FastPath, MessageRoute
from fastkv._core.redis.connection.redis_connection import RedisConnection
from fastkv._core.redis.encoding.requests import ClientFlag
from fastkv._core.redis.helpers.scan_cursors import ScanCursors
from fastkv.api.binary.backup_sender import BackupServer
from fastkv.api.memory_costs import strings_bytes
from fastkv.api.redis.acl.acl_rules import escape_name
from fastkv.api.redis.acl.denial_log import Denial, DenialLog
from fastkv.api.redis.client_info import ClientInfo, ProxyStage, shown
from fastkv.api.redis.client_pause import ClientPause, PauseMode
from fastkv.api.redis.diagnostics.command_stats import CommandStats
from fastkv.api.redis.diagnostics.monitor import Monitor
from fastkv.api.redis.diagnostics.slow_commands import log_slow_command
from fastkv.api.redis.errors import REDIS_CHANNEL_DENIED, command_timeout_s, error_for_status
from fastkv.api.redis.messaging.invalidations import Invalidations
from fastkv.api.redis.messaging.pubsub_registry import PubSubRegistry
from fastkv.api.redis.messaging.remote_notifications import RemoteNotifications
from fastkv.api.redis.messaging.script_messages import ScriptMessages
from fastkv.api.redis.messaging.subscriber import Subscriber
from fastkv.api.redis.messaging.subscriber_counts import SubscriberCounts
from fastkv.api.redis.messaging.tracker import Tracker, TrackingMode
from fastkv.api.redis.replies import CommandError, EncodedReply, Reply
from fastkv.api.redis.scripts.script_sharing import ScriptSharing
from fastkv.api.redis.service_call import call_service, to_reply
from fastkv.api.redis.topology.master import MasterTracker
from fastkv.api.redis.watched_keys import WatchedKeys
from fastkv.config.memory_budget import MemoryBudget
from fastkv.net.certificates import common_name
from fastkv.net.peer_address import is_operator, network_of
from fastkv.service.access.authentication import USERS_NOT_LOADED, AuthCallback
from fastkv.service.access.principal import ANONYMOUS, UNRESTRICTED, Caller
from fastkv.service.cross_shard.command_routes import Route
from fastkv.service.cross_shard.identity import VOLUNTARY, Identity
from fastkv.service.cross_shard.routed_commands import RoutedRequest
from fastkv.service.node_service import NodeService
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.results import Failure
from fastkv.service.requests.slices import run_in_slices
from fastkv.service.shards.receivers import Channel
from fastkv.wire.peer_requests import DeliverMessages, PeerReply
from fastkv.wire.shards import STANDBY

SessionHandler = Callable[["Session", Sequence[bytes]], Awaitable[Reply]]
"""Executes a command that the engine does not have. Receives the arguments after the command name."""

CLIENT_ID_BITS = 52
"""A process counts its client IDs from a random number of this size, so that no other process has the same IDs.
JavaScript and Lua represent such numbers exactly.
"""


class ClientRegistry:
    """All Redis sessions of a node, and their shared state."""

    def __init__(
        self, service: NodeService, channels: PubSubRegistry, masters: MasterTracker, backups: BackupServer | None,
        on_monitor: Callable[[], None], cursors: ScanCursors,
    ) -> None:  # fmt: skip
        self.service, self.channels, self.masters = service, channels, masters
        self.cursors = cursors
        self.sessions: dict[int, Session] = {}
        self.started_at = time.monotonic()
        self.budget = budget = MemoryBudget.of(service.config.limits.memory_bytes)
        service.scripts.budget_bytes = budget.share(16)
        self.counts = SubscriberCounts(service.peers, channels, budget.share(32), service.gaps.note_left_out)
        service.peers.handlers[DeliverMessages] = self._on_deliver_messages
        self.pause = ClientPause(self.sessions.values())
        self.is_redirecting = False
        """Whether the node is stopping, and sends cluster clients to the primary; see `planned_failover`."""
        self.is_handing_over = False
        """Whether the node is stopping, but others may still send clients to it as their primary."""
        self.may_spublish = asyncio.Event()
        """Cleared while the subscribers of this shard's channels may still listen at the source of its split."""
        self.denials = DenialLog(service.settings)
        self.listing = asyncio.Lock()
        """Held by CLIENT LIST, so that the peers' long replies cannot congest their links."""
        self.changing_users = asyncio.Lock()
        """Held by ACL SETUSER and DELUSER, which would otherwise make each other start again."""
        self._first_id = secrets.randbits(CLIENT_ID_BITS)
        self.scripts, self.backups = ScriptSharing(service.scripts, service.peers, service.internal_channels), backups
        self.invalidations, self.monitor = Invalidations(service), Monitor(service, on_monitor)
        self.remote_notifications = RemoteNotifications(service.change_streams, service.config)
        self.stats = CommandStats(service.stats)
        for slow in (service.activity.slow, self.stats.sessions.slow):
            service.slow_log.connect(slow, partial(log_slow_command, service))
        self.run_id = secrets.token_hex(20)
        self.total_connections = self.rejected_connections = 0
        self.stats_at_reset: dict[tuple[str, str], int] = {}
        """The counters of INFO at the last CONFIG RESETSTAT."""
        self.script_messages = ScriptMessages(service, channels)

    @property
    def needs_dispatch(self) -> bool:
        """Whether all commands must pass `dispatch`, which may hold or redirect them."""
        return bool(self.pause.mode) or self.is_redirecting

    async def _on_deliver_messages(self, peer: str, request: DeliverMessages) -> PeerReply:
        await self.service.held_messages.wait_until_delivered()
        return PeerReply()

    def add_session(self, connection: RedisConnection) -> Session:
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
        run_in_slices(session.subscriber.unsubscribe_all())


class RemoteReceivers(NamedTuple):
    """The subscribers of some channels on other shards; see `messaging/across_shards.py`."""

    counts: dict[Channel, int]
    arrived_bytes: int
    """How much of the connection's further input had arrived before they were counted."""


@dataclass(slots=True)
class RunningCommand:
    """What lasts only while the session executes one command."""

    memory_bytes: int = 0
    """The memory of its arguments and its task, or 0 between commands."""
    writes: bool = False
    """Whether CLIENT PAUSE WRITE has to wait for it."""
    in_exec: bool = False
    """Whether it is EXEC, and runs the queued session commands."""
    is_last: bool = False
    """Whether the connection closes after its reply."""
    deadline: float | None = None
    held: asyncio.Event | None = None
    """Wakes it while CLIENT PAUSE holds it."""
    receivers: RemoteReceivers | None = None
    earlier_receivers: RemoteReceivers | None = None
    """Those of the previous command, if a pipeline can share them."""


class Session:
    """What the commands of one connection act on. `dispatch.dispatch` executes them in order."""

    def __init__(self, clients: ClientRegistry, session_id: int, connection: RedisConnection) -> None:
        self.clients, self.service, self.id, self.connection = clients, clients.service, session_id, connection
        self.state, self.queue = connection.state, connection.queue
        self.info = ClientInfo(self.service.config, connection.get_extra_info)
        self.subscriber = Subscriber(session_id, connection, clients.channels, self.info)
        self.watched = WatchedKeys()
        self.command = RunningCommand()
        self.reset()

    def reset(self) -> None:
        """Set the initial state, on connect and on RESET, which ends the subscriptions first."""
        self.stop_observing()
        self.reset_transaction()
        self.state.reset(stale=self.service.config.server.redis_reads == "stale")
        self.info.name = b""
        self.set_caller(ANONYMOUS if self.service.auth_required else UNRESTRICTED)

    def stop_observing(self) -> None:
        """End CLIENT TRACKING and MONITOR."""
        self.clients.invalidations.remove(self)
        self.clients.monitor.viewers.discard(self.subscriber)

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
        info, parts = self.info, (self.connection, self.command, self.watched, self.subscriber, self.tracker)
        names = info.name, self.state.label, info.library, info.library_version
        return strings_bytes(names) + sum(part.memory_bytes for part in parts if part is not None)

    def release_if_closed(self) -> None:
        """Free the state of a closed connection after its last command, without waiting for a garbage collection."""
        if not self.is_open and not self.command.memory_bytes:
            self.reset_transaction()
            self.info.name = self.info.library = self.info.library_version = b""

    @property
    def is_open(self) -> bool:
        """Whether the client is still connected."""
        return self.id in self.clients.sessions

    def labelled(self, request: CommandRequest) -> CommandRequest:
        """Return a request with this client's label and options."""
        scope = 0 if self.info.is_for_one_shard else ClientFlag.ASSUMES_ONE_CLUSTER     # unless it is routed
        return request._replace(label=self.state.label, no_touch=self.state.no_touch, scope=scope)

    @property
    def caller(self) -> Caller:
        """As whom its commands execute. ANONYMOUS means not authenticated."""
        return cast(Caller, self.connection.caller)

    @property
    def spans_shards(self) -> bool:
        """Whether this node is part of a shard, and serves the whole store to this client."""
        return not self.info.is_for_one_shard and self.service.local_shard.slots is not None

    @property
    def has_other_shards(self) -> bool:
        """Whether it spans shards, and this one is not the only one."""
        local = self.service.local_shard
        return self.spans_shards and (local.is_partial or local.role == STANDBY)

    def set_caller(self, caller: Caller, credentials: bytes = b"", by_password: Caller | None = None) -> None:
        """Execute later commands as `caller`. The other arguments complete its `Identity` for other shards."""
        self.identity = Identity(caller, credentials, by_password)
        address = self.service.addresses.of(network_of(self.connection.get_extra_info))
        self.connection.set_caller(caller, address, is_anonymous=caller is ANONYMOUS)
        self.set_name(self.info.name)

    def set_name(self, name: bytes) -> None:
        """Name the client, also in the slow log."""
        self.info.name = name
        self.state.label = f"{self.info.peer} {escape_name(self.caller.name)} {shown(name)}".encode()

    def require_db(self) -> int:
        """Return the database for the next command, including a SELECT that is queued. Raise CommandError if unknown.
        """
        if self.queue.db >= 0:
            return self.queue.db
        if self.state.db_unknown:
            last = self.service.config.limits.databases - 1
            raise CommandError(f"ERR no database is selected because SELECT failed; select one from 0 to {last}")
        self.state.used_db = True
        return self.state.db

    def forget_db(self) -> None:
        """Refuse commands on keys after a failed SELECT. A proxy's connection is spared, as it serves others too."""
        self.state.db_unknown = self.info.proxy_stage is None

    async def write(self, request: CommandRequest) -> CommandReply:
        """Execute a request that may write. Raise CommandError if the engine has no reply."""
        self.state.wrote, request = True, self.labelled(request)
        async with self.timeout(Status.OUTCOME_UNKNOWN):
            if self.spans_shards:
                return await self._execute_routed(request, writes=True)
            return await call_service(lambda done: self.service.commands.write(self.caller, request, done))

    async def read(self, request: CommandRequest, *, stale: bool = False) -> CommandReply:
        """Execute a read-only request. Even a `stale` read sees this connection's writes."""
        stale, request = stale and not self.state.wrote, self.labelled(request)
        async with self.timeout(Status.TIMEOUT):
            if self.spans_shards:
                return await self._execute_routed(request, writes=False, stale=stale)
            reply: CommandReply = await call_service(
                lambda done: self.service.commands.read(self.caller, request, done, stale=stale)
            )
        self.state.wrote = False
        return reply

    async def _execute_routed(self, request: CommandRequest, *, writes: bool, stale: bool = False) -> CommandReply:
        routed = RoutedRequest(request)
        try:
            while routed.result is None:
                await self.service.routed_commands.send(self.identity, [routed], writes=writes, stale=stale)
        finally:
            # That shard keeps the copies of the request's pops.
            self.connection.route = routed.route if isinstance(routed.route, Route) else None
        if isinstance(routed.result, Failure):
            raise error_for_status(routed.result.status, routed.result.message)
        return routed.result

    def run_local(self, arguments: list[bytes]) -> tuple[EncodedReply, int]:
        """Execute an engine command that uses no key. Return its reply and the database that it selects."""
        payload, db = self.service.commands.run_local(arguments, self.state.db)
        return to_reply(CommandReply(Status.INVALID_REQUEST if payload.startswith(b"-") else Status.OK, payload)), db

    @property
    def is_waiting(self) -> bool:
        """Whether it is blocked, or held by CLIENT PAUSE. Redis reports both as blocked."""
        blocked = self.connection.blocked
        return self.command.held is not None or (blocked is not None and blocked.is_blocked)

    async def confirm_state(self) -> None:
        """Wait until this node has applied all acknowledged writes."""
        async with self.timeout(Status.TIMEOUT):
            await call_service(self.service.kv.confirm)

    async def confirm_permissions(self) -> None:
        """Wait until this node has the current permissions, for commands that bypass the log."""
        if self.caller.grants is not None and not self.command.in_exec:     # EXEC confirms once for all its commands
            async with self.timeout(Status.TIMEOUT):
                await call_service(self.service.kv.confirm_permissions)
            self.require_command(self.state.last_command)

    def require_command(self, name: bytes, subcommand: bytes = b"") -> None:
        """Raise CommandError if the caller's rules deny a command."""
        if (denied := self.caller.find_denied(name, subcommand)) is not None:
            raise error_for_status(Status.PERMISSION_DENIED, redis_command_denied(self.caller.name, denied))

    def require_permission(self, permission: str) -> None:
        """Raise CommandError if the caller lacks an administrative permission."""
        if not self.caller.has_redis_permission(permission):
            raise error_for_status(Status.PERMISSION_DENIED, admin_denied(self.caller, permission))

    @asynccontextmanager
    async def timeout(self, status: int) -> AsyncIterator[None]:
        """Raise the error for `status` if the block takes so long that the client would soon resend; see `errors`."""
        loop, deadline = asyncio.get_running_loop(), self.command.deadline or self._new_deadline()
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
        self.command.deadline = self._new_deadline()
        try:
            yield
        finally:
            self.command.deadline = None

    def _new_deadline(self) -> float:
        return self.service.request_time() + command_timeout_s(self.service.config)

    def reset_transaction(self) -> None:
        """Clear the MULTI and WATCH state."""
        if self.queue.is_open and self.info.proxy_stage:
            self.info.proxy_stage = ProxyStage.AFTER_TRANSACTION
        self.queue.close()
        self.watched = WatchedKeys()

    def choose_fast_path(self) -> FastPath:
        """Return what the connection may do itself, until it passes the next command to the session."""
        unusual = self.state.replies_off or self.state.skip_next_reply or self.state.db_unknown
        if unusual or self.caller is ANONYMOUS or self.subscriber.is_restricted or self.clients.needs_dispatch:
            return FastPath.OFF
        if self.info.proxy_stage is ProxyStage.AFTER_TRANSACTION:
            return FastPath.OFF
        if (tracker := self.tracker) is not None and tracker.makes_exception:
            return FastPath.QUEUEING
        return FastPath.COMMANDS if self.watched or self.info.proxy_stage else FastPath.TRANSACTIONS

    # -- CLIENT PAUSE ------------------------------------------------------------------------------------------------

    async def wait_while_paused(self, mode: PauseMode) -> bool:
        """Wait while the pause has at least this mode. Return False if the connection is closing before it ends."""
        while self.clients.pause.mode >= mode:
            if not self.connection.may_wait:
                return False
            self.connection.push(b"")       # send the replies to the earlier commands of a pipeline
            self.command.held = asyncio.Event()
            await self.command.held.wait()
            self.command.held = None
        return True

    def on_pause_changed(self) -> None:
        """Send the next commands through `dispatch`, and let a held one check whether it may continue."""
        self.state.fast_path = FastPath.OFF
        self.wake_held()

    def wake_held(self) -> None:
        """Let a held command check whether it still has to wait."""
        if self.command.held is not None:
            self.command.held.set()

    @property
    def may_be_writing(self) -> bool:
        """Whether a command that has started may still write. A blocked pop cannot, because no push can wake it."""
        if self.command.in_exec or not self.is_open:
            return False
        return self.command.writes or self.connection.has_requests_in_flight

    # -- message order -----------------------------------------------------------------------------------------------
    # PUBLISH sends its message over the peer links, and a script's messages travel in the log (docs/adr/0070).

    async def order_publish(self) -> None:
        """Make the next PUBLISH follow the messages of this client's earlier scripts, on every node."""
        if self.state.route == MessageRoute.BY_LOG:
            if self.state.wrote:
                await self.confirm_state()
            self.state.publish_after = self.service.applied_index
            async with self.timeout(Status.TIMEOUT):
                await self.service.held_messages.wait_until_delivered()
            self.state.route = MessageRoute.NO_MESSAGES

    async def order_script(self) -> None:
        """Wait until this site's nodes have delivered this client's earlier messages. Call it before a script."""
        if self.state.route == MessageRoute.BY_LINKS:
            await self.service.peers.ask_all(DeliverMessages(), skipped=self.service.sites.remote_peers)
        self.state.route = MessageRoute.BY_LOG

    # -- authentication ----------------------------------------------------------------------------------------------

    def log_denial(self, denial: Denial) -> None:
        """Add an entry to ACL LOG."""
        client = f"id={self.id} addr={self.info.peer} name={shown(self.info.name)} db={self.state.db}"
        self.clients.denials.add(denial, client)

    def log_if_denied(self, error: CommandError, name: bytes, *, is_queued: bool = False) -> None:
        """Add an entry to ACL LOG if the command `name` has failed for lack of a permission."""
        if error.code == Status.PERMISSION_DENIED.name:
            text = str(error).encode(errors="surrogateescape")
            reason = "channel" if REDIS_CHANNEL_DENIED in text else "key" if b" permission on " in text else "command"
            context = "multi" if name.lower() == b"exec" or is_queued else "toplevel"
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
        operator = partial(is_operator, self.connection.get_extra_info)

        def on_identified(caller: Caller | None, reason: str) -> None:
            if certificate_name and caller is not None and caller.grants is not None and not caller.name:
                # This caller may only create the first user. Keeping it would deny everything once the users exist.
                caller, reason = None, USERS_NOT_LOADED
            on_result(caller, reason)

        self.service.authenticate(credentials, certificate_name, on_identified, is_operator=operator)

    async def authenticate(self, credentials: str = "", *, is_voluntary: bool = False) -> str:
        """Switch to the caller that `identify` finds and return "". On failure, keep the caller and return the reason.

        If `is_voluntary`, check a name and a password although clients do not have to authenticate.
        """
        found: asyncio.Future[tuple[Caller | None, str]] = asyncio.get_running_loop().create_future()

        def on_result(caller: Caller | None, reason: str) -> None:
            if not found.done():
                found.set_result((caller, reason))

        identify = self.service.authenticator.log_in if is_voluntary else self.identify
        identify(credentials, on_result)
        caller, reason = await found
        if caller is not None:
            passed_on = (VOLUNTARY * is_voluntary + credentials).encode(errors="surrogateescape")
            # Once the password is removed, this node has to vouch for the user on other shards.
            can_vouch = self.service.config.tls.enabled and not is_voluntary
            may_last = can_vouch or not self.spans_shards
            lasting = self.service.authenticator.outlive_rotation(caller) if may_last else caller
            self.set_caller(lasting, passed_on, caller if can_vouch else None)
        return reason
