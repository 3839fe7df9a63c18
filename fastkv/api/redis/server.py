"""Accepts Redis connections on the binary protocol port, detected by their first bytes, and on dedicated ports."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Coroutine
from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import Outbox
from fastkv._core.frontend.resp import HTTP_NOT_SUPPORTED
from fastkv._core.redis.commands.dump import set_dump_target
from fastkv._core.redis.connection.client_state import FastPath
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.connection.redis_connection import RedisConnection
from fastkv._core.redis.helpers.scan_cursors import ScanCursors
from fastkv.api.binary.backup_sender import BackupServer
from fastkv.api.connection_limit import ConnectionLimit
from fastkv.api.memory_costs import STRING_BYTES, TASK_BYTES
from fastkv.api.receive_budget import ReceiveBudget
from fastkv.api.redis import single_command
from fastkv.api.redis.all_shards import table as all_shards
from fastkv.api.redis.client_pause import PauseMode
from fastkv.api.redis.commands import client_commands, multi
from fastkv.api.redis.dispatch import COMMANDS, RESUBMITTED, dispatch, observe
from fastkv.api.redis.errors import COMMAND_TIMEOUT_TICKS, TIMEOUT_TICKS, error_for_status, over_limit, without_retry
from fastkv.api.redis.globs import set_max_steps
from fastkv.api.redis.messaging import pubsub
from fastkv.api.redis.messaging.pubsub_registry import PubSubRegistry
from fastkv.api.redis.messaging.subscriber import SUBSCRIPTION_COMMANDS
from fastkv.api.redis.pop_delivery import STOPPING_FIELD, PopDeliveries, finish_after_pops
from fastkv.api.redis.replies import CommandError, encode
from fastkv.api.redis.scripts.script_calls import ScriptCalls
from fastkv.api.redis.session import ClientRegistry, RunningCommand, Session
from fastkv.api.redis.topology import master, planned_failover, proxied
from fastkv.api.redis.topology.agreement import is_uninformed, wait_until_informed
from fastkv.api.redis.topology.failover import FailoverMonitor
from fastkv.api.redis.topology.moved_slots import SlotFollower
from fastkv.config import NodeConfig, bind_addresses
from fastkv.config.memory_budget import MemoryBudget
from fastkv.net.listener import Listener, listen, pending_limit
from fastkv.net.tls import NodeTls
from fastkv.node import NodeState
from fastkv.node.peers import Peers
from fastkv.node.redis.command_path import CommandPath
from fastkv.node.redis.pop_recovery import PopRecovery
from fastkv.rdb.target import parse_target
from fastkv.service.access.principal import ANONYMOUS, Caller, Guest
from fastkv.service.cross_shard.command_routes import Pause, Route
from fastkv.service.node_service import NodeService
from fastkv.service.reports.request_metrics import OTHER, REDIS_ROWS
from fastkv.service.requests.slices import SMALL_STEPS, pause, release_in_slices
from fastkv.wire.peer_requests import ClientCommand

log = logging.getLogger(__name__)

COMMAND_COPIES = 5
CLOSE_POLL_S = 0.01
CANCEL_TIMEOUT_S = 0.5
"""How long a node that cannot serve waits for the leader to confirm that a blocked command is cancelled."""
CURSOR_CHANNEL = b"\0scan-cursors"
"""The internal channel on which nodes share the keys of their SCAN cursors."""
MAX_CLIENTS_ERROR = "ERR max number of clients reached"
HANDSHAKE_COMMANDS = frozenset(
    b"auth client|setinfo client|setname client|maint_notifications command hello info quit select".split()
)
ADMINISTRATIVE_COMMANDS = frozenset(b"acl client config latency slowlog".split())
"""Both are served beyond `limits.connections`. PING is not, so that health checks send clients to another node."""
NO_CERTIFICATE = "NOAUTH client certificate required"
INTERNAL_ERROR = "UNCERTAIN internal error; the command may or may not have been executed"
CANNOT_SERVE_REPLY = b"-NOTDONE this node cannot serve; try another node\r\n"
TLS_REQUIRED_REPLY = b"-ERR this node requires TLS: connect with the cluster's CA certificate (--tls --cacert)\r\n"

OPS = {name: f"redis_{name.decode()}" for name in COMMANDS if b"|" not in name}
"""The `op` metric label of each command, such as `redis_mget`: a small fixed set, whatever clients send.

