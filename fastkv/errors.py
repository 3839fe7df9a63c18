"""The exceptions that fastkv raises, each with a stable error code.

Two families matter most, and they never overlap:

* `NotDone`: the request was provably not applied. It is safe to retry.
* `OutcomeUnknown`: the write may or may not have been applied. A retry may apply it twice.

The first line of each docstring is the exception's default message. A broken invariant is not an error in this sense:
it is an assertion failure, and stops the node.
"""

from collections.abc import Mapping

from fastkv.codec import Status


class FastKVError(Exception):
    """Base class of all fastkv errors. `code` is stable across releases and equals the HTTP API's error code."""

    code = "ERROR"

    def __init__(self, message: str = "") -> None:
        super().__init__(message or (type(self).__doc__ or "").splitlines()[0])


class ConfigError(FastKVError):
    """The configuration has an unknown key or an invalid value."""

    code = "INVALID_CONFIG"


class StorageError(FastKVError):
    """The data directory cannot be used."""

    code = "STORAGE_ERROR"


class WrongDirectory(StorageError):
    """The data directory belongs to another node or another cluster."""

    code = "WRONG_DIRECTORY"


class NewerVersion(StorageError):
    """The data was written by a newer release, or its cluster uses a newer protocol version than this node."""

    code = "NEWER_VERSION"


class DirectoryInUse(StorageError):
    """The data directory is in use by another process."""

    code = "DIRECTORY_IN_USE"


class NoDataDirectory(StorageError):
    """The directory is not a fastkv data directory."""

    code = "NO_DATA_DIRECTORY"


class NotReadable(StorageError):
    """Permission denied for a file in the data directory, so it cannot be verified."""

    code = "NOT_READABLE"


class DataElsewhere(StorageError):
    """The data directory is empty, but a nearby directory contains node data."""

    code = "DATA_ELSEWHERE"


class DamagedLog(StorageError):
    """The write-ahead log is corrupt in a part that was already durable."""

    code = "DAMAGED_LOG"


class DamagedStore(StorageError):
    """The state machine's store is corrupt."""

    code = "DAMAGED_STORE"


class BadBackup(StorageError):
    """The file is not a backup, or is truncated or corrupt. Use another backup."""

    code = "BAD_BACKUP"


class BackupExists(StorageError):
    """A file with that name already exists and was not overwritten. Choose another name."""

    code = "BACKUP_EXISTS"


class BadArchive(StorageError):
    """The archived log lacks the requested entries, or they are corrupt."""

    code = "BAD_ARCHIVE"


class RestoreRefused(StorageError):
    """The backup cannot be restored as requested; nothing was changed."""

    code = "RESTORE_REFUSED"


class RequestError(FastKVError):
    """The request is invalid; retrying it will fail again."""

    code = "INVALID_REQUEST"


class InvalidKey(RequestError):
    """Invalid key: a key must be 1 to 65,000 bytes."""

    code = "INVALID_KEY"


class InvalidDatabase(RequestError):
    """The database does not exist: its number must be below limits.databases."""

    code = "INVALID_DATABASE"


class WrongType(RequestError):
    """The key holds a JSON document or a Redis collection, but the operation needs a string. Nothing was changed."""

    code = "WRONG_TYPE"


class TooLarge(RequestError):
    """The key, value or frame exceeds its size limit."""

    code = "TOO_LARGE"


class KeyTooLarge(TooLarge):
    """The key is too large: the limit is 65,000 bytes."""

    code = "KEY_TOO_LARGE"


class ValueTooLarge(TooLarge):
    """The value is too large: it exceeds limits.value_bytes."""

    code = "VALUE_TOO_LARGE"


class Unsupported(RequestError):
    """The server does not support this request."""

    code = "UNSUPPORTED"


class Unauthenticated(FastKVError):
    """Authentication failed: the credentials are missing or invalid."""

    code = "UNAUTHENTICATED"


class WrongCluster(FastKVError):
    """The server belongs to a different cluster than the one requested."""

    code = "WRONG_CLUSTER"


class PreconditionFailed(FastKVError):
    """The condition of the write or transaction failed; nothing was changed."""

    code = "PRECONDITION_FAILED"

    def __init__(self, message: str = "", *, revision: int = 0) -> None:
        super().__init__(message)
        self.revision = revision
        """The key's current mod revision, or 0 if the key does not exist."""


