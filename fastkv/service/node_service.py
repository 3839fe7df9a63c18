"""The implementation of `Service` and `EncodedService` for a node in this process."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from fastkv._core.codes import PUBLISH_MIN_VERSION, Consistency, Status
from fastkv._core.frontend.denials import action_denied, admin_denied, range_denied
from fastkv._core.frontend.replies import CallbackSink, status_message
from fastkv._core.internal_key import split_key
from fastkv._core.limits import RequestLimits
from fastkv._core.operations import KeyAccess
from fastkv._core.state.leases import LISTED_LEASE
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv._core.state.views.range_view import RangeView
from fastkv.config import NodeConfig
from fastkv.errors import Compacted, CursorExpired, FutureRevision
from fastkv.kv.auth import AuthDocument
from fastkv.kv.change_history import ChangeHistory
from fastkv.kv.range_reads import RangeReaders
from fastkv.net.tls import NodeTls
from fastkv.node import Addresses, Node, NodeStatus, PeerStatus
from fastkv.node.replication.log_inspect import PAGE_BYTES, describe_entries, page_start_index
from fastkv.node.requests.watches import Watch, WatchCallback, WatchFilter
from fastkv.raft import CANDIDATE, FOLLOWER, LEADER, LEARNER, PRE_CANDIDATE
from fastkv.service.audit_log import audited
from fastkv.service.authentication import RETRYABLE_FAILURES, USERS_NOT_LOADED, AuthCallback, Authenticator
from fastkv.service.diagnostics import reports
from fastkv.service.encoded import Deliver
from fastkv.service.held_messages import HeldMessages
from fastkv.service.key_value import KeyValueService
from fastkv.service.logins import Logins
from fastkv.service.maintenance import Defragment, Maintenance, describe_quotas, quota_problems
from fastkv.service.peer_requests import Links, PeerRequests
from fastkv.service.principal import READ_EVERYTHING, Caller
from fastkv.service.rate_limits import RateLimiterRegistry
from fastkv.service.redis_commands import RedisCommands
from fastkv.service.results import Failure
from fastkv.service.scan_forwarding import ScanForwarder, remaining_scan, split_cursor, tag_cursor
from fastkv.service.slices import map_in_chunks
from fastkv.service.upgrade.optimistic_commands import OptimisticCommands
from fastkv.storage.archive import LogArchive
from fastkv.version import __version__
from fastkv.wire.client import ScanRequest, decode_scan_request, encode_scan_page
from fastkv.wire.members import ClusterStatus, NodeInfo
from fastkv.wire.peer import encode_publish
from fastkv.wire.watches import Lease, encode_lease_keys, encode_lease_list, encode_leases_header

log = logging.getLogger(__name__)

ROLE_NAMES = {
    FOLLOWER: "Follower",
    PRE_CANDIDATE: "Candidate",
    CANDIDATE: "Candidate",
    LEADER: "Leader",
    LEARNER: "Learner",
}
"""The display names of the Raft roles."""
EXPIRY_POLL_S = 0.002
"""How often a range read checks whether the expired keys that it waits for have been deleted."""
ADMIN_PERMISSIONS = {"rules": "users", "access": "users", "quotas": "status", **reports.PERMISSIONS}
"""The permission for each administrative request that does not need `members`."""
UNAUDITED = ("access", "quotas", *reports.PERMISSIONS.keys() - {"configure"})


class NodeService:
    """Implements `Service` and `EncodedService`, which document the methods. Runs on the node's event loop."""

    def __init__(
        self,
        config: NodeConfig,
        node: Node,
        metrics: Callable[[], bytes],
        overview: Callable[[], dict[str, Any]],
        missing: Callable[[], Addresses],
        archive: LogArchive | None = None,
        encryption: NodeTls | None = None,
        offer: Callable[[bytes], object] = lambda frame: None,
        tls_problems: Callable[[], dict[str, str]] = dict,
        is_draining: Callable[[], bool] = lambda: False,
        links: Links | None = None,
        defragment: Defragment | None = None,
    ) -> None:
        self.config = config
        self.kv = KeyValueService(self)
        self.commands = RedisCommands(node, self._sink_of)
        node.commands.on_old_cluster = OptimisticCommands(node, self.kv, config.limits.request_timeout_ms / 1000).submit
        self._maintenance = Maintenance(config, node, self.kv, self.commands, defragment)
        self.watches = node.watches
        self._node = node
        self._metrics = metrics
        self._overview = overview
        self._missing = missing
        self._tls_problems = tls_problems
        self._archive = archive
        self._offer = offer
        self._is_draining = is_draining
        self._encryption = encryption
        self.on_published: Callable[[bytes, bytes, bool], object] = lambda channel, message, sharded: None
        self.internal_channels: dict[bytes, Callable[[bytes], object]] = {}
        self.held_messages = HeldMessages(
            lambda deliver: (self.confirm_permissions if self.auth_enabled else self.confirm)(deliver),
            checks_permissions=lambda: self.auth_enabled,
        )
        self.peers = PeerRequests(links, node.ingress.request_wake)
        self.scan_forwarder = ScanForwarder(config.cluster.name, encryption)
        limits, stats = config.limits, node.outbox.stats
        self.users = RateLimiterRegistry(
            stats, per_s=limits.user_requests_per_s, in_flight=limits.user_requests_in_flight
        )
        self.addresses = RateLimiterRegistry(
            stats, per_s=limits.address_requests_per_s, in_flight=limits.address_requests_in_flight
        )
        logins = Logins(node, self.commands, config.auth.login_ttl_s)
        self.authenticator = Authenticator(node, self.users, logins, config.auth)
        self._sinks: dict[Caller, CallbackSink] = {}
        self.authenticator.on_revoked.append(lambda caller: self._sinks.pop(caller, None))
        self.diagnostics = reports.Diagnostics(config, node, self.peers)
        self.diagnostics.settings.on_change("limits.", self._set_rate_limits)

    def _set_rate_limits(self) -> None:
        values = self.diagnostics.settings.values
        for registry, kind in ((self.users, "user"), (self.addresses, "address")):
            registry.configure(values[f"limits.{kind}_requests_per_s"], values[f"limits.{kind}_requests_in_flight"])
        self.authenticator.renew_rate_limiters()

    @property
    def auth_required(self) -> bool:
        """Whether clients must authenticate, with credentials or a certificate."""
        return self.authenticator.enabled or self.config.tls.verify_clients

    @property
    def auth_enabled(self) -> bool:
        """Whether clients are users with roles; see `Service.auth_enabled`."""
        return self.authenticator.enabled

    @property
    def access(self) -> AuthDocument:
        """The users and roles that this node has applied."""
        return self.authenticator.access

    def authenticate(
        self, credentials: str, certificate_name: str, on_result: AuthCallback, *, is_local: bool = False
    ) -> None:
        """Authenticate a client; see `Service.authenticate`."""
        authenticator = self.authenticator
        access, logins = authenticator.access, authenticator.logins.recorded

        def checked(caller: Caller | None, reason: str) -> None:
            def confirmed(status: int, flags: int, revision: int, payload: bytes) -> None:
                if status != Status.OK:
                    on_result(None, USERS_NOT_LOADED)
                elif authenticator.access is access and authenticator.logins.recorded is logins:
                    on_result(caller, reason)
                else:
                    authenticator.authenticate(credentials, certificate_name, on_result, is_local=is_local)

            known = caller is not None and bool(caller.name or not authenticator.enabled)
            if known or reason in RETRYABLE_FAILURES or not (credentials or certificate_name):
                on_result(caller, reason)
            elif self._node.leader:     # this node may lag behind the change that makes the credentials valid
                self.confirm_permissions(confirmed)
            else:
                on_result(caller, reason and USERS_NOT_LOADED)

        authenticator.authenticate(credentials, certificate_name, checked, is_local=is_local)

    def issue_login_token(self, name: str, password: str, done: Callable[[str], object]) -> None:
        """Create a token for a user; see `Service.issue_login_token`."""
        self.authenticator.issue_login_token(name, password, done)

    def hold_logins(self, callers: Callable[[], Iterable[Caller]]) -> None:
        """Register a source of callers; see `Service.hold_logins`."""
        self.authenticator.holders.append(callers)

    @property
    def auth_changed_at(self) -> float:
        """When this node last loaded the users and roles, on the monotonic clock."""
        return self.authenticator.loaded_at

    def on_revoked(self, callback: Callable[[Caller], object]) -> None:
        """Register a callback; see `Service.on_revoked`."""
        self.authenticator.on_revoked.append(callback)

    # -- requests ----------------------------------------------------------------------------------------------------

    def _sink_of(self, caller: Caller) -> CallbackSink:
        """Return the sink for a caller's results. The node identifies the caller by its sink."""
        sink = self._sinks.get(caller)
        if sink is None:
            sink = self._sinks[caller] = CallbackSink(self._node.outbox, self._callback_failed, caller)
        return sink

    def write(
        self,
        caller: Caller,
        operation: int,
        key: bytes,
        argument: bytes,
        deliver: Deliver,
        *,
        compare: int | None = None,
        lease: int | None = None,
        once: tuple[int, int] | None = None,
        db: int = 0,
        flags: int = 0,
    ) -> None:
        """Submit a write operation; see `EncodedService.write`."""
        sink = self._sink_of(caller)
        self._node.ingress.submit(
            sink, sink.expect(deliver), operation, key, argument, compare=compare, lease=lease, session=once, db=db,
            flags=flags,
        )  # fmt: skip

    def publish(self, channel: bytes, message: bytes, after_index: int = 0, *, sharded: bool = False) -> None:
        """Send a pub/sub message to all other nodes; see `Service.publish`."""
        if self._node.versions.cluster >= PUBLISH_MIN_VERSION:
            self._offer(encode_publish(channel, message, after_index, sharded=sharded))
            self._node.ingress.request_wake()       # frames are flushed together at the end of the iteration

    def should_delay_publish(self) -> bool:
        """Return whether a link is working off a burst of messages; see `Service.should_delay_publish`."""
        return self._is_draining()

    def receive_published(self, channel: bytes, message: bytes, after_index: int, *, sharded: bool = False) -> None:
        """Pass a peer's message to `on_published`, once this node has the current permissions and that entry."""
        if not sharded and channel in self.internal_channels:
            self.internal_channels[channel](message)
            return
        deliver = partial(self.on_published, channel, message, sharded)
        self.held_messages.add(deliver, len(channel) + len(message), is_early=after_index > self.applied_index)

    def watch(
        self,
        caller: Caller,
        watch_filter: WatchFilter,
        after: int | None,
        notify: WatchCallback,
        unread: Callable[[], int],
        db: int = 0,
    ) -> Callable[[], None]:
        """Watch for changes; see `EncodedService.watch`."""
        if db >= self._node.ingress.databases:
            notify(Status.INVALID_DATABASE, 0, b"")
            return lambda: None
        watch: Watch | None = None
        ended = False
        keys = watch_filter.start, watch_filter.start + b"\0" if watch_filter.end is None else watch_filter.end
        if not _may_read(caller, *keys, db):
            notify(Status.PERMISSION_DENIED, 0, range_denied(caller, KeyAccess.READS, *keys, db=db))
            return lambda: None

        def begin() -> None:
            nonlocal watch
            if ended:
                return
            if _may_read(caller, *keys, db):        # the caller's token may have expired meanwhile
                watch = self._node.watches.open(watch_filter.in_db(db), after, notify, unread)
            else:
                notify(Status.PERMISSION_DENIED, 0, range_denied(caller, KeyAccess.READS, *keys, db=db))

        def end() -> None:
            nonlocal ended, watch
            ended = True
            if watch is not None:
                self._node.watches.cancel(watch)
                watch = None        # `notify` refers to this function, and that cycle would delay freeing both

        ingress = self._node.ingress
        if ingress.refuse_reads:
            notify(ingress.refuse_reads, 0, b"")
        else:       # without a read round, a lagging node could start before changes that the caller has seen
            ingress.add_read_task(begin, lambda status: None if ended else notify(status, 0, b""))
        return end

    def leases(self, caller: Caller, lease_id: int, deliver: Deliver, db: int = 0, *, with_keys: bool = True) -> None:
        """Read all leases, or one with its keys; see `EncodedService.leases`."""

        def serve() -> None:
            leases, now_ms = self._node.leases, self._node.time.now_ms
            if not lease_id:
                packed = leases.pack_leases()
                listed = range(0, len(packed), LISTED_LEASE.size)

                def encoded(offsets: Sequence[int]) -> bytes:
                    some = (LISTED_LEASE.unpack_from(packed, offset) for offset in offsets)
                    return encode_lease_list(
                        [Lease(one, ttl, max(0, deadline - now_ms), count) for one, ttl, deadline, count in some]
                    )

                head = encode_leases_header(now_ms, len(listed), 0)
                map_in_chunks(listed, encoded, lambda chunks: deliver(Status.OK, 0, 0, b"".join([head, *chunks])))
            elif (shown := leases.summarize_lease(lease_id)) is None:
                deliver(Status.LEASE_NOT_FOUND, 0, 0, status_message(Status.LEASE_NOT_FOUND))
            elif caller.may_read_everything or caller.owns(leases.owner_of(lease_id)):
                ttl_ms, deadline, count = shown
                described = leases.describe_lease(lease_id) if with_keys else None
                lease = Lease(lease_id, ttl_ms, max(0, deadline - now_ms), count)
                _deliver_lease(caller, db, now_ms, lease, described[2] if described else [], deliver)
            else:
                text = action_denied(caller, f"inspect lease {lease_id}", f"owning it, or {READ_EVERYTHING}")
                deliver(Status.PERMISSION_DENIED, 0, 0, text)

        if self._reject_invalid_db(db, deliver):
            return
        if lease_id or caller.may_read_everything:
            self._after_read_index(serve, deliver)
        else:
            deliver(Status.PERMISSION_DENIED, 0, 0, action_denied(caller, "list leases", READ_EVERYTHING))

    def confirm(self, deliver: Deliver) -> None:
        """Deliver OK once all acknowledged writes are applied on this node; see `EncodedService.confirm`."""
        self._after_read_index(lambda: deliver(Status.OK, 0, 0, b""), deliver)

    def confirm_permissions(self, deliver: Deliver) -> None:
        """Deliver OK once this node has the current permissions; see `EncodedService.confirm_permissions`."""

        def confirmed(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status == Status.OVERLOADED and not self._node.ingress.refuse_reads:
                self.confirm(confirmed)         # retry: a permission change rejects the reads in flight
            else:
                deliver(status, flags, revision, payload)

        if self.authenticator.enabled:
            self.confirm(confirmed)
        else:
            deliver(Status.OK, 0, 0, b"")

    def _reject_invalid_db(self, db: int, deliver: Deliver) -> bool:
        """Deliver INVALID_DATABASE and return True unless clients may use `db`. For reads that bypass the ingress."""
        if db < self._node.ingress.databases:
            return False
        deliver(Status.INVALID_DATABASE, 0, 0, status_message(Status.INVALID_DATABASE))
        return True

    def _after_read_index(self, serve: Callable[[], None], deliver: Deliver) -> None:
        """Call `serve` once a read round has confirmed this node's state, or deliver the error."""
        ingress = self._node.ingress
        if ingress.refuse_reads:
            deliver(ingress.refuse_reads, 0, 0, status_message(ingress.refuse_reads))
        else:
            ingress.add_read_task(serve, lambda status: deliver(status, 0, 0, status_message(status)))

    def read_as_of(self, caller: Caller, key: bytes, revision: int, deliver: Deliver, db: int = 0) -> None:
        """Read one key at a revision; see `EncodedService.read_as_of`."""
        sink = self._sink_of(caller)
        self._node.ingress.get_as_of(sink, sink.expect(deliver), key, revision, db)

    def read(self, caller: Caller, key: bytes, consistency: int, deliver: Deliver, db: int = 0) -> None:
        """Read one key; see `EncodedService.read`."""
        sink = self._sink_of(caller)
        self._node.ingress.get(sink, sink.expect(deliver), key, consistency, db)

    def scan(self, caller: Caller, body: bytes, deliver: Deliver, db: int = 0) -> None:
        """Read one page of a range; see `EncodedService.scan`."""
        if self._reject_invalid_db(db, deliver):
            return
        try:
            request = decode_scan_request(body)
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, 0, 0, str(error).encode())
            return

        if not _may_read(caller, request.start, request.end, db):
            text = range_denied(caller, KeyAccess.READS, request.start, request.end, db=db)
            deliver(Status.PERMISSION_DENIED, 0, 0, text)
            return
        if request.cursor:
            try:
                owner, cursor = split_cursor(request.cursor)
            except CursorExpired as error:
                deliver(Status.CURSOR_EXPIRED, 0, 0, str(error).encode())
                return
            deliver = self._resuming_if_expired(request, db, cursor, deliver)
            if owner != self.config.node_id:
                self._forward_scan(owner, body, db, deliver)
                return
            request = replace(request, cursor=cursor)

        confirmed = bool(request.cursor) or request.consistency == Consistency.STALE_READ
        if confirmed and not self._node.ingress.refuse_reads:
            self._serve_scan(request, db, deliver)      # a cursor's view was confirmed when it was opened
        else:
            self._after_read_index(lambda: self._serve_scan(request, db, deliver), deliver)

    @property
    def history(self) -> ChangeHistory:
        """This node's history; see `Service.history`."""
        return self._node.machine.history

    @property
    def ranges(self) -> RangeReaders:
        """Readers of this node's state; see `Service.ranges`."""
        return self._node.machine.ranges

    def confirm_range(
        self,
        caller: Caller,
        start: bytes,
        end: bytes,
        done: Callable[[Failure | None], None],
        *,
        stale: bool,
        historical: bool,
    ) -> None:
        """Authorize a read of a range, and wait until this node may serve it; see `Service.confirm_range`."""
        ingress, leases = self._node.ingress, self._node.leases
        began_ms = self.time_ms
        deadline = self.request_time() + self.config.limits.request_timeout_ms / 1000

        def confirmed(failure: Failure | None) -> None:
            if failure is not None or not _may_read(caller, start, end, 0):     # permissions may have changed
                done(failure or Failure(Status.PERMISSION_DENIED))
            elif (
                historical or not leases.expiring_key_count or ingress.refuse_writes
                or leases.earliest_ms is None or leases.earliest_ms > began_ms
            ):  # fmt: skip
                done(None)
            elif self.request_time() < deadline:       # the log is about to delete an expired key
                asyncio.get_running_loop().call_later(EXPIRY_POLL_S, confirmed, None)
            else:
                done(Failure(Status.TIMEOUT))

        if not _may_read(caller, start, end, 0):
            done(Failure(Status.PERMISSION_DENIED))
        elif stale and not ingress.refuse_reads:
            done(None)
        else:
            self.kv.confirm(confirmed)

    def _resuming_if_expired(self, request: ScanRequest, db: int, cursor: bytes, deliver: Deliver) -> Deliver:
        """Wrap `deliver`: if the cursor's view is gone, read the page from this node's history of the same revision."""

        def first(status: int, flags: int, revision: int, payload: bytes) -> None:
            def second(second_status: int, *result: Any) -> None:
                if second_status in (Status.COMPACTED, Status.FUTURE_REVISION):
                    deliver(status, flags, revision, payload)
                else:
                    deliver(second_status, *result)

            rest = remaining_scan(request, cursor) if status == Status.CURSOR_EXPIRED else None
            if rest is None:
                deliver(status, flags, revision, payload)
            else:
                self._after_read_index(lambda: self._serve_scan(rest, db, second), deliver)

        return first

    def _forward_scan(self, owner: str, body: bytes, db: int, deliver: Deliver) -> None:
        member = self._node.member(owner)
        if member is None or not member.raft:
            deliver(Status.CURSOR_EXPIRED, 0, 0, b"the cursor's node is not in this cluster; restart the scan")
            return
        self.scan_forwarder.fetch(owner, member.raft, body, db, deliver)

    def _serve_scan(
        self, request: ScanRequest, db: int, deliver: Deliver, *, blocking: bool = False, past: RangeView | None = None
    ) -> None:
        limits = self.config.limits
        try:
            page = self._node.machine.scanner.scan(
                request,
                max_items=limits.scan_page_items,
                max_bytes=min(limits.scan_page_bytes, limits.client_frame_bytes),
                blocking=blocking,
                db=db,
                past=past,
            )
        except WouldBlock as error:
            wanted = error.args[0]
            blocking, past = (False, wanted) if isinstance(wanted, RangeView) else (True, past)
            self.ranges.fetch(
                wanted,
                lambda: self._serve_scan(request, db, deliver, blocking=blocking, past=past),
                lambda status: deliver(status, 0, 0, status_message(status)),
            )
        except CursorExpired as error:
            deliver(Status.CURSOR_EXPIRED, 0, 0, str(error).encode())
        except Compacted as error:
            deliver(Status.COMPACTED, 0, error.revision, b"")
        except FutureRevision as error:
            deliver(Status.FUTURE_REVISION, 0, error.revision, b"")
        else:
            cursor = tag_cursor(self.config.node_id, page.cursor)
            deliver(Status.OK, 0, 0, encode_scan_page(page.revision, page.count, cursor, page.items))

    def _callback_failed(self, error: BaseException) -> None:
        log.error("a response callback raised an exception", exc_info=error)

    def admin(self, caller: Caller, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        """Authorize and submit an administrative request; see `fastkv.node.cluster.admin`."""
        action = request.get("do")
        if action == "members":
            self._node.admin(request, deliver)
            return
        if action not in UNAUDITED:
            deliver = audited(caller, request, deliver)

        def confirmed(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status != Status.OK:
                status = Status.NO_LEADER if status == Status.TIMEOUT else status       # nothing was done
                deliver(status, {"error": status_message(status).decode()})
            elif not caller.has_permission(needed := ADMIN_PERMISSIONS.get(str(action), "members")):
                deliver(Status.PERMISSION_DENIED, {"error": admin_denied(caller, needed).decode()})
            elif action == "rules" and request.get("required") and (obstacle := self._obstacle_to_auth()):
                deliver(Status.CHANGE_REFUSED, {"error": obstacle})
            elif action == "rules":
                self.authenticator.admin(caller, request, deliver)
            elif action == "access":
                deliver(Status.OK, self.authenticator.access.describe())
            elif action == "quotas":
                self._maintenance.list_quotas(deliver)
            elif action == "quota":
                self._maintenance.set_quota(request, deliver)
            elif action == "defrag":
                self._maintenance.defragment(deliver)
            elif str(action) in reports.PERMISSIONS:
                self.peers.spawn(self.diagnostics.execute(caller, request, deliver))
            else:
                self._node.admin(request, deliver)

        self.confirm_permissions(confirmed)

    def _obstacle_to_auth(self) -> str:
        """Return why authentication cannot be turned on online, or an empty string."""
        if not self.config.auth.allow_online:
            return "auth.allow_online is false on this node; set auth.enabled instead"
        if len(self.status().membership.members) > 1 and not self.config.tls.enabled:
            return "authentication requires tls.cert on every node, or clients could impersonate nodes"
        return ""

    # -- state -------------------------------------------------------------------------------------------------------

    @property
    def request_limits(self) -> RequestLimits:
        """The limits on one request."""
        return self._node.request_limits

    def request_time(self) -> float:
        """Return the seconds on the clock for timeouts; see `Service.request_time`."""
        return time.monotonic() - self._node.delayed_s

    @property
    def applied_index(self) -> int:
        """The index of the last log entry that this node has applied."""
        return self._node.applied_index

    @property
    def protocol_version(self) -> int:
        """The cluster's protocol version."""
        return self._node.versions.cluster

    @property
    def time_ms(self) -> int:
        """The cluster time; see `Service.time_ms`."""
        return self._node.time.expiry_ms

    @property
    def ready(self) -> bool:
        """Whether this node passes all health checks."""
        return all(self._node.status().checks.values())

    def leader(self) -> tuple[str, str]:
        """Return the leader's ID and binary protocol address, or two empty strings if no leader is known."""
        leader = self._node.leader
        member = self._node.member(leader) if leader else None
        return (leader, member.raft) if member is not None else ("", "")

    def status(self) -> NodeStatus:
        """Return the node's current status."""
        return self._node.status()

    def cluster_status(self) -> ClusterStatus:
        """Return the body of GET /cluster/status. Each peer's state is what that peer last reported."""
        node = self._node.status()
        described: dict[str, NodeInfo] = {}
        for member in node.membership.members:
            node_id = member.node_id
            status: PeerStatus | None = None
            release, protocol = __version__, node.newest_version
            if node_id == self.config.node_id:
                role, term = ROLE_NAMES[node.role], node.term
            else:
                status = node.peers.get(node_id)
                role, term = (ROLE_NAMES[status.role], status.term) if status else ("Unknown", 0)
                release, protocol = (status.release, status.protocol) if status else ("", 0)
            described[node_id] = {
                "id": node_id,
                "address": member.raft,
                "is_leader": role == "Leader",
                "state": role,
                "term": term,
                "release": release or None,
                "protocol_version": protocol or None,
            }
        return {
            "cluster_size": len(described),
            "is_leader": node.role == LEADER,
            "local_node_id": self.config.node_id,
            "protocol_version": node.cluster_version,
            "nodes": described,
            "timestamp": int(time.time()),
        }

    def status_with_leader(self) -> dict[str, Any]:
        """Return the STATUS response: the cluster status, the leader's address, and this node's health."""
        leader, address = self.leader()
        return {
            **self.cluster_status(),
            "leader": {"id": leader, "address": address} if leader else None,
            "health": self.health(),
            "time_lag_ms": self._node.time.recorded_lag_ms,
        }

    def health(self) -> dict[str, Any]:
        """Return the body of GET /health."""
        node = self._node.status()
        checks = node.checks
        return {
            "status": "ok" if all(checks.values()) else "unavailable",
            "checks": checks,
            "node": self.config.node_id,
            "release": __version__,
            "leader": node.leader or None,
            "term": node.term,
            "commit_index": node.commit_index,
            "applied_index": node.applied_index,
            "state_hash": f"{node.state_hash:016x}",    # a string, because JSON numbers cannot hold 64 bits
            "revision": node.revision,
            "keys": node.keys,
            "databases": {str(db): count for db, count in node.databases.items()},
            "database_limit": node.database_limit,
            "log_bytes": node.log_bytes,
            "engine": self.config.storage.engine,
            "refuses_writes": node.refuses_writes or bool(node.disk_problem or node.full_scopes),
            "problems": [text for text in self._problems(node) if text],
            "one_way_links": list(node.one_way_links),
            "snapshot": node.fetch_progress,
            **({"certificate_days_left": self._encryption.ports.days_left} if self._encryption else {}),
        }

    def _problems(self, node: NodeStatus) -> list[str]:
        archive = self._archive.problem if self._archive is not None else ""
        storage_problems = [node.disk_problem, node.fetch_problem, archive, node.store_away]
        storage_problems += [*quota_problems(node), _inaccessible_databases(node)]
        tls_problems = [*self.tls_failures(), *(self._encryption.warnings if self._encryption else ())]
        peer_problems = [node.refusal, *node.identity_warnings, *tls_problems, *self._unreachable_peers(node)]
        peer_problems += [*node.one_way_links.values(), node.readiness.problem]
        return [node.alarm, *peer_problems, *storage_problems, *self.diagnostics.client_problems()]

    def tls_failures(self) -> list[str]:
        """Describe what is wrong with this node's certificate, and each link that TLS prevents."""
        return [*(self._encryption.errors if self._encryption else ()), *self._tls_problems().values()]

    def _unreachable_peers(self, node: NodeStatus) -> list[str]:
        """Describe the unreachable peers and the addresses tried, if there is no leader."""
        if node.leader:
            return []
        return [
            f"no leader, and {node_id} is unreachable at {' or '.join(addresses) or 'any address'}"
            for node_id, addresses in self._missing().items()
            if node_id not in self._tls_problems()
        ]

    def log(self, first: int, limit: int) -> dict[str, Any]:
        """Return a page of this node's log; see `Service.log`."""
        node = self._node.status()
        first = page_start_index(first, limit, node.base_index, node.last_index)
        return {
            "node": self.config.node_id,
            "term": node.term,
            "first_index": node.base_index + 1,
            "last_index": node.last_index,
            "durable_index": node.durable_index,
            "commit_index": node.commit_index,
            "applied_index": node.applied_index,
            "entries": describe_entries(self._node.entries(first, PAGE_BYTES, limit)),
        }

    def overview(self) -> dict[str, Any]:
        """Return the body of GET /cluster/overview; see `server.overview`."""
        console = self.config.console
        return {
            "cluster": self.config.cluster.name,
            "version": __version__,
            "console_writes": console.enabled and console.writes,
            "health": self.health(),
            "space": describe_quotas(self._node.status()),
            **self._overview(),
        }

    def metrics(self) -> bytes:
        """Return the body of GET /metrics."""
        return self._metrics()


def _may_read(caller: Caller, start: bytes, end: bytes, db: int) -> bool:
    return caller.grants is None or caller.grants.covers(KeyAccess.READS, start, end, db)


def _deliver_lease(caller: Caller, db: int, now_ms: int, lease: Lease, keys: list[bytes], deliver: Deliver) -> None:
    """Deliver a lease with those of its internal `keys` that are in a database and that the caller may read."""
    counts = []

    def encoded(some: Sequence[bytes]) -> bytes:
        in_db = (key for its_db, key in map(split_key, some) if its_db == db)
        readable = [key for key in in_db if _may_read(caller, key, key + b"\0", db)]
        counts.append(len(readable))
        return encode_lease_keys(readable)

    def finish(chunks: list[bytes]) -> None:
        head = encode_leases_header(now_ms, 1, sum(counts)) + encode_lease_list([lease])
        deliver(Status.OK, 0, 0, b"".join([head, *chunks]))

    map_in_chunks(keys, encoded, finish)


def _inaccessible_databases(node: NodeStatus) -> str:
    """Describe the problem if a database beyond this node's limit has keys."""
    last = max(node.databases, default=0)
    if last < node.database_limit:
        return ""
    return (
        f"database {last} has keys, but limits.databases is {node.database_limit}, so clients of this node cannot "
        f"access them; set it to at least {last + 1}"
    )