The connections count some as ordinary requests instead: `get`, `put`, `delete`, `incr`, `ping`, and `txn` for MSET.
"""
READ_OPS = frozenset(op for name, op in OPS.items() if COMMANDS[name].in_engine and not COMMANDS[name].writes)
WRITE_OPS = frozenset(op for name, op in OPS.items() if COMMANDS[name].writes or name == b"exec")


class RedisServer:
    """The Redis server of one node."""

    def __init__(
        self,
        config: NodeConfig,
        service: NodeService,
        channels: PubSubRegistry,
        *,
        node: NodeState,
        outbox: Outbox,
        ingress: CommandIngress,
        path: CommandPath,
        cursors: ScanCursors,
        pop_recovery: PopRecovery,
        peers: Peers,
        encryption: NodeTls | None = None,
        backups: BackupServer | None = None,
    ) -> None:
        set_dump_target(parse_target(config.server.redis_rdb_target))
        set_max_steps(config.limits.pattern_steps)
        self._config = config
        self.receive_budget = ReceiveBudget.of(config.limits)
        """Shared with the other protocols that authenticate a client before it may send a large request."""
        self._node, self._outbox, self._ingress, self._path, self._peers = node, outbox, ingress, path, peers
        self._delayed_s = 0.0
        self._service = service
        masters = master.MasterTracker(config, node, service.peers, self._on_report_changed)
        self.clients = ClientRegistry(service, channels, masters, backups, self._observe_all, cursors)
        service.internal_channels[CURSOR_CHANNEL] = cursors.remember
        self.script_calls = ScriptCalls(self.clients)
        service.peers.handlers[ClientCommand] = partial(client_commands.answer_peer, self.clients)
        self._slot_follower = SlotFollower(self.clients)
        service.shards.on_change.append(self._slot_follower)
        self.failover = FailoverMonitor(self.clients, self._disconnect)
        peers.watch_reports(master.REPORT_FIELD, self.failover.check_soon)
        self.pops, self.block = PopDeliveries(pop_recovery, service), path.block
        self.track_forwarded = self.clients.invalidations.track_forwarded
        path.blocked_limit_bytes = MemoryBudget.of(config.limits.memory_bytes).share(16)
        self.limit = ConnectionLimit(config.limits.connections, "binary and Redis")
        """Shared with the binary protocol, on whose port Redis clients arrive too."""
        self._encryption = encryption
        self._listeners: dict[int, Listener] = {}
        self._closing = self._cluster_port_closed = False
        self._ticking = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._next_changes: dict[RedisConnection, list[bytes] | None] = {}
        """The next command of each running `_change_subscriptions`."""
        self.requests = self.clients.stats.sessions
        """Metrics of slow-path commands. The compiled connections count fast-path commands themselves."""
        self.stats = self.clients.stats
        self.connections: dict[RedisConnection, Session] = {}
        self._guests: dict[RedisConnection, Guest] = {}

    async def start(self, host: str, port: int) -> None:
        """Listen on a dedicated port. Raise OSError if it is in use."""
        encryption = self._encryption
        listener = await listen(
            self._create_connection, bind_addresses(host), port, certificates=encryption.ports if encryption else None,
            plaintext=self._create_connection if encryption is not None and encryption.allow_plaintext else None,
            refusal=lambda _: TLS_REQUIRED_REPLY, keepalive_s=self._config.server.tcp_keepalive_s,
            max_pending=pending_limit(self._config.limits.connections),
        )  # fmt: skip
        self._listeners[port] = listener

    def adopt(self, transport: asyncio.Transport, received: bytes) -> None:
        """Take over a connection from the binary protocol port. `received` is the data read from it so far."""
        connection = self._create_connection()
        transport.set_protocol(connection)
        connection.connection_made(transport)
        connection.feed(received)

    async def run_command(self, guest: Guest, arguments: list[bytes]) -> bytes:
        """Execute one command for the client of another API; see `single_command.execute`."""
        connection = self._create_connection()
        self._guests[connection] = guest
        try:
            return await single_command.execute(lambda: connection, arguments)
        finally:
            del self._guests[connection]

    def report(self) -> dict[str, Any]:
        """Return what the peers need to agree on a master, and to stop together with this node."""
        stopping = {STOPPING_FIELD: True} if self._closing else {}
        return {master.REPORT_FIELD: self.clients.masters.report.encode(), **stopping, **self._service.listening.report}

    def stop_accepting(self) -> None:
        """Stop listening, so that new clients go to another node. The cluster port is left to `drain_cluster_port`."""
        if not self._closing:
            self.clients.is_handing_over = planned_failover.is_preferred(self.clients)
        self._closing = True
        self.clients.masters.is_stopping = True
        self.failover.check_soon()
        for port, listener in self._listeners.items():
            if port != self._config.server.redis_cluster_port:
                listener.close()

    async def hand_over(self) -> None:
        """Wait until no node names this stopping one as the master or the primary."""
        await self.failover.hand_over()
        await planned_failover.hand_over(self.clients)

    def stop_reading(self) -> None:
        """Stop accepting commands, except on the cluster port."""
        self._finish_connections(on_cluster_port=False)

    async def drain_cluster_port(self) -> None:
        """Redirect cluster clients to the next primary, and then stop accepting their connections and commands."""
        await planned_failover.redirect_clients(self.clients)
        self._close_cluster_port()

    def _close_cluster_port(self) -> None:
        self._cluster_port_closed = True
        if (listener := self._listeners.get(self._config.server.redis_cluster_port)) is not None:
            listener.close()
        self._finish_connections(on_cluster_port=True)

    def _finish_connections(self, *, on_cluster_port: bool) -> None:
        """Close each connection after the replies to its accepted commands."""
        closing = [each for each in self.connections if each.session.info.on_cluster_port == on_cluster_port]
        if any(connection.has_kept_pops for connection in closing):
            for connection in closing:
                connection.stop_popping()
            self._spawn(finish_after_pops(closing))
        else:
            for connection in closing:
                connection.finish()

    async def settle_pops(self) -> None:
        """Wait until no popped elements are kept for this node, or the leader would return even delivered ones."""
        while self._tasks or self._path.has_batches or self.pops.busy:  # noqa: ASYNC110
            await asyncio.sleep(CLOSE_POLL_S)
        await self.pops.wait_for_peers()

    async def close(self) -> None:
        """Stop listening, send the remaining replies within the request timeout, and close every connection."""
        self.stop_accepting()
        self.stop_reading()
        self._close_cluster_port()
        for connection in list(self.connections):       # even if its client has just popped
            connection.finish()
        self.failover.stop()
        self._slot_follower.stop()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._config.limits.request_timeout_ms / 1000):
                # Transports have no callback for an empty buffer.
                while self._tasks or not all(each.finished for each in self.connections):  # noqa: ASYNC110
                    await asyncio.sleep(CLOSE_POLL_S)
        for task in self._tasks:
            task.cancel()
        for connection in list(self.connections):
            connection.close()
        for listener in self._listeners.values():
            await listener.wait_closed()

    def _create_connection(self) -> RedisConnection:
        return RedisConnection(self._outbox, self._ingress, self, self._config)

    # -- connection callbacks ----------------------------------------------------------------------------------------

    def connection_made(self, connection: RedisConnection) -> None:
        """Register a new connection, and authenticate it if that needs no password."""
        session = self.connections[connection] = self.clients.add_session(connection)
        self.clients.script_messages.start()
        connection.session = session
        self._observe(connection, session)
        guest = self._guests.get(connection)
        if guest is None:
            self.limit.add(connection, lambda: session.caller is not ANONYMOUS)
        if not self._ticking:
            self._tick()
        if self._cluster_port_closed if session.info.on_cluster_port else self._closing:
            connection.abort()
        elif guest is not None:
            session.info.peer = guest.address
            session.info.name = guest.name
            session.info.is_for_one_shard = guest.is_for_one_shard
            session.state.select(guest.db)
            session.set_caller(guest.caller, guest.credentials)
            self._prepare_next(session)
        elif session.info.on_sentinel_port and self.clients.masters.is_out_of_service:
            connection.abort()      # Lettuce tries the next sentinel only if it cannot connect
        elif self._config.tls.verify_clients and not session.certificate:
            self._reject(connection, NO_CERTIFICATE)
        else:

            def on_result(caller: Caller | None, _: str) -> None:
                if connecting:      # a later result could undo an AUTH; the next command retries the certificate
                    session.set_caller(caller or ANONYMOUS)

            connecting = True
            session.identify("", on_result)
            connecting = False
            self._prepare_next(session)

    def connection_lost(self, connection: RedisConnection) -> None:
        """Release the session of a closed connection."""
        session = self.connections.pop(connection)
        self.clients.remove_session(session)
        self.limit.remove(connection)

    def command(self, connection: RedisConnection, arguments: list[bytes], status: int) -> None:
        """Execute one command, or refuse it if `status` names a limit that it exceeds."""
        session, error = self.connections[connection], None
        if connection in self.limit.reserve and not self._admit(connection, arguments):
            self.clients.rejected_connections += 1
            self._reject(connection, MAX_CLIENTS_ERROR)
            return
        if status != Status.OK:
            error = over_limit(status, connection.oversized_bytes, session.service.config.limits.client_frame_bytes)
        arguments_bytes = connection.command_bytes + STRING_BYTES * len(arguments)
        session.command.memory_bytes = TASK_BYTES + COMMAND_COPIES * arguments_bytes
        if error is None and arguments[0].lower() in SUBSCRIPTION_COMMANDS:
            is_running = connection in self._next_changes
            self._next_changes[connection] = arguments
            if not is_running:
                self._spawn(self._change_subscriptions(connection), eager_start=True)
        else:
            self._spawn(self._run_command(connection, arguments, error))

    def hold_writes(self, connection: RedisConnection) -> None:
        """Continue with a stopped pipeline once CLIENT PAUSE allows it, because it does not pass `dispatch`."""

        async def wait() -> None:
            connection.finish_command(b"", not await connection.session.wait_while_paused(PauseMode.WRITE))

        self._spawn(wait())

    def order_script(self, connection: RedisConnection) -> None:
        """Continue with a script once the client's earlier messages are delivered."""

        async def wait() -> None:
            await connection.session.order_script()
            connection.finish_command(b"")

        self._spawn(wait())

    def find_route(
        self, session: Session, slot: int, refused: Route | Pause | None, has_moved: bool
    ) -> Route | Pause | None:
        """Return a client's way to a slot; see `CommandRoutes.find`."""
        return self._service.routes.find(session.identity, slot, refused, has_moved)

    def should_delay_publish(self) -> bool:
        """Return whether a PUBLISH has to wait for a congested link."""
        return self._service.should_delay_publish()

    def publish(self, session: Session, channel: bytes, message: bytes) -> bytes:
        """Execute a PUBLISH whose turn has come, and return its reply."""
        try:
            return b":%d\r\n" % pubsub.send(session, channel, message)
        except CommandError as error:
            session.log_if_denied(error, b"publish")
            return encode(error, 2)

    def denied(self, session: Session, text: bytes, metric: int) -> None:
        """Record that the engine has denied a command."""
        session.log_if_denied(error_for_status(Status.PERMISSION_DENIED, text), REDIS_ROWS[metric].encode())

    def abort_transaction(self, error: bytes) -> bytes:
        """Return the reply of an EXEC that has done nothing because of an error reply."""
        return encode(multi.aborted(CommandError(error[1:-2].decode(errors="surrogateescape"))), 2)

    def rejected(self, connection: RedisConnection, name: bytes) -> None:
        """Update the session after the connection has rejected commands; see `multi.after_rejection`."""
        session = self.connections[connection]
        multi.after_rejection(session, name)
        self._prepare_next(session)

    def encode_error(self, status: int, text: bytes, *, may_retry: bool) -> bytes:
        """Encode the error reply for a cluster status."""
        error = error_for_status(status, text)
        return encode(error if may_retry else without_retry(error), 2)

    def protocol_error(self, connection: RedisConnection, text: str) -> bytes:
        """Return the final reply to a client that sent an invalid request."""
        log.info("closing a Redis connection after a protocol error: %s", text)
        self.requests.observe(OTHER, "INVALID_REQUEST", 0.0)
        if text == HTTP_NOT_SUPPORTED:
            return _bad_request(f"{text}; this node's HTTP port is {self._config.server.http_port}\n")
        return encode(CommandError(f"ERR Protocol error: {text}"), 2)

    # -- helpers -----------------------------------------------------------------------------------------------------

    def _admit(self, connection: RedisConnection, arguments: list[bytes]) -> bool:
        """Return whether a connection in the reserve may execute a command."""
        name = arguments[0].lower()
        if name in HANDSHAKE_COMMANDS or b"|".join(arguments[:2]).lower() in HANDSHAKE_COMMANDS:
            return True
        if name not in ADMINISTRATIVE_COMMANDS:
            return self.limit.admit(connection)
        if connection.session.caller.is_administrator:
            self.limit.protect(connection)
        return True

    def _spawn(self, work: Coroutine[None, None, None], *, eager_start: bool = False) -> None:
        task = asyncio.Task(work, loop=asyncio.get_running_loop(), eager_start=eager_start)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _change_subscriptions(self, connection: RedisConnection) -> None:
        """Execute consecutive SUBSCRIBE and related commands in one task, which starts immediately.

        If they waited for the next iteration, the client's later commands on other connections would overtake them.
        """
        steps = 0
        try:
            while arguments := self._next_changes[connection]:
                self._next_changes[connection] = None
                steps += len(arguments)
                await self._run_command(connection, arguments)
                if steps > SMALL_STEPS:
                    steps = 0
                    await pause()
        finally:
            del self._next_changes[connection]

    async def _run_command(
        self, connection: RedisConnection, arguments: list[bytes], refusal: CommandError | None = None
    ) -> None:
        session, result = connection.session, None
        began_s, code = time.perf_counter(), "OK"       # the loop's clock counts whole milliseconds
        try:
            refusal = await wait_until_informed(session, arguments[0]) or refusal
            result = await dispatch(session, arguments, refusal)
            reply = encode(result, session.state.protocol)
            if isinstance(result, CommandError):
                code = result.code
        except Exception:
            log.exception("internal error while executing a Redis command")
            if session.queue.is_open:
                session.queue.open(has_failed=True)
            reply, code = encode(CommandError(INTERNAL_ERROR), session.state.protocol), "INTERNAL_ERROR"

        def finish(output: bytes) -> None:
            if result is not RESUBMITTED:
                seconds = None if result is multi.QUEUED else time.perf_counter() - began_s
                self.requests.observe(OPS.get(arguments[0].lower(), OTHER), code, seconds)
            self._prepare_next(session)
            is_last, receivers = session.command.is_last, session.command.receivers
            shared = receivers if receivers is not None and receivers.arrived_bytes else None
            session.command = RunningCommand(earlier_receivers=shared)
            session.release_if_closed()
            connection.finish_command(output, is_last)
            release_in_slices(arguments)

        if session.subscriber.has_changed:
            session.subscriber.confirm(self.clients.counts.share(), reply, finish, ends_command=True)
        else:
            finish(reply)

    def _on_report_changed(self) -> None:
        self._peers.broadcast_status_soon()
        self._service.shards.expire_description()
        self.failover.check_soon()

    def _disconnect(self, session: Session) -> None:
        """Close a connection after its pending replies, because this node cannot serve."""
        connection, loop = session.connection, asyncio.get_running_loop()
        if connection.may_wait and connection.blocked is not None:
            loop.call_later(CANCEL_TIMEOUT_S, lambda: connection.close() if connection.blocked is not None else None)
        connection.finish(CANNOT_SERVE_REPLY)

    def _tick(self) -> None:
        """Advance the command timeouts of all connections. The timer runs only while there are connections."""
        self._ticking = bool(self.connections)
        self.clients.stats.sample()
        tick_s = self._config.limits.request_timeout_ms / 1000 / TIMEOUT_TICKS
        if self._ticking:
            asyncio.get_running_loop().call_later(tick_s, self._tick)
        delayed_s, self._delayed_s = self._node.delayed_s - self._delayed_s, self._node.delayed_s
        if 2 * delayed_s > tick_s:      # most of this tick went to a long request
            return
        for connection, session in list(self.connections.items()):
            connection.tick(COMMAND_TIMEOUT_TICKS)
            if session.info.proxy_stage and proxied.is_removed(self._service):
                connection.finish()
            if connection.finished:     # TLS would keep its place for 30 s, until the client confirms the close
                connection.abort()

    def _prepare_next(self, session: Session) -> None:
        """Decide how the connection executes its next commands. A session command may have changed that."""
        is_admitted = session.connection not in self.limit.reserve and not is_uninformed(session)
        session.state.fast_path = session.choose_fast_path() if is_admitted else FastPath.OFF
        session.state.set_tracking(*session.tracking)
        session.state.is_for_one_shard = session.info.is_for_one_shard
        if session.spans_shards and not session.info.proxy_stage:
            session.state.checked = all_shards.CHECKED

    def _observe(self, connection: RedisConnection, session: Session) -> None:
        connection.on_command = partial(observe, session) if self.clients.monitor.is_recording else None

    def _observe_all(self) -> None:
        for connection, session in self.connections.items():
            self._observe(connection, session)

    def _reject(self, connection: RedisConnection, text: str) -> None:
        connection.push(encode(CommandError(text), 2))
        connection.close()


def _bad_request(text: str) -> bytes:
    """Return an HTTP 400 response that a browser or curl can display."""
    head = f"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: {len(text)}\r\nConnection: close"
    return f"{head}\r\n\r\n{text}".encode()