class PartlyDone(FastKVError):
    """A bulk call applied only some of its writes; `not_done` and `unknown` list the others."""

    code = "PARTLY_DONE"

    def __init__(
        self,
        message: str = "",
        *,
        done: int = 0,
        created: int = 0,
        not_done: Mapping[bytes, FastKVError] | None = None,
        unknown: Mapping[bytes, FastKVError] | None = None,
    ) -> None:
        super().__init__(message)
        self.done = done
        """The number of writes that were applied."""
        self.created = created
        """The number of those writes that created a key."""
        self.not_done = dict(not_done or {})
        """The keys that were certainly not written, with their errors. It is safe to retry these."""
        self.unknown = dict(unknown or {})
        """The keys that may or may not have been written, with their errors. Read these before retrying."""


class NotANumber(FastKVError):
    """The stored value is not a 64-bit integer, or the result would overflow; nothing was changed."""

    code = "NOT_A_NUMBER"


class WrittenTwice(RequestError):
    """The transaction would write a key twice; nothing was changed."""

    code = "WRITTEN_TWICE"


class TransactionTooLarge(TooLarge):
    """The transaction exceeds the limit on steps, nesting or result size; nothing was changed."""

    code = "TRANSACTION_TOO_LARGE"


class TooManyKeys(TooLarge):
    """The range has too many keys for one operation; nothing was changed. Split the range."""

    code = "TOO_MANY_KEYS"


class InvalidTTL(RequestError):
    """Invalid TTL: it must be greater than 0 and at most 100 years."""

    code = "INVALID_TTL"


class LeaseNotFound(FastKVError):
    """Lease not found: it never existed, has expired or was revoked; nothing was changed."""

    code = "LEASE_NOT_FOUND"


class LeaseExists(FastKVError):
    """A lease with the chosen ID already exists; nothing was changed."""

    code = "LEASE_EXISTS"


class KeyRequired(FastKVError):
    """The key does not exist, but the write was to keep its value or lease; nothing was changed."""

    code = "KEY_REQUIRED"


class LockLost(FastKVError):
    """The lock is no longer held; another client may have acquired it."""

    code = "LOCK_LOST"


class QuotaExceeded(FastKVError):
    """The database or the cluster has reached its quota. Nothing was written. Delete keys, or raise the quota."""

    code = "QUOTA_EXCEEDED"


class CrossSlot(FastKVError):
    """The keys of a transaction are in different hash slots. Nothing was done. Give them the same {tag}."""

    code = "CROSS_SLOT"


class Sharded(FastKVError):
    """A sharded cluster does not have this feature, such as leases. Nothing was done."""

    code = "SHARDED"


class TooManyLeases(FastKVError):
    """The cluster has reached its limit on leases; nothing was changed."""

    code = "TOO_MANY_LEASES"


class OutOfHistory(FastKVError):
    """The requested revision is outside the retained history; `revision` is the nearest available one."""

    code = "OUT_OF_HISTORY"

    def __init__(self, message: str = "", *, revision: int = 0) -> None:
        super().__init__(message)
        self.revision = revision


class Compacted(OutOfHistory):
    """The requested revision has been compacted; `revision` is the oldest available one."""

    code = "COMPACTED"


class FutureRevision(OutOfHistory):
    """The cluster has not reached the requested revision yet; `revision` is the latest one."""

    code = "FUTURE_REVISION"


class AnswerLost(FastKVError):
    """The write was applied exactly once, but its response was lost and was too large to keep for a retry."""

    code = "ANSWER_LOST"


class ChangeRefused(FastKVError):
    """The membership or leadership change was refused; nothing was changed."""

    code = "CHANGE_REFUSED"


class Removed(FastKVError):
    """The node was removed from the cluster and cannot rejoin with the same data directory."""

    code = "REMOVED"


class WrongDisk(FastKVError):
    """The cluster knows this node with a different disk: its data directory was wiped, or two nodes share an ID.

    Run `fastkv member replace`: a node that has lost acknowledged entries must not vote.
    """

    code = "WRONG_DISK"


class WrongAddress(FastKVError):
    """Another node at a different address uses this node ID; stop one of the two."""

    code = "WRONG_ADDRESS"


class SessionExpired(FastKVError):
    """The write's session has expired: this attempt was not applied, but an earlier one may have been."""

    code = "SESSION_EXPIRED"


class NotDone(FastKVError):
    """The request was not executed and never will be; it is safe to retry."""

    code = "NOT_DONE"


class Moved(NotDone):
    """The key belongs to another shard. The client follows it there, unless `follow_leader` is False."""

    code = "MOVED"


class NoSlots(NotDone):
    """The shard was restored, and serves no keys until `fastkv shard init` lists all shards."""

    code = "NO_SLOTS"


