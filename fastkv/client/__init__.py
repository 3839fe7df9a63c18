"""What applications import: `AsyncClient` for asyncio, `connect` and `Client` for everything else.

From the bottom up: `connection` is one pipelined framed connection; `cluster` chooses nodes, follows the leader and
decides what may be tried again; `session` sees to it that a write is carried out once, however often it is sent;
`sender` sends many writes as one batch, those of `many` keys in one call and those that many tasks await (`coalesced`);
`feed` keeps a watch going; `aio` is the interface, with `scan`, `watch` and `transaction` for its stateful parts;
`sync` runs it on a thread.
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
