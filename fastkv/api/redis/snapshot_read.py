"""Reads many keys at one revision, even if their values do not fit into one response."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence

from fastkv._core.codes import MAX_STEPS, Status
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.service_call import call_service, try_service
from fastkv.api.redis.txn_buffer import DbKey
from fastkv.service.interface import Service
from fastkv.service.principal import Caller
from fastkv.service.results import GetResult, Record, Records, TxnResult
from fastkv.wire.requests import Get, Txn

MAX_READ_BYTES = 64 << 20
MAX_CONCURRENT_READS = 64
"""The number of concurrent single-key reads if the keys do not fit into one response."""
MAX_ATTEMPTS = 10

Found = dict[DbKey, Record | None]


async def read(service: Service, caller: Caller, keys: Iterable[DbKey], *, stale: bool = False) -> Found:
    """Return the records of `keys`, with None for missing keys.

    `stale` applies only if they are in one database and fit into one response.
    """
    keys = list(keys)
    if len(keys) <= MAX_STEPS and (found := await _read_together(service, caller, keys, stale=stale)) is not None:
        return found
    for _ in range(MAX_ATTEMPTS):
        if (found := await _read_individually(service, caller, keys)) is not None:
            return found
    raise CommandError("LOADING these keys change faster than they can be read; see history.bytes")


def get_steps(keys: Iterable[DbKey]) -> list[Get]:
    """Return the steps of a transaction that read `keys`."""
    return [Get(key, db=db) for db, key in keys]


def records(keys: Iterable[DbKey], result: TxnResult) -> Found:
    """Return the records from the result of `get_steps(keys)`."""
    return dict(zip(keys, (step.record for step in result if isinstance(step, GetResult)), strict=True))


async def _read_together(service: Service, caller: Caller, keys: Sequence[DbKey], *, stale: bool) -> Found | None:
    """Read the keys with one request. Return None if the response would be too large."""
    databases = {db for db, _ in keys}
    if len(databases) > 1:
        txn = Txn(then=get_steps(keys))
        result: TxnResult | None = await try_service(
            lambda done: service.kv.transact(caller, txn, done), Status.TRANSACTION_TOO_LARGE
        )
        return None if result is None else records(keys, result)
    names, db = [key for _, key in keys], min(databases, default=0)
    found: Records | None = await try_service(
        lambda done: service.kv.get_many(caller, names, done, stale=stale, db=db), Status.TRANSACTION_TOO_LARGE
    )
    return None if found is None else dict(zip(keys, found.records, strict=True))


async def _read_individually(service: Service, caller: Caller, keys: Sequence[DbKey]) -> Found | None:
    """Read the keys one by one at the current revision. Return None if that revision is compacted meanwhile."""
    now: Records = await call_service(lambda done: service.kv.get_many(caller, [], done))
    found: Found = {}
    nbytes = 0
    concurrency = min(MAX_CONCURRENT_READS, MAX_READ_BYTES // service.config.limits.value_bytes)
    for start in range(0, len(keys), concurrency):
        batch = keys[start : start + concurrency]
        requests = (Get(key, revision=now.revision, db=db) for db, key in batch)
        results = await asyncio.gather(*(_read_as_of(service, caller, request) for request in requests))
        for name, result in zip(batch, results, strict=True):
            if result is None:
                return None
            found[name] = result.record
            nbytes += len(result.record.value) if result.record else 0
        if nbytes > MAX_READ_BYTES:
            raise CommandError(f"ERR the values of these keys exceed {MAX_READ_BYTES >> 20} MiB in total")
    return found


async def _read_as_of(service: Service, caller: Caller, request: Get) -> GetResult | None:
    return await try_service(lambda done: service.kv.get(caller, request, done), Status.COMPACTED)
