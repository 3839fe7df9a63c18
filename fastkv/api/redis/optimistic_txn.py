"""Commits the changes that a function made to a `TxnBuffer` as one optimistic transaction.

The transaction succeeds only if every key that the function read is unchanged. On a conflict, the same transaction
rereads the keys and the function is retried. The function is therefore atomic and its writes share one revision, at the
cost of extra round trips under contention.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from typing import TypeVar

from fastkv._core.codes import MAX_KEY_BYTES, MAX_STEPS, CompareTarget, Opcode, Relation
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.service_call import call_service
from fastkv.api.redis.snapshot_read import Records, read, records
from fastkv.api.redis.txn_buffer import KeysNotLoaded, TxnBuffer, Value
from fastkv.service.interface import Service
from fastkv.service.principal import UNRESTRICTED, Caller
from fastkv.wire.transactions import (
    Compare,
    Step,
    decode_outcome,
    encode_transaction,
    get_step,
    write_step,
)

T = TypeVar("T")

RETRY_TIMEOUT_FRACTION = 0.6
"""The fraction of `limits.request_timeout_ms` spent on retries. The client must learn in time that nothing was done."""
READ_AGAIN_BYTES = 1 << 20
"""A conflicting transaction rereads its keys only if their values totalled at most this many bytes."""


class OptimisticTxnRunner:
    """Runs functions as optimistic transactions for one caller, on any node."""

    def __init__(self, service: Service, caller: Caller) -> None:
        self._service = service
        self.caller = caller

    async def execute(self, function: Callable[[TxnBuffer], T], keys: Iterable[bytes] = (), stale: bool = False) -> T:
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
        wanted = {key for key in keys if 1 <= len(key) <= MAX_KEY_BYTES}    # the function rejects invalid keys
        found = await read(self._service, self.caller, wanted, stale=stale) if wanted else {}
        while True:
            buffer = TxnBuffer(found, self._service.time_ms, limits.value_bytes, write_limit_bytes)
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

    async def _commit(self, buffer: TxnBuffer, found: Records) -> Records | None:
        """Commit the buffer if its reads are still valid, and return None. Otherwise return the current records."""
        compares = [
            Compare(key, CompareTarget.MOD_REVISION_OF, Relation.EQUAL, revision)
            for key, revision in buffer.read_revisions.items()
        ]
        compares += [
            Compare(key, CompareTarget.DELETION_OF, Relation.LESS, revision + 1)
            for key, revision in buffer.not_deleted.items()
        ]
        steps = [_step(key, value) for key, value in buffer.changes.items()]
        small = sum(len(record.value) for record in found.values() if record is not None) <= READ_AGAIN_BYTES
        # Deletions appear only in this node's history, which needs a separate read to be brought up to date.
        reads_again = small and len(found) <= MAX_STEPS // 5 and not buffer.not_deleted
        otherwise = [get_step(key) for key in found] if reads_again else []
        # Any caller that finds a key expired may delete it, even one with read-only permission.
        only_expired = all(value is None and key in buffer.expired for key, value in buffer.changes.items())
        caller = UNRESTRICTED if only_expired else self.caller
        transaction = encode_transaction(compares, steps, otherwise)
        reply = await call_service(lambda deliver: self._service.write(caller, Opcode.TXN, b"", transaction, deliver))
        outcome = decode_outcome(reply.payload)
        if outcome.succeeded:
            return None
        return records(found, outcome) if otherwise else await read(self._service, self.caller, found)


def _step(key: bytes, value: Value | None) -> Step:
    if value is None:
        return write_step(Opcode.DELETE, key)
    return write_step(Opcode.PUT, key, value.data, value.lease or None)
