"""Commits the changes that a function made to a `TxnBuffer` as one optimistic transaction.

The transaction succeeds only if every key that the function read is unchanged. On a conflict, the same transaction
rereads the keys and the function is retried. The function is therefore atomic and its writes share one revision, at the
cost of extra round trips under contention.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from typing import TypeVar

from fastkv._core.codes import MAX_KEY_BYTES, MAX_STEPS, CompareTarget, Relation
from fastkv.api.redis.limits import LimitExceeded
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.service_call import call_service
from fastkv.api.redis.snapshot_read import Found, get_steps, read, records
from fastkv.api.redis.txn_buffer import DbKey, KeysNotLoaded, TxnBuffer
from fastkv.service.interface import Service
from fastkv.service.principal import UNRESTRICTED, Caller
from fastkv.service.results import TxnResult
from fastkv.wire.requests import Compare, Delete, Put, Txn

T = TypeVar("T")

RETRY_TIMEOUT_FRACTION = 0.6
"""The fraction of `limits.request_timeout_ms` spent on retries. The client must learn in time that nothing was done."""
READ_AGAIN_BYTES = 1 << 20
"""A conflicting transaction rereads its keys only if they and their values totalled at most this many bytes."""
MAX_UNWRITTEN_KEY_BYTES = 16 << 20
"""The limit on the compared and deleted keys of a transaction, so that its entry fits a frame with its writes."""


class OptimisticTxnRunner:
    """Runs functions as optimistic transactions for one caller, on any node."""

    def __init__(self, service: Service, caller: Caller) -> None:
        self._service = service
        self.caller = caller

    async def execute(self, function: Callable[[TxnBuffer], T], keys: Iterable[DbKey] = (), stale: bool = False) -> T:
        """Call `function` until its changes commit, and return the result of the last call.

        If the function raises CommandError, its changes are still committed, as scripts require. Ordinary commands
        raise before they change anything, and a script that exceeds a limit rolls back its changes first.

        `keys` are the keys that the function is known to read. Loading them first saves a round trip. With `stale`, a
        read-only function sees this node's local state, and expired keys are left for the log to delete.

        Raise CommandError if the cluster rejects the transaction or every attempt conflicts. Nothing was changed,
        unless the error is UNCERTAIN.
        """
        limits = self._service.config.limits
        until_s = time.monotonic() + RETRY_TIMEOUT_FRACTION * limits.request_timeout_ms / 1000
        write_limit_bytes = max(limits.client_frame_bytes, limits.peer_frame_bytes // 2)    # the entry must fit a frame
        wanted = {name for name in keys if 1 <= len(name[1]) <= MAX_KEY_BYTES}  # the function rejects invalid keys
        found = await read(self._service, self.caller, wanted, stale=stale) if wanted else {}
        while True:
            buffer = TxnBuffer(found, self._service.time_ms, limits.value_bytes, write_limit_bytes, limits.databases)
            command_error: CommandError | None = None
            try:
                reply = function(buffer)
            except KeysNotLoaded as missing:
                wanted.update(missing.keys)
                found = await read(self._service, self.caller, wanted, stale=stale)     # all at one revision
                continue
            except CommandError as error:
                command_error = error
            if buffer.changes and not stale and (changed := await self._commit(buffer, found)) is not None:
                if time.monotonic() > until_s:
                    raise CommandError("LOADING too many conflicts with concurrent writes to these keys")
                found = changed
            elif command_error is not None:
                raise command_error
            else:
                return reply

    async def _commit(self, buffer: TxnBuffer, found: Found) -> Found | None:
        """Commit the buffer if its reads are still valid, and return None. Otherwise return the current records."""
        compares = [
            Compare(key, CompareTarget.MOD_REVISION_OF, Relation.EQUAL, revision, db=db)
            for (db, key), revision in buffer.read_revisions.items()
        ]
        compares += [
            Compare(key, CompareTarget.DELETION_OF, Relation.LESS, revision + 1, db=db)
            for (db, key), revision in buffer.not_deleted.items()
        ]
        steps = [
            Delete(key, db=db) if value is None else Put(key, value.data, value.expiry, db=db)
            for (db, key), value in buffer.changes.items()
        ]
        if sum(len(each.key) for each in (*compares, *steps) if not isinstance(each, Put)) > MAX_UNWRITTEN_KEY_BYTES:
            raise LimitExceeded(
                f"ERR the keys that the transaction reads and deletes exceed {MAX_UNWRITTEN_KEY_BYTES >> 20} MiB; "
                "split it"
            )
        found_bytes = sum(len(key) + (len(record.value) if record else 0) for (_, key), record in found.items())
        # Deletions appear only in this node's history, which needs a separate read to be brought up to date.
        reads_again = found_bytes <= READ_AGAIN_BYTES and len(found) <= MAX_STEPS // 5 and not buffer.not_deleted
        txn = Txn(compares, steps, get_steps(found) if reads_again else ())
        # Any caller that finds a key expired may delete it, even one with read-only permission.
        only_expired = all(value is None and name in buffer.expired for name, value in buffer.changes.items())
        caller = UNRESTRICTED if only_expired else self.caller
        result: TxnResult = await call_service(lambda done: self._service.kv.transact(caller, txn, done))
        if result.succeeded:
            return None
        return records(found, result) if txn.otherwise else await read(self._service, self.caller, found)
