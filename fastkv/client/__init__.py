"""The client library: `AsyncClient` for asyncio, `connect` and `Client` for synchronous code.

From the bottom up:

* `connection` is one pipelined connection to one node.
* `cluster` chooses nodes, follows the leader and decides what may be retried.
* `session` ensures that a retried write is applied exactly once.
* `batch_sender` sends many requests as one batch, for bulk calls (`bulk_writes`) and concurrent tasks (`coalescing`).
* `watch_stream` resumes watches across reconnects.
* `aio` is the public API, with its stateful parts in `scan`, `watch`, `leases`, `transaction` and `recipes`.
* `sync` runs that API on a background thread.
"""

from fastkv.client.aio import AsyncClient
from fastkv.client.leases import Lease
from fastkv.client.results import Change, Item, Written
from fastkv.client.scan import Scan
from fastkv.client.sync import Client, connect
from fastkv.client.sync_wrappers import SyncLease, SyncScan, SyncWatch
from fastkv.client.transaction import Deferred, Transaction
from fastkv.client.transport_errors import ClientClosed
from fastkv.client.watch import Watch

__all__ = [
    "AsyncClient",
    "Change",
    "Client",
    "ClientClosed",
    "Deferred",
    "Item",
    "Lease",
    "Scan",
    "SyncLease",
    "SyncScan",
    "SyncWatch",
    "Transaction",
    "Watch",
    "Written",
    "connect",
]
