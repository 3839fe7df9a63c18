"""Executes Redis writes in a cluster without `redis_effects`, whose leader cannot execute them.

Delete this module and `_core/redis/optimistic.pyx` once no supported cluster version is below 8.

After a read round, the engine runs the request on this node's state. Its changes are committed as a transaction that
requires every key that it read to be unchanged, and it is retried on a conflict. Requests that would conflict with a
transaction in flight from this node wait for it.
"""

import asyncio
import struct
import time
from collections import deque
from dataclasses import dataclass
from functools import partial

from fastkv._core.codes import (
    MAX_STEPS,
    CompareTarget,
    Relation,
    Status,
)
from fastkv._core.frontend.replies import status_message
from fastkv._core.internal_key import internal_key, split_key
from fastkv._core.redis.optimistic import Attempt
from fastkv._core.redis.requests import CommandBatch, first_request
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv.codec.record import TTL_FLAG
from fastkv.node import Node
from fastkv.service.key_value import KeyValueService
from fastkv.service.principal import UNRESTRICTED
from fastkv.service.results import Failure, TxnResult, WriteResult
from fastkv.wire.requests import Compare, Delete, Expiry, Put, Txn

RETRY_TIMEOUT_FRACTION = 0.6
"""The fraction of `limits.request_timeout_ms` spent on retries. The client must learn in time that nothing was done."""
POLL_S = 0.02
REPLY_HEADER = struct.Struct("<IB")
MAX_TXN_KEY_BYTES = 16 << 20
"""The limit on the compared and deleted keys of a transaction, so that its entry fits a frame with its writes."""
TOO_MANY_CONFLICTS = b"too many conflicts with concurrent writes to these keys"


@dataclass(slots=True)
class _Pending:
    batch: CommandBatch
    until_s: float


