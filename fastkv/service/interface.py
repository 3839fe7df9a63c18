"""`Service`, the interface between the client-facing APIs and the node.

The APIs know nothing of Raft, and the node knows nothing of HTTP or RESP. Requests are passed as the bytes that the log
stores, and results are returned through a callback. No future or task is created per request: at tens of thousands of
requests per second, they would cost more than the request itself.

`db` selects the database of a request, and must be below `limits.databases`.

Everything here runs on the node's event loop.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from fastkv.config import NodeConfig
from fastkv.node import NodeStatus
from fastkv.node.watches import WatchCallback, WatchFilter
from fastkv.service.authentication import AuthCallback
from fastkv.service.encoded import Deliver as Deliver
from fastkv.service.key_value import KeyValueService
from fastkv.service.principal import Caller
from fastkv.service.rate_limits import RateLimiterRegistry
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
    def ready(self) -> bool:
        """Whether the node can serve: a leader is known and storage works. Equals `health()["status"] == "ok"`."""

    @property
    def auth_required(self) -> bool:
        """Whether clients must authenticate, with credentials or a certificate."""

    @property
    def addresses(self) -> RateLimiterRegistry:
        """The rate limiters per client address. The APIs count each request there and in the caller's limiter."""

    def authenticate(
        self, credentials: str, certificate_name: str, on_result: AuthCallback, *, is_local: bool = False
    ) -> None:
        """Authenticate by `credentials` (as in HTTP `Authorization`) or, without any, by the certificate's name.

        On failure, `on_result(caller, reason)` receives None and the reason. It may be called before this returns.
        """

    @property
    def protocol_version(self) -> int:
        """The cluster's protocol version."""

    @property
    def time_ms(self) -> int:
        """The cluster time, which governs key and lease expiry, in milliseconds since the Unix epoch."""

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
    ) -> None:
        """Submit a write operation. Works on any node.

        `operation` is the opcode and `argument` its argument (see `_core/operations.pyx`). Transactions and lease
        operations have an empty key. With `compare`, the write applies only if the key has that mod revision (0 if it
        must not exist). `lease` is a lease ID, or TTL_FLAG plus a TTL in milliseconds. `once` is an idempotency key.
        `deliver` receives one of:

        * OK with the write's revision, the CREATED flag if the key is new, and the operation's result as payload;
        * KEY_NOT_FOUND with the cluster revision, if the operation requires an existing key;
        * PRECONDITION_FAILED with the key's current mod revision, or 0 if it does not exist;
        * NO_LEADER, OVERLOADED, NO_SPACE, SHUTTING_DOWN: definitely not done;
        * OUTCOME_UNKNOWN: the write may or may not have been applied;
        * INVALID_KEY, KEY_TOO_LARGE, VALUE_TOO_LARGE, INVALID_REQUEST, UNSUPPORTED: never attempted.
        """

    on_published: Callable[[bytes, bytes], object]
    """Called with the channel and the message when a client publishes on another node."""

    def publish(self, channel: bytes, message: bytes) -> None:
        """Send a pub/sub message to all other nodes. It may be lost if a link is down or congested."""

    def should_delay_publish(self) -> bool:
        """Return whether a link is working off a burst of messages. A publisher that waits avoids losing the next."""

    def watch(
        self,
        caller: Caller,
        watch_filter: WatchFilter,
        after: int | None,
        notify: WatchCallback,
        unread: Callable[[], int],
        db: int = 0,
    ) -> Callable[[], None]:
        """Watch for changes after revision `after`, or from now on. Return a function that cancels the watch.

        `notify(status, revision, events)` is called first with the starting revision, and then with all changes up to a
        revision; see `fastkv.node.watches`. Any status other than OK ends the watch: COMPACTED with the oldest valid
        `after`, FUTURE_REVISION, TOO_MANY_WATCHES, WATCH_ENDED with the revision to resume after (on any node), or the
        reason why the node cannot serve. With PERMISSION_DENIED, `events` is the error message. `unread()` returns how
        many bytes are still buffered for the client.
        """

    def leases(self, caller: Caller, lease_id: int, deliver: Deliver, db: int = 0) -> None:
        """Read all leases (`lease_id` 0), or one lease with its keys. The payload of OK is a LEASES response body."""

    def read_as_of(self, caller: Caller, key: bytes, revision: int, deliver: Deliver, db: int = 0) -> None:
        """Read one key at a revision. Deliver as `read` does, or COMPACTED (oldest revision) or FUTURE_REVISION."""

    def read_stale(self, caller: Caller, keys: Sequence[bytes], deliver: Deliver, db: int = 0) -> None:
        """Read keys from this node's local state. The payload is that of a transaction with these reads."""

    def unchanged_until(self, since: dict[bytes, int]) -> int | None:
        """Return this node's revision if no internal key has changed after its given revision, else None."""

    def read(self, caller: Caller, key: bytes, consistency: int, deliver: Deliver, db: int = 0) -> None:
        """Read one key with the given `Consistency`.

        Deliver OK with the key's record as payload (a 32-byte header, then the value), or KEY_NOT_FOUND. With the STALE
        flag, either payload starts with u64 applied index, u32 age in milliseconds, u32 0. The errors are NO_LEADER,
        TIMEOUT, OVERLOADED, SHUTTING_DOWN, and those for an invalid request.
        """

    def scan(self, caller: Caller, body: bytes, deliver: Deliver, db: int = 0) -> None:
        """Read one page of a range. `body` is a SCAN request body, and the payload of OK is a SCAN response body.

        The errors are those of `read`, and CURSOR_EXPIRED if the cursor's view has been released.
        """

    def confirm(self, deliver: Deliver) -> None:
        """Deliver OK once this node has applied all previously acknowledged writes. The errors are those of `read`."""

    def confirm_permissions(self, deliver: Deliver) -> None:
        """Deliver OK once this node has applied every acknowledged change of users, roles and tokens.

        Without `auth.enabled`, OK is delivered immediately. The errors are those of `read`.
        """

    def admin(self, caller: Caller, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        """Submit an administrative request, such as a membership change or a leadership transfer. Works on any node.

        See `fastkv.node.admin` for the requests and responses. An error response is `{"error": text}`.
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
        node's `term`, and human-readable `entries` (see `fastkv.node.log_inspect`). Large entries shorten the page.
        """

    def metrics(self) -> bytes:
        """Return all metrics in the Prometheus text format 0.0.4."""
