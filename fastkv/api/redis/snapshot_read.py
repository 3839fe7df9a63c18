"""Reads many keys at one revision, even if their values do not fit into one response."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence

from fastkv._core.codes import MAX_STEPS, Opcode, Status
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.service_call import ServiceReply, call_service
from fastkv.service.interface import Deliver, Service
from fastkv.service.principal import Caller
from fastkv.wire.client import Record, decode_record
from fastkv.wire.transactions import Outcome, decode_outcome, encode_reads

MAX_READ_BYTES = 64 << 20
MAX_CONCURRENT_READS = 64
"""The number of concurrent single-key reads if the keys do not fit into one response."""
MAX_ATTEMPTS = 10

Records = dict[bytes, Record | None]


async def read(service: Service, caller: Caller, keys: Iterable[bytes], *, stale: bool = False) -> Records:
    """Return the records of `keys`, with None for missing keys. `stale` applies only if they fit into one response."""
    keys = list(keys)

    def begin(deliver: Deliver) -> None:
        if stale:
            service.read_stale(caller, keys, deliver)
        else:
            service.write(caller, Opcode.TXN, b"", encode_reads(keys), deliver)

    if len(keys) <= MAX_STEPS:
        reply = await call_service(begin, accept=frozenset({Status.OK, Status.TRANSACTION_TOO_LARGE}))
        if reply.status == Status.OK:
            return records(keys, decode_outcome(reply.payload))
    for _ in range(MAX_ATTEMPTS):
        found = await _read_individually(service, caller, keys)
        if found is not None:
            return found
    raise CommandError("LOADING these keys change faster than they can be read; see history.bytes")


def records(keys: Iterable[bytes], outcome: Outcome) -> Records:
    """Return the records from the outcome of a transaction that read `keys`."""
    return {
        key: decode_record(result.answer) if result.answer else None
        for key, result in zip(keys, outcome.results, strict=True)
    }


async def _read_individually(service: Service, caller: Caller, keys: Sequence[bytes]) -> Records | None:
    """Read the keys one by one at the current revision. Return None if that revision is compacted meanwhile."""
    now = await call_service(lambda deliver: service.write(caller, Opcode.TXN, b"", encode_reads([]), deliver))
    found: Records = {}
    nbytes = 0
    concurrency = min(MAX_CONCURRENT_READS, MAX_READ_BYTES // service.config.limits.value_bytes)
    for start in range(0, len(keys), concurrency):
        batch = keys[start : start + concurrency]
        replies = await asyncio.gather(*(_read_as_of(service, caller, key, now.revision) for key in batch))
        for key, reply in zip(batch, replies, strict=True):
            if reply.status == Status.COMPACTED:
                return None
            found[key] = decode_record(reply.payload) if reply.status == Status.OK else None
            nbytes += len(reply.payload)
        if nbytes > MAX_READ_BYTES:
            raise CommandError(f"ERR the values of these keys exceed {MAX_READ_BYTES >> 20} MiB in total")
    return found


async def _read_as_of(service: Service, caller: Caller, key: bytes, revision: int) -> ServiceReply:
    return await call_service(
        lambda deliver: service.read_as_of(caller, key, revision, deliver),
        accept=frozenset({Status.OK, Status.KEY_NOT_FOUND, Status.COMPACTED}),
    )
