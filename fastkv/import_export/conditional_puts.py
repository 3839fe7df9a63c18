"""Groups concurrent conditional puts into transactions, because the client batches only unconditional ones."""

import asyncio
from typing import NamedTuple

from fastkv.client import AsyncClient, Transaction
from fastkv.errors import CrossSlot, PreconditionFailed, RequestError, WrongType

GROUP_PUTS = 64
SMALL_BYTES = 1024
"""Larger values are sent individually, which keeps a group below the size limit of a transaction."""


class _Put(NamedTuple):
    key: bytes
    value: bytes
    revision: int
    ttl_s: float | None


class ConditionalPuts:
    """Writes distinct keys, each only if it is still at a given revision."""

    def __init__(self, kv: AsyncClient) -> None:
        self._kv = kv
        self._open: tuple[list[_Put], asyncio.Task[bool]] | None = None
        """The group that still accepts puts, and the task that will commit it."""
        self._is_sharded = False

    async def put(self, key: bytes, value: bytes, revision: int, ttl_s: float | None) -> None:
        """Store a value over a key of any type. Raises the same errors as `AsyncClient.put` with `if_revision`."""
        if not self._is_sharded and len(value) <= SMALL_BYTES:
            if self._open is None or len(self._open[0]) == GROUP_PUTS:
                puts: list[_Put] = []
                self._open = puts, asyncio.create_task(self._commit(puts))
            puts, committed = self._open
            puts.append(_Put(key, value, revision, ttl_s))
            if await committed:
                return
        try:
            await self._kv.put(key, value, if_revision=revision, ttl=ttl_s)
        except WrongType:       # a cluster that does not refuse this does not know `replace_type` either
            await self._kv.put(key, value, if_revision=revision, ttl=ttl_s, replace_type=True)

    async def _commit(self, puts: list[_Put]) -> bool:
        """Write the whole group and return True, or write nothing and return False if any put is rejected."""
        self._open = None
        if len(puts) == 1:
            return False
        try:
            transaction = Transaction()
            for put in puts:
                transaction.require(put.key, revision=put.revision)
                transaction.put(put.key, put.value, ttl=put.ttl_s)
            await self._kv.commit(transaction)
        except CrossSlot:
            self._is_sharded = True
            return False
        except (PreconditionFailed, RequestError):
            return False
        return True
