"""The binary protocol server: connection limits, the HELLO handshake, and requests that bypass the ingress.

GET, SESSION and the operations of `_core.operations` never reach this module. The compiled connection passes them
directly to the node's ingress. The exception is DELETE_RANGE on a shard.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Any

import orjson

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.binary_connection import BinaryConnection, Role, is_resp
from fastkv._core.frontend.denials import admin_denied
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import Outbox, status_message
from fastkv.api.binary.backup_sender import BackupServer
from fastkv.api.binary.handshake import negotiate_version
from fastkv.api.binary.http_requests import HttpRequests, is_http
from fastkv.api.binary.range_deletions import RangeDeletions
from fastkv.api.binary.redis_parts import RedisParts
from fastkv.api.binary.trial_requests import TrialRequests
from fastkv.api.binary.unnamed_shard import UnnamedShard
from fastkv.api.binary.watches import BinaryWatches
from fastkv.api.http import HttpServer
from fastkv.api.redis.server import TLS_REQUIRED_REPLY, RedisServer
from fastkv.config import NodeConfig, bind_addresses
from fastkv.net.certificates import common_name, is_any_node
from fastkv.net.listener import Listener, listen, pending_limit
from fastkv.net.peer_address import is_operator, network_of
from fastkv.net.tls import NodeTls
from fastkv.node import NodeState
from fastkv.node.cluster.versions import VersionTracker
from fastkv.node.peers import Peers
from fastkv.service.access.authentication import RETRYABLE_FAILURES, USERS_NOT_LOADED
from fastkv.service.access.principal import UNRESTRICTED, Caller
from fastkv.service.cross_shard.identity import VOLUNTARY, VOUCHED, Identity
from fastkv.service.node_service import NodeService
from fastkv.storage.directory import DataDirectory
from fastkv.wire.client import (
    CLIENT_ROLE,
    PEER_ROLE,
    PEER_ROLES,
    PINNED_CLIENT_ID,
    RESERVE_CLIENT_ID,
    URGENT_PEER_ROLE,
    Hello,
    HelloReply,
    decode_hello,
    decode_log_request,
    encode_hello_reply,
)
from fastkv.wire.introduction import JUST_REMOVED
from fastkv.wire.shard_scope import ADMIN_SCOPES, Scope
from fastkv.wire.shards import Ask

log = logging.getLogger(__name__)

HELLO_TIMEOUT_S = 5.0
PEER_BATCH_BYTES = 32 << 20
"""A peer's frame may always exceed the largest entry by this much, because the peer's settings size its batches."""
MAX_COPIED_BYTES = 64 << 10
"""A longer list of leases bypasses the buffer of its connection."""
REQUIRED_PERMISSIONS: dict[int, str] = {Opcode.LOG: "log", Opcode.BACKUP: "backup"}
"""The permissions for requests that do not operate on keys. `NodeService.admin` checks ADMIN requests itself."""
LARGE_REPORTS = ("usage", "clients", "slowlog")
"""The ADMIN requests that wait in the work queue, together with their HTTP routes."""
REDIS_BATCH = bytes([Ask.REDIS_BATCH])
TLS_REQUIRED_FRAME = encode_frame(
    Opcode.ERROR, FrameFlag.RESPONSE, Status.UNAUTHENTICATED, 0,
    b"this node requires TLS: pass the cluster's CA certificate as `tls` or --ca",
)  # fmt: skip


def _tls_required_error(received: bytes) -> bytes:
    return TLS_REQUIRED_REPLY if is_resp(received) else TLS_REQUIRED_FRAME


class BinaryServer:
    """Accepts clients and peers on one port, and passes Redis connections to `redis`, and forwarded HTTP requests to
    `http`.

    `on_peer` is called when a peer has connected to this node, and `on_peer_frame` with each frame that it sends.
    """

    def __init__(
        self,
        config: NodeConfig,
        service: NodeService,
        backups: BackupServer,
        redis: RedisServer,
        http: HttpServer,
        *,
        node: NodeState,
        ingress: Ingress,
        outbox: Outbox,
        peers: Peers,
        versions: VersionTracker,
        directory: DataDirectory,
        on_peer: Callable[[str], None],
        on_peer_frame: Callable[[str, int, int, int, bytes, bool], None],
        encryption: NodeTls | None = None,
    ) -> None:
        self._config = config
        self.receive_budget = redis.receive_budget
        self._node, self._ingress, self._outbox, self._peers, self._versions = node, ingress, outbox, peers, versions
        self._service = service
        self._backups = backups
        self._redis = redis
        self._directory = directory
        self._on_peer = on_peer
        self._encryption = encryption
        self._server: Listener | None = None
        self._hello_timers: dict[BinaryConnection, asyncio.TimerHandle] = {}
        self._limit = redis.limit
        self._closing = False
        self._disks: dict[BinaryConnection, int] = {}
        self._watches = BinaryWatches(service.encoded, ingress.request_wake)
        self._range_deletions = RangeDeletions(
            config.cluster.name, service.encoded, service.cross_shard, service.peers.spawn
        )
        self._http_requests = HttpRequests(http, ingress.request_wake)
        self._redis_parts = RedisParts(redis, service.peers.spawn)
        self.trial_requests = TrialRequests(service.trial)
        self._unnamed_shard = UnnamedShard(service.local_shard)
        self._identities: dict[BinaryConnection, Identity] = {}
        """Of the clients for which this node acts on other shards too; see `range_deletions`."""
        self.peer_frame = on_peer_frame
        self.connections: set[BinaryConnection] = set()

    async def start(self, host: str, port: int) -> None:
        """Start listening. Raise OSError if the port is in use."""
        encryption = self._encryption
        self._server = await listen(
            self._create_connection, bind_addresses(host), port, certificates=encryption.ports if encryption else None,
            plaintext=self._create_connection if encryption is not None and encryption.allow_plaintext else None,
            refusal=_tls_required_error, keepalive_s=self._config.server.tcp_keepalive_s,
            max_pending=pending_limit(self._config.limits.connections),
        )  # fmt: skip

    def drop_removed(self) -> None:
        """Notify and disconnect removed nodes. They no longer receive the log, so they cannot learn it from there."""
        removed = self._peers.removed_disks()
        for connection, disk in list(self._disks.items()):
            if disk in removed:
                connection.close_with_error(Status.REMOVED, f"{connection.peer_id} {JUST_REMOVED}")

    def stop_members(self, text: str) -> None:
        """Tell the connected members that their cluster must stop for good. They may not reach the other cluster."""
        for connection, disk in list(self._disks.items()):
            if (member := self._node.member(connection.peer_id)) is not None and member.disk == disk:
                connection.close_with_error(Status.REMOVED, text)

    def stop_accepting(self) -> None:
        """Stop listening, so that new clients go to another node."""
        self._closing = True
        if self._server is not None:
            self._server.close()

    def stop_reading(self) -> None:
        """Stop accepting client requests. Accepted requests still get a response; later ones are never executed."""
        for connection in self.connections:
            connection.begin_drain()

    async def close(self) -> None:
        """Stop listening, notify clients that their unanswered requests were not done, and close every connection."""
        self.stop_accepting()
        self._range_deletions.close()
        self._http_requests.close()
        self._redis_parts.close()
        for connection in list(self.connections):
            connection.send_goodbye()
        if self._server is not None:
            await self._server.wait_closed()

    def count(self, role: Role) -> int:
        """Return the number of connections with this role. For peers, count nodes: each has up to three connections."""
        matching = [connection for connection in self.connections if connection.role == role]
        return len({connection.peer_id for connection in matching}) if role == Role.PEER else len(matching)

    def memory_of(self, connection: BinaryConnection) -> int:
        """Return the memory of a client's buffers, open requests and credentials, in bytes."""
        identity = self._identities.get(connection)
        credentials_bytes = 0 if identity is None else len(identity.credentials)
        requests_bytes = self._watches.memory_of(connection) + self._http_requests.memory_of(connection)
        return connection.memory_bytes + requests_bytes + credentials_bytes

    def _create_connection(self) -> BinaryConnection:
        limits = self._config.limits
        return BinaryConnection(
            self._outbox,
            self._ingress,
            self,
            hello_limit_bytes=limits.hello_bytes,
            output_limit_bytes=limits.output_bytes,
            output_timeout_s=limits.output_timeout_s,
        )

    # -- connection callbacks ----------------------------------------------------------------------------------------

    def connection_made(self, connection: BinaryConnection) -> None:
        """Register a new connection and start its HELLO timeout."""
        self.connections.add(connection)
        if self._closing:       # accepted just before we stopped listening
            connection.abort()
            return
        loop = asyncio.get_running_loop()
        self._limit.add(connection, lambda: connection.role != Role.UNKNOWN)
        self._hello_timers[connection] = loop.call_later(HELLO_TIMEOUT_S, self._on_hello_timeout, connection)

    def _on_hello_timeout(self, connection: BinaryConnection) -> None:
        if not connection.silent:       # a Redis client need not send anything
            connection.abort()

    def connection_lost(self, connection: BinaryConnection) -> None:
        """Release the backups, watches and timer of a closed connection."""
        self.connections.discard(connection)
        self._limit.remove(connection)
        self._disks.pop(connection, None)
        self._identities.pop(connection, None)
        self._unnamed_shard.on_disconnect(connection)
        self.trial_requests.on_disconnect(connection)
        self._backups.on_disconnect(connection)
        self._watches.on_disconnect(connection)
        self._http_requests.on_disconnect(connection)
        self._service.guest_commands.on_disconnect(connection)
        self._cancel_hello_timer(connection)

    def resp_detected(self, connection: BinaryConnection, received: bytes) -> None:
        """Pass a connection to the Redis server."""
        transport = connection.release_transport()
        if transport is not None:
            self._redis.adopt(transport, received)

    def protocol_error(self, connection: BinaryConnection, status: int, text: str) -> None:
        """Log a protocol violation by the other side."""
        log.warning("closing a connection: %s", text, extra={"peer": connection.peer_id or None, "status": status})

    def hello(self, connection: BinaryConnection, request_id: int, body: bytes) -> None:
        """Handle the first frame: authenticate the client or peer, and accept or reject it."""
        try:
            hello = decode_hello(body)
        except ValueError as error:
            connection.close_with_error(Status.INVALID_REQUEST, f"invalid HELLO: {error}")
            return
        cluster = self._config.cluster.name
        version, refusal = negotiate_version(hello, self._versions.newest, self._versions.in_log)
        if not version:
            connection.close_with_error(Status.UNSUPPORTED_VERSION, refusal)
        elif hello.cluster != cluster and (hello.cluster or hello.role in PEER_ROLES):
            text = f"this node belongs to cluster {cluster!r}, not {hello.cluster!r}"
            connection.close_with_error(Status.WRONG_CLUSTER, text)
        elif hello.role != CLIENT_ROLE and hello.role not in PEER_ROLES:
            connection.close_with_error(
                Status.INVALID_REQUEST, f"invalid role {hello.role}: expected 1, 2 or 3"
            )
        elif problem := self._certificate_error(connection, hello):
            connection.close_with_error(Status.UNAUTHENTICATED, problem)
        elif hello.role == URGENT_PEER_ROLE and not self._is_linked(hello):
            connection.close_with_error(
                Status.INVALID_REQUEST, f"{hello.id} must open its main connection first"
            )
        elif hello.role in PEER_ROLES:
            self._accept_peer(connection, request_id, hello, version)
        elif hello.id != RESERVE_CLIENT_ID and not self._admit(connection):
            return      # before the costly check of a password
        elif self._encryption is not None and self._encryption.is_any_node(connection.ssl_object):
            # Another node, which forwards a request that it has already authorized.
            self._accept_client(connection, request_id, hello, version, UNRESTRICTED)
        else:
            secured = connection.ssl_object
            certificate_name = common_name(secured.getpeercert()) if secured else ""

            def on_result(caller: Caller | None, reason: str) -> None:
                if connection.role != Role.UNKNOWN:
                    return          # closed, or accepted by another HELLO meanwhile
                if caller is None:
                    # A node that cannot link never loads the users, so no client could read the cause in its status.
                    causes = self._service.reports.tls_failures() if reason == USERS_NOT_LOADED else []
                    status = RETRYABLE_FAILURES.get(reason, Status.UNAUTHENTICATED)
                    connection.close_with_error(status, "; ".join([reason, *causes[:1]]))
                else:
                    self._accept_client(connection, request_id, hello, version, caller)

            operator = partial(is_operator, connection.get_extra_info)
            credentials = hello.credentials.decode(errors="replace")
            if credentials.startswith(f"{VOLUNTARY}Plain "):
                self._service.authenticator.log_in(credentials.removeprefix(VOLUNTARY), on_result)
                return
            if credentials.startswith(VOUCHED) and self._is_other_shard(connection):
                credentials, certificate_name = "", credentials.removeprefix(VOUCHED)
            self._service.authenticate(credentials, certificate_name, on_result, is_operator=operator)

    def _is_other_shard(self, connection: BinaryConnection) -> bool:
        """Return whether the other side has the certificate of a node of another shard."""
        secured, others = connection.ssl_object, self._service.topology.others
        return secured is not None and any(is_any_node(secured, shard.name) for shard in others)

    def _admit(self, connection: BinaryConnection) -> bool:
        """Return whether a client is within the connection limit. Refuse it otherwise."""
        if connection not in self._limit.reserve or self._limit.admit(connection):
            return True
        connection.close_with_error(Status.OVERLOADED, "too many connections to this node (limits.connections)")
        return False

    def _accept_client(
        self, connection: BinaryConnection, request_id: int, hello: Hello, version: int, caller: Caller
    ) -> None:
        if connection in self._limit.reserve and caller.is_administrator:
            self._limit.protect(connection)
        elif not self._admit(connection):
            return
        if not hello.cluster or hello.id == PINNED_CLIENT_ID:
            self._identities[connection] = Identity(caller, hello.credentials if caller.name else b"")
        self._unnamed_shard.on_hello(connection, hello)
        self._accept_hello(connection, request_id, hello, version, caller)
        self.trial_requests.on_hello(connection, hello.id)

    def _restore_mismatch(self, hello: Hello) -> str:
        """Return why a restored peer does not have the same history as this node, or "" if it does."""
        own = self._directory
        remedy = "restore every node of a cluster from the same file with the same options"
        if not hello.restored or hello.restored == own.restored:
            return ""
        if own.restored:
            cause = f"{hello.id} was restored from a different backup or to a different point in time than this node"
            return f"{cause}: {remedy}"
        if own.joins or self._peers.meet_restored(hello.id, hello.disk) or self._config.cluster.join:
            return ""
        return f"{hello.id} was restored from a backup, but this node was not restored and has other data: {remedy}"

    def _check_peer(self, hello: Hello) -> tuple[int, str]:
        """Return whether a peer is of this cluster, and the member that it claims to be, as a status and a message."""
        status, text = self._peers.meet(hello.id, hello.disk, hello.address, hello.introduction)
        if status != Status.OK:
            return status, text
        if mismatch := self._restore_mismatch(hello):
            return Status.WRONG_CLUSTER, mismatch
        return self._peers.handle_hello(hello.id, hello.disk, hello.address)

    def _accept_peer(self, connection: BinaryConnection, request_id: int, hello: Hello, version: int) -> None:
        if hello.role == PEER_ROLE:
            status, text = self._check_peer(hello)
            if status != Status.OK:
                connection.close_with_error(status, text)
                return
            self.drop_peer(hello.id)       # only the newest link from a node is kept
        self._disks[connection] = hello.disk
        self._limit.remove(connection)
        self._accept_hello(connection, request_id, hello, version, UNRESTRICTED)
        if hello.role == PEER_ROLE:
            self._on_peer(hello.id)

    def _accept_hello(
        self, connection: BinaryConnection, request_id: int, hello: Hello, version: int, caller: Caller
    ) -> None:
        """Assign the connection its role and reply to its HELLO."""
        limits, is_peer, newest = self._config.limits, hello.role in PEER_ROLES, self._versions.newest
        self._cancel_hello_timer(connection)
        # The log may hold entries from before this node's limit was lowered, until the cluster has agreed on it.
        agreed_bytes = self._node.request_limits.entry_bytes + max(limits.peer_frame_bytes // 2, PEER_BATCH_BYTES)
        frame_bytes = max(limits.peer_frame_bytes, agreed_bytes) if is_peer else limits.client_frame_bytes
        if is_peer:
            connection.configure(Role.PEER, hello.id, frame_bytes, caller)
        else:
            allowance = self._service.addresses.of(network_of(connection.get_extra_info))
            connection.configure(Role.CLIENT, "", frame_bytes, caller, allowance)
        reports = self._service.reports
        leader, address = reports.leader() if is_peer else reports.leader_for_clients()
        reply = HelloReply(
            version,
            frame_bytes,
            limits.value_bytes,
            self._config.node_id,
            self._config.cluster.name,
            leader,
            address,
            self._directory.disk if is_peer else 0,
            newest,
        )
        self._reply(connection, request_id, Opcode.HELLO, Status.OK, encode_hello_reply(reply))

    def _certificate_error(self, connection: BinaryConnection, hello: Hello) -> str:
        """Return why the connection's certificate is not acceptable for this HELLO, or "" if it is."""
        secured, encryption = connection.ssl_object, self._encryption
        if hello.role in PEER_ROLES:
            if encryption is None or encryption.is_node(secured, hello.id):
                return ""
            return encryption.describe_rejection(secured, hello.id)
        if self._config.tls.verify_clients and not (secured and secured.getpeercert()):
            return "client certificate required: pass one as `cert` or --cert"
        return ""

    def request(self, connection: BinaryConnection, opcode: int, request_id: int, body: bytes, db: int) -> None:
        """Handle a client request that bypasses the ingress, which has checked `db`."""
        received_us = self._service.stats.now_us
        if opcode == Opcode.SHARD and body.startswith(REDIS_BATCH):
            reply = partial(self._reply_now, connection, request_id, received_us)
            self._service.guest_commands.handle_request(connection, connection.caller, body, reply)
            return
        if is_http(opcode, body):
            self._http_requests.handle_request(connection, opcode, request_id, body)
            return
        self.trial_requests.on_request(connection, opcode, body)
        if opcode in REQUIRED_PERMISSIONS and not connection.caller.has_permission(REQUIRED_PERMISSIONS[opcode]):
            text = admin_denied(connection.caller, REQUIRED_PERMISSIONS[opcode])
            self._reply(connection, request_id, opcode, Status.PERMISSION_DENIED, text)
        elif opcode == Opcode.SCAN:

            def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
                if status in (Status.COMPACTED, Status.FUTURE_REVISION):
                    payload = revision.to_bytes(8, "little")
                elif flags & FrameFlag.ONE_SHARD and (refusal := self._unnamed_shard.refusal(connection, "SCAN")):
                    status, flags, payload = Status.SHARDED, 0, refusal.encode()
                payload = payload or status_message(status)
                self._reply(connection, request_id, opcode, status, payload, received_us, flags & FrameFlag.ONE_SHARD)

            self._service.scans.scan(connection.caller, body, deliver, db, in_turn=True)
        elif opcode == Opcode.DELETE_RANGE:
            self._delete_range(connection, request_id, body, db)
        elif opcode == Opcode.WATCH:
            self._watches.handle_request(connection, request_id, body, db)
        elif opcode == Opcode.LEASES:
            self._leases(connection, request_id, body, db)
        elif opcode == Opcode.ADMIN:
            self._admin(connection, request_id, body)
        elif opcode == Opcode.SHARD:
            reply = partial(self._reply, connection, request_id, opcode, received_us=received_us)
            if body[:1] == bytes([Ask.REDIS_COMMAND]):
                self._redis_parts.handle_request(connection, body[1:], db, reply)
            else:
                self._service.shards.handle_request(connection.caller, body, reply)
        elif opcode == Opcode.LOG:
            self._log(connection, request_id, body)
        elif opcode == Opcode.BACKUP:
            self._backup(connection, request_id, body)
        elif opcode == Opcode.STATUS:
            report = self._service.shards.label(self._service.reports.status_with_leader())
            self._reply(connection, request_id, opcode, Status.OK, orjson.dumps(report))
        else:
            self._reply(connection, request_id, opcode, Status.UNKNOWN_OPCODE, f"unknown opcode {opcode:#x}".encode())

    def _delete_range(self, connection: BinaryConnection, request_id: int, body: bytes, db: int) -> None:
        received_us = self._service.stats.now_us

        def reply(status: int, flags: int, payload: bytes) -> None:
            self._reply(connection, request_id, Opcode.DELETE_RANGE, status, payload, received_us, flags)

        self._range_deletions.handle_request(connection.caller, self._identities.get(connection), body, db, reply)

    def _admin(self, connection: BinaryConnection, request_id: int, body: bytes) -> None:
        received_us = self._service.stats.now_us

        def deliver(status: int, response: dict[str, Any]) -> None:
            self._reply(connection, request_id, Opcode.ADMIN, status, orjson.dumps(response), received_us)

        def report(done: Callable[[int], None]) -> None:
            def finish(status: int, response: dict[str, Any]) -> None:
                done(0)
                deliver(status, response)

            self._service.admin(connection.caller, request, finish)

        try:
            request = orjson.loads(body)
        except orjson.JSONDecodeError:
            request = None
        if not isinstance(request, dict):
            deliver(Status.INVALID_REQUEST, {"error": "invalid ADMIN body: expected a JSON object"})
        elif ADMIN_SCOPES.get(action := str(request.get("do"))) is Scope.NAMED and (
            refusal := self._unnamed_shard.refusal(connection, f"ADMIN {action}")
        ):
            deliver(Status.SHARDED, {"error": refusal})
        elif request.get("do") not in LARGE_REPORTS:
            self._service.admin(connection.caller, request, deliver)
        elif not self._service.work.submit(request["do"], report):
            deliver(Status.OVERLOADED, {"error": status_message(Status.OVERLOADED).decode()})

    def _leases(self, connection: BinaryConnection, request_id: int, body: bytes, db: int) -> None:
        received_us = self._service.stats.now_us

        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status == Status.OK and len(payload) > MAX_COPIED_BYTES:
                connection.reply_uncopied(request_id, Opcode.LEASES, payload, received_us)
                self._ingress.request_wake()
            else:
                self._reply(connection, request_id, Opcode.LEASES, status, payload, received_us)

        if len(body) == 8:
            self._service.encoded.leases(connection.caller, int.from_bytes(body, "little"), deliver, db)
        else:
            deliver(Status.INVALID_REQUEST, 0, 0, b"invalid LEASES body: expected a u64 lease ID")

    def _log(self, connection: BinaryConnection, request_id: int, body: bytes) -> None:
        try:
            first, limit = decode_log_request(body)
        except ValueError as error:
            self._reply(connection, request_id, Opcode.LOG, Status.INVALID_REQUEST, str(error).encode())
        else:
            response = orjson.dumps(self._service.shards.label(self._service.reports.log(first, limit)))
            self._reply(connection, request_id, Opcode.LOG, Status.OK, response)

    def _backup(self, connection: BinaryConnection, request_id: int, body: bytes) -> None:
        received_us = self._service.stats.now_us

        def deliver(status: int, response: bytes) -> None:
            self._reply(connection, request_id, Opcode.BACKUP, status, response, received_us)

        if refusal := self._unnamed_shard.refusal(connection, "BACKUP"):
            deliver(Status.SHARDED, refusal.encode())
            return
        try:
            self._backups.handle_request(connection, body, deliver)
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, str(error).encode())

    # -- helpers -----------------------------------------------------------------------------------------------------

    def _reply(
        self,
        connection: BinaryConnection,
        request_id: int,
        opcode: int,
        status: int,
        body: bytes,
        received_us: int | None = None,
        flags: int = 0,
    ) -> None:
        connection.reply(request_id, opcode, status, flags, body, received_us)
        self._ingress.request_wake()

    def _reply_now(
        self, connection: BinaryConnection, request_id: int, received_us: int, status: int, body: bytes
    ) -> None:
        """Respond to a SHARD request without a further iteration of the node."""
        connection.reply(request_id, Opcode.SHARD, status, 0, body, received_us)
        if self._outbox.flush():
            self._ingress.request_wake()

    def _is_linked(self, hello: Hello) -> bool:
        """Return whether the same node, with the same data directory, is already connected."""
        return any(
            connection.peer_id == hello.id and disk == hello.disk and connection.role == Role.PEER
            for connection, disk in self._disks.items()
        )

    def drop_peer(self, node_id: str) -> None:
        """Close the connections that a peer has opened."""
        for connection in list(self.connections):
            if connection.role == Role.PEER and connection.peer_id == node_id:
                connection.abort()

    def _cancel_hello_timer(self, connection: BinaryConnection) -> None:
        timer = self._hello_timers.pop(connection, None)
        if timer is not None:
            timer.cancel()
