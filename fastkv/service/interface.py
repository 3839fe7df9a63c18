"""What a node offers its faces: the interface between the HTTP server and the node behind it.

HTTP knows nothing of Raft, and the node nothing of HTTP. Between them stands `Service`: requests go in as the bytes
that the log stores, answers come back through a callback. No future and no task is made for a request, because at tens
of thousands of them a second those would cost more than the request itself.

Everything here runs on the node's event loop.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from fastkv.config import NodeConfig
from fastkv.node import NodeStatus
from fastkv.node.watches import WatchCallback, WatchFilter
from fastkv.service.authentication import AuthCallback
from fastkv.service.principal import Caller
from fastkv.service.rate_limits import RateLimiterRegistry
from fastkv.wire.members import ClusterStatus

Deliver = Callable[[int, int, int, bytes], None]
"""`deliver(status, flags, revision, payload)`: the answer to one request, called exactly once, on the loop.

`status` is a `Status`, `flags` are `FrameFlag` bits without RESPONSE, `revision` is what a write's result carries (0
otherwise), and `payload` is the body of a read's answer, or a UTF-8 text for a person where `status` is an error. The
call may come before the method that was given `deliver` has returned.
"""


class Service(Protocol):
    """One node, as a face sees it. Implemented by `local.NodeService`, and by a dictionary in the tests."""

    @property
    def config(self) -> NodeConfig:
        """The node's configuration: its id, its cluster's name, its limits."""

    @property
    def ready(self) -> bool:
        """Whether the node can serve: a leader is known and storage works. Equals `health()["status"] == "ok"`."""

    @property
    def auth_required(self) -> bool:
        """Whether clients have to say who they are, or to show a certificate."""

    @property
    def addresses(self) -> RateLimiterRegistry:
        """How much may be asked for from each address. Faces count their requests there, and in the caller's."""

    def authenticate(
        self, credentials: str, certificate_name: str, on_result: AuthCallback, *, is_local: bool = False
    ) -> None:
        """Find out who asks: by what HTTP has in `Authorization`, or else by whom their certificate names.

        `on_result(caller, why)` gets None and the reason where nobody may ask so. It may be called before this returns.
        """

    @property
    def protocol_version(self) -> int:
        """The version of the protocol that the cluster speaks."""

    @property
    def time_ms(self) -> int:
        """The cluster's time, by which keys and leases end: milliseconds since 1970."""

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
    ) -> None:
        """Have an operation done to a key, on any node.

        `operation` is its opcode, and `argument` what the operation takes (see `_core/operations.pyx`). A transaction,
        and what is done to a lease, have an empty key. With `compare` it is done only if the key has that revision (0:
        if there is no such key). `lease` is what the key ends with: the id of a lease, or TTL_FLAG and milliseconds.
        `once` is an idempotency key. Delivered are:

        * OK with the write's revision, the flag CREATED where it made a new key, and as payload what the operation
          answers;
        * KEY_NOT_FOUND where the operation needs a key that is there, with the cluster's revision;
        * PRECONDITION_FAILED with the key's current mod revision, 0 where it does not exist;
        * NO_LEADER, OVERLOADED, NO_SPACE, SHUTTING_DOWN: provably not done;
        * OUTCOME_UNKNOWN: it may or may not have been done;
        * INVALID_KEY, KEY_TOO_LARGE, VALUE_TOO_LARGE, INVALID_REQUEST, UNSUPPORTED: never attempted.
        """

    on_published: Callable[[bytes, bytes], object]
    """Called with the channel and the message when a client of another node has published one."""

    def publish(self, channel: bytes, message: bytes) -> None:
        """Tell all other nodes of a message. It may be lost, where a link is down or busy."""

    def watch(
        self, caller: Caller, wanted: WatchFilter, after: int | None, tell: WatchCallback, unread: Callable[[], int]
    ) -> Callable[[], None]:
        """Be told of changes, from now on or from those behind a revision. Call the answer to end it.

        `tell(status, revision, events)` is called first with where it begins, and then with all changes up to a
        revision; see `fastkv.node.watches`. Any status but OK ends the watch: COMPACTED with the oldest revision that
        it could begin behind, FUTURE_REVISION, TOO_MANY_WATCHES, WATCH_ENDED with the revision to go on behind (at any
        node), or why the node does not serve. `unread()` is how many bytes of what was told are still here.
        """

    def leases(self, caller: Caller, lease_id: int, deliver: Deliver) -> None:
        """Read all leases, or one and its keys, by its id. The payload of OK is the body of an answer to LEASES."""

    def read_as_of(self, caller: Caller, key: bytes, revision: int, deliver: Deliver) -> None:
        """Read one key as it was at a revision: as `read`, or COMPACTED with the oldest one, or FUTURE_REVISION."""

    def read_stale(self, caller: Caller, keys: Sequence[bytes], deliver: Deliver) -> None:
        """Read keys from what this node has now. The payload is that of a transaction of these reads."""

    def unchanged_until(self, since: dict[bytes, int]) -> int | None:
        """This node's revision, if its history shows that none of these keys has changed behind its own. Else None."""

    def read(self, caller: Caller, key: bytes, consistency: int, deliver: Deliver) -> None:
        """Read one key with a `Consistency`.

        Delivered are OK with the key's record as payload (32 bytes of header, then the value), or KEY_NOT_FOUND. With
        the flag STALE either payload begins with u64 applied index, u32 age in milliseconds, u32 0. Errors: NO_LEADER,
        TIMEOUT, OVERLOADED, SHUTTING_DOWN, and what is wrong with the request itself.
        """

    def scan(self, caller: Caller, body: bytes, deliver: Deliver) -> None:
        """Read one page of a range. `body` is a SCAN request's body and the payload of OK a SCAN response's.

        Errors: as for `read`, and CURSOR_EXPIRED where the cursor's view is gone.
        """

    def confirm(self, deliver: Deliver) -> None:
        """Deliver OK once this node has applied everything that was acknowledged before. Errors: as for `read`."""

    def confirm_permissions(self, deliver: Deliver) -> None:
        """Deliver OK once every acknowledged change of users, roles and tokens holds on this node.

        Without `auth.enabled`, OK is delivered immediately. Errors: as for `read`.
        """

    def admin(self, caller: Caller, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        """Ask for other members or another leader, on any node.

        What may be asked, and what is delivered, stands in `fastkv.node.admin`; an error's answer is `{"error": text}`.
        """

    def status(self) -> NodeStatus:
        """What the node knows of itself at this moment."""

    def cluster_status(self) -> ClusterStatus:
        """What `GET /cluster/status` answers: this node's view of its cluster."""

    def health(self) -> dict[str, Any]:
        """What `GET /health` answers: `{"status": "ok" | "unavailable", "checks": {name: passed}, …}`.

        Beside these: node, leader (None where there is none), term, commit_index, applied_index, state_hash (16
        hexadecimal digits: of the state after entry applied_index), keys, log_bytes.
        """

    def overview(self) -> dict[str, Any]:
        """What `GET /cluster/overview` answers, and the console shows: the whole cluster, as this node knows it.

        The members are described in `fastkv.server.overview`; beside them cluster, version, console_writes (whether the
        console may offer to write), and what `health` says.
        """

    def log(self, first: int, limit: int) -> dict[str, Any]:
        """At most `limit` entries of this node's own log from index `first` on, the newest where that is 0.

        For a person: the log's `first_index`, `last_index`, `durable_index`, `commit_index`, `applied_index`, the
        node's `term`, and `entries`, as `fastkv.node.log_inspect` describes them; fewer than `limit` where they are large.
        """

    def metrics(self) -> bytes:
        """Every metric of the node in Prometheus' text format 0.0.4."""
