"""Makes one transaction of what a function did to a `TxnBuffer`.

The transaction holds only if all keys that the function looked at are still as it saw them. If not, the same
transaction has read them anew, and the function runs again on that. So whatever runs in this way is atomic, and its
effects have one revision, at the price of a second round where keys are contended.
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
"""Of `limits.request_timeout_ms`: less than a client waits, so that it still hears that nothing was done."""
READ_AGAIN_BYTES = 1 << 20
"""Where a transaction cannot be stored, it reads its keys anew, if they have held no more than this."""


class OptimisticTxnRunner:
    """Carries out functions for one caller, on any node."""

    def __init__(self, service: Service, caller: Caller) -> None:
        self._service = service
        self.caller = caller

    async def execute(self, function: Callable[[TxnBuffer], T], keys: Iterable[bytes] = (), stale: bool = False) -> T:
        """Call `function` until what it did could be stored, and answer what it answered then.

        What it did stays if it refuses in the end, as a script may; commands refuse before they do anything.

        `keys` are those that it is known to look at, which saves a round. Refused if the cluster does not carry it out,
        or others were always quicker; nothing was done then, unless it says UNCERTAIN.

        With `stale`, a function that only reads sees what this node has, and keys that are due are left to the log.
        """
        limits = self._service.config.limits
        until_s = time.monotonic() + RETRY_TIMEOUT_FRACTION * limits.request_timeout_ms / 1000
        write_limit_bytes = max(limits.client_frame_bytes, limits.peer_frame_bytes // 2)    # the entry must fit a frame
        wanted = {key for key in keys if 1 <= len(key) <= MAX_KEY_BYTES}    # the function refuses the others
        found = await read(self._service, self.caller, wanted, stale=stale) if wanted else {}
        while True:
            buffer = TxnBuffer(found, self._service.time_ms, limits.value_bytes, write_limit_bytes)
            command_error: CommandError | None = None
            try:
                reply = function(buffer)
            except KeysNotLoaded as missing:
                wanted.update(missing.keys)
                found = await read(self._service, self.caller, wanted, stale=stale)     # all, to be of one moment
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
        """Make it real, if all is still as it was found. If not: how it is now."""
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
        # What was deleted meanwhile shows only in this node's history, which a read of its own brings up to date.
        reads_again = small and len(found) <= MAX_STEPS // 5 and not buffer.not_deleted
        otherwise = [get_step(key) for key in found] if reads_again else []
        # A key that is due may be ended by whoever finds it so, also by somebody who may only read.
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
