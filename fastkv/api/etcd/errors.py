"""etcd's errors. Clients recognize them by code and exact text, so fastkv adds nothing to those that etcd has."""

from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import status_message
from fastkv._core.grpc.call import Code


class Error(NamedTuple):
    """The status with which a call fails: `call.finish(*error)`."""

    code: int
    text: str


EMPTY_KEY = Error(Code.INVALID_ARGUMENT, "etcdserver: key is not provided")
KEY_NOT_FOUND = Error(Code.INVALID_ARGUMENT, "etcdserver: key not found")
DUPLICATE_KEY = Error(Code.INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request")
TOO_MANY_OPERATIONS = Error(Code.INVALID_ARGUMENT, "etcdserver: too many operations in txn request")
REQUEST_TOO_LARGE = Error(Code.INVALID_ARGUMENT, "etcdserver: request is too large")
COMPACTED = Error(Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
FUTURE_REVISION = Error(Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision")
NO_SPACE = Error(Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
TOO_MANY_REQUESTS = Error(Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests")
LEASE_NOT_FOUND = Error(Code.NOT_FOUND, "etcdserver: requested lease not found")
LEASE_EXISTS = Error(Code.FAILED_PRECONDITION, "etcdserver: lease already exists")
LEASE_TTL_TOO_LARGE = Error(Code.OUT_OF_RANGE, "etcdserver: too large lease TTL")
PERMISSION_DENIED = Error(Code.GRPC_PERMISSION_DENIED, "etcdserver: permission denied")
USER_EMPTY = Error(Code.INVALID_ARGUMENT, "etcdserver: user name is empty")
INVALID_TOKEN = Error(Code.GRPC_UNAUTHENTICATED, "etcdserver: invalid auth token")
NO_LEADER = Error(Code.UNAVAILABLE, "etcdserver: no leader")
STOPPED = Error(Code.UNAVAILABLE, "etcdserver: server stopped")
TIMEOUT = Error(Code.UNAVAILABLE, "etcdserver: request timed out")
"""For a write, the outcome is unknown."""
NOT_CAPABLE = Error(Code.UNAVAILABLE, "etcdserver: not capable")
CORRUPT = Error(Code.DATA_LOSS, "etcdserver: corrupt cluster")

_BY_STATUS: dict[int, Error] = {
    Status.INVALID_KEY: EMPTY_KEY,
    Status.WRITTEN_TWICE: DUPLICATE_KEY,
    Status.VALUE_TOO_LARGE: REQUEST_TOO_LARGE,
    Status.FRAME_TOO_LARGE: REQUEST_TOO_LARGE,
    Status.COMPACTED: COMPACTED,
    Status.FUTURE_REVISION: FUTURE_REVISION,
    Status.NO_SPACE: NO_SPACE,
    Status.QUOTA_EXCEEDED: NO_SPACE,
    Status.OVERLOADED: TOO_MANY_REQUESTS,
    Status.SESSION_EXPIRED: TOO_MANY_REQUESTS,      # this node is too far behind to make an idempotency key
    Status.LEASE_NOT_FOUND: LEASE_NOT_FOUND,
    Status.LEASE_EXISTS: LEASE_EXISTS,
    Status.KEY_REQUIRED: KEY_NOT_FOUND,
    Status.INVALID_TTL: LEASE_TTL_TOO_LARGE,
    Status.PERMISSION_DENIED: PERMISSION_DENIED,
    Status.UNAUTHENTICATED: INVALID_TOKEN,
    Status.NO_LEADER: NO_LEADER,
    Status.SHUTTING_DOWN: STOPPED,
    Status.TIMEOUT: TIMEOUT,
    Status.OUTCOME_UNKNOWN: TIMEOUT,
    Status.UNSUPPORTED: NOT_CAPABLE,
    Status.CORRUPT_STATE: CORRUPT,
}
_LIMITS = frozenset({Status.TOO_MANY_KEYS, Status.TOO_MANY_LEASES, Status.TOO_MANY_WATCHES})


def error_of(status: int, message: bytes = b"") -> Error:
    """Return the error for a fastkv status. If etcd has no equivalent, it has fastkv's own message."""
    if (error := _BY_STATUS.get(status)) is not None:
        return error
    code = Code.RESOURCE_EXHAUSTED if status in _LIMITS else Code.INVALID_ARGUMENT
    return Error(code, "fastkv: " + (message or status_message(status)).decode(errors="replace"))
