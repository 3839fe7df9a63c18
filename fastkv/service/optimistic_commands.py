"""Executes Redis writes in a cluster below EFFECTS_MIN_VERSION, whose leader cannot execute them.

Delete this module and `_core/redis/optimistic.pyx` once no supported cluster version is below 8.

After a read round, the engine runs the request on this node's state. Its changes are committed as a transaction that
requires every key that it read to be unchanged, and it is retried on a conflict. Requests that would conflict with a
transaction in flight from this node wait for it, and then share the next one.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from functools import partial

from fastkv._core.codes import (
    COMPARE_DELETION_MIN_VERSION,
    EFFECTS_MIN_VERSION,
    MAX_STEPS,
    CompareTarget,
    Relation,
    Status,
)
from fastkv._core.frontend.replies import Sink, status_message
from fastkv._core.internal_key import internal_key, split_key
from fastkv._core.redis.optimistic import Attempt
from fastkv._core.redis.requests import CommandBatch
from fastkv._core.state.store_lookup import WouldBlock
from fastkv.codec.record import TTL_FLAG
from fastkv.node import Node
from fastkv.service.command_request import ENCODED_REPLY, CommandRequest
from fastkv.service.key_value import KeyValueService
from fastkv.service.principal import UNRESTRICTED
from fastkv.service.results import Failure, TxnResult, WriteResult
from fastkv.wire.requests import Compare, Delete, Expiry, Put, Txn

RETRY_TIMEOUT_FRACTION = 0.6
"""The fraction of `limits.request_timeout_ms` spent on retries. The client must learn in time that nothing was done."""
POLL_S = 0.02
REPLY_STATUS_OFFSET = 4
MAX_TXN_KEY_BYTES = 16 << 20
"""The limit on the compared and deleted keys of a transaction, so that its entry fits a frame with its writes."""
TOO_MANY_CONFLICTS = b"too many conflicts with concurrent writes to these keys"
REQUEST_FAILURES = frozenset({Status.TRANSACTION_TOO_LARGE, Status.TOO_MANY_KEYS, Status.UNSUPPORTED})
"""Failures that one of the requests in a transaction may have caused."""


@dataclass(slots=True)
class _Pending:
    sink: Sink
    request_id: int
    request: CommandRequest
    until_s: float


class OptimisticCommands:
    """The requests of a node that wait for their transactions."""

    def __init__(self, node: Node, kv: KeyValueService, timeout_s: float) -> None:
        self._node = node
        self._kv = kv
        self._retry_s = RETRY_TIMEOUT_FRACTION * timeout_s
        self._in_flight: dict[bytes, list[_Pending]] = {}
        """For each key that a transaction in flight changes, the requests that run after that transaction."""

    def submit(self, sink: Sink, request_id: int, request: CommandRequest) -> None:
        """Execute a request, and send its reply to `sink`."""
        self._start([_Pending(sink, request_id, request, time.monotonic() + self._retry_s)])

    def _start(self, group: list[_Pending]) -> None:
        if status := self._node.ingress.refuse_reads:
            self._fail(group, status)
        elif group:
            self._node.ingress.add_read_task(partial(self._execute, group), partial(self._fail, group))

    def _retry(self, group: list[_Pending], status: int, message: bytes = b"", delay_s: float = 0) -> None:
        """Start again, but fail the requests whose time is over."""
        now_s = time.monotonic()
        self._fail([each for each in group if each.until_s <= now_s], status, message)
        asyncio.get_running_loop().call_later(delay_s, self._start, [each for each in group if each.until_s > now_s])

    def _fail(self, group: list[_Pending], status: int, message: bytes = b"") -> None:
        for each in group:
            each.sink.reply(each.request_id, 0, status, 0, message or status_message(status))
        self._node.ingress.request_wake()

    def _execute(self, group: list[_Pending], fetches: int = 0) -> None:
        node = self._node
        upgraded = node.ingress.protocol_version >= EFFECTS_MIN_VERSION
        batch = node.commands.ingress.open_writes() if upgraded else CommandBatch()
        if batch is None:
            self._fail(group, node.commands.ingress.refusal(True))
            return
        for each in group:
            each.request.add_to(batch, each.sink, each.request_id)
        if upgraded:
            return
        now_ms = node.time.now_ms
        if now_ms > node.time.expiry_ms:        # only an estimate, by which no key may expire
            self._retry(group, Status.NO_LEADER, delay_s=POLL_S)
            return
        try:
            attempt = Attempt(node.commands.ingress.reader, batch.data, now_ms, fetches)
        except WouldBlock as cold:
            resume = partial(self._execute, group, fetches + 1)
            self._node.machine.disk_reader.defer(cold.args[0], resume, partial(self._fail, group))
            return
        if attempt.unsupported:       # a new cluster reaches the newest version in a moment
            self._retry([group.pop(attempt.count - 1)], Status.UNSUPPORTED, attempt.unsupported, POLL_S)
            self._start(group)
        elif busy := attempt.read_revisions.keys() & self._in_flight.keys():
            self._in_flight[min(busy)].extend(group)
        elif attempt.changes:
            self._commit(group, batch, attempt)
        else:
            self._finish(batch, attempt)
            self._start(group[attempt.count :])

    def _commit(self, group: list[_Pending], batch: CommandBatch, attempt: Attempt) -> None:
        executed, waiting = group[: attempt.count], group[attempt.count :]
        self._in_flight |= dict.fromkeys(attempt.changes, waiting)
        is_large_delete = _is_large_delete(executed, attempt)

        def done(result: TxnResult | Failure) -> None:
            for key in attempt.changes:
                self._in_flight.pop(key, None)
            if not isinstance(result, Failure):
                if is_large_delete:
                    self._reply_with_count(executed[0], result)
                elif result.succeeded:
                    self._finish(batch, attempt)
                else:
                    waiting[:0] = executed
            elif len(executed) > 1 and result.status in REQUEST_FAILURES:
                for each in executed:
                    self._start([each])
            else:
                self._fail(executed, result.status, result.message)
            if waiting:
                self._retry(waiting, Status.OVERLOADED, TOO_MANY_CONFLICTS)

        if is_large_delete:
            txn = Txn([], [_step(name, None) for name in attempt.read_revisions])
        else:
            txn = Txn(self._compares(executed, attempt), [_step(*change) for change in attempt.changes.items()])
        keys = [each.key for each in (*txn.compares, *txn.then) if isinstance(each, (Compare, Delete))]
        if sum(map(len, keys)) > MAX_TXN_KEY_BYTES:
            text = b"the keys of the transaction exceed %d MiB; split it" % (MAX_TXN_KEY_BYTES >> 20)
            done(Failure(Status.TRANSACTION_TOO_LARGE, text))
        else:       # the engine has checked the permissions; the caller may lack those for the comparisons
            self._kv.transact(UNRESTRICTED, txn, done)

    def _compares(self, executed: list[_Pending], attempt: Attempt) -> list[Compare]:
        """Return the conditions of an attempt. A watched key that is missing must not be created and deleted."""
        read, after = attempt.read_revisions, attempt.revision + 1
        compares = [
            Compare(key, CompareTarget.MOD_REVISION_OF, Relation.EQUAL, revision, db=db)
            for (db, key), revision in zip(map(split_key, read), read.values(), strict=True)
        ]
        if self._node.ingress.protocol_version >= COMPARE_DELETION_MIN_VERSION:
            compares += [
                Compare(key, CompareTarget.DELETION_OF, Relation.LESS, after, db=db)
                for db, key in {(db, key) for each in executed for db, key, _ in each.request.watches or () if key}
                if read.get(internal_key(db, key)) == 0
            ]
        return compares

    def _finish(self, batch: CommandBatch, attempt: Attempt) -> None:
        batch.deliver(attempt.replies, 0, attempt.count)
        self._node.ingress.request_wake()

    def _reply_with_count(self, pending: _Pending, result: TxnResult) -> None:
        count = sum(step.number for step in result if isinstance(step, WriteResult))
        pending.sink.reply(pending.request_id, 0, Status.OK, ENCODED_REPLY, b":%d\r\n" % count)
        self._node.ingress.request_wake()


def _is_large_delete(executed: list[_Pending], attempt: Attempt) -> bool:
    """Return whether the attempt is a DEL with too many keys to compare. Its transaction counts them instead."""
    request = executed[0].request
    return (
        len(executed) == 1
        and request.watches is None
        and request.commands[0][0].lower() in (b"del", b"unlink")
        and attempt.replies[REPLY_STATUS_OFFSET] == Status.OK       # a refused DEL still deletes expired keys
        and len(attempt.read_revisions) + len(attempt.changes) > MAX_STEPS
    )


def _step(name: bytes, change: tuple[bytes, int] | None) -> Put | Delete:
    db, key = split_key(name)
    if change is None:
        return Delete(key, db=db)
    value, lease = change
    expiry = Expiry(deadline_ms=lease ^ TTL_FLAG) if lease & TTL_FLAG else Expiry(lease_id=lease)
    return Put(key, value, expiry if lease else None, db=db)
