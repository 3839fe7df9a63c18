"""fastkv: a replicated, strongly consistent key-value store.

    with fastkv.connect("localhost:9001,localhost:9002,localhost:9003") as kv:
        revision = kv.put("user:john", "John Doe")
        kv.get("user:john").value

Public names are imported lazily, so that neither a server nor a script that only reads `fastkv.__version__` loads the
client.
"""

import importlib
from typing import TYPE_CHECKING

from fastkv import compiled
from fastkv.version import __version__

if TYPE_CHECKING:
    from fastkv.client import (
        AsyncClient,
        Change,
        Client,
        ClientClosed,
        Deferred,
        Item,
        Lease,
        Scan,
        SyncLease,
        SyncScan,
        SyncWatch,
        Transaction,
        Watch,
        Written,
        connect,
    )
    from fastkv.errors import (
        AnswerLost,
        ChangeRefused,
        Compacted,
        CorruptState,
        CrossSlot,
        CursorExpired,
        FastKVError,
        FutureRevision,
        InvalidDatabase,
        InvalidKey,
        InvalidTTL,
        KeyTooLarge,
        LeaseNotFound,
        LockLost,
        Moved,
        NoSlots,
        NoSpace,
        NotANumber,
        NotDone,
        OutcomeUnknown,
        OutOfHistory,
        Overloaded,
        PartlyDone,
        PermissionDenied,
        PreconditionFailed,
        ProtocolError,
        QuotaExceeded,
        RequestError,
        Sharded,
        Timeout,
        TooLarge,
        TooManyKeys,
        TooManyLeases,
        TooManyWatches,
        TransactionTooLarge,
        Unauthenticated,
        Unavailable,
        Unsupported,
        ValueTooLarge,
        WrittenTwice,
        WrongCluster,
        WrongType,
    )

compiled.configure_imports()

__all__ = [
    "AnswerLost",
    "AsyncClient",
    "Change",
    "ChangeRefused",
    "Client",
    "ClientClosed",
    "Compacted",
    "CorruptState",
    "CrossSlot",
    "CursorExpired",
    "Deferred",
    "FastKVError",
    "FutureRevision",
    "InvalidDatabase",
    "InvalidKey",
    "InvalidTTL",
    "Item",
    "KeyTooLarge",
    "Lease",
    "LeaseNotFound",
    "LockLost",
    "Moved",
    "NoSlots",
    "NoSpace",
    "NotANumber",
    "NotDone",
    "OutOfHistory",
    "OutcomeUnknown",
    "Overloaded",
    "PartlyDone",
    "PermissionDenied",
    "PreconditionFailed",
    "ProtocolError",
    "QuotaExceeded",
    "RequestError",
    "Scan",
    "Sharded",
    "SyncLease",
    "SyncScan",
    "SyncWatch",
    "Timeout",
    "TooLarge",
    "TooManyKeys",
    "TooManyLeases",
    "TooManyWatches",
    "Transaction",
    "TransactionTooLarge",
    "Unauthenticated",
    "Unavailable",
    "Unsupported",
    "ValueTooLarge",
    "Watch",
    "Written",
    "WrittenTwice",
    "WrongCluster",
    "WrongType",
    "__version__",
    "connect",
]

_CLIENT_NAMES = frozenset(
    {
        "AsyncClient", "Change", "Client", "ClientClosed", "Deferred", "Item", "Lease", "Scan", "SyncLease",
        "SyncScan", "SyncWatch", "Transaction", "Watch", "Written", "connect",
    }
)  # fmt: skip


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module 'fastkv' has no attribute {name!r}")
    home = importlib.import_module("fastkv.client" if name in _CLIENT_NAMES else "fastkv.errors")
    value: object = getattr(home, name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
