"""`NodeService`, through which the client-facing APIs reach the node.

The APIs know nothing of Raft, and the node knows nothing of HTTP or RESP. An API translates its wire format to the
typed requests of `NodeService.kv`, and their results back. Everything here runs on the node's event loop.

Only this wiring has the whole node. It gives each service the parts that it uses, and offers each part that an API
needs as one of its own attributes (docs/adr/0184).
"""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.frontend.denials import admin_denied
from fastkv._core.frontend.replies import status_message
from fastkv._core.limits import RequestLimits
from fastkv.config import NodeConfig
from fastkv.kv.auth import AuthDocument
from fastkv.model.capabilities import Capabilities
from fastkv.net.tls import NodeTls
from fastkv.node import Node, NodeState, NodeStatus
from fastkv.node.cluster.admin import AdminCallback
from fastkv.service.access.access_upgrade import AccessUpgrade
from fastkv.service.access.audit_log import audited
from fastkv.service.access.authentication import RETRYABLE_FAILURES, USERS_NOT_LOADED, AuthCallback, Authenticator
from fastkv.service.access.logins import Logins, is_login
from fastkv.service.access.principal import Caller
from fastkv.service.access.rate_limits import RateLimiterRegistry
from fastkv.service.cluster.held_messages import HeldMessages
from fastkv.service.cluster.message_gaps import MessageGaps
from fastkv.service.cluster.peer_requests import Links, PeerRequests
from fastkv.service.cluster.sites import LOCAL_ACTIONS, SiteService
from fastkv.service.cross_shard.access import Forwarder
from fastkv.service.cross_shard.command_routes import CommandRoutes, Common
from fastkv.service.cross_shard.guest_commands import GuestCommands
from fastkv.service.cross_shard.routed_commands import RoutedCommands
from fastkv.service.cross_shard.service import CrossShardService
from fastkv.service.diagnostics import reports
from fastkv.service.listeners import ServiceListeners
from fastkv.service.maintenance import Defragment, Maintenance
from fastkv.service.reports.backup_reports import BackupReports
from fastkv.service.reports.status_reports import StatusReports, StatusSources
from fastkv.service.requests.catch_up import CatchUp
from fastkv.service.requests.encoded import EncodedService
from fastkv.service.requests.key_value import KeyValueService
from fastkv.service.requests.redis_commands import RedisCommands
from fastkv.service.requests.scans import ScanService
from fastkv.service.requests.work_queue import WorkQueue
from fastkv.service.shards.remote import Connect
from fastkv.service.shards.service import ShardService
from fastkv.service.shards.trial import Trial
from fastkv.wire.peer import encode_publish
from fastkv.wire.shard_scope import ADMIN_SCOPES, Scope

ADMIN_PERMISSIONS = {
    "rules": "users",
    "access": "users",
    "quotas": "status",
    "backup_saved": "backup",
    "backup_claim": "backup",
    **reports.PERMISSIONS,
}
"""The permission for each administrative request that does not need `members`."""
UNAUDITED = ("access", "quotas", *reports.PERMISSIONS.keys() - {"configure"})