class OptimisticCommands:
    """The requests of a node that wait for their transactions."""

    def __init__(self, node: Node, kv: KeyValueService, timeout_s: float) -> None:
        self._node = node
        self._kv = kv
        self._retry_s = RETRY_TIMEOUT_FRACTION * timeout_s
        self._in_flight: dict[bytes, deque[_Pending]] = {}
        """For each key that a transaction in flight changes, the requests that run after that transaction."""

    def submit(self, batch: CommandBatch) -> None:
        """Execute the requests of a batch, in any order."""
        for part in batch.split():
            self._start(_Pending(part, time.monotonic() + self._retry_s))

    def _start(self, pending: _Pending) -> None:
        if status := self._node.ingress.refuse_reads:
            self._fail(pending, status)
        else:
            self._node.ingress.add_read_task(partial(self._execute, pending), partial(self._fail, pending))

    def _retry(self, pending: _Pending, status: int, message: bytes = b"", delay_s: float = 0) -> None:
        if pending.until_s <= time.monotonic():
            self._fail(pending, status, message)
        else:
            asyncio.get_running_loop().call_later(delay_s, self._start, pending)

    def _fail(self, pending: _Pending, status: int, message: bytes = b"") -> None:
        pending.batch.fail(status, message or status_message(status))
        self._node.ingress.request_wake()

    def _finish(self, pending: _Pending, reply: bytes) -> None:
        pending.batch.deliver(reply, 0, 1)
        self._node.ingress.request_wake()

    def _execute(self, pending: _Pending, fetches: int = 0) -> None:
        node = self._node
        (pending.batch,) = pending.batch.split()        # with the user's current permissions
        if node.capabilities.redis_effects:
            node.commands.submit(pending.batch)
            return
        now_ms = node.time.now_ms
        if now_ms > node.time.expiry_ms:        # only an estimate, by which no key may expire
            self._retry(pending, Status.NO_LEADER, delay_s=POLL_S)
            return
        try:
            attempt = Attempt(node.commands.ingress.reader, pending.batch.data, now_ms, fetches)
        except WouldBlock as cold:
            resume = partial(self._execute, pending, fetches + 1)
            self._node.machine.disk_reader.defer(cold.args[0], resume, partial(self._fail, pending))
            return
        if attempt.unsupported:
            self._fail(pending, Status.UNSUPPORTED, attempt.unsupported)
        elif busy := attempt.read_revisions.keys() & self._in_flight.keys():
            self._in_flight[min(busy)].append(pending)
        elif attempt.changes:
            self._commit(pending, attempt)
        else:
            self._finish(pending, attempt.replies)

    def _commit(self, pending: _Pending, attempt: Attempt) -> None:
        waiting: deque[_Pending] = deque()
        self._in_flight |= dict.fromkeys(attempt.changes, waiting)
        is_transaction, arguments = first_request(pending.batch.data)
        is_large_delete = not is_transaction and _is_large_delete(arguments[0], attempt)

        def done(result: TxnResult | WriteResult | Failure) -> None:
            for key in attempt.changes:
                self._in_flight.pop(key, None)
            if _is_conflict(result):
                waiting.appendleft(pending)
            elif isinstance(result, Failure):
                self._fail(pending, result.status, result.message)
            elif is_large_delete and isinstance(result, TxnResult):
                count = b":%d\r\n" % sum(step.number for step in result if isinstance(step, WriteResult))
                self._finish(pending, REPLY_HEADER.pack(len(count), Status.OK) + count)
            else:
                self._finish(pending, attempt.replies)
            for each in waiting:
                self._retry(each, Status.OVERLOADED, TOO_MANY_CONFLICTS)

        read = attempt.read_revisions
        steps = [_step(*change) for change in (dict.fromkeys(read) if is_large_delete else attempt.changes).items()]
        compares = [] if is_large_delete else self._compares(arguments if is_transaction else [], attempt)
        if sum(len(each.key) for each in (*compares, *steps) if isinstance(each, Compare | Delete)) > MAX_TXN_KEY_BYTES:
            text = b"the keys of the transaction exceed %d MiB; split it" % (MAX_TXN_KEY_BYTES >> 20)
            done(Failure(Status.TRANSACTION_TOO_LARGE, text))
        elif not self._node.capabilities.transactions and len({*read, *attempt.changes}) == 1:
            self._kv.write(UNRESTRICTED, steps[0], done, if_revision=next(iter(read.values()), None))
        else:       # the engine has checked the permissions; the caller may lack those for the comparisons
            self._kv.transact(UNRESTRICTED, Txn(compares, steps), done)

    def _compares(self, watches: list[bytes], attempt: Attempt) -> list[Compare]:
        """Return the conditions of an attempt. A watched key that is missing must not be created and deleted."""
        read, after = attempt.read_revisions, attempt.revision + 1
        compares = [
            Compare(key, CompareTarget.MOD_REVISION_OF, Relation.EQUAL, revision, db=db)
            for (db, key), revision in zip(map(split_key, read), read.values(), strict=True)
        ]
        if self._node.capabilities.deletion_compares:
            compares += [
                Compare(key, CompareTarget.DELETION_OF, Relation.LESS, after, db=db)
                for db, key in [(watch[8], watch[9:]) for watch in watches]
                if key and read.get(internal_key(db, key)) == 0
            ]
        return compares


def _is_conflict(result: TxnResult | WriteResult | Failure) -> bool:
    if isinstance(result, Failure):
        return result.status == Status.PRECONDITION_FAILED
    return isinstance(result, TxnResult) and not result.succeeded


def _is_large_delete(name: bytes, attempt: Attempt) -> bool:
    """Return whether the attempt is a DEL with too many keys to compare. Its transaction counts them instead."""
    return (
        name.lower() in (b"del", b"unlink")
        and REPLY_HEADER.unpack_from(attempt.replies)[1] == Status.OK       # a refused DEL still deletes expired keys
        and len(attempt.read_revisions) + len(attempt.changes) > MAX_STEPS
    )


def _step(name: bytes, change: tuple[bytes, int] | None) -> Put | Delete:
    db, key = split_key(name)
    if change is None:
        return Delete(key, db=db)
    value, lease = change
    expiry = Expiry(deadline_ms=lease ^ TTL_FLAG) if lease & TTL_FLAG else Expiry(lease_id=lease)
    return Put(key, value, expiry if lease else None, db=db)
