"""`Service`, the interface between the client-facing APIs and the node.

The APIs know nothing of Raft, and the node knows nothing of HTTP or RESP. An API translates its wire format to the
typed requests of `Service.kv`, and their results back.

Everything here runs on the node's event loop.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Protocol

from fastkv._core.limits import RequestLimits
from fastkv.config import NodeConfig
from fastkv.kv.auth import AuthDocument
from fastkv.kv.change_history import ChangeHistory
from fastkv.kv.range_reads import RangeReaders
from fastkv.node import NodeStatus
from fastkv.node.requests.watches import WatchRegistry
from fastkv.service.authentication import AuthCallback
from fastkv.service.diagnostics.reports import Diagnostics
from fastkv.service.held_messages import HeldMessages
from fastkv.service.key_value import KeyValueService
from fastkv.service.peer_requests import PeerRequests
from fastkv.service.principal import Caller
from fastkv.service.rate_limits import RateLimiterRegistry
from fastkv.service.redis_commands import RedisCommands
from fastkv.service.results import Failure
from fastkv.wire.members import ClusterStatus


class Service(Protocol):
    """One node as the APIs see it. Implemented by `node_service.NodeService`, and by a fake in the tests."""

    @property
    def config(self) -> NodeConfig:
        """The node's configuration."""

    @property
    def kv(self) -> KeyValueService:
        """The typed requests on keys, leases and watches."""

    @property
    def commands(self) -> RedisCommands:
        """The requests for the Redis engine."""

    @property
    def watches(self) -> WatchRegistry:
        """The node's watches. Unlike `watch`, the registry checks no permissions and waits for no read round."""

    @property
    def history(self) -> ChangeHistory:
        """The node's history, for checking which revisions it has."""

    @property
    def ready(self) -> bool:
        """Whether the node serves current reads and counts towards a quorum: `health()["status"] == "ok"`."""

    @property
    def auth_required(self) -> bool:
        """Whether clients must authenticate, with credentials or a certificate."""

    @property
    def auth_enabled(self) -> bool:
        """Whether clients are users with roles, because of `auth.enabled` or `etcdctl auth enable`."""

    @property
    def access(self) -> AuthDocument:
        """The users and roles that this node has applied. Reading them checks no permission."""

    @property
    def addresses(self) -> RateLimiterRegistry:
        """The rate limiters per client address. The APIs count each request there and in the caller's limiter."""

    def authenticate(
        self, credentials: str, certificate_name: str, on_result: AuthCallback, *, is_local: bool = False
    ) -> None:
        """Authenticate by `credentials` (as in HTTP `Authorization`) or, without any, by the certificate's name.

        On failure, `on_result(caller, reason)` receives None and the reason. It may be called before this returns.
        """

    def issue_login_token(self, name: str, password: str, done: Callable[[str], object]) -> None:
        """Pass `done` a token that every node accepts. The user must have just authenticated with `password`."""

    def hold_logins(self, callers: Callable[[], Iterable[Caller]]) -> None:
        """Keep the login tokens of `callers()` from expiring. It is called every few seconds."""

    @property
    def auth_changed_at(self) -> float:
        """When this node last loaded the users and roles, on the monotonic clock."""

    def on_revoked(self, callback: Callable[[Caller], object]) -> None:
        """Call `callback(caller)` whenever a caller's user is removed, or its token is no longer valid."""

    @property
    def protocol_version(self) -> int:
        """The cluster's protocol version."""

    @property
    def time_ms(self) -> int:
        """The cluster time, which governs key and lease expiry, in milliseconds since the Unix epoch."""

    on_published: Callable[[bytes, bytes, bool], object]
    """Called with the channel, the message and whether it is sharded, when a client publishes on another node."""

    internal_channels: dict[bytes, Callable[[bytes], object]]
    """The handlers of channels that only nodes use. Their messages never wait, so later commands cannot overtake."""

    @property
    def request_limits(self) -> RequestLimits:
        """The limits on one request: the cluster's, or this node's until it has agreed on any."""

    def request_time(self) -> float:
        """Return the seconds on the clock for timeouts, which is paused while a long request delays the others."""

    @property
    def applied_index(self) -> int:
        """The index of the last log entry that this node has applied."""

    @property
    def held_messages(self) -> HeldMessages:
        """The messages from other nodes that wait for the log before they are passed to `on_published`."""

    @property
    def peers(self) -> PeerRequests:
        """The direct requests to other nodes."""

    @property
    def diagnostics(self) -> Diagnostics:
        """The slow log, the latency spikes and the live settings. Using them checks no permission."""

    def publish(self, channel: bytes, message: bytes, after_index: int = 0, *, sharded: bool = False) -> None:
        """Send a pub/sub message to all other nodes. It may be lost if a link is down or congested.

        A node delivers it once it has applied the entry at `after_index`. Before protocol version 9, a node would treat
        a `sharded` message as an ordinary one, so the caller must check the cluster's version.
        """

    def should_delay_publish(self) -> bool:
        """Return whether a link is working off a burst of messages. A publisher that waits avoids losing the next."""

    @property
    def ranges(self) -> RangeReaders:
        """Readers of this node's state, for a read that `confirm_range` has allowed."""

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
        """Deliver None once the caller may read [start, end) of database 0. The errors are those of `read`.

        Unless `stale`, this node has then applied all previously acknowledged writes and, unless `historical`, the
        deletion of keys whose TTL had expired.
        """

    def admin(self, caller: Caller, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        """Submit an administrative request, such as a membership change or a leadership transfer. Works on any node.

        See `node.cluster.admin`, `service.maintenance` and `service.diagnostics.reports` for the requests and
        responses. An error is `{"error": text}`.
        """

    def status(self) -> NodeStatus:
        """Return the node's current status."""

    def cluster_status(self) -> ClusterStatus:
        """Return the body of `GET /cluster/status`: this node's view of the cluster."""

    def health(self) -> dict[str, Any]:
        """Return the body of `GET /health`: `{"status": "ok" | "unavailable", "checks": {name: passed}, …}`.

        Other fields include node, leader (None if unknown), term, commit_index, applied_index, state_hash (16
        hexadecimal digits, for the state at applied_index), keys and log_bytes.
        """

    def overview(self) -> dict[str, Any]:
        """Return the body of `GET /cluster/overview`, which the console displays.

        It contains the members as `fastkv.server.overview` describes them, and the fields cluster, version,
        console_writes (whether the console offers editing) and health.
        """

    def log(self, first: int, limit: int) -> dict[str, Any]:
        """Return at most `limit` entries of this node's log from index `first`, or the newest if `first` is 0.

        The result has the log's `first_index`, `last_index`, `durable_index`, `commit_index` and `applied_index`, the
        node's `term`, and human-readable `entries` (see `fastkv.node.replication.log_inspect`). Large entries shorten
        the page.
        """

    def metrics(self) -> bytes:
        """Return all metrics in the Prometheus text format 0.0.4."""