class NodeService:
    """Assembles the services of one node. It authenticates clients, and routes admin requests and messages."""

    def __init__(
        self,
        config: NodeConfig,
        node: Node,
        sources: StatusSources,
        links: Links,
        listeners: ServiceListeners,
        encryption: NodeTls | None = None,
        defragment: Defragment | None = None,
        *,
        connect: Connect,
        directory: Path | None = None,
        forwarder: Forwarder | None = None,
    ) -> None:
        self._node: NodeState = node
        self.config, self._links, self._time, self._submit = config, links, node.time, node.admin
        self._wake, self._on_published = node.ingress.request_wake, listeners.on_published
        machine, engine = node.machine, node.commands.engine
        self.table, self.ranges = machine.table, machine.ranges
        """This node's applied state, for a read that `kv.confirm` or `scans.confirm_range` has allowed."""
        self.watches, self.history = node.watches, machine.history
        """Unlike `kv.watch`, they check no permissions and wait for no read round."""
        self.scripts, self.activity, self.stats = engine.scripts, engine.activity, node.outbox.stats
        self.follow_changes = node.commands.follow_changes
        self.fetch_commit_index, self.commit_index_bound = node.reads.fetch_index, node.commit_index_bound
        self.trial = Trial()
        self.sites = SiteService(node, node.sites, node.peers, self._wake, listeners.on_rejoin)
        self._create_requests(config, node, listeners)
        self._create_messaging(config, node, listeners)
        self._create_authentication(config, node, listeners)
        self._create_shards(config, node, listeners, connect, forwarder)
        self._maintenance = Maintenance(config, node, self.kv, self.commands, defragment)
        self.authenticator.on_revoked.append(self.encoded.drop_sink)
        self.diagnostics = diagnostics = reports.Diagnostics(
            config, node, self.table, self.ranges, self.peers, listeners.list_clients, listeners.client_problems
        )
        self.settings, self.slow_log, self.latency = diagnostics.settings, diagnostics.slow_log, diagnostics.latency
        self.settings.on_change("limits.", self._set_rate_limits)
        self.backup_reports = BackupReports(directory)
        node.add_admin_handler("backup_claim", self.backup_reports.claim)
        self.reports = StatusReports(
            config, node, sources, encryption, diagnostics, self.shards,
            sites=node.sites, time=node.time, peers=node.peers,
        )  # fmt: skip

    def _create_requests(self, config: NodeConfig, node: Node, listeners: ServiceListeners) -> None:
        machine = node.machine
        self.encoded = encoded = EncodedService(
            node.ingress, node.outbox, node.reads, node.watches, self.table, node.time, lambda: self.auth_enabled
        )
        self.work = WorkQueue.of(config.limits, listeners.admit_reply)
        self.peers = PeerRequests(self._links, self._wake)
        self.scans = ScanService(
            config, node, encoded, self.peers, self.request_time, self.work,
            ingress=node.ingress, time=node.time, table=self.table, scanner=machine.scanner, ranges=self.ranges,
        )  # fmt: skip
        self.kv = KeyValueService(encoded, self.scans)
        self.catch_up = CatchUp(node, node.ingress, node.reads, config.limits.leader_wait_ms / 1000)
        self.commands = RedisCommands(node.commands.ingress, encoded.sink_of)

    def _create_messaging(self, config: NodeConfig, node: Node, listeners: ServiceListeners) -> None:
        encoded = self.encoded
        self.internal_channels: dict[bytes, Callable[[bytes], object]] = {}
        """The handlers of channels that only nodes use. Their messages never wait, so no command overtakes them."""
        self.gaps = MessageGaps(
            config.node_id, lambda: node.peers.addresses, self._links, self.peers, self._wake, listeners.on_gap
        )
        self.held_messages = HeldMessages(
            lambda deliver: (encoded.confirm_permissions if self.auth_enabled else encoded.confirm)(deliver),
            checks_permissions=lambda: self.auth_enabled,
            on_dropped=lambda: listeners.on_gap("this node has dropped messages", 0),
            limit_bytes=2 * config.limits.subscriber_bytes,
        )

    def _create_authentication(self, config: NodeConfig, node: Node, listeners: ServiceListeners) -> None:
        limits, stats = config.limits, self.stats
        self.users = RateLimiterRegistry(
            stats, per_s=limits.user_requests_per_s, in_flight=limits.user_requests_in_flight
        )
        self.addresses = RateLimiterRegistry(
            stats, per_s=limits.address_requests_per_s, in_flight=limits.address_requests_in_flight
        )
        logins = Logins(node, self.table, node.time, self.commands, config.auth.login_ttl_s)
        self.authenticator = Authenticator(
            node, self.users, logins, config.auth,
            guard=node.guard, time=node.time, watches=node.watches, submit=node.admin, wake=self._wake,
            on_switched=listeners.on_auth_switched, catalog=listeners.catalog,
        )  # fmt: skip
        self.catalog = listeners.catalog
        node.commands.engine.set_rule_resolver(self.catalog.resolve)

    def _create_shards(
        self, config: NodeConfig, node: Node, listeners: ServiceListeners, connect: Connect, forwarder: Forwarder | None
    ) -> None:
        on_missed = partial(self.gaps.note_missed_by_all, "another shard could not pass on a message")
        shards = ShardService(
            config, node, self.encoded, self.commands, self.peers, connect, self._on_relayed, on_missed,
            listeners.list_nodes,
        )  # fmt: skip
        self.shards, self.local_shard, self.topology = shards, shards.local, shards.topology
        self.announcer, self._site_users, self.change_streams = shards.announcer, shards.site_users, shards.streams
        self.listening, self.remote_receivers = shards.listening, shards.receivers
        self.cross_shard = CrossShardService(config, self.kv, shards, shards.local, shards.topology, forwarder)
        ingress, outbox = node.commands.ingress, node.outbox
        common = Common(
            config, forwarder, shards.topology, self.commands, self.scripts, ingress.tickets, self.peers.spawn,
            flush=lambda: self._wake() if outbox.flush() else None, on_tracked=listeners.on_tracked_forwarded,
        )  # fmt: skip
        self.routes = CommandRoutes(common, shards.local)
        self.routed_commands = RoutedCommands(self.routes, self.commands)
        self.guest_commands = GuestCommands(
            config, node, node.commands, ingress, self.scripts, node.shard, outbox, self.peers.spawn
        )
        self.access_upgrade = AccessUpgrade(
            config.auth, node, node.guard, self.authenticator, shards, shards.local, shards.users
        )

    def _set_rate_limits(self) -> None:
        values = self.settings.values
        for registry, kind in ((self.users, "user"), (self.addresses, "address")):
            registry.configure(values[f"limits.{kind}_requests_per_s"], values[f"limits.{kind}_requests_in_flight"])
        self.authenticator.renew_rate_limiters()

    @property
    def auth_required(self) -> bool:
        """Whether clients must authenticate, with credentials or a certificate."""
        return self.authenticator.enabled or self.config.tls.verify_clients

    @property
    def auth_enabled(self) -> bool:
        """Whether clients are users with roles, because of `auth.enabled`, the data or `etcdctl auth enable`."""
        return self.authenticator.enabled

    @property
    def access(self) -> AuthDocument:
        """The users and roles that this node has applied. Reading them checks no permission."""
        return self.authenticator.access

    def authenticate(
        self, credentials: str, certificate_name: str, on_result: AuthCallback, *,
        is_operator: Callable[[], bool] = lambda: False,
    ) -> None:  # fmt: skip
        """Authenticate by `credentials` (as in HTTP `Authorization`) or, without any, by the certificate's name.

        On failure, `on_result(caller, reason)` receives None and the reason. It may be called before this returns.
        """
        authenticator = self.authenticator
        access = authenticator.access

        def checked(caller: Caller | None, reason: str) -> None:
            def confirmed(status: int, flags: int, revision: int, payload: bytes) -> None:
                if status != Status.OK:
                    on_result(None, USERS_NOT_LOADED)
                elif authenticator.access is access and not is_login(credentials):
                    on_result(caller, reason)
                else:
                    authenticator.authenticate(credentials, certificate_name, on_result, is_operator=is_operator)

            known = caller is not None and bool(caller.name or not authenticator.enabled)
            if known or reason in RETRYABLE_FAILURES or not (credentials or certificate_name):
                on_result(caller, reason)
            elif self._node.leader:     # this node may lag behind the change that makes the credentials valid
                self.encoded.confirm_permissions(confirmed)
            else:
                on_result(caller, reason and USERS_NOT_LOADED)

        authenticator.authenticate(credentials, certificate_name, checked, is_operator=is_operator)

    # -- requests ----------------------------------------------------------------------------------------------------

    def publish(self, channel: bytes, message: bytes, after_index: int = 0, *, sharded: bool = False) -> None:
        """Send a pub/sub message to all other nodes. If a link is down or congested, `gaps` reports the loss.

        A node delivers it once it has applied the entry at `after_index`.
        """
        skipped = self._links.offer(encode_publish(channel, message, after_index, sharded=sharded))
        self._wake()       # frames are flushed together at the end of the iteration
        if sharded or channel not in self.internal_channels:
            self.gaps.note_published(skipped)

    def link_changed(self, peer: str) -> None:
        """Handle a link to a peer that has come up or gone down."""
        self.gaps.report(peer)
        self.peers.on_link_changed(peer)

    def should_delay_publish(self) -> bool:
        """Return whether a link is working off a burst of messages. A publisher that waits avoids losing the next."""
        return self._links.is_draining() or (bool(self.topology.remotes) and self.topology.is_congested)

    def receive_published(
        self, channel: bytes, message: bytes, after_index: int, *, sharded: bool = False, sender: str = ""
    ) -> None:
        """Pass a peer's message to `on_published`, once this node has the current permissions and that entry."""
        if not sharded and channel in self.internal_channels:
            self.internal_channels[channel](message)
            return
        self.gaps.received[sender] += 1
        deliver = partial(self._on_published, channel, message, sharded)
        self.held_messages.add(deliver, len(channel) + len(message), is_early=after_index > self.applied_index)

    def _on_relayed(self, channel: bytes, message: bytes, sharded: bool) -> None:
        if sharded or channel not in self.internal_channels:
            self.publish(channel, message, sharded=sharded)
            self.receive_published(channel, message, 0, sharded=sharded)

    def admin(self, caller: Caller, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        """Submit an administrative request, such as a membership change or a leadership transfer. Works on any node.

        See `node.cluster.admin`, `service.maintenance` and `service.diagnostics.reports` for the requests and
        responses. An error is `{"error": text}`.
        """
        action = request.get("do")
        scope = ADMIN_SCOPES.get(str(action))
        if scope in (Scope.ONE, Scope.NAMED):
            deliver = partial(self._deliver_labelled, deliver)
        if action == "members":
            self._submit(request, deliver)
            return
        if action not in UNAUDITED and (action, request.get("action")) != ("shard", "progress"):
            deliver = audited(caller, request, deliver)
        if action == "site_rejoin":
            rejoin = partial(self.sites.execute, caller, request, deliver)
            self.peers.spawn(self._site_users.before_rejoin(rejoin, deliver))
            return
        if action in LOCAL_ACTIONS:
            self.sites.execute(caller, request, deliver)
            return

        def confirmed(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status != Status.OK:
                status = Status.NO_LEADER if status == Status.TIMEOUT else status       # nothing was done
                deliver(status, {"error": status_message(status).decode()})
            elif not caller.has_permission(needed := ADMIN_PERMISSIONS.get(str(action), "members")):
                deliver(Status.PERMISSION_DENIED, {"error": admin_denied(caller, needed).decode()})
            elif scope is None:
                deliver(Status.INVALID_REQUEST, {"error": f'"do" must be one of {", ".join(ADMIN_SCOPES)}'})
            elif action == "rules" and request.get("required") and (obstacle := self._obstacle_to_auth()):
                deliver(Status.CHANGE_REFUSED, {"error": obstacle})
            elif action == "rules":
                self.shards.change_users(request, partial(self.authenticator.admin, caller), deliver)
            elif action == "access":
                deliver(Status.OK, self.authenticator.access.describe())
            elif action == "quotas":
                self._maintenance.list_quotas(deliver)
            elif action == "quota":
                self._maintenance.set_quota(request, deliver)
            elif action == "defrag":
                self._maintenance.defragment(deliver)
            elif action == "backup_saved":
                self.peers.spawn(self.backup_reports.record(deliver))
            elif str(action) in reports.PERMISSIONS:
                self.peers.spawn(self.diagnostics.execute(caller, request, deliver))
            else:
                self._submit(request, deliver)

        if action in ("access", "usage") and not self.auth_enabled:
            self.catch_up.then(partial(confirmed, Status.OK, 0, 0, b""))
        elif action == "rules" and not self.auth_enabled:   # passwords are compared with this node's hashes
            self.encoded.confirm(confirmed)
        else:
            self.encoded.confirm_permissions(confirmed)

    def _deliver_labelled(self, deliver: AdminCallback, status: int, response: dict[str, Any]) -> None:
        deliver(status, self.shards.label(response))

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
        """The limits on one request: the cluster's, or this node's until it has agreed on any."""
        return self._node.request_limits

    def request_time(self) -> float:
        """Return the seconds on the clock for timeouts, which is paused while a long request delays the others."""
        return time.monotonic() - self._node.delayed_s

    @property
    def applied_index(self) -> int:
        """The index of the last log entry that this node has applied."""
        return self._node.applied_index

    @property
    def capabilities(self) -> Capabilities:
        """What the cluster's committed protocol version can do."""
        return self._node.capabilities

    @property
    def time_ms(self) -> int:
        """The cluster's Unix time in milliseconds, by which the deadlines in results expire."""
        return self._time.expiry_ms + self._time.offset_ms

    @property
    def ready(self) -> bool:
        """Whether the node serves current reads and counts towards a quorum, as GET /health reports."""
        return all(self._node.status().checks.values())

    @property
    def state_hash(self) -> int:
        """See `NodeState.state_hash`."""
        return self._node.state_hash

    def status(self) -> NodeStatus:
        """Return the node's current status."""
        return self._node.status()