class Unavailable(NotDone):
    """The cluster is unavailable: no node could accept the request in time."""

    code = "NO_LEADER"


class Overloaded(NotDone):
    """The cluster is overloaded; retry later."""

    code = "OVERLOADED"


class NoSpace(NotDone):
    """A disk is full: writes that add data are rejected. Delete data, or free some disk space."""

    code = "NO_SPACE"


class CorruptState(NotDone):
    """The node's state differs from the other nodes', so it serves no requests. Use another node; replace this one."""

    code = "CORRUPT_STATE"


class Timeout(NotDone):
    """A read, or a write that was never sent, timed out."""

    code = "TIMEOUT"


class PermissionDenied(RequestError):
    """Permission denied; nothing was done."""

    code = "PERMISSION_DENIED"


class TooManyWatches(NotDone):
    """The node has reached its limit on watches; try another node."""

    code = "TOO_MANY_WATCHES"


class WatchEnded(NotDone):
    """The node cannot continue the watch; resume it after `revision` on any node."""

    code = "WATCH_ENDED"

    def __init__(self, message: str = "", *, revision: int = 0) -> None:
        super().__init__(message)
        self.revision = revision


class CursorExpired(NotDone):
    """The scan's cursor has expired; restart the scan."""

    code = "CURSOR_EXPIRED"


class OutcomeUnknown(FastKVError):
    """The write may or may not have been applied; read the key before retrying."""

    code = "OUTCOME_UNKNOWN"


class ProtocolError(FastKVError):
    """The peer sent data that violates the protocol."""

    code = "PROTOCOL_ERROR"


_BY_STATUS: dict[int, type[FastKVError]] = {
    Status.PRECONDITION_FAILED: PreconditionFailed,
    Status.INVALID_KEY: InvalidKey,
    Status.KEY_TOO_LARGE: KeyTooLarge,
    Status.VALUE_TOO_LARGE: ValueTooLarge,
    Status.INVALID_REQUEST: RequestError,
    Status.UNKNOWN_OPCODE: Unsupported,
    Status.UNSUPPORTED_VERSION: Unsupported,
    Status.UNSUPPORTED: Unsupported,
    Status.FRAME_TOO_LARGE: TooLarge,
    Status.UNAUTHENTICATED: Unauthenticated,
    Status.WRONG_CLUSTER: WrongCluster,
    Status.NOT_A_NUMBER: NotANumber,
    Status.LEASE_NOT_FOUND: LeaseNotFound,
    Status.LEASE_EXISTS: LeaseExists,
    Status.KEY_REQUIRED: KeyRequired,
    Status.WRITTEN_TWICE: WrittenTwice,
    Status.TRANSACTION_TOO_LARGE: TransactionTooLarge,
    Status.TOO_MANY_KEYS: TooManyKeys,
    Status.INVALID_TTL: InvalidTTL,
    Status.QUOTA_EXCEEDED: QuotaExceeded,
    Status.TOO_MANY_LEASES: TooManyLeases,
    Status.TOO_MANY_WATCHES: TooManyWatches,
    Status.PERMISSION_DENIED: PermissionDenied,
    Status.WRONG_TYPE: WrongType,
    Status.INVALID_DATABASE: InvalidDatabase,
    Status.COMPACTED: Compacted,
    Status.FUTURE_REVISION: FutureRevision,
    Status.WATCH_ENDED: WatchEnded,
    Status.REMOVED: Removed,
    Status.WRONG_DISK: WrongDisk,
    Status.WRONG_ADDRESS: WrongAddress,
    Status.CHANGE_REFUSED: ChangeRefused,
    Status.NO_LEADER: Unavailable,
    Status.NOT_LEADER: Unavailable,
    Status.OVERLOADED: Overloaded,
    Status.NO_SPACE: NoSpace,
    Status.SHUTTING_DOWN: Unavailable,
    Status.SESSION_EXPIRED: SessionExpired,
    Status.CORRUPT_STATE: CorruptState,
    Status.MOVED: Moved,
    Status.NO_SLOTS: NoSlots,
    Status.CROSS_SLOT: CrossSlot,
    Status.SHARDED: Sharded,
    Status.TIMEOUT: Timeout,
    Status.CURSOR_EXPIRED: CursorExpired,
    Status.OUTCOME_UNKNOWN: OutcomeUnknown,
}


def error_for(status: int, message: str = "") -> FastKVError:
    """Return the exception for a response status other than OK and KEY_NOT_FOUND."""
    kind = _BY_STATUS.get(status)
    if kind is None:
        return ProtocolError(message or f"the server responded with unknown status {status}")
    return kind(message)
