"""`EncodedService`: a node's requests and results in the encoding of the binary protocol, which the log also stores.

The binary API passes these bytes through. Every other API uses `KeyValueService`, which is built on this interface.
`db` selects the database of a request, and must be below `limits.databases`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from fastkv.node.requests.watches import WatchCallback, WatchFilter
from fastkv.service.principal import Caller

Deliver = Callable[[int, int, int, bytes], None]
"""`deliver(status, flags, revision, payload)` receives the result of a request, exactly once, on the event loop.

`status` is a `Status`, and `flags` are `FrameFlag` bits without RESPONSE. `revision` is the revision of a write's
result, otherwise 0. `payload` is the response body of a read, or a human-readable UTF-8 message if `status` is an
error. `deliver` may be called before the method that received it returns.
"""


class EncodedService(Protocol):
    """Implemented by `node_service.NodeService`, and by a fake in the tests."""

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
        """Submit a write operation. Works on any node.

        `operation` is the opcode and `argument` its argument (see `_core/operations.pyx`). Transactions and lease
        operations have an empty key. With `compare`, the write applies only if the key has that mod revision (0 if it
        must not exist). `lease` is a lease ID, or TTL_FLAG plus a TTL in milliseconds. `once` is an idempotency key.
        `flags` has KEEP_VALUE or KEEP_LEASE. `deliver` receives one of:

        * OK with the write's revision, the CREATED flag if the key is new, and the operation's result as payload;
        * KEY_NOT_FOUND with the cluster revision, if the operation requires an existing key;
        * PRECONDITION_FAILED with the key's current mod revision, or 0 if it does not exist;
        * NO_LEADER, OVERLOADED, NO_SPACE, SHUTTING_DOWN: definitely not done;
        * OUTCOME_UNKNOWN: the write may or may not have been applied;
        * INVALID_KEY, KEY_TOO_LARGE, VALUE_TOO_LARGE, INVALID_REQUEST, UNSUPPORTED: never attempted.
        """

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
        revision; see `fastkv.node.requests.watches`. Any status other than OK ends the watch: COMPACTED with the oldest
        valid `after`, FUTURE_REVISION, TOO_MANY_WATCHES, WATCH_ENDED with the revision to resume after (on any node),
        or the reason why the node cannot serve. With PERMISSION_DENIED, `events` is the error message. `unread()`
        returns how many bytes are still buffered for the client.
        """

    def leases(self, caller: Caller, lease_id: int, deliver: Deliver, db: int = 0, *, with_keys: bool = True) -> None:
        """Read all leases (`lease_id` 0), or one lease with its keys. The payload of OK is a LEASES response body."""

    def read_as_of(self, caller: Caller, key: bytes, revision: int, deliver: Deliver, db: int = 0) -> None:
        """Read one key at a revision. Deliver as `read` does, or COMPACTED (oldest revision) or FUTURE_REVISION."""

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
